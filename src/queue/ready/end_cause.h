#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>

#include "tarrymq/queue/death_reason.h"
#include "tarrymq/storage/trash_id.h"

namespace tarry {

/// Why a message leaves its queue. docs/reference/dead-letters.md describes each of these.
enum class EndCause : uint8_t {
  rejected,
  expired,
  maxlen,
  delivery_limit,
  max_age,
  delay_over,  // in the holding queue of a delayed exchange
  given_up,    // by a word of its consumer, such as x-retry-permanent
  acked,
  moved,      // by an operator, to a queue that has stored it
  withdrawn,  // cancelled, replaced, or acknowledged after its deadline
  duplicate,
  purged,
  deleted,  // with its queue
  erased,   // by an operator
  trimmed,  // from the trash
  count_,
};
inline constexpr size_t kEndCauses = size_t(EndCause::count_);

/// What a cause leads to.
struct EndRule {
  /// With a reason, the message goes to the dead-letter exchange, and to the trash if no queue
  /// takes it there. It counts under that reason as dead-lettered or dropped.
  std::optional<DeathReason> reason{};
  /// Says where it goes instead if there is no exchange or no reason. Only a queue that keeps jobs
  /// puts discarded messages into its trash, but any queue its duplicates.
  std::optional<TrashKind> trash{};
};

#pragma GCC diagnostic push
#pragma GCC diagnostic error "-Wswitch"  // A new cause needs its row.
// clang-format off
constexpr EndRule rule_of(EndCause cause) {
  switch (cause) {
    case EndCause::rejected:       return {DeathReason::rejected, TrashKind::discarded};
    case EndCause::expired:        return {DeathReason::expired, TrashKind::discarded};
    case EndCause::maxlen:         return {DeathReason::maxlen, TrashKind::discarded};
    case EndCause::delivery_limit: return {DeathReason::delivery_limit, TrashKind::dropped};
    case EndCause::max_age:        return {DeathReason::max_age, TrashKind::dropped};
    case EndCause::delay_over:     return {DeathReason::unused, TrashKind::dropped};
    case EndCause::given_up:       return {DeathReason::rejected, TrashKind::dropped};
    case EndCause::acked:          return {};
    case EndCause::moved:          return {};
    case EndCause::withdrawn:      return {};
    case EndCause::duplicate:      return {std::nullopt, TrashKind::duplicate};
    case EndCause::purged:         return {std::nullopt, TrashKind::discarded};
    case EndCause::deleted:        return {std::nullopt, TrashKind::discarded};
    case EndCause::erased:         return {};
    case EndCause::trimmed:        return {};
    case EndCause::count_:         break;
  }
  return {};
}
// clang-format on
#pragma GCC diagnostic pop

/// A letter keeps only its reason, so `given_up` is `rejected` from then on.
constexpr EndCause cause_of(DeathReason reason) {
  if (reason == DeathReason::duplicate) return EndCause::duplicate;
  if (is_removal(reason))
    return reason == DeathReason::purged ? EndCause::purged : EndCause::deleted;
  auto cause = EndCause::rejected;
  while (rule_of(cause).reason != reason) cause = EndCause(size_t(cause) + 1);
  return cause;
}

// The lane ends these itself, without DeadLetterStage::end().
static_assert(!rule_of(EndCause::acked).trash && !rule_of(EndCause::withdrawn).trash);

}  // namespace tarry
