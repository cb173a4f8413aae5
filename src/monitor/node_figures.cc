#include "tarrymq/monitor/node_figures.h"

#include <dirent.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <memory>

#include "tarrymq/broker/management/node.h"
#include "tarrymq/runtime/disk_space.h"
#include "tarrymq/runtime/process_memory.h"

namespace tarry::monitor {
namespace {

uint64_t page_bytes() { return static_cast<uint64_t>(sysconf(_SC_PAGESIZE)); }

/// Counting needs a descriptor itself. If none is left, all `limit` descriptors are in use.
uint64_t open_descriptors(uint64_t limit) {
  // Since Linux 6.2, the folder's size is their number.
  if (struct stat own{}; ::stat("/proc/self/fd", &own) == 0 && own.st_size > 0)
    return std::min(static_cast<uint64_t>(own.st_size), limit);
  const std::unique_ptr<DIR, int (*)(DIR*)> folder(::opendir("/proc/self/fd"), ::closedir);
  if (!folder) return errno == EMFILE ? limit : 0;
  uint64_t count = 0;
  while (::readdir(folder.get()) != nullptr) ++count;
  return count - std::min<uint64_t>(count, 3);  // the folder's own, and the entries . and ..
}

uint64_t ms_of(const timeval& time) {
  return static_cast<uint64_t>(time.tv_sec) * 1000 + static_cast<uint64_t>(time.tv_usec) / 1000;
}

}  // namespace

NodeFigures node_figures(Monitor& monitor) {
  const OverviewInfo info = monitor.broker.node->status();
  NodeFigures out;
  const ResidentMemory resident = resident_memory();
  out.memory_bytes = resident.in_use_bytes;
  out.resident_bytes = resident.total_bytes;
  out.machine_memory = static_cast<uint64_t>(sysconf(_SC_PHYS_PAGES)) * page_bytes();
  out.memory_limit =
      info.facts.memory_limit_bytes != 0 ? info.facts.memory_limit_bytes : out.machine_memory;
  rlimit descriptors{};
  if (getrlimit(RLIMIT_NOFILE, &descriptors) == 0)
    out.descriptors_max = static_cast<uint64_t>(descriptors.rlim_cur);
  out.descriptors = open_descriptors(out.descriptors_max);
  struct statvfs disk {};
  if (!info.facts.data_dir.empty() && statvfs(info.facts.data_dir.c_str(), &disk) == 0) {
    const DiskSpace space = disk_space_of(disk);
    out.disk_free = space.free_bytes;
    out.disk_total = space.total_bytes;
  }
  rusage usage{};
  if (getrusage(RUSAGE_SELF, &usage) == 0) {
    out.cpu_user_ms = ms_of(usage.ru_utime);
    out.cpu_system_ms = ms_of(usage.ru_stime);
    constexpr uint64_t kBlockBytes = 512;  // the unit of getrusage on Linux
    out.disk_read_bytes = static_cast<uint64_t>(usage.ru_inblock) * kBlockBytes;
    out.disk_written_bytes = static_cast<uint64_t>(usage.ru_oublock) * kBlockBytes;
  }
  out.connections = info.connections;
  return out;
}

std::array<int64_t, kNodeValues> node_values(const NodeFigures& f) {
  return {static_cast<int64_t>(f.memory_bytes), static_cast<int64_t>(f.descriptors),
          static_cast<int64_t>(f.connections), static_cast<int64_t>(f.disk_free),
          static_cast<int64_t>(f.cpu_user_ms + f.cpu_system_ms)};
}

}  // namespace tarry::monitor
