#include "tarrymq/runtime/process_memory.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cstdlib>

namespace tarry {

uint64_t MemoryPool::left() const {
  return size_ - std::min(size_, used_.load(std::memory_order_relaxed));
}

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

ResidentMemory resident_memory() {
  static const int statm = ::open("/proc/self/statm", O_RDONLY | O_CLOEXEC);
  std::array<char, 128> text{};
  if (::pread(statm, text.data(), text.size() - 1, 0) <= 0) return {};
  std::array<uint64_t, 3> pages{};  // mapped, resident, and resident from files
  char* next = text.data();
  for (uint64_t& count : pages) count = std::strtoull(next, &next, 10);
  const auto page_bytes = static_cast<uint64_t>(::sysconf(_SC_PAGESIZE));
  return {.total_bytes = pages[1] * page_bytes, .in_use_bytes = (pages[1] - pages[2]) * page_bytes};
}

}  // namespace tarry
