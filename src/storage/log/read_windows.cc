#include <algorithm>
#include <utility>

#include "storage/format/ack_events.h"
#include "storage/format/unknown_content.h"
#include "storage/log/log_state.h"
#include "storage/log/log_readings.h"
#include "storage/segment/compaction.h"
#include "storage/segment/stream_reader.h"
#include "tarrymq/runtime/invariant.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr uint32_t kCursorWindowBytes = 256u << 10;
constexpr uint32_t kOtherWindowBytes = 64u << 10;
constexpr size_t kWindowsWhenPoolIsFull = 32;  // of one log
constexpr uint32_t kPageBytes = 4096;
constexpr uint32_t kCopiedOutBytesMin = 256u << 10;

/// Windows shrink as their pool fills, whether many logs are read or one is read in many places.
uint32_t window_bytes(bool at_cursor) {
  const uint32_t most = at_cursor ? kCursorWindowBytes : kOtherWindowBytes;
  return static_cast<uint32_t>(
      std::clamp<uint64_t>(process_memory.read_windows.left() / 16, most / 64, most));
}

}  // namespace

/// Bytes past the end of a file stay zero and fail their checksum, because a short file is damage.
std::string ReadRequest::read_window() {
  auto window = std::make_unique<std::byte[]>(bytes);
  LogStream& stream = files->records();
  for (uint64_t at = start, end = at + bytes; at < end;) {
    const uint64_t part_end = std::min(stream.part_end(at), end);
    const auto read = stream.read({window.get() + (at - start), part_end - at}, at);
    if (!read) return read.error();
    at = part_end;
  }
  const std::string unknown = unknown_in_record({window.get(), bytes}, files->seed());
  if (!unknown.empty()) return unknown_content_text(stream.path(start), start, unknown);
  data = std::move(window);
  return {};
}

void ReadRequest::finish() {
  std::erase_if(log->reading_, [this](const auto& request) { return request.get() == this; });
  if (outdated) {
    // Whoever waits for it asks again.
  } else if (!resyncs) {
    log->read_done(*this);
  } else if (finds_gap) {
    log->found_gap(*this);
  } else {
    log->skipped_damage(*this);
  }
  if (log->waker) log->waker();
}

/// A window with `needed` bytes from `offset` on: one that ends inside the record must not hide one
/// that holds it.
ReadWindow* LogState::window_for(Segment& segment, uint32_t offset, uint32_t needed,
                                 bool at_cursor) {
  if (window_.covers(segment.number, offset, needed)) return &window_;
  if (at_cursor) return nullptr;
  for (ReadWindow& window : windows_) {
    if (window.covers(segment.number, offset, needed)) return &window;
  }
  return nullptr;
}

/// Finds a record in memory, or reads it. `none`: damaged (or not there).
Fetch LogState::locate(Segment& segment, uint32_t ordinal, uint32_t offset, bool at_cursor,
                       Located& out) {
  if (const Chunk* chunk = segment.find_chunk(offset)) {
    out.bytes = chunk->data + (offset - chunk->start);
    out.head = load_head(out.bytes);
    return out.head.ordinal == ordinal ? Fetch::ok : Fetch::none;
  }
  return locate_on_disk(segment, ordinal, offset, at_cursor, out);
}

