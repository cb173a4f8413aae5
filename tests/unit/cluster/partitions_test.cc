// A majority that can talk confirms within 15 seconds, and no node with too little data leads for
// that. random_partitions_test.cc prints plans in the form that these tests use.

#include <gmock/gmock.h>

#include "unit/cluster/sim_fixture.h"
#include "unit/cluster/sim_partitions.h"

namespace tarry::cluster::sim {
namespace {

class ClusterPartitions : public SimFixture {
 protected:
  static void expect_rule(const Partitions& plan) {
    PartitionPlayer player(plan);
    EXPECT_EQ(player.play(), "");
    EXPECT_NE(player.judged_phases, 0);
  }

  /// Leaves a and b as the only nodes in sync. Node c is down.
  static void form_pair(SimCluster& cluster) {
    form(cluster);
    cluster.kill("c");
    ASSERT_TRUE(cluster.run_until(3000, [&] { return cluster.in_sync() == "ab"; }));
    cluster.run(3000);
  }
};

TEST_F(ClusterPartitions, Row51_TwoNodesThatCanTalkAgainReplaceALeaderThatIsCutOff) {
  expect_rule({"abc", {{25'000, "ab ba ac ca bc cb "}, {0, "ab ba ac ca ", "", "", "", true}}});
}

TEST_F(ClusterPartitions, Row51_NodesThatAreAllCutOffStayInSync) {
  form();
  for (const char* pair : {"ab", "ac", "bc"}) sim.wires.cut({pair[0]}, {pair[1]});
  sim.run(20'000);
  EXPECT_EQ(sim.state().version.epoch, 1u);
  EXPECT_EQ(sim.in_sync(), "abc");
}

TEST_F(ClusterPartitions, Row52_ALeaderThatOnlyHearsOrOnlySpeaksIsReplaced) {
  expect_rule({"abc", {{1000, "ab ac ", "", "", "", true}}});
  expect_rule({"abc", {{1000, "ba ca ", "", "", "", true}}});
}

TEST_F(ClusterPartitions, Row53_ALeaderThatIsCutOffKeepsBothFollowersInSync) {
  expect_rule({"abc", {{6009, "ab ac ", "", "c", "", true}}, 1911});
}

TEST_F(ClusterPartitions, Row53_ANodeThatReachesNobodyDoesNotSucceedAWinnerThatHangs) {
  expect_rule({"abc", {{6613, "ba ca ", "", "b", "", true}}, 514});
}

TEST_F(ClusterPartitions, Row53_AWinnerThatIsCutOffKeepsItsPredecessorInSync) {
  expect_rule({"abc", {{4925, "ab ", "*"}, {7072, "ab bc ", "", "c", "", true}}, 243});
}

TEST_F(ClusterPartitions, ALongStartThatAdvancesKeepsTheLead) {
  form();
  sim["b"].start_ms = sim["c"].start_ms = 40'000;
  sim.kill("a");
  EXPECT_TRUE(sim.confirms_within(42'000));
  EXPECT_EQ(sim.state().version.epoch, 2u);
}

TEST_F(ClusterPartitions, AnyThreeOfFiveNodesHaveAllThatWasConfirmed) {
  expect_rule({"abcde", {{8000, "ac ad ae bc bd be ", "cde"}, {0, "", "ab", "", "", true}}});
}

TEST_F(ClusterPartitions, TheDefaultMinimumIsHalfOfTheMembers) {
  ClusterState state;
  std::string minimums;
  for (const char* name : {"a", "b", "c", "d", "e"}) {
    state.members.insert(name);
    minimums += std::to_string(state.min_in_sync(0));
  }
  EXPECT_EQ(minimums, "11223");
}

TEST_F(ClusterPartitions, Row54_ANodeThatHasOnlyLostEtcdNeedsNoWitness) {
  for (const std::string name : {"a", "b"}) {
    SimCluster cluster;
    form_pair(cluster);
    cluster.etcd.cut_off = {name};
    cluster.kill(name == "a" ? "b" : "a");
    cluster.run(15'000);
    EXPECT_EQ(cluster[name].restarts, name == "a" ? 1 : 0);
    cluster.etcd.cut_off = {};
    cluster.start("c");
    EXPECT_TRUE(cluster.confirms_within(5000));
    EXPECT_EQ(cluster.violation, "");
  }
}

TEST_F(ClusterPartitions, Row54_AMachineFromASnapshotOfItsMemoryNeedsAWitness) {
  constexpr int64_t kAgeMs = 15'000;
  // Either clock may go on from the moment of the snapshot, or catch up.
  for (const int behind : {0, 1, 2, 3}) {
    for (const std::string name : {"a", "b"}) {
      SCOPED_TRACE(fmt::format("{} with clocks {}", name, behind));
      SimCluster cluster;
      form_pair(cluster);
      SimMachine& machine = cluster[name];
      machine.process->life->pause();
      cluster.run(kAgeMs);  // The machine could have acknowledged anything in this time.
      cluster.kill(name == "a" ? "b" : "a");
      machine.clock.missed_ms = (behind & 1) != 0 ? kAgeMs : 0;
      machine.clock.step_ms = (behind & 2) != 0 ? -kAgeMs : 0;
      cluster.start("c");
      machine.process->life->resume();
      EXPECT_FALSE(cluster.confirms_within(15'000));
      EXPECT_THAT(cluster.status(name).waiting_for, ::testing::HasSubstr("compare its data"));
    }
  }
}

}  // namespace
}  // namespace tarry::cluster::sim
