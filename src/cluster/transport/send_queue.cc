#include "cluster/transport/send_queue.h"

#include <algorithm>

namespace tarry::transport {
namespace {

constexpr size_t kSendBlockBytes = size_t{64} << 10;
constexpr size_t kSpareSendBlocksMax = 32;

}  // namespace

void SendQueue::append(ByteSpan bytes) {
  while (!bytes.empty()) {
    const size_t used = (begin_ + size_) % kSendBlockBytes;
    if (used == 0) {
      if (spare_.empty()) spare_.emplace_back(new std::byte[kSendBlockBytes]);
      blocks_.push_back(std::move(spare_.back()));
      spare_.pop_back();
    }
    const size_t count = std::min(bytes.size(), kSendBlockBytes - used);
    std::memcpy(blocks_.back().get() + used, bytes.data(), count);
    size_ += count;
    bytes = bytes.subspan(count);
  }
}

std::span<iovec> SendQueue::front(std::span<iovec> pieces) const {
  size_t count = 0;
  for (size_t left = size_, skip = begin_; left > 0 && count < pieces.size(); skip = 0, ++count) {
    pieces[count] = {blocks_[count].get() + skip, std::min(left, kSendBlockBytes - skip)};
    left -= pieces[count].iov_len;
  }
  return pieces.first(count);
}

void SendQueue::drop_front(size_t bytes) {
  size_ -= bytes;
  begin_ += bytes;
  const size_t finished = size_ == 0 ? blocks_.size() : begin_ / kSendBlockBytes;
  begin_ = size_ == 0 ? 0 : begin_ % kSendBlockBytes;
  for (size_t n = 0; n < finished; ++n) {
    if (spare_.size() < kSpareSendBlocksMax) spare_.push_back(std::move(blocks_.front()));
    blocks_.pop_front();
  }
}

}  // namespace tarry::transport