Fetch LogState::locate_on_disk(Segment& segment, uint32_t ordinal, uint32_t offset, bool at_cursor,
                               Located& out) {
  if (offset < kFileHeaderBytes || offset >= segment.published_offset) return Fetch::none;
  uint32_t needed = kHeadBytes;
  for (int attempt = 0; attempt < 3; ++attempt) {
    if (ReadWindow* window = window_for(segment, offset, needed, at_cursor)) {
      const uint32_t there = window->bytes - (offset - window->start);
      const std::byte* p = window->data.get() + (offset - window->start);
      RecordHead head = load_head(p);
      const bool known = head_is_known(p);
      const bool sensible =
          head_makes_sense(head) && head.ordinal == ordinal && head.kind != RecordKind::footer;
      if ((known && !sensible) || head.length > segment.published_offset - offset)
        return Fetch::none;
      if (known && head.kind == RecordKind::record && head.length > kCopiedOutBytesMin &&
          head.body_bytes() > shard_.store().options().record_memory_bytes) [[unlikely]] {
        out = {p, head, true};
        // Callers only step over a record that is gone, and they verify the one behind it.
        if (segment.is_gone(ordinal)) return Fetch::ok;
        return bodies().copy_out(segment, offset, head, out.bytes);
      }
      if (there >= head.length) {
        if (!known) [[unlikely]] {
          if (unknown_in_record({p, there}, segment.files->seed()).empty()) return Fetch::none;
          // Another version wrote it. The request fails with that reason and raises the alarm.
          return is_being_read(segment, offset) ? Fetch::pending
                                                : request_window(segment, offset, head.length);
        }
        if (!check_record({p, head.length}, segment.files->seed())) return Fetch::none;
        out = {p, head};
        window->served = true;
        if (window->is_long) shard_.list_sweep(*this);
        return Fetch::ok;
      }
      needed = head.length;
    }
    ReadWindow fresh;
    const uint32_t usual = walking_from_start_ ? kOtherWindowBytes : window_bytes(at_cursor);
    const bool is_long = needed > std::max(usual, kPageBytes) && !walking_from_start_;
    Fetch result = load(segment, offset, std::max(needed, usual), is_long, fresh);
    if (result != Fetch::ok) return result;
    if (at_cursor) {
      if (window_.data) lent_.push_back(std::move(window_));
      window_ = std::move(fresh);
    } else {
      windows_.push_back(std::move(fresh));
      // Older ones that cover the same bytes must not answer first.
      std::rotate(windows_.begin(), windows_.end() - 1, windows_.end());
    }
    shard_.list_sweep(*this);
    shard_.list_lazy(*this);  // at rest there is no window
  }
  return Fetch::none;
}

bool LogState::is_being_read(const Segment& segment, uint32_t offset) const {
  return std::ranges::any_of(reading_, [&](const auto& request) {
    return request->segment == segment.number && !request->outdated && offset >= request->start &&
           offset - request->start < request->bytes;
  });
}

/// Reads a window without blocking, or has the store's thread do it.
Fetch LogState::load(Segment& segment, uint32_t offset, uint32_t bytes, bool is_long,
                     ReadWindow& into) {
  if (is_being_read(segment, offset)) return Fetch::pending;
  LogStream& stream = segment.files->records();
  uint64_t end = std::min<uint64_t>(segment.published_offset, stream.part_end(offset));
  if (end < uint64_t{offset} + kHeadBytes) return Fetch::none;  // no record fits there
  bytes = static_cast<uint32_t>(std::min<uint64_t>(bytes, end - offset));
  if (is_long && !shard_.long_reads().admit(*this, bytes)) return Fetch::pending;
  // Windows are freed only at the end of a turn, so a reader that holds many has to wait for one.
  if (windows_.size() + lent_.size() + reading_.size() >= kWindowsWhenPoolIsFull &&
      process_memory.read_windows.left() == 0 && !walking_from_start_) {
    return reading_.empty() ? request_window(segment, offset, bytes, is_long) : Fetch::pending;
  }
  if (stream.is_open(offset)) {
    auto data = std::make_unique_for_overwrite<std::byte[]>(bytes);
    auto n = stream.read_nowait({data.get(), bytes}, offset);
    // A part of it will do if that holds the head and is no mere scrap.
    if (n && (*n == bytes || *n >= kPageBytes)) {
      into = {std::move(data), segment.number, offset, static_cast<uint32_t>(*n), is_long};
      RecordHead head = load_head(into.data.get());
      if (*n == bytes || head.length <= *n) return Fetch::ok;
    }
  }
  return request_window(segment, offset, bytes, is_long);
}

Fetch LogState::request_window(Segment& segment, uint32_t offset, uint32_t bytes, bool is_long) {
  auto request = std::make_shared<ReadRequest>();
  request->files = segment.files;
  request->segment = segment.number;
  request->start = offset;
  request->bytes = bytes;
  request->is_long = is_long;
  request->claim = MemoryClaim(is_long ? LongReads::pool : process_memory.read_windows, bytes);
  reading_.push_back(request);
  start_reading(request);
  return Fetch::pending;
}

