#pragma once

// Checks and declares the dead-letter queue that a retry rule or an override names, and decides who
// may have its messages.

#include <string>

#include "broker/management/managers.h"
#include "broker/policy/rule_changes.h"
#include "broker/policy/rule_choice.h"
#include "tarrymq/broker/management/queues.h"

namespace tarry {

/// Checks that the user may send dead letters to this queue, and that it would keep them. `circle`
/// is a queue through which they would come back, or "". The caller holds the registry's lock.
Result<void, PeerError> check_dead_letter_queue(const Vhost& vhost, const Login* login,
                                                const std::string& queue,
                                                const std::string& circle);

/// Does that for the dead-letter queue of a rule that is part of `change`. It takes the lock
/// itself.
Result<void, PeerError> check_rule_target(const Core& core, const Login& login,
                                          const RetryRule& rule, const RuleChange& change);
/// Provides the dead-letter queue of `rule`, which may be null, and then sets the rules.
void put_with_target(Core& core, const Login& login, const std::string& vhost,
                     const RetryRule* rule, NewRules rules, Answer<bool> answer);

/// Declares the durable queue if it is missing. Any thread may call this, and the answer comes on
/// the first shard.
void provide_dead_letter_queue(Core& core, const Login& login, const std::string& vhost,
                               const std::string& queue, Answer<void> answer);

/// Returns true for such a queue. The caller holds the registry's lock.
bool is_dead_letter_queue(const Vhost& vhost, const std::string& queue);

/// Does what QueueOperations::dependents() does. It takes the lock itself.
Dependents find_dependents(const Core& core, const std::string& vhost, const std::string& name,
                           bool is_queue);

/// Returns what the filter for this queue needs, so that each dead letter is judged by the queue in
/// which it failed. That is null for any other queue, and for a user who may read everything.
std::shared_ptr<const LetterReader> letter_reader(const Core& core, const Login& login,
                                                  const std::string& vhost,
                                                  const std::string& queue);

/// Returns a function that says, without a lock, whether the user may read a queue of this name.
std::function<bool(std::string_view)> queue_reader(const Core& core, const Login& login,
                                                   const std::string& vhost);

/// Guards an operation that takes a queue's messages without a filter. It fails if the queue holds
/// a dead letter that the user may not read, or with `with_trash` if its trash does. It answers at
/// once or on the first shard.
void check_all_letters(Core& core, const Login& login, const std::string& vhost,
                       const std::string& queue, Answer<void> answer, bool with_trash = false);

/// Runs `work` if check_all_letters() passes, and otherwise gives its error to `answer`.
template <class T, class Work>
void with_all_letters(Core& core, const Login& login, const std::string& vhost,
                      const std::string& queue, Answer<T> answer, Work work,
                      bool with_trash = false) {
  check_all_letters(
      core, login, vhost, queue,
      [answer = std::move(answer), work](const Result<void, PeerError>& allowed) {
        allowed ? work() : answer(allowed.error());
      },
      with_trash);
}

}  // namespace tarry
