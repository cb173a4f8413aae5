#include "tarrymq/session/shard_loads.h"

#include <algorithm>
#include <utility>

#include "tarrymq/runtime/shard.h"

namespace tarry {
namespace {

constexpr int64_t kMeasureLoadsMs = 50;
// A shard attracts connections up to the first load and sheds them above the second.
constexpr double kRoomyLoad = 0.8, kFullLoad = 0.92;
// A connection may join its queues on a shard that is then this much busier than its own was, so
// that busy shards can swap connections. Shedding needs a larger gap, or it would undo such a move.
constexpr double kJoiningGap = 0.1, kSheddingGap = 0.25;

}  // namespace

size_t choose_shard(std::vector<double>& loads, size_t at, size_t wanted, double cost) {
  cost = std::min(cost, loads[at]);
  const auto idlest = static_cast<size_t>(std::ranges::min_element(loads) - loads.begin());
  size_t to = at;
  if (wanted != at && loads[wanted] + cost <= std::max(kRoomyLoad, loads[at] + kJoiningGap))
    to = wanted;
  else if (loads[at] > kFullLoad && loads[idlest] + cost <= loads[at] - kSheddingGap)
    to = idlest;
  loads[at] -= cost;
  loads[to] += cost;
  return to;
}

ShardLoads::ShardLoads(std::vector<ConnectionHome*> homes)
    : homes_(std::move(homes)), loads_(homes_.size()), cpu_ns_(homes_.size()) {}

ConnectionHome& ShardLoads::home_of(const Shard& shard) const { return *homes_[shard.id().value]; }

/// A load is CPU time, not time without waiting. A shard that has to share its core is therefore
/// never full, which is right, because another shard would only compete for the same cores.
ConnectionHome& ShardLoads::choose(Shard& at, const Shard& wanted, double cost) {
  const std::lock_guard lock(mutex_);
  if (const SteadyTime now = at.steady_now(); now >= measured_at_.plus_ms(kMeasureLoadsMs)) {
    const auto passed_ns = static_cast<double>(now.ns - std::exchange(measured_at_, now).ns);
    for (size_t i = 0; i < homes_.size(); ++i) {
      const int64_t before_ns = std::exchange(cpu_ns_[i], homes_[i]->shard().cpu_ns());
      loads_[i] = static_cast<double>(cpu_ns_[i] - before_ns) / passed_ns;
    }
  }
  return *homes_[choose_shard(loads_, at.id().value, wanted.id().value, cost)];
}

}  // namespace tarry