void LogState::read_done(ReadRequest& request) {
  ReadWindow window{std::move(request.data), request.segment, request.start, request.bytes,
                    request.is_long};
  request.claim.set(0);
  bool at_cursor = cursor_.segment && cursor_.segment->number == window.segment &&
                   window.covers(window.segment, cursor_.offset, 1);
  if (at_cursor) {
    if (window_.data) lent_.push_back(std::move(window_));
    window_ = std::move(window);
  } else {
    windows_.insert(windows_.begin(), std::move(window));
  }
  shard_.list_sweep(*this);
  shard_.list_lazy(*this);
}

Fetch LogState::find_record(Segment& segment, const Position& position, uint32_t& offset,
                            Located& at) {
  offset = position.offset;
  const Fetch result = offset == 0 ? resolve(segment, position.ordinal, offset) : Fetch::ok;
  if (result != Fetch::ok) return result;
  const Fetch found = locate(segment, position.ordinal, offset, false, at);
  // The record was settled and its space given back, but the ack log does not say so.
  return found == Fetch::ok && at.head.kind == RecordKind::skip ? Fetch::none : found;
}

/// Frees long windows for other logs: all of them, or those that have done their job.
void LogState::drop_long_windows(bool all) {
  if (!LongReads::scarce()) return;
  const bool at_cursor =
      cursor_.segment && window_.covers(cursor_.segment->number, cursor_.offset, 1);
  if (window_.is_long && (all || !at_cursor)) window_ = {};
  std::erase_if(windows_, [all](const ReadWindow& w) { return w.is_long && (all || w.served); });
}

/// What was read of the segment is no longer to be relied on.
void LogState::forget_windows(Segment& segment) {
  if (window_.data && window_.segment == segment.number)
    lent_.push_back(std::exchange(window_, {}));
  for (ReadWindow& window : windows_) {
    if (window.segment == segment.number) lent_.push_back(std::move(window));
  }
  std::erase_if(windows_, [](const ReadWindow& window) { return !window.data; });
  for (auto& request : reading_)
    request->outdated |= request->segment == segment.number && !request->resyncs;
  segment.look_ups.clear();
  segment.gaps.reset();
  shard_.list_sweep(*this);
}

/// A record is given up only after a second look that goes to the disk: giving up loses a message.
Fetch LogState::read(const Position& position, Fetched& out) {
  Segment* segment = find(position.segment);
  if (!segment || position.ordinal >= segment->count || segment->is_gone(position.ordinal))
    return Fetch::none;
  uint32_t offset = 0;
  Located at;
  Fetch result = find_record(*segment, position, offset, at);
  if (result == Fetch::none && segment->compaction && segment->compaction->running)
    return Fetch::pending;
  const auto doubt = std::find(doubted_.begin(), doubted_.end(), position);
  if (result == Fetch::none && doubt == doubted_.end()) {
    doubted_.push_back(position);
    forget_windows(*segment);
    return read(position, out);
  }
  if (result == Fetch::none && awaits_mending(*segment, offset)) return Fetch::pending;
  if (result != Fetch::pending && doubt != doubted_.end()) doubted_.erase(doubt);
  if (result == Fetch::none) {
    report_damage(*segment, offset, 1);
    gone(*segment, {position.ordinal, 1});
    if (segment->all_gone()) shard_.list_sweep(*this);
  }
  if (result != Fetch::ok) return result;
  fill(*segment, position.ordinal, offset, at, out);
  if (out.record.body.in_file()) [[unlikely]] {
    result = bodies_->check(out.position);
    if (result == Fetch::none) settle({out.position, 1});
    if (result != Fetch::ok) return result;
  }
  return with_error(*segment, out);
}

void LogState::report_damage(const Segment& segment, uint32_t offset, uint32_t records) {
  damaged += records;
  if (shard_.context().replicator)
    shard_.context().replicator->gave_up_records(segment.files->key());
  log_for("storage")->error("{}: segment {:08x} of {} is damaged at byte {}: {} messages skipped",
                            options.label, segment.number, options.directory, offset, records);
}

std::string ReadRequest::resync() {
  if (std::string failure = read_window(); !failure.empty()) return failure;
  const ByteSpan rest(data.get(), bytes);
  next = count;
  for (size_t at = 1; at + kHeadBytes <= rest.size(); ++at) {
    RecordHead head = load_head(rest.data() + at);
    if (head.ordinal <= ordinal || head.ordinal >= count || !head_makes_sense(head)) continue;
    if (head.kind == RecordKind::footer) continue;
    if (!check_record({rest.data() + at, rest.size() - at}, files->seed())) continue;
    next = head.ordinal;
    next_offset = start + static_cast<uint32_t>(at);
    break;
  }
  return {};
}

