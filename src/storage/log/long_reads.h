#pragma once

#include <deque>

#include "tarrymq/runtime/process_memory.h"
#include "tarrymq/runtime/shard.h"

namespace tarry {

class LogState;

/// Ordinary read windows shrink when memory is short, but a window for a single long record cannot.
/// All of those together get as much memory as the ordinary ones, and the logs of a shard wait here
/// for their turn.
class LongReads {
 public:
  static inline constinit MemoryPool pool;
  static bool scarce() { return pool.used() >= process_memory.read_windows.size() / 2; }

  explicit LongReads(Shard& shard) : shard_(shard), timer_([this] { wake(); }) {}
  /// If this returns false, the log's waker is called when it should ask again.
  bool admit(LogState& log, uint32_t bytes);
  void forget(LogState& log);

 private:
  struct Waiter {
    LogState* log;
    uint32_t bytes;
  };
  void wake();
  void look_again_soon();

  Shard& shard_;
  Timer timer_;
  std::deque<Waiter> waiting_;
};

}  // namespace tarry
