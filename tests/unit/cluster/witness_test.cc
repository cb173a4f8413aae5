// A node whose disk has lost confirmed records must not lead, and a leader with a bad disk or
// without followers must give way in time.

#include <gmock/gmock.h>

#include "unit/cluster/sim_fixture.h"

namespace tarry::cluster::sim {
namespace {

using ::testing::HasSubstr;
using ::testing::IsEmpty;

class ClusterWitness : public SimFixture {
 protected:
  /// Ends all nodes. Those that are named go back to what they had a second earlier.
  static void crash_and_restore(SimCluster& cluster, const std::string& names) {
    std::map<std::string, SimDisk> snapshots;
    for (const char name : names) snapshots[{name}] = cluster[{name}].disk;
    cluster.run(1000);
    for (const char* name : {"a", "b", "c"}) cluster.cut_power(name);
    for (const auto& [name, disk] : snapshots) cluster.spoil_disk(name, disk);
    cluster.run(6000);
  }
};

TEST_F(ClusterWitness, Row48_ABadDiskLosesNothingInAnyOrderOfStarts) {
  std::string order = "abc";
  do {
    for (const std::string bad : {"a", "b"}) {
      for (const bool knows_it : {false, true}) {
        SCOPED_TRACE(order + ", bad disk " + bad);
        SimCluster cluster;
        form(cluster);
        crash_and_restore(cluster, bad);
        cluster[bad].disk.damaged = knows_it;
        if (knows_it) cluster[bad].disk.stamp.position = UINT32_MAX;
        for (const char name : order) {
          cluster.start({name});
          cluster.run(4000);
          EXPECT_EQ(cluster.leader().empty(), name == order[0]);
        }
        EXPECT_TRUE(cluster.confirms_within(500));
        EXPECT_TRUE(std::ranges::includes(cluster[bad].disk.synced, cluster.confirmed));
        EXPECT_EQ(cluster.violation, "");
      }
    }
  } while (std::ranges::next_permutation(order).found);
}

TEST_F(ClusterWitness, Row48_OneOfTwoNodesWaitsForTheOtherUnlessTheSettingsSayNot) {
  for (const uint32_t setting : {0, 1}) {
    SimCluster cluster;
    cluster["a"].options.min_in_sync = cluster["b"].options.min_in_sync = setting;
    form(cluster, "ab");
    crash_and_restore(cluster, setting == 0 ? "a" : "");
    cluster.start("a");
    EXPECT_EQ(cluster.confirms_within(10'000), setting == 1);
    cluster.start("b");
    EXPECT_TRUE(cluster.confirms_within(3000));
    EXPECT_EQ(cluster.violation, "");
  }
}

TEST_F(ClusterWitness, ANodeWithoutAWitnessSaysSoAndCanBeRecovered) {
  form();
  crash_and_restore(sim, "");
  sim.start("b");
  sim.run(30'000);
  EXPECT_EQ(sim.state().version.epoch, 1u);
  EXPECT_THAT(sim.status("b").waiting_for, HasSubstr("Start a or c."));
  sim.start("d");
  sim.run(3000);
  EXPECT_THAT(sim.status("d").waiting_for, HasSubstr("waits for a or c to lead"));
  EXPECT_THAT(recover("b", true), HasSubstr("done: Node b"));
  EXPECT_TRUE(sim.confirms_within(1000));
}

TEST_F(ClusterWitness, ABadDiskDoesNotLeadWhileTheBetterNodesFailToStart) {
  for (const bool knows_it : {false, true}) {
    SimCluster cluster;
    form(cluster);
    crash_and_restore(cluster, "a");
    cluster["a"].disk.damaged = knows_it;
    cluster["b"].start_error = cluster["c"].start_error = "too many open files";
    for (const char* name : {"a", "b", "c"}) cluster.start(name);
    EXPECT_FALSE(cluster.confirms_within(30'000));
    cluster["b"].start_error = "";
    EXPECT_TRUE(cluster.confirms_within(60'000));
    EXPECT_EQ(cluster.violation, "");
  }
}

TEST_F(ClusterWitness, ANodeSaysHowToGoOnWithoutBetterNodesThatNeverStart) {
  form();
  crash_and_restore(sim, "a");
  sim["b"].start_error = sim["c"].start_error = "bad store";
  for (const char* name : {"a", "b", "c"}) sim.start(name);
  sim.run(3000);
  EXPECT_THAT(sim.status("a").waiting_for,
              HasSubstr("bad store. If that cannot be repaired, stop b and c"));
  for (const char* name : {"b", "c"}) sim.stop(name);
  sim.run(1000);
  sim.accepts_loss = true;
  EXPECT_THAT(recover("a", true), HasSubstr("done: Node a"));
  EXPECT_TRUE(sim.confirms_within(1000));
}

TEST_F(ClusterWitness, AHandOverIsUndoneAlthoughFailedStartsHaveRaisedTheStamps) {
  form();
  sim["b"].start_error = sim["c"].start_error = "bad definitions";
  sim["b"].start_ms = sim["c"].start_ms = 200;
  sim.node("a").hand_over("b", [](const auto&) {});
  for (const std::string name : {"b", "c"}) {
    ASSERT_TRUE(sim.run_until(10'000, [&] { return sim.state().leader == name; }));
    sim[name].disk.stamp = {sim.state().version.epoch, 1};
  }
  EXPECT_TRUE(sim.confirms_within(10'000));
  EXPECT_EQ(sim.leader(), "a");
}

TEST_F(ClusterWitness, ARecoveryWarnsOfDamage) {
  form();
  crash_and_restore(sim, "");
  sim["b"].disk.damaged = true;
  sim.start("b");
  sim.run(1000);
  EXPECT_THAT(recover("b", false), HasSubstr("damaged, so older messages may be lost too"));
}

TEST_F(ClusterWitness, ANodeThatHasLostTheBrokerTimeLetsAnotherLead) {
  form();
  crash_and_restore(sim, "");
  sim["b"].disk.stamp.position += 1;
  sim["b"].options.knows_time = false;
  for (const char* name : {"b", "c"}) sim.start(name);
  ASSERT_TRUE(sim.confirms_within(3000));
  EXPECT_EQ(sim.leader(), "c");
  sim.run(1000);
  sim.kill("c");
  EXPECT_TRUE(sim.run_until(1000, [&] { return sim.leader() == "b"; }));
}

TEST_F(ClusterWitness, AWitnessCountsOnlyWhenItHasSeenTheElection) {
  form();
  crash_and_restore(sim, "");
  sim["b"].disk.stamp.position += 1;
  sim.start("c");
  sim.run(1000);
  sim["c"].process->life->pause();
  sim.start("b");
  sim.run(3000);
  EXPECT_EQ(sim.state().leader, "b");
  EXPECT_EQ(sim.leader(), "");
  sim["c"].process->life->resume();
  EXPECT_TRUE(sim.confirms_within(1000));
}

TEST_F(ClusterWitness, ANodeThatTwoBadDisksOutvoteKeepsItsRecords) {
  form();
  crash_and_restore(sim, "ab");
  const Records confirmed = sim.confirmed;
  sim.accepts_loss = true;
  for (const char* name : {"a", "b"}) sim.start(name);
  ASSERT_TRUE(sim.confirms_within(5000));
  sim.start("c");
  ASSERT_TRUE(becomes("abc", 3000));
  Records left = sim["c"].disk.originals;
  left.merge(Records(sim["c"].disk.synced));
  EXPECT_TRUE(std::ranges::includes(left, confirmed));
}

TEST_F(ClusterWitness, AnOrdinaryFailoverSetsNothingAside) {
  form();
  sim.wires.cut("a", "b");
  sim.wires.cut("a", "c");
  const int64_t began_ms = sim.time.now_ms();
  sim.run(100);
  ASSERT_TRUE(sim.confirms_within(20'000));
  EXPECT_LT(sim.time.now_ms() - began_ms, 8000);
  sim.wires.cuts = {};
  ASSERT_TRUE(becomes("abc", 5000));
  EXPECT_THAT(sim["a"].disk.originals, IsEmpty());
}

TEST_F(ClusterWitness, Row49_ALeaderThatCannotReadItsDiskHandsOver) {
  form();
  sim["a"].disk.reads_fail = true;
  EXPECT_TRUE(sim.run_until(11'000, [&] { return sim.state().leader != "a"; }));
  EXPECT_TRUE(sim.confirms_within(1000));
}

TEST_F(ClusterWitness, Row49_ASlowLeaderHandsOverOnlyIfAnotherNodeIsQuick) {
  form();
  for (const char* name : {"a", "b", "c"}) sim[name].disk.sync_ms = 2000;
  sim.run(40'000);
  EXPECT_EQ(sim.state().version.epoch, 1u);
  for (const char* name : {"b", "c"}) sim[name].disk.sync_ms = 2;
  EXPECT_TRUE(sim.run_until(15'000, [&] { return sim.state().leader != "a"; }));
}

TEST_F(ClusterWitness, Row13_AFollowerStaysWhenEtcdGivesItsNameToAnEarlierProcess) {
  form();
  const SimEtcd::Data backup = sim.etcd.data;
  sim.stop("b");
  sim.run(300);
  sim.start("b");
  ASSERT_TRUE(becomes("abc", 2000));
  sim.run(1000);
  sim.longest_pause_ms = 0;
  sim.etcd.data = backup;
  sim.run(30'000);
  EXPECT_TRUE(sim.confirms_within(100));
  EXPECT_LT(sim.longest_pause_ms, 100);
  EXPECT_THAT(recover("a", true), HasSubstr("done: Node a"));
  EXPECT_TRUE(becomes("abc", 3000));
}

}  // namespace
}  // namespace tarry::cluster::sim
