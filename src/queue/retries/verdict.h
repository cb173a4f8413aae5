#pragma once

#include <cstdint>

#include "queue/ready/delivery_end.h"
#include "queue/ready/end_cause.h"
#include "tarrymq/queue/flow.h"
#include "tarrymq/queue/queue_handle.h"

namespace tarry {

/// What only the record tells. The defaults stand for one that cannot be read.
struct RecordFacts {
  bool copied = false, too_old = false, expired = false, has_key = true;
};

struct DeliveryVerdict {
  enum class Fate : uint8_t {
    end,
    undo,  ///< It goes back to the place that it came from.
    requeue,
    pace,
    wait,
    halt,  ///< It waits for an operator (flow-spec 13).
    read,  ///< Ask again with the facts of its record.
  } fate;
  EndCause cause = EndCause::count_;  // of its end
};

inline bool halts(const QueueSettings& settings) {
  return settings.flow && settings.flow->group_order == GroupOrder::strict;
}

/// Decides what becomes of a delivered message (retry-spec 17). It has no side effects.
[[gnu::always_inline]] inline DeliveryVerdict judge(const DeliveryEnd& end,
                                                    const QueueSettings& settings,
                                                    const RecordFacts* record = nullptr) {
  using Fate = DeliveryVerdict::Fate;
  if (end.withdrawn) return {Fate::end, EndCause::withdrawn};
  if (end.outcome <= Outcome::auto_ack) return {Fate::end, EndCause::acked};
  if (end.outcome == Outcome::not_delivered || end.outcome == Outcome::put_back)
    return {Fate::undo};
  std::optional<EndCause> death;
  if (end.outcome == Outcome::drop) death = end.by_word ? EndCause::given_up : EndCause::rejected;
  if (end.uncountable && (!death || halts(settings))) return {Fate::pace};
  if (!death && !end.free && is_at_limit(settings, end)) death = EndCause::delivery_limit;
  if (death && !halts(settings)) return {Fate::end, *death};
  if (!death && !end.delayed) return {Fate::requeue};
  if (!record)
    return {death || end.record_matters || settings.retry.max_age_ms ? Fate::read : Fate::wait};
  if (record->copied) death = EndCause::given_up;
  if (!death && record->too_old && !end.expects_more) death = EndCause::max_age;
  if (death && (!halts(settings) || !record->has_key)) return {Fate::end, *death};
  if (record->expired) return {Fate::end, EndCause::expired};
  return {death ? Fate::halt : Fate::wait};
}

}  // namespace tarry
