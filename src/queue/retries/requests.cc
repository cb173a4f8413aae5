// Ends the requests whose callers have gone while they waited for a retry (flow-spec 4).
#include "queue/retries/verdict.h"
#include "queue/retries/waiting_messages.h"

namespace tarry {

/// A strict group must not go on without it.
bool WaitingMessages::has_caller_gone(Lane& lane, const Fetched& fetched) const {
  const FailureLog log(*lane.log);
  if (!log.has_waited(fetched.position) || log.was_planned(fetched.position) ||
      halts(queue_.settings()) || !queue_.letter_sink())
    return false;
  const auto view = PropertiesView::parse(fetched.record.header);
  return view && queue_.letter_sink()->has_caller_gone(queue_.identity.vhost, *view->reply_to);
}

WaitingMessages::Timing WaitingMessages::end_request(Lane& lane, Head& head) {
  if (!dead_letters_.has_room() || !work_.may_step()) return Timing::blocked;
  work_.count_step(head.fetched.record);
  lane.take(head);
  const Position& position = head.fetched.position;
  dead_letters_.end(lane, {position, 1}, EndCause::given_up,
                    lane.last_shown(position, head.counter), "The caller of this request has gone");
  return Timing::planned;
}

}  // namespace tarry