/// The record at the cursor is damaged: goes to the next whole one, which the store's thread looks
/// for.
Fetch LogState::skip_damage() {
  Segment& segment = *cursor_.segment;
  if (cursor_.offset >= segment.published_offset) {
    pass_over_damage(segment, segment.count, segment.end);
    return Fetch::ok;
  }
  for (auto& request : reading_) {
    if (request->resyncs && !request->finds_gap && request->segment == segment.number &&
        request->ordinal == cursor_.ordinal) {
      return Fetch::pending;
    }
  }
  if (!awaits_mending(segment, cursor_.offset))
    look_behind_damage(segment, cursor_.ordinal, cursor_.offset, false);
  return Fetch::pending;
}

void LogState::look_behind_damage(Segment& segment, uint32_t ordinal, uint32_t offset,
                                  bool finds_gap) {
  auto request = std::make_shared<ReadRequest>();
  request->files = segment.files;
  request->resyncs = true;
  request->finds_gap = finds_gap;
  request->segment = segment.number;
  request->start = offset;
  request->bytes = segment.published_offset - offset;
  request->ordinal = ordinal;
  request->count = segment.count;
  reading_.push_back(request);
  start_reading(request);
}

void LogState::skipped_damage(ReadRequest& request) {
  // A purge may have taken the cursor elsewhere.
  const bool there = cursor_.segment && cursor_.segment->number == request.segment &&
                     cursor_.ordinal == request.ordinal && cursor_.offset == request.start;
  const bool found = request.next < request.count;
  // What was written meanwhile has not been looked at: the next peek asks again.
  const bool grown =
      there && !found && cursor_.segment->published_offset > request.start + request.bytes;
  if (there && !grown) {
    pass_over_damage(*cursor_.segment, found ? request.next : cursor_.segment->count,
                     found ? request.next_offset : cursor_.segment->end);
  }
}

void LogState::pass_over_damage(Segment& segment, uint32_t next, uint32_t next_offset) {
  const uint32_t from = cursor_.ordinal, start = cursor_.offset;
  if (next == segment.count && segment.published_offset < segment.end) {
    // What follows is still in memory, perhaps in a chunk the beginning of which is written.
    for (const Chunk* chunk : segment.chunks) {
      if (chunk->first_ordinal < from || !chunk->data) continue;
      next = chunk->first_ordinal;
      next_offset = chunk->start;
      break;
    }
  }
  uint32_t lost = 0;
  for (uint32_t i = from; i < next; ++i) {
    if (segment.is_gone(i) || segment.not_fresh.test(i)) continue;
    ++lost;
    gone(segment, {i, 1});
  }
  if (lost > 0) report_damage(segment, start, lost);  // else what is damaged had been settled
  fresh_count_ -= std::min<uint64_t>(fresh_count_, lost);
  if (fresh_count_ == 0) fresh_bytes_ = 0;
  cursor_.ordinal = next;
  cursor_.offset = next_offset;
  cursor_.chunk = nullptr;
  shard_.list_sweep(*this);
}

/// Returns true while a leader tries to repair the records at this place. It tries each place once.
bool LogState::awaits_mending(const Segment& segment, uint32_t offset) {
  constexpr size_t kRememberedMax = 64;
  if (!shard_.context().replicator || !options.durable || offset < kFileHeaderBytes ||
      offset >= segment.published_offset)
    return false;
  for (const auto& mending : mendings_) {
    if (mending->segment == segment.number && mending->offset == offset)
      return mending->repair != nullptr;
  }
  if (mendings_.size() >= kRememberedMax && !mendings_.front()->repair)
    mendings_.erase(mendings_.begin());
  const auto reading = mendings_.emplace_back(std::make_shared<RepairReading>());
  reading->files = segment.files;
  reading->segment = segment.number;
  reading->offset = offset;
  reading->repair =
      shard_.context().replicator->repair_records(segment.files, offset, segment.published_offset);
  start_reading(reading);
  return true;
}

void RepairReading::finish() {
  const bool is_intact = std::exchange(repair, nullptr)->is_intact;
  if (Segment* repaired = is_intact ? log->find(segment) : nullptr) log->forget_windows(*repaired);
  if (log->waker) log->waker();
}

}  // namespace tarry
