#include "storage/log/long_reads.h"

#include <utility>

#include "storage/log/log_state.h"

namespace tarry {

bool LongReads::admit(LogState& log, uint32_t bytes) {
  if (pool.used() < process_memory.read_windows.size()) return true;
  if (!std::exchange(log.waits_for_long_read, true)) waiting_.push_back({&log, bytes});
  look_again_soon();
  return false;
}

void LongReads::forget(LogState& log) {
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
    if (next.log->waker) next.log->waker();
  }
  look_again_soon();
}

/// Other shards free the memory too, and they do not say so.
void LongReads::look_again_soon() {
  if (!waiting_.empty() && !timer_.scheduled())
    shard_.timers().schedule(timer_, shard_.steady_now().plus_ms(1));
}

}  // namespace tarry
