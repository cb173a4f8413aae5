#pragma once

#include <cstddef>
#include <cstdint>
#include <string>

namespace tarry {

/// Bytes of memory that this process may have: the machine's, or less where a control group that it
/// is in (a container's, a unit's MemoryMax) has a bound. `root`: where /proc and /sys are, for
/// tests.
uint64_t machine_memory(const std::string& root = "");

/// The number of cores that this process may use: those of its CPU affinity, or the CPU quota of
/// its control group, rounded up, if that is less.
size_t machine_cores(const std::string& root = "");

}  // namespace tarry
