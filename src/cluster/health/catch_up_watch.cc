#include "cluster/health/catch_up_watch.h"

#include <algorithm>
#include <utility>

namespace tarry::cluster {
namespace {

/// A node that drops out again within this time has not really been back.
constexpr int64_t kBackForGoodMs = 10'000;
/// A node that the load outruns copies for ever, so after this many new copies only a backlog that
/// is smaller than ever counts as progress.
constexpr uint32_t kNewCopiesMax = 3;

}  // namespace

void CatchUpWatch::step(int64_t now_ms, std::vector<ClusterMember>& members) {
  for (ClusterMember& member : members) {
    if (member.in_sync && member.connected) continue;
    Absence& absence = absences_.try_emplace(member.name, Absence{now_ms}).first->second;
    absence.absent_ms = now_ms;
    if (has_advanced(absence, member)) absence.advanced_ms = now_ms;
    member.stalled_ms = static_cast<uint64_t>(now_ms - absence.advanced_ms);
  }
  std::erase_if(absences_, [now_ms](const auto& one) {
    return now_ms - one.second.absent_ms >= kBackForGoodMs;
  });
}

bool CatchUpWatch::has_advanced(Absence& absence, const ClusterMember& member) {
  const uint64_t left = member.bytes_to_copy;
  const bool copied =
      std::exchange(absence.copied_bytes, member.copied_bytes) != member.copied_bytes;
  if (left == 0) return false;
  const uint64_t before = std::exchange(absence.left_bytes, left);
  if (left > before && std::exchange(absence.shrinking, false)) ++absence.new_copies;
  if (left >= before || !copied) return false;
  absence.shrinking = true;
  const bool is_least = left < absence.least_left_bytes;
  absence.least_left_bytes = std::min(absence.least_left_bytes, left);
  return is_least || absence.new_copies < kNewCopiesMax;
}

}  // namespace tarry::cluster
