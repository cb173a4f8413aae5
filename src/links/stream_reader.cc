#include "links/stream_reader.h"

#include <algorithm>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/spec_0_9_1.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/queue/queue_handle.h"
#include "tarrymq/queue/stream.h"

namespace tarry::links {
namespace {

constexpr std::string_view kStreamOffset = "x-stream-offset", kConsumerPriority = "x-priority";

}  // namespace

std::optional<uint64_t> stream_offset_of(const Message& message) {
  const auto view = PropertiesView::parse(as_bytes(message.header));
  const auto field = view ? find_field(view->headers, kStreamOffset) : std::nullopt;
  const int64_t offset = field ? field_integer(*field).value_or(-1) : -1;
  return offset < 0 ? std::nullopt : std::optional<uint64_t>(offset);
}

void StreamReader::prepare(FieldTable& arguments, const LinkUri& uri) {
  using Kind = StreamPoint::Kind;
  std::shared_ptr<QueueHandle> here;
  if (uri.scheme == LinkUri::Scheme::local) {
    here = run_.shared.host.find_queue(*uri.vhost, queue_);
    is_stream_ = here && here->identity.type == QueueType::stream;
  } else if (!is_stream_ && !arguments.find(kConsumerPriority)) {
    // AMQP cannot ask for the type of a queue, and the messages of any queue may have an offset.
    // But only streams refuse a priority, and 0 is the default of the others.
    arguments.set(kConsumerPriority, FieldValue::int32(0));
    probes_ = true;
  }
  if (!is_stream_) return;
  const auto options = ReaderOptions::parse(as_bytes(arguments.encode()));
  keeps_ = options && !options->tracked;
  if (!keeps_) return;
  stream_id_ = here ? here->id.value : 0;
  start_ = run_.link.record.bookmark;
  if (start_ && start_->stream_id != stream_id_) start_ = {0, 0, stream_id_};
  const StreamPoint& from = options->from;
  if (!start_ && here && from.kind == Kind::next)
    start_ = {here->figures()[Figure::next_offset], 0, stream_id_};
  if (!start_) {
    // These points move on, so a run that gets no message leaves a time for the next one.
    const auto now_ms = static_cast<uint64_t>(time_of_day_ms());
    if (from.kind == Kind::next || from.kind == Kind::back || from.kind == Kind::age)
      start_ = {0, now_ms - std::min(now_ms, from.kind == Kind::age ? from.value : 0), stream_id_};
  } else if (start_->time_ms != 0) {
    arguments.set(kStreamOffset, {'T', static_cast<int64_t>(start_->time_ms / 1000)});
  } else {
    // A stream that has been declared anew would keep the consumer waiting for its offset. The one
    // here has an id, and another must show that it has the last message that was copied.
    if (here) note_gap(here->figures()[Figure::first_offset]);
    if (!here && start_->offset > 0 && options->filter.values.empty()) repeat_ = start_->offset - 1;
    arguments.set(kStreamOffset,
                  FieldValue::int64(static_cast<int64_t>(repeat_.value_or(start_->offset))));
  }
}

bool StreamReader::learns_from(uint16_t code, const std::string& text) {
  if (!std::exchange(probes_, false) || code != reply::precondition_failed) return false;
  is_stream_ = text.find(kConsumerPriority) != std::string::npos;
  return is_stream_;
}

void StreamReader::begin() {
  probes_ = false;
  run_.link.record.bookmark = start_;
}

bool StreamReader::look_at(const Message& first) {
  if (const auto offset = repeat_ ? stream_offset_of(first) : std::nullopt) {
    if (offset == repeat_) return true;
    note_gap(*offset);
  }
  move_to(first, false);
  return false;
}

void StreamReader::note_gap(uint64_t first_kept) {
  if (start_->offset == 0 || first_kept <= start_->offset) return;
  run_.note("the stream no longer has the offsets " + std::to_string(start_->offset) + " to " +
            std::to_string(first_kept - 1) + ", which were not copied; check its retention");
}

void StreamReader::move_to(const Message& message, bool behind) {
  if (const auto offset = stream_offset_of(message); offset && keeps_)
    run_.link.record.bookmark = {*offset + (behind ? 1 : 0), 0, stream_id_};
}

bool StreamReader::misses_repeat(uint64_t length) const {
  return !read_ && repeat_ && length <= *repeat_;
}

void StreamReader::start_over() {
  keeps_ = false;
  if (auto& bookmark = run_.link.record.bookmark) bookmark = StreamBookmark();
}

}  // namespace tarry::links

bool tarry::inherits_bookmark(const LinkDefinition& shovel, const LinkDefinition& old) {
  const auto start_of = [](const LinkDefinition& link) {
    const FieldValue* start = link.consumer_arguments.find(links::kStreamOffset);
    return start ? *start : FieldValue::text("next");
  };
  return shovel.source.place == old.source.place && start_of(shovel) == start_of(old) &&
         shovel.source.shares_an_address(old.source);
}
