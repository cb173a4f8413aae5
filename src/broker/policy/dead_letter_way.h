#pragma once

// Finds out where a queue's dead letters go (retry-spec 43). These functions need the registry's
// lock, and a shared one is enough.

#include <string>
#include <string_view>

#include "broker/policy/rule_choice.h"

namespace tarry {

/// It points into the values from which it was made.
struct DeadLetterWay {
  const std::string* exchange = nullptr;  // null if the queue has none
  const std::string* key = nullptr;
  std::string_view source{};  // "override", "rule", or "" for the queue's arguments and policy

  /// Returns the dead-letter queue of the override or the rule if that is in effect, or else "".
  std::string queue() const { return key && !source.empty() ? *key : std::string(); }
};

DeadLetterWay dead_letter_way(const QueueInputs& inputs);

/// Returns why no dead letter can reach a queue, although the way has an exchange, or "".
std::string dead_letter_obstacle(const Vhost& vhost, const DeadLetterWay& way);
/// Returns true if dead letters that take this way get to the queue. Without a routing key for
/// them, that depends on the message, and this returns true if they may.
bool may_reach(const Vhost& vhost, const DeadLetterWay& way, const QueueEntry& entry);
/// The same for the queue's own dead letters, also through the dead-letter queues of rules.
bool dead_letters_to_itself(const Vhost& vhost, const QueueEntry& entry, const DeadLetterWay& way);
/// Follows the dead-letter queues of rules and overrides from `queue`, as if the change
/// had been made. Returns the queue on that path whose dead letters go to `goal`, or "".
std::string queue_leading_to(const Vhost& vhost, std::string queue, std::string_view goal,
                             const RuleChange* change = nullptr);
/// Returns a word such as "transient" if the queue can vanish with its messages, or "".
std::string_view short_lived_kind(const QueueEntry& entry);

}  // namespace tarry
