#include "queue/stream/contents.h"

#include <algorithm>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

constexpr std::string_view kOffsetHeader = "x-stream-offset";
// Retention drops whole segments, so they are this many times smaller than the limits.
constexpr uint64_t kSegmentsPerSizeLimit = 16, kSegmentsPerAgeLimit = 8;
// Each segment takes memory and a number, so a stream may not make small ones without end.
constexpr uint64_t kSegmentsBeforeGrowth = 1024, kGrownSegmentBytesMax = 64 << 20;
constexpr uint64_t kEarlyClosesAtOnce = 4096, kEarlyCloseMs = 100, kSegmentClaimBytes = 4 << 10;

std::optional<uint64_t> stored_offset(ByteSpan header) {
  const auto properties = PropertiesView::parse(header);
  if (!properties) return std::nullopt;
  const auto field = find_field(properties->headers, kOffsetHeader);
  return field ? field_integer(*field) : std::nullopt;
}

}  // namespace

bool StreamContents::open() {
  if (!log_.open(queue_.store, queue_.log_options(0), stored_offset)) return false;
  MessageLog& files = *log_.files();
  files.set_waker([this] {
    woken_ = true;
    queue_.schedule();
  });
  const auto publish_sizes = [&files, &figures = queue_.figures()] {
    figures.set(Figure::disk_bytes, files.disk_bytes());
    figures.set(Figure::memory_bytes, files.memory_bytes());
  };
  files.set_size_watcher(publish_sizes);
  publish_sizes();
  return true;
}

std::unique_ptr<MessageLog> StreamContents::release() {
  age_timer_.cancel();
  auto files = log_.release();
  if (!files) return nullptr;
  // The log may outlive the stream, and its label refers to the profile.
  files->set_waker([profile = queue_.profile()] {});
  files->set_size_watcher({});
  return files;
}

// -- Publishing

void StreamContents::publish(const PublishRequest& request) {
  queue_.schedule();
  PropertiesView properties;
  if (queue_.gone() || !PropertiesView::parse_into(request.header, properties, header_))
    return answers_.confirm(request, Answers::Verdict::refused);
  if (!log_.files() && !open()) return answers_.confirm(request, Answers::Verdict::no_room);
  // A move is repeated if another of its targets had no room on the disk.
  if (request.origin && log_.files()->holds_move(*request.origin))
    return answers_.confirm(request, Answers::Verdict::accepted, Answers::When::durable);
  if (request.convoy != 0 && answers_.refuse_if_convoy_stopped(request)) [[unlikely]]
    return;
  queue_.refresh_time();
  header_.clear();
  append_with_number(header_, request.header, properties, kOffsetHeader, log_.next_offset());
  if (segment_is_full(header_.size() + request.body.size())) log_.close_segment();
  const RecordParts parts{.published_ms = queue_.now_ms(),
                          .persistent = true,
                          .hops = request.hops,
                          .origin = request.origin,
                          .route = request.route,
                          .header = as_bytes(header_),
                          .body = request.body};
  if (!log_.append(parts, segment_bytes()))
    return answers_.confirm(request, Answers::Verdict::no_room);
  queue_.counts.add(Figure::published);
  answers_.confirm(request, Answers::Verdict::accepted, Answers::When::durable);
}

uint32_t StreamContents::segment_bytes() const {
  const QueueSettings& settings = queue_.settings();
  const StoreOptions& sizes = queue_.store.store().options();
  const uint64_t for_limit =
      std::max<uint64_t>(settings.max_length_bytes.value_or(UINT64_MAX) / kSegmentsPerSizeLimit,
                         sizes.segment_bytes_min);
  const uint64_t wanted =
      std::clamp<uint64_t>(settings.segment_bytes.value_or(for_limit), 1, sizes.segment_bytes_max);
  return static_cast<uint32_t>(
      std::max(wanted, std::min(log_.bytes() / kSegmentsBeforeGrowth, kGrownSegmentBytesMax)));
}

bool StreamContents::segment_is_full(uint64_t more_bytes) {
  if (log_.stretches().empty()) return false;
  const StreamLog::Stretch& last = log_.stretches().back();
  const QueueSettings& settings = queue_.settings();
  const uint64_t now_ms = queue_.now_ms(), bytes = last.bytes + more_bytes;
  if (bytes <= segment_bytes() &&
      last.count < settings.max_length.value_or(UINT64_MAX) / kSegmentsPerSizeLimit &&
      now_ms < last.first_ms + settings.max_age_ms.value_or(UINT64_MAX) / kSegmentsPerAgeLimit)
    return false;
  if (bytes > queue_.store.store().options().segment_bytes_max) return true;
  const MemoryPool& memory = process_memory.definitions;
  if (now_ms < next_early_close_ms_ ||
      (log_.stretches().size() > 2 * kSegmentsPerSizeLimit && memory.left() < memory.size() / 2))
    return false;
  const uint64_t saved_ms = std::min(now_ms, kEarlyClosesAtOnce * kEarlyCloseMs);
  next_early_close_ms_ = std::max(next_early_close_ms_, now_ms - saved_ms) + kEarlyCloseMs;
  return true;
}

