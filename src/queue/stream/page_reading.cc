#include "queue/stream/page_reading.h"

#include <algorithm>

#include "queue/jobs/message_match.h"
#include "tarrymq/amqp/origin_note.h"
#include "tarrymq/amqp/route.h"

namespace tarry {

constexpr uint64_t kPageSearchMs = 1000;

PageReading::PageReading(StreamParts& parts, StreamQuery query,
                         std::function<void(StreamPage)> done)
    : StreamJob(parts),
      query_(std::move(query)),
      done_(std::move(done)),
      end_(parts.contents.log().next_offset()),
      deadline_ms_(parts.queue.shard.now().floor_ms() + kPageSearchMs),
      cursor_(parts.contents.cursor_at(query_.from)) {}

bool PageReading::step() {
  StreamRecord found;
  Fetch fetch = Fetch::ok;
  while (page_.messages.size() < query_.count && bytes_ < kWaitingPayloadBytesMax &&
         (fetch = read(cursor_, end_, found)) == Fetch::ok) {
    has_read_ = true;
    facts_.describe_stored(found);
    if (id_matches(query_.filter, parts_.queue.id, 0, position_for(found.offset)) &&
        facts_match(query_.filter, parts_.queue, facts_))
      add(found);
  }
  if (fetch == Fetch::pending) {
    if (auto error = parts_.contents.read_error()) return fail(std::move(*error));
    // Until it has read something, the cursor of a time does not say where the next page begins.
    const bool may_end = has_read_ || cursor_.offset >= parts_.contents.readable_end();
    if (!may_end || parts_.queue.now_ms() < deadline_ms_) {
      parts_.queue.watch_disk();
      return false;
    }
  }
  page_.next_offset = cursor_.offset;
  page_.at_end = parts_.contents.log().count_from(cursor_.offset) == 0;
  done_(std::move(page_));
  return true;
}

void PageReading::add(const StreamRecord& found) {
  const RecordView& record = found.record;
  const RouteParts route = split_route(record.route);
  StreamMessage& message = page_.messages.emplace_back();
  message.offset = found.offset;
  message.stored_ms = record.published_ms;
  message.exchange = route.exchange;
  message.routing_key = route.routing_key;
  message.header = as_text(without_hidden_headers(record.header));
  message.last_error = facts_.error;
  message.body_bytes = record.body.size();
  const uint64_t shown =
      std::min({query_.payload_bytes, message.body_bytes, kWaitingPayloadBytesMax});
  message.body = as_text(record.body.bytes()).substr(0, shown);
  message.body.resize(shown);
  if (record.body.in_file() && shown > 0) message.body_file = record.body.file().shared_from_this();
  bytes_ += sizeof message + record.header.size() + shown;
}

bool PageReading::fail(PeerError error) {
  done_({.messages = {}, .error = std::move(error)});
  return true;
}

}  // namespace tarry
