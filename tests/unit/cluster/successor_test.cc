// Among the nodes in sync, one that can serve clients is elected before one that cannot.

#include <gmock/gmock.h>

#include "unit/cluster/sim_fixture.h"

namespace tarry::cluster::sim {
namespace {

using ::testing::HasSubstr;

class ClusterSuccessor : public SimFixture {
 protected:
  /// Returns the leader's view of a member.
  ClusterMember member(const std::string& name) {
    const ClusterStatus status = sim.status(sim.leader());
    return *std::ranges::find(status.members, name, &ClusterMember::name);
  }

  /// Checks that node b does not succeed a in any way in which a can lose the lead.
  static void expect_b_to_be_passed_over(const std::function<void(SimCluster&)>& spoil_b) {
    const std::function<void(SimCluster&)> ends_of_a[] = {
        [](SimCluster& cluster) { cluster.kill("a"); },
        [](SimCluster& cluster) { cluster.stop("a"); },
        [](SimCluster& cluster) { cluster.cut_power("a"); },
        [](SimCluster& cluster) { cluster.node("a").hand_over("", [](const auto&) {}); }};
    for (uint32_t seed = 0; seed < 5 * std::size(ends_of_a); ++seed) {
      SimCluster cluster(seed + 1);
      spoil_b(cluster);
      form(cluster);
      cluster.run(3000);
      ends_of_a[seed % std::size(ends_of_a)](cluster);
      ASSERT_TRUE(cluster.run_until(7000, [&] { return cluster.state().version.epoch == 2; }));
      EXPECT_EQ(cluster.state().leader, "c") << "seed " << seed;
      EXPECT_TRUE(cluster.confirms_within(1000));
      EXPECT_EQ(cluster.violation, "");
    }
  }
};

TEST_F(ClusterSuccessor, ANodeWithANearlyFullDiskIsPassedOver) {
  expect_b_to_be_passed_over([](SimCluster& cluster) { cluster["b"].disk.nearly_full = true; });
}

TEST_F(ClusterSuccessor, ANodeWithAWrongAddressIsPassedOver) {
  expect_b_to_be_passed_over([](SimCluster& cluster) { cluster["b"].options.address = "nowhere"; });
}

TEST_F(ClusterSuccessor, TheNamedNodeMayStallForTwoSecondsButNotForEver) {
  for (const auto& [stall_ms, winner] : {std::pair{2000, "b"}, {3500, "c"}}) {
    SimCluster cluster;
    form(cluster);
    cluster.node("a").hand_over("b", [](const auto&) {});
    cluster.run(5);
    cluster["b"].process->life->pause();
    ASSERT_TRUE(cluster.run_until(500, [&] { return cluster["a"].restarts == 1; }));
    cluster.kill("a");
    cluster.run(stall_ms);
    cluster["b"].process->life->resume();
    ASSERT_TRUE(cluster.run_until(500, [&] { return cluster.state().version.epoch == 2; }));
    EXPECT_EQ(cluster.state().leader, winner);
    EXPECT_EQ(cluster.violation, "");
  }
}

TEST_F(ClusterSuccessor, NobodyWaitsIfAllDisksAreNearlyFull) {
  for (const char* name : {"a", "b", "c"}) sim[name].disk.nearly_full = true;
  form();
  ASSERT_THAT(hand_over("a", ""), HasSubstr("done:"));
  ASSERT_TRUE(sim.run_until(300, [&] { return sim.state().version.epoch == 2; }));
  sim.run(2000);
  sim.kill(sim.leader());
  EXPECT_TRUE(sim.run_until(300, [&] { return sim.state().version.epoch == 3; }));
}

TEST_F(ClusterSuccessor, TheStatusShowsANearlyFullDiskOfANodeThatIsStillInSync) {
  form();
  for (const bool nearly_full : {true, false}) {
    sim["b"].disk.nearly_full = nearly_full;
    sim.run(500);
    EXPECT_EQ(member("b").disk_alarm, nearly_full);
    EXPECT_EQ(member("b").trouble, nearly_full ? "its disk is nearly full or failing" : "");
    EXPECT_EQ(sim.in_sync(), "abc");
  }
}

TEST_F(ClusterSuccessor, TheStatusShowsAnAddressAtWhichAnotherNodeAnswers) {
  sim["c"].options.address = "b";
  form();
  sim.run(3000);
  EXPECT_EQ(member("c").trouble,
            "the leader cannot reach it at b: node b answers there; check its cluster_advertise");
  EXPECT_EQ(member("b").trouble, "");
  EXPECT_EQ(sim.in_sync(), "abc");
}

TEST_F(ClusterSuccessor, TheReportEndsWhenAFirewallIsOpened) {
  sim.wires.refusing = {"b"};
  form(sim, "ab");
  sim.run(3000);
  EXPECT_THAT(member("b").trouble, HasSubstr("cannot reach it at b: refused"));
  EXPECT_EQ(hand_over("a", ""), "conflict: No other node is in sync and free of trouble.");
  EXPECT_THAT(hand_over("a", "b"), HasSubstr("conflict: Node b would not be able to lead"));
  sim.wires.refusing = {};
  EXPECT_TRUE(sim.run_until(11'000, [&] { return member("b").trouble.empty(); }));
}

TEST_F(ClusterSuccessor, ASingleFailedProbeIsNotReported) {
  sim.wires.refusing = {"b"};
  form(sim, "ab");
  sim.wires.refusing = {};
  EXPECT_FALSE(sim.run_until(15'000, [&] { return !member("b").trouble.empty(); }));
}

}  // namespace
}  // namespace tarry::cluster::sim
