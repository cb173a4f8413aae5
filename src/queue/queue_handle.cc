// The answers of a queue whose type does not have a command.
#include "tarrymq/queue/queue_handle.h"

#include "queue/core/queue_context.h"
#include "tarrymq/queue/erasure.h"
#include "tarrymq/queue/stream_page.h"

namespace tarry {
namespace {

template <class Answer>
Answer wrong_type(const QueueIdentity& identity) {
  Answer answer;
  const bool is_stream = identity.type == QueueType::stream;
  answer.error = PeerError::soft(
      400, queue_label(identity) +
               (is_stream ? " is a stream, which has no retries and no groups; a queue with "
                            "x-stream-source can have them"
                          : " is not a stream"));
  return answer;
}

}  // namespace

void QueueHandle::list_waiting(WaitingQuery, std::function<void(WaitingPage)> done) { done({}); }
void QueueHandle::count_causes(std::function<void(CauseCensus)> done) { done({}); }
void QueueHandle::search(SearchQuery, std::function<void(SearchResult)> done) { done({}); }
void QueueHandle::erase(EraseOrder, std::function<void(EraseOutcome)> done) { done({}); }

void QueueHandle::act_on_waiting(WaitingOrder, std::function<void(WaitingOutcome)> done) {
  done(wrong_type<WaitingOutcome>(identity));
}
void QueueHandle::park_given(std::vector<GivenMessage>, std::function<void(WaitingOutcome)> done) {
  done(wrong_type<WaitingOutcome>(identity));
}
void QueueHandle::list_groups(GroupQuery, std::function<void(GroupAnswer)> done) {
  done(wrong_type<GroupAnswer>(identity));
}
void QueueHandle::purge_group(std::string, std::function<void(GroupAnswer)> done, uint64_t) {
  done(wrong_type<GroupAnswer>(identity));
}
void QueueHandle::read_stream(StreamQuery, std::function<void(StreamPage)> done) {
  done(wrong_type<StreamPage>(identity));
}
void QueueHandle::change_stream(StreamChange, std::function<void(StreamOutcome)> done) {
  done(wrong_type<StreamOutcome>(identity));
}
void QueueHandle::feed(FeedOrder, std::function<void(StreamOutcome)> done) {
  done(wrong_type<StreamOutcome>(identity));
}

}  // namespace tarry
