#pragma once

#include <cstdint>

namespace tarry::perf {

/// Monotonic, ns.
int64_t now_ns();
inline double seconds_since(int64_t ns) { return static_cast<double>(now_ns() - ns) * 1e-9; }
/// When a run ends that lasts `seconds`, or never if that is 0.
inline int64_t end_of_run(int64_t began_ns, double seconds) {
  return seconds > 0 ? began_ns + static_cast<int64_t>(seconds * 1e9) : INT64_MAX;
}

struct ProcessStats {
  double cpu_seconds = 0;  // user and system, of all threads, since the process started
  uint64_t rss_peak_bytes = 0;
  uint64_t rss_bytes = 0, heap_bytes = 0;  // now; heap is what of it no file backs
  uint64_t read_bytes = 0;                 // from files, since the process started
  uint64_t disk_read_bytes = 0;            // what the kernel has fetched from disks for that
};
/// From /proc; `pid` 0 is this process. Zeros when there is no such process.
ProcessStats process_stats(int pid);

inline double cpu_ns_each(const ProcessStats& before, const ProcessStats& after, uint64_t count) {
  return (after.cpu_seconds - before.cpu_seconds) * 1e9 / static_cast<double>(count ? count : 1);
}

inline uint64_t grown(uint64_t before, uint64_t after) {
  return after > before ? after - before : 0;
}

}  // namespace tarry::perf
