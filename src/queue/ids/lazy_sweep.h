#pragma once

#include <cstddef>

namespace tarry {

/// Removes the stale entries of a set or a map each time that it has doubled. So nobody has to tell
/// it when a message ends.
class LazySweep {
 public:
  void run(auto& entries, const auto& is_stale) {
    constexpr size_t kGrowthMin = 64;
    if (entries.size() < 2 * kept_ + kGrowthMin) return;
    erase_if(entries, is_stale);
    kept_ = entries.size();
  }

 private:
  size_t kept_ = 0;
};

}  // namespace tarry
