// Random sequences of partitions. TARRY_SIM_SEEDS=FIRST-LAST runs other seeds. A failure prints its
// shrunk plan, which can be pasted into partitions_test.cc.

#include <cstdio>

#include "unit/cluster/sim_partitions.h"

namespace tarry::cluster::sim {
namespace {

TEST(ClusterUnderRandomPartitions, AMajorityThatCanTalkConfirmsWithin15Seconds) {
  unsigned first = 1, last = 10;
  if (const char* seeds = std::getenv("TARRY_SIM_SEEDS"))
    std::sscanf(seeds, "%u-%u", &first, &last);
  int judged_phases = 0;
  int64_t longest_wait_ms = 0;
  for (unsigned seed = first; seed <= last; ++seed) {
    const Partitions plan = draw_partitions(seed);
    PartitionPlayer player(plan);
    EXPECT_EQ(player.play(), "") << "with seed " << seed << ", or just\n" << shrink(plan).text();
    judged_phases += player.judged_phases;
    longest_wait_ms = std::max(longest_wait_ms, player.longest_wait_ms);
  }
  fmt::print("The rule held in {} phases, and the longest wait was {} ms.\n", judged_phases,
             longest_wait_ms);
}

}  // namespace
}  // namespace tarry::cluster::sim
