#pragma once

#include <sys/uio.h>

#include <deque>
#include <memory>
#include <span>
#include <vector>

#include "tarrymq/runtime/bytes.h"

namespace tarry::transport {

/// The bytes that a socket has not taken yet. They lie in blocks, so that none is copied twice.
class SendQueue {
 public:
  size_t size() const { return size_; }
  void append(ByteSpan bytes);
  /// Points `pieces` at the first blocks, and returns the part of `pieces` that it has used.
  std::span<iovec> front(std::span<iovec> pieces) const;
  void drop_front(size_t bytes);

 private:
  using Block = std::unique_ptr<std::byte[]>;
  std::deque<Block> blocks_;
  std::vector<Block> spare_;
  size_t begin_ = 0;  // in the first block
  size_t size_ = 0;
};

}  // namespace tarry::transport
