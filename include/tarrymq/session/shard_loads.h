#pragma once

#include <cstddef>
#include <mutex>
#include <vector>

#include "tarrymq/queue/connection_home.h"
#include "tarrymq/runtime/clock.h"

namespace tarry {

/// Returns the index of the shard on which a connection should run, and books its `cost` there. It
/// is on shard `at` and mostly uses the queues of shard `wanted`. Loads and cost are parts of a
/// core.
size_t choose_shard(std::vector<double>& loads, size_t at, size_t wanted, double cost);

/// Measures how much of a core each shard uses, to place connections. Any shard may call it.
class ShardLoads {
 public:
  /// `homes` are in the order of their shards' ids.
  explicit ShardLoads(std::vector<ConnectionHome*> homes);

  ConnectionHome& home_of(const Shard& shard) const;
  /// Applies choose_shard() to the present loads.
  ConnectionHome& choose(Shard& at, const Shard& wanted, double cost);

 private:
  const std::vector<ConnectionHome*> homes_;
  std::mutex mutex_;  // guards the other members
  std::vector<double> loads_;
  std::vector<int64_t> cpu_ns_;  // at the last measurement
  SteadyTime measured_at_;
};

}  // namespace tarry
