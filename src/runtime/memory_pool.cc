#include "tarrymq/runtime/memory_pool.h"

namespace tarry {

MemoryClaim& MemoryClaim::operator=(MemoryClaim&& other) noexcept {
  const uint64_t bytes = std::exchange(other.bytes_, 0);
  set(0);
  pool_ = other.pool_;
  bytes_ = bytes;
  return *this;
}

void MemoryClaim::change(uint64_t bytes) {
  if (bytes_ == 0) pool_->holders_.fetch_add(1, std::memory_order_relaxed);
  if (bytes == 0) pool_->holders_.fetch_sub(1, std::memory_order_relaxed);
  pool_->used_.fetch_add(bytes - bytes_, std::memory_order_relaxed);  // wraps when it shrinks
  bytes_ = bytes;
}

bool MemoryClaim::exceeds_fair_part() const {
  return pool_->left() == 0 &&
         bytes_ * pool_->holders_.load(std::memory_order_relaxed) > pool_->size_ / 4;
}

}  // namespace tarry