// -- Reading

uint64_t StreamContents::durable_records_end() const {
  const auto& all = log_.stretches();
  const auto behind =
      std::ranges::lower_bound(all, readable_end_, {}, &StreamLog::Stretch::first_offset);
  return behind == all.begin() ? 0 : std::min(behind[-1].end(), readable_end_);
}

std::optional<uint64_t> StreamContents::time_of(const StreamPoint& point) {
  queue_.refresh_time();
  if (point.kind == StreamPoint::Kind::age)
    return queue_.now_ms() - std::min(queue_.now_ms(), point.value);
  if (point.kind != StreamPoint::Kind::time) return std::nullopt;
  return day_.read(queue_.shard.clock()).to_broker_ms(point.value);
}

StreamCursor StreamContents::cursor_at(const StreamPoint& point) {
  using Kind = StreamPoint::Kind;
  if (const auto time_ms = time_of(point)) {
    const uint64_t offset = log_.offset_near(*time_ms);
    return {offset, offset < log_.next_offset() ? *time_ms : 0};
  }
  if (point.kind == Kind::next) return {log_.next_offset()};
  if (point.kind == Kind::back) return {log_.offset_of_last(point.value)};
  return {std::max(log_.first_offset(), point.kind == Kind::offset ? point.value : 0)};
}

std::optional<PeerError> StreamContents::read_error() const {
  if (!log_.files() || log_.files()->read_failure().empty()) return std::nullopt;
  return PeerError::soft(506, queue_.label(": ").append(log_.files()->read_failure()));
}

// -- The turn

void StreamContents::begin_turn() {
  const auto waiting = std::ranges::find_if(
      syncing_, [this](const auto& one) { return !queue_.store.passed(one.first); });
  if (waiting != syncing_.begin()) readable_end_ = waiting[-1].second;
  syncing_.erase(syncing_.begin(), waiting);
}

void StreamContents::end_turn() {
  const uint64_t end = log_.next_offset();
  if (end > (syncing_.empty() ? readable_end_ : syncing_.back().second)) {
    const Ticket ticket = queue_.store.ticket();
    if (!syncing_.empty() && syncing_.back().first == ticket) syncing_.pop_back();
    syncing_.emplace_back(ticket, end);
  }
  segments_claim_.set(log_.stretches().size() * kSegmentClaimBytes);
  QueueFigures& figures = queue_.figures();
  const uint64_t count = log_.count_from(0);
  figures.set(Figure::next_offset, end);  // Totals know a stream by it, so it comes first.
  figures.set(Figure::ready, count);
  figures.set(Figure::persistent, count);
  figures.set(Figure::ready_bytes, log_.body_bytes());
  figures.set(Figure::stream_messages, count);
  figures.set(Figure::stream_bytes, log_.bytes());
  figures.set(Figure::segments, log_.stretches().size());
  figures.set(Figure::stream_segments, log_.stretches().size());
  figures.set(Figure::first_offset, log_.first_offset());
  figures.set(Figure::first_stored_ms, count > 0 ? log_.stretches().front().first_ms : 0);
}

size_t StreamContents::count_expired() {
  const QueueSettings& settings = queue_.settings();
  const auto& stretches = log_.stretches();
  uint64_t bytes = log_.bytes(), messages = log_.count_from(0);
  size_t count = 0;
  for (; count + 1 < stretches.size(); ++count) {
    const StreamLog::Stretch& oldest = stretches[count];
    const uint64_t ends_ms = oldest.last_ms + settings.max_age_ms.value_or(INT64_MAX);
    if (bytes <= settings.max_length_bytes.value_or(UINT64_MAX) &&
        messages <= settings.max_length.value_or(UINT64_MAX) && queue_.now_ms() < ends_ms) {
      if (settings.max_age_ms) queue_.schedule_at(age_timer_, ends_ms);
      break;
    }
    bytes -= oldest.bytes;
    messages -= oldest.count;
  }
  return count == 0 ? 0 : count_before(stretches[count].first_offset);
}

/// The newest durable message stays, because a start takes the next offset from it.
size_t StreamContents::count_before(uint64_t offset) {
  const auto& stretches = log_.stretches();
  size_t count = 0;
  for (; count + 1 < stretches.size() && stretches[count].end() <= offset; ++count) {
    if (stretches[count + 1].first_offset < readable_end_) continue;
    await_more();
    break;
  }
  return count;
}

}  // namespace tarry
