#include "storage/log/read_windows.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "storage/format/unknown_content.h"
#include "storage/log/log_context.h"

namespace tarry {
namespace {

constexpr uint32_t kCursorWindowBytes = 256u << 10;
constexpr uint32_t kOtherWindowBytes = 64u << 10;
constexpr size_t kOtherWindowsKept = 8, kSmallWindowsKept = 4;
constexpr size_t kWindowsWhenPoolIsFull = 32;  // of one log
constexpr uint32_t kPageBytes = 4096;
constexpr uint32_t kCopiedOutBytesMin = 256u << 10;

/// Windows shrink as their pool fills, whether many logs are read or one is read in many places.
uint32_t window_bytes(bool at_cursor) {
  const uint32_t most = at_cursor ? kCursorWindowBytes : kOtherWindowBytes;
  return static_cast<uint32_t>(
      std::clamp<uint64_t>(process_memory.read_windows.left() / 16, most / 64, most));
}

template <class Windows>
auto latest_of(Windows& reads) {
  return std::span(reads).last(std::min(reads.size(), kSmallWindowsKept));
}

}  // namespace

MemoryPool* LongReads::admit(LogContext& log, uint32_t bytes, bool at_cursor) {
  if (pool.used() < process_memory.read_windows.size()) return &pool;
  if (!at_cursor && reserve.used() == 0) return &reserve;
  if (!std::exchange(log.waits_for_long_read, true)) {
    waiting_.push_back({&log, bytes, at_cursor});
  } else if (!at_cursor) {
    std::ranges::find(waiting_, &log, &Waiter::log)->at_cursor = false;
  }
  look_again_soon();
  return nullptr;
}

void LongReads::forget(LogContext& log) {
  if (std::exchange(log.waits_for_long_read, false))
    std::erase_if(waiting_, [&](const Waiter& waiter) { return waiter.log == &log; });
}

void LongReads::wake() {
  uint64_t promised = pool.used();
  while (!waiting_.empty() && promised < process_memory.read_windows.size()) {
    const Waiter next = waiting_.front();
    waiting_.pop_front();
    promised += next.bytes;
    next.log->waits_for_long_read = false;
    next.log->wake();
  }
  const auto other = std::ranges::find(waiting_, false, &Waiter::at_cursor);
  if (other != waiting_.end() && reserve.used() == 0) {
    LogContext& log = *other->log;
    forget(log);
    log.wake();
  }
  look_again_soon();
}

/// Other shards free the memory too, and they do not say so.
void LongReads::look_again_soon() {
  if (!waiting_.empty() && !timer_.scheduled())
    shard_.timers().schedule(timer_, shard_.steady_now().plus_ms(1));
}

std::string read_records(SegmentFiles& files, uint64_t start, std::span<std::byte> out) {
  LogStream& stream = files.records();
  for (uint64_t at = start, end = at + out.size(); at < end;) {
    const uint64_t part_end = std::min(stream.part_end(at), end);
    const auto read = stream.read(out.subspan(at - start, part_end - at), at);
    if (!read) return read.error();
    at = part_end;
  }
  const std::string unknown = unknown_in_record(out, files.seed());
  return unknown.empty() ? "" : unknown_content_text(stream.path(start), start, unknown);
}

class ReadWindows::Reading final : public LogReading {
 public:
  Reading(ReadWindows& windows, const Segment& of, uint32_t offset, uint32_t size, MemoryPool* pool)
      : LogReading(Kind::window, of.number, offset, size),
        windows_(windows),
        files_(of.files),
        pool_(pool) {}

  std::string run() override {
    auto data = std::make_unique<std::byte[]>(bytes);
    std::string failure = read_records(*files_, start, {data.get(), bytes});
    if (failure.empty()) data_ = std::move(data);
    return failure;
  }
  void finish(LogContext& log, Segment* current) override {
    if (current != nullptr) {  // or else whoever waits for it asks again
      ReadWindow window{std::move(data_), segment, static_cast<uint32_t>(start), bytes, pool_};
      release_memory();
      // A window that ends inside the cursor's record must not displace one that holds it, or two
      // readers would each undo the other's read.
      const ReadWindow& old = windows_.window_;
      const bool shorter = windows_.holds_cursor(old) && start + bytes < old.start + old.bytes;
      const bool at_cursor =
          pool_ != &LongReads::reserve && windows_.holds_cursor(window) && !shorter;
      windows_.keep(std::move(window), at_cursor);
    }
    log.wake();
  }
  void release_memory() override { claim_.set(0); }

