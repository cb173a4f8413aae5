#include <algorithm>
#include <array>
#include <cstdlib>
#include <deque>
#include <utility>

#include "tarrymq/runtime/invariant.h"
#include "tarrymq/session/outbound_port.h"

namespace tarry {
namespace {

constexpr size_t kFirstCapacity = 4096;
// An empty buffer larger than this is given back, so that one burst does not cost memory for the
// connection's life.
constexpr size_t kKeptCapacity = 256 << 10;
// Whoever grows to this takes a buffer that another one gave back, if there is one.
constexpr size_t kSharedFrom = 32 << 10;

/// Large buffers that ran empty, for the next connection of this thread that needs one: a steady
/// flow of large batches neither asks the system for memory nor grows by copying.
class SpareBuffers {
 public:
  ~SpareBuffers() {
    for (const Buffer& buffer : spare_) std::free(buffer.data);
  }
  std::byte* take(size_t wanted, size_t& capacity) {
    for (Buffer& buffer : spare_) {
      if (buffer.capacity < wanted) continue;
      capacity = std::exchange(buffer.capacity, 0);
      return std::exchange(buffer.data, nullptr);
    }
    return nullptr;
  }
  void give(std::byte* data, size_t capacity) {
    for (Buffer& buffer : spare_) {
      if (buffer.data || capacity <= kKeptCapacity || capacity > kLargest) continue;
      buffer = {data, capacity};
      return;
    }
    std::free(data);
  }

 private:
  static constexpr size_t kLargest = 1 << 20;
  struct Buffer {
    std::byte* data = nullptr;
    size_t capacity = 0;
  };
  std::array<Buffer, 2> spare_;
};

thread_local SpareBuffers spare_buffers;

}  // namespace

struct OutboundBuffer::Gaps {
  struct Range {
    uint64_t start, end;  // positions in the stream
  };
  std::deque<Range> ranges;
  OutboundBuffer filling;  // the next bytes of the first one
};

void OutboundBuffer::append_gap(uint64_t size) {
  if (!gaps_) gaps_ = std::make_unique<Gaps>();
  gaps_->ranges.push_back({appended(), appended() + size});
  gap_bytes_ += size;
}

std::byte* OutboundBuffer::fill_gap(size_t size) { return gaps_->filling.append(size); }

bool OutboundBuffer::gap_needs_bytes() const { return gaps_ && gaps_->filling.unsent_bytes() == 0; }

ByteSpan OutboundBuffer::tail() const {
  const size_t size = gaps_ ? appended() - gaps_->ranges.back().end : end_ - begin_;
  return {data_ + (end_ - size), size};
}

void OutboundBuffer::cut_tail(size_t size) {
  end_ -= size;
  if (capacity_ <= std::max(kFirstCapacity, end_ - begin_)) return;
  std::memmove(data_, data_ + begin_, end_ - begin_);
  end_ -= begin_;
  dropped_ += std::exchange(begin_, 0);
  capacity_ = std::max(kFirstCapacity, end_);
  auto* smaller = static_cast<std::byte*>(std::realloc(data_, capacity_));
  TARRY_INVARIANT(smaller != nullptr);
  data_ = smaller;
  charge_.set_whole_kib(capacity_);
}

ByteSpan OutboundBuffer::unsent_with_gaps() const {
  const uint64_t start = gaps_->ranges.front().start;
  return sent() < start ? ByteSpan(data_ + begin_, start - sent()) : gaps_->filling.unsent();
}

void OutboundBuffer::consume_gap(size_t size) {
  gaps_->filling.consume(size);
  sent_gap_bytes_ += size;
  if (sent() == gaps_->ranges.front().end) gaps_->ranges.pop_front();
  if (gaps_->ranges.empty()) gaps_.reset();
}

OutboundBuffer::OutboundBuffer() = default;
OutboundBuffer::~OutboundBuffer() { std::free(data_); }

void OutboundBuffer::consume(size_t size) {
  if (gaps_ && sent() >= gaps_->ranges.front().start) [[unlikely]]
    return consume_gap(size);
  TARRY_INVARIANT(size <= end_ - begin_);
  begin_ += size;
  if (begin_ < end_) return;
  dropped_ += begin_;
  begin_ = end_ = 0;
  if (capacity_ > kKeptCapacity || !connection_memory.output.ample()) {
    spare_buffers.give(data_, capacity_);
    data_ = nullptr;
    capacity_ = 0;
    charge_.set(0);
  }
}

void OutboundBuffer::grow(size_t size) {
  size_t kept = end_ - begin_;
  // Worth moving down when at least half of what lies there was sent.
  if (begin_ >= kept && capacity_ - kept >= size) {
    std::memmove(data_, data_ + begin_, kept);
  } else {
    const bool tight = connection_memory.output.tight();
    size_t wanted =
        std::max({kFirstCapacity, tight ? kept + kept / 2 : capacity_ * 2, kept + size});
    std::byte* bigger =
        wanted >= kSharedFrom && !tight ? spare_buffers.take(wanted, wanted) : nullptr;
    if (!bigger) bigger = static_cast<std::byte*>(std::malloc(wanted));
    TARRY_INVARIANT(bigger != nullptr);
    if (kept > 0) std::memcpy(bigger, data_ + begin_, kept);
    std::free(data_);
    data_ = bigger;
    capacity_ = wanted;
    charge_.set_whole_kib(capacity_);
  }
  dropped_ += begin_;
  begin_ = 0;
  end_ = kept;
}

}  // namespace tarry
