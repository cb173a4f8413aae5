#pragma once

#include <sys/mman.h>

#include <cstddef>
#include <memory>
#include <new>

namespace tarry {

/// glibc extends the heap of a thread with a system call for each page, and each page then causes a
/// fault. Taking, filling and returning one large block does both in one step.
inline void grow_thread_heap() {
  constexpr size_t kStepBytes = size_t{512} << 10, kPageBytes = 4096;
  void* volatile block = ::operator new(kStepBytes, std::nothrow);
  void* pages = block;
  size_t bytes = kStepBytes;
  // The call fails before Linux 5.14 and with larger pages, which only costs time.
  if (pages != nullptr && std::align(kPageBytes, kPageBytes, pages, bytes) != nullptr)
    (void)::madvise(pages, bytes - bytes % kPageBytes, MADV_POPULATE_WRITE);
  ::operator delete(block);
}

}  // namespace tarry
