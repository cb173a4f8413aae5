#include "tarrymq/runtime/process_memory.h"

#include <fcntl.h>
#include <unistd.h>

#include <array>
#include <cstdlib>

namespace tarry {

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
