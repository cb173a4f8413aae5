#pragma once

// Brokers differ in which policy they choose for a queue, and in what a policy can set. These
// functions turn the policies of a file into policies and retry rules that have the same effect
// here (docs/reference/definitions.md). They compile patterns, so do not call them on a shard.

#include <array>
#include <memory>
#include <string>
#include <vector>

#include "broker/definitions/definitions.h"
#include "broker/policy/policies.h"

namespace tarry {

/// A set of PolicyTarget.
using PolicyTargets = unsigned;
constexpr PolicyTargets target_bit(PolicyTarget target) {
  return 1U << static_cast<unsigned>(target);
}
inline constexpr PolicyTargets kOnExchanges = target_bit(PolicyTarget::exchange),
                               kOnClassic = target_bit(PolicyTarget::classic_queue),
                               kOnQuorum = target_bit(PolicyTarget::quorum_queue),
                               kOnStreams = target_bit(PolicyTarget::stream);

/// A policy as the broker that wrote the file understands it.
struct FilePolicy : ImportedPolicy {
  FieldTable kept{};        // the keys that a policy can have here
  RetryOverride retries{};  // its delayed-retry-* keys
  PolicyTargets targets = 0;
  int64_t file_priority = 0;  // The one in `info` may have been raised to break a tie.
  int64_t place = 0;          // Of two with the same priority, the lower place wins there.
  Pattern pattern{};
  std::vector<Pattern::Clue> clues{};
  bool is_refused = false;  // It matches every name if its pattern is the reason.
};
using SharedFilePolicy = std::shared_ptr<const FilePolicy>;

/// A queue of the file, with the policy and the operator policy that it has on the file's broker.
struct FileQueue {
  QueueDefinition* definition;
  PolicyTarget there, here;  // The default type of a vhost can make them differ.
  std::array<SharedFilePolicy, 2> policies{};

  const std::string& name() const { return definition->declare.name; }
};

/// What a file has for one vhost. One thread uses it, and it borrows from the Definitions.
struct FileVhost {
  std::string name;
  std::array<std::vector<SharedFilePolicy>, 2> policies;  // ordinary ones, and operator policies
  std::vector<FileQueue> queues;
};

bool exists_here(const Core& core, const FileVhost& vhost, const FileQueue& queue);
/// Says whether `strong` can keep `weak` away from one of the targets.
bool may_shield(const FilePolicy& strong, const FilePolicy& weak, PolicyTargets targets);
/// Returns a text such as "queues 'a', 'b' and 7 more".
std::string queues_in_words(const std::vector<std::string>& names);

/// Moves the delayed-retry-* keys from `kept` to `retries`. Returns why some were left out.
std::vector<RemovedKey> take_retry_keys(FilePolicy& policy);
/// Adds a rule for each policy with retries and for each that shields queues from one, and gives
/// an override to the queues for which rules are not enough.
void add_retry_rules(const Core& core, const FileVhost& vhost, Definitions& all);

/// Turns `all.file_policies` into policies, operator policies, retry rules and notes.
void adapt_policies(const Core& core, Definitions& all);

}  // namespace tarry
