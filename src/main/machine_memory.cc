#include "main/machine_memory.h"

#include <sched.h>
#include <unistd.h>

#include <algorithm>
#include <fstream>
#include <thread>
#include <vector>

namespace tarry {
namespace {

/// Returns the directories of the process's control groups and of all groups above them. In a
/// container the path may be the host's; the topmost directory is then the container's own.
std::vector<std::string> group_directories(const std::string& root, const char* controller) {
  std::vector<std::string> directories;
  // Lines "number:controllers:/path"; version 2 has the one without controllers.
  std::ifstream groups(root + "/proc/self/cgroup");
  for (std::string line; std::getline(groups, line);) {
    const size_t first = line.find(':');
    const size_t second = line.find(':', std::min(first, line.size() - 1) + 1);
    if (second == std::string::npos || line.compare(second + 1, 1, "/") != 0) continue;
    const std::string kinds = "," + line.substr(first + 1, second - first - 1) + ",";
    std::string mount = root + "/sys/fs/cgroup/";
    if (kinds != ",,") {
      if (kinds.find(std::string(",") + controller + ",") == std::string::npos) continue;
      mount += controller;
    }
    for (std::string group = line.substr(second + 1);; group.resize(group.rfind('/'))) {
      directories.push_back(mount + group);
      if (group.empty()) break;
    }
  }
  return directories;
}

}  // namespace

uint64_t machine_memory(const std::string& root) {
  uint64_t least = static_cast<uint64_t>(::sysconf(_SC_PHYS_PAGES)) *
                   static_cast<uint64_t>(::sysconf(_SC_PAGESIZE));
  for (const std::string& directory : group_directories(root, "memory")) {
    for (const char* file : {"/memory.max", "/memory.high", "/memory.limit_in_bytes"}) {
      uint64_t bytes = 0;  // "max" is no number: no bound
      if (std::ifstream(directory + file) >> bytes) least = std::min(least, bytes);
    }
    // A container does not see the groups above its own, but version 1 tells their limit here.
    std::ifstream figures(directory + "/memory.stat");
    std::string name;
    for (uint64_t bytes = 0; figures >> name >> bytes;) {
      if (name == "hierarchical_memory_limit") least = std::min(least, bytes);
    }
  }
  return least;
}

size_t machine_cores(const std::string& root) {
  cpu_set_t allowed;
  int64_t least = std::thread::hardware_concurrency();
  if (::sched_getaffinity(0, sizeof allowed, &allowed) == 0) least = CPU_COUNT(&allowed);
  for (const std::string& directory : group_directories(root, "cpu")) {
    int64_t quota = 0, period = 0;  // a group without a quota has "max" or -1
    if (!(std::ifstream(directory + "/cpu.max") >> quota >> period)) {
      std::ifstream(directory + "/cpu.cfs_quota_us") >> quota;
      std::ifstream(directory + "/cpu.cfs_period_us") >> period;
    }
    if (quota > 0 && period > 0) least = std::min(least, (quota - 1) / period + 1);
  }
  return static_cast<size_t>(std::max<int64_t>(least, 1));
}

}  // namespace tarry