 private:
  ReadWindows& windows_;
  const std::shared_ptr<SegmentFiles> files_;
  MemoryPool* const pool_;
  MemoryClaim claim_{*pool_, bytes};
  std::unique_ptr<std::byte[]> data_;
};

/// A window with `needed` bytes from `offset` on: one that ends inside the record must not hide one
/// that holds it.
ReadWindow* ReadWindows::window_for(Segment& segment, uint32_t offset, uint32_t needed, Use use) {
  if (window_.covers(segment.number, offset, needed)) return &window_;
  if (use == Use::at_cursor) return nullptr;
  for (ReadWindow& window : windows_) {
    if (window.covers(segment.number, offset, needed)) return &window;
  }
  if (small_.empty()) return nullptr;
  for (ReadWindow& window : latest_of(small_.get())) {
    if (window.covers(segment.number, offset, needed)) return &window;
  }
  return nullptr;
}

uint32_t ReadWindows::guess_record_bytes(const Segment& segment) {
  constexpr uint32_t kSpareBytes = 128;
  const uint32_t usual = std::min(segment.end / std::max(segment.count, 1U), kOtherWindowBytes / 8);
  return usual + usual / 4 + kSpareBytes;
}

/// A reader that skips less than a system call is worth still counts as going on.
uint32_t ReadWindows::bytes_elsewhere(const Segment& segment, uint32_t offset) const {
  constexpr uint32_t kSkippedBytesMax = 2048;
  uint32_t bytes = guess_record_bytes(segment);
  const auto go_on_from = [&](const auto& read) {
    if (read.segment == segment.number && offset > read.start &&
        offset - read.start <= read.bytes + kSkippedBytesMax)
      bytes = std::max(bytes, 2 * std::min(read.bytes, kOtherWindowBytes));
  };
  std::ranges::for_each(windows_, go_on_from);
  std::ranges::for_each(latest_of(small_.view()), go_on_from);
  // Some readers go on without waiting, and must not ask the store's thread for each record.
  for (const auto& reading : latest_of(log_.readings.pending())) {
    if (reading->kind == LogReading::Kind::window) go_on_from(*reading);
  }
  return bytes;
}

Fetch ReadWindows::locate(Segment& segment, uint32_t ordinal, uint32_t offset, Use use,
                          LocatedRecord& out) {
  if (locate_in_chunk(segment, offset, out))
    return out.head.ordinal == ordinal ? Fetch::ok : Fetch::none;
  const bool scattered = use == Use::scattered, may_use_block = scattered || use == Use::near;
  if ((scattered || (may_use_block && blocks_)) &&
      locate_in_block(segment, {segment.number, ordinal, offset}, scattered, out))
    return Fetch::ok;
  return locate_on_disk(segment, ordinal, offset, may_use_block ? Use::elsewhere : use, out);
}

Fetch ReadWindows::locate_on_disk(Segment& segment, uint32_t ordinal, uint32_t offset, Use use,
                                  LocatedRecord& out) {
  if (offset < kFileHeaderBytes || offset >= segment.published_offset) return Fetch::none;
  uint32_t needed = kHeadBytes;
  for (int attempt = 0; attempt < 3; ++attempt) {
    if (ReadWindow* window = window_for(segment, offset, needed, use)) {
      const uint32_t there = window->bytes - (offset - window->start);
      const std::byte* p = window->data.get() + (offset - window->start);
      RecordHead head = load_head(p);
      const bool known = head_is_known(p);
      const bool sensible =
          head_makes_sense(head) && head.ordinal == ordinal && head.kind != RecordKind::footer;
      if ((known && !sensible) || head.length > segment.published_offset - offset)
        return Fetch::none;
      if (known && head.kind == RecordKind::record && head.length > kCopiedOutBytesMin &&
          head.body_bytes() > log_.store().options.record_memory_bytes) [[unlikely]] {
        out = {p, head, true};
        if (!segment.is_gone(ordinal))
          return log_.make_bodies().copy_out(segment, offset, head, out.bytes);
        // Callers need at most the header of a record that is gone, and verify the one behind it.
        head.length -= head.body_bytes();
        if (there >= head.length) return Fetch::ok;
      }
      if (there >= head.length) {
        if (!known) [[unlikely]] {
          if (unknown_in_record({p, there}, segment.files->seed()).empty()) return Fetch::none;
          // Another version wrote it. The request fails with that reason and raises the alarm.
          return is_being_read(segment, offset)
                     ? Fetch::pending
                     : request(segment, offset, head.length, &process_memory.read_windows);
        }
        if (!has_right_checksum({p, head.length}, kHeadBytes, segment.files->seed()))
          return Fetch::none;
        out = {p, head};
        window->served = true;
        if (window->is_long()) log_.list_sweep();
        return Fetch::ok;
      }
      needed = head.length;
      if (window_for(segment, offset, needed, use)) continue;  // An earlier request has read it.
    }
    if (const Fetch result = load(segment, offset, needed, use); result != Fetch::ok) return result;
  }
  return Fetch::none;
}

/// Only a `scattered` read counts for fetching or keeping a block.
bool ReadWindows::locate_in_block(Segment& segment, const Position& position, bool scattered,
                                  LocatedRecord& out) {
  if (position.offset >= segment.published_offset ||
      segment.end > uint64_t{segment.count} * ReadBlocks::kRecordBytesMax)
    return false;
  if (!blocks_) blocks_ = std::make_unique<ReadBlocks>();
  if (blocks_->wants_sweep()) {
    log_.list_sweep();
    log_.list_lazy();
  }
  const ByteSpan bytes =
      scattered ? blocks_->read(position, segment.files->records(), segment.published_offset)
                : blocks_->find(position);
  if (bytes.size() < kHeadBytes) return false;
  out.bytes = bytes.data();
  out.head = load_head(out.bytes);
  return head_makes_sense(out.head) && out.head.kind == RecordKind::record &&
         out.head.ordinal == position.ordinal &&
         has_right_checksum(bytes, kHeadBytes, segment.files->seed());
}

void ReadWindows::prefetch(const Position& position, uint32_t body_bytes) const {
  constexpr size_t kLineBytes = 64, kBytesMax = 1024;  // The processor guesses the rest.
  constexpr size_t kUsualFrontBytes = 192;             // before the body
  const ByteSpan bytes = blocks_ ? blocks_->find(position) : ByteSpan();
  const size_t end = std::min({bytes.size(), body_bytes + kUsualFrontBytes, kBytesMax});
  for (size_t at = 0; at < end; at += kLineBytes) __builtin_prefetch(&bytes[at], 0, 2);
}

Fetch ReadWindows::locate_head(Segment& segment, uint32_t offset, RecordHead& out) {
  if (const Chunk* chunk = segment.find_chunk(offset)) {
    out = load_head(chunk->data + (offset - chunk->start));
    return Fetch::ok;
  }
  if (offset >= segment.published_offset) return Fetch::none;
  if (!window_for(segment, offset, kHeadBytes, Use::elsewhere)) {
    if (const Fetch fetch = load(segment, offset, kHeadBytes, Use::elsewhere); fetch != Fetch::ok)
      return fetch;
  }
  const ReadWindow* window = window_for(segment, offset, kHeadBytes, Use::elsewhere);
  if (!window) return Fetch::none;
  out = load_head(window->data.get() + (offset - window->start));
  return Fetch::ok;
}

bool ReadWindows::is_being_read(const Segment& segment, uint32_t offset) const {
  return std::ranges::any_of(log_.readings.pending(), [&](const auto& one) {
    return one->reads_records() && one->segment == segment.number && !one->outdated &&
           offset >= one->start && offset - one->start < one->bytes;
  });
}

/// Reads a window without blocking, or has the store's thread do it.
Fetch ReadWindows::load(Segment& segment, uint32_t offset, uint32_t needed, Use use) {
  if (is_being_read(segment, offset)) return Fetch::pending;
  LogStream& stream = segment.files->records();
  uint64_t end = std::min<uint64_t>(segment.published_offset, stream.part_end(offset));
  if (end < uint64_t{offset} + kHeadBytes) return Fetch::none;  // no record fits there
  const uint32_t usual = use == Use::walk
                             ? kOtherWindowBytes
                             : window_bytes(use == Use::at_cursor || use == Use::onward);
  const bool is_long = needed > std::max(usual, kPageBytes) && use != Use::walk;
  const uint32_t least =
      std::min(usual, use == Use::elsewhere ? bytes_elsewhere(segment, offset)
                      : use == Use::onward  ? std::max(expected_bytes_, kPageBytes)
                                            : usual);
  const auto bytes =
      static_cast<uint32_t>(std::min<uint64_t>(std::max(needed, least), end - offset));
  MemoryPool* pool = is_long ? log_.shard.long_reads().admit(log_, bytes, use == Use::at_cursor)
                             : &process_memory.read_windows;
  if (pool == nullptr) return Fetch::pending;
  // Windows are freed only at the end of a turn, so a reader that holds many has to wait for one.
  if (process_memory.read_windows.left() == 0 && use != Use::walk) {
    const size_t requests =
        std::ranges::count_if(log_.readings.pending(), &LogReading::reads_records);
    if (windows_.size() + small_.size() + lent_.size() + requests >= kWindowsWhenPoolIsFull)
      return requests == 0 ? request(segment, offset, bytes, pool) : Fetch::pending;
  }
  if (stream.is_open(offset)) {
    auto data = std::make_unique_for_overwrite<std::byte[]>(bytes);
    auto n = stream.read_nowait({data.get(), bytes}, offset);
    // A part of it will do if that holds the record and is no mere scrap.
    if (n && (*n == bytes || (*n >= kPageBytes && load_head(data.get()).length <= *n))) {
      ReadWindow window{std::move(data), segment.number, offset, static_cast<uint32_t>(*n), pool};
      if (use == Use::elsewhere && !is_long && bytes < kOtherWindowBytes) {
        keep_small(std::move(window));
      } else {
        keep(std::move(window), use == Use::at_cursor);
      }
      return Fetch::ok;
    }
  }
  // The way through another thread is worth at least a page.
  const auto page_bytes = static_cast<uint32_t>(std::min<uint64_t>(kPageBytes, end - offset));
  return request(segment, offset, use == Use::elsewhere ? std::max(bytes, page_bytes) : bytes,
                 pool);
}

Fetch ReadWindows::request(Segment& segment, uint32_t offset, uint32_t bytes, MemoryPool* pool) {
  log_.readings.start(std::make_shared<Reading>(*this, segment, offset, bytes, pool));
  return Fetch::pending;
}

void ReadWindows::keep(ReadWindow window, bool at_cursor) {
  if (at_cursor) {
    if (window_.data) lent_.get().push_back(std::move(window_));
    window_ = std::move(window);
  } else {
    // Older ones that cover the same bytes must not answer first.
    windows_.insert(windows_.begin(), std::move(window));
  }
  log_.list_sweep();
  log_.list_lazy();  // at rest there is no window
}

void ReadWindows::keep_small(ReadWindow window) {
  small_.get().push_back(std::move(window));
  log_.list_sweep();
  log_.list_lazy();
}

void ReadWindows::forget(Segment& segment) {
  if (!small_.empty()) std::ranges::move(small_.get(), std::back_inserter(lent_.get()));
  small_.clear();
  if (window_.data && window_.segment == segment.number)
    lent_.get().push_back(std::exchange(window_, {}));
  for (ReadWindow& window : windows_) {
    if (window.segment == segment.number) lent_.get().push_back(std::move(window));
  }
  std::erase_if(windows_, [](const ReadWindow& window) { return !window.data; });
  for (const auto& one : log_.readings.pending())
    one->outdated |= one->segment == segment.number && one->kind == LogReading::Kind::window;
  segment.look_ups.clear();
  segment.gaps.reset();
  log_.list_sweep();
}

void ReadWindows::sweep() {
  if (!lent_.empty()) lent_.get().clear();
  const bool all = std::exchange(ticked_, false);
  if (blocks_ && all && (blocks_->take_was_slow() || process_memory.reached(MemoryLevel::shedding)))
    blocks_.reset();
  if (blocks_) blocks_->sweep();
  // Long windows are freed for other logs when they have done their job, and after a tick.
  if (LongReads::scarce() || LongReads::reserve.used() > 0) {
    if (window_.is_long() && (all || !holds_cursor(window_))) window_ = {};
    // Its reader may wait for the record's error text or history, and then needs both at once.
    const bool done = std::ranges::all_of(log_.readings.pending(), &LogReading::reads_records);
    std::erase_if(windows_,
                  [=](const ReadWindow& w) { return w.is_long() && (all || (w.served && done)); });
  }
  if (windows_.size() > kOtherWindowsKept) windows_.resize(kOtherWindowsKept);
  if (small_.size() > kSmallWindowsKept)
    small_.get().erase(small_.get().begin(), small_.get().end() - kSmallWindowsKept);
}

void ReadWindows::tick(bool idle) {
  ticked_ = true;
  if (!idle) return;
  window_ = {};
  windows_ = std::vector<ReadWindow>();
  small_.clear();
  blocks_.reset();
  if (lent_.empty()) lent_.clear();
}

uint64_t ReadWindows::memory_bytes() const {
  uint64_t bytes = window_.bytes + (blocks_ ? blocks_->memory_bytes() : 0);
  for (const ReadWindow& window : windows_) bytes += window.bytes;
  for (const ReadWindow& window : small_.view()) bytes += window.bytes;
  return bytes;
}

}  // namespace tarry
