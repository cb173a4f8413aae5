#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "tarrymq/runtime/cluster_control.h"

namespace tarry::cluster {

/// Tells a leader's followers that are on their way back into sync from those that get no closer.
class CatchUpWatch {
 public:
  /// Sets each member's `stalled_ms`.
  void step(int64_t now_ms, std::vector<ClusterMember>& members);

 private:
  struct Absence {
    int64_t advanced_ms = 0;  // when it dropped out, or its copy last advanced
    int64_t absent_ms = 0;    // when it was last seen out of sync
    uint64_t copied_bytes = 0, left_bytes = 0, least_left_bytes = UINT64_MAX;
    uint32_t new_copies = 0;
    bool shrinking = false;
  };
  static bool has_advanced(Absence& absence, const ClusterMember& member);

  std::map<std::string, Absence> absences_;
};

}  // namespace tarry::cluster
