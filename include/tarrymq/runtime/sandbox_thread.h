#pragma once

#include "tarrymq/runtime/memory_pool.h"

namespace tarry {

/// While it exists, the thread that made it only tries something out. That thread logs nothing but
/// a bug, and its new claims on process_memory.definitions go to a pool of the same size here. It
/// must outlive those claims.
class SandboxThread {
 public:
  SandboxThread();
  ~SandboxThread();
  SandboxThread(const SandboxThread&) = delete;
  SandboxThread& operator=(const SandboxThread&) = delete;

  static bool is_current();
  /// Returns the pool on which the definitions of the calling thread count.
  static MemoryPool& definitions();
  /// Makes the own pool as full as that of the process.
  void match_process();

 private:
  MemoryPool definitions_;
  MemoryClaim rest_{definitions_};
};

}  // namespace tarry
