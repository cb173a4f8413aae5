// The cluster goes on with another node if the one that was elected cannot do its work.

#include <gmock/gmock.h>

#include "unit/cluster/sim_fixture.h"

namespace tarry::cluster::sim {
namespace {

using testing::HasSubstr;
using ClusterFailedLeader = SimFixture;

TEST_F(ClusterFailedLeader, OfTwoNodesTheOldLeaderReturnsIfTheNewOneDoesNotStart) {
  for (const auto error : {&SimMachine::start_error, &SimMachine::port_error}) {
    SimCluster other;
    form(other, "ab");
    other["b"].*error = "it does not start";
    other.node("a").hand_over("b", [](const auto&) {});
    ASSERT_TRUE(other.run_until(1500, [&] { return other["b"].restarts == 1; }));
    EXPECT_TRUE(other.confirms_within(500));
    EXPECT_EQ(other.leader(), "a");
    EXPECT_EQ(other["b"].exit_line, "");
    EXPECT_EQ(other.violation, "");
  }
}

TEST_F(ClusterFailedLeader, OfTwoNodesTheOldLeaderReturnsIfTheNewOneDiesWhileItStarts) {
  sim["a"].options.min_in_sync = sim["b"].options.min_in_sync = 1;  // Node a needs no witness.
  form(sim, "ab");
  sim["b"].start_ms = 1000;
  sim.kill("a");
  sim.run(500);
  ASSERT_EQ(sim.state().leader, "b");
  sim.kill("b");
  sim.start("a");
  EXPECT_TRUE(sim.confirms_within(7000));
}

TEST_F(ClusterFailedLeader, OfTwoNodesTheNewLeaderDoesNotWaitForTheOldOne) {
  form(sim, "ab");
  sim.kill("a");
  EXPECT_TRUE(sim.confirms_within(200));
  EXPECT_EQ(sim.in_sync(), "b");
}

TEST_F(ClusterFailedLeader, ALeaderWithoutPortsWaitsUntilADroppedNodeIsBack) {
  form(sim, "ab");
  sim["b"].port_error = "the port is in use";
  sim.kill("a");
  sim.run(3000);
  EXPECT_THAT(sim.status("b").waiting_for, HasSubstr("did not start: the port is in use"));
  sim.start("a");
  EXPECT_TRUE(sim.confirms_within(1000));
  EXPECT_EQ(sim.leader(), "a");
}

TEST_F(ClusterFailedLeader, TheOnlyNodeExitsIfItCannotOpenItsPorts) {
  sim["a"].port_error = "the port is in use";
  sim.start("a");
  EXPECT_TRUE(sim.run_until(1000, [&] { return !sim["a"].process; }));
  EXPECT_EQ(sim["a"].exit_line, "the port is in use");
}

TEST_F(ClusterFailedLeader, OfThreeNodesTheOldLeaderReturnsIfBothOthersDoNotStart) {
  form();
  sim["b"].start_error = sim["c"].start_error = "bad store";
  sim.kill("a");
  sim.run(5000);
  sim.start("a");
  EXPECT_TRUE(sim.confirms_within(2000));
  EXPECT_EQ(sim.leader(), "a");
}

TEST_F(ClusterFailedLeader, ALeaderWithAFullDiskGivesWayAndThenPassesClientsOn) {
  form();
  sim["a"].disk.full = true;
  sim["a"].fail_member_file(boost::system::errc::no_space_on_device);
  sim.run(100);
  EXPECT_TRUE(sim.confirms_within(11'000));
  sim.run(200);
  ASSERT_EQ(sim["a"].exit_line, "");
  EXPECT_EQ(sim["a"].process->route, sim.leader());
  EXPECT_THAT(sim.status("a").waiting_for, HasSubstr("cannot write /data/member"));
  sim["a"].disk.full = false;
  sim["a"].files->set_fault({});
  EXPECT_TRUE(becomes("abc", 2000));
}

TEST_F(ClusterFailedLeader, ALeaderWhoseLinksKeepBreakingIsReplaced) {
  form();
  sim.wires.garbling = {"a"};
  sim.run(100);
  EXPECT_TRUE(sim.confirms_within(15'000));
  EXPECT_NE(sim.leader(), "a");
}

TEST_F(ClusterFailedLeader, AFollowerDialsAgainAfterItHasWronglyGuessedThatTheLeaderEnded) {
  form();
  sim.etcd.away = true;
  sim.wires.refusing = {"a"};
  sim.wires.reset_links_of("a");
  sim.run(400);
  ASSERT_EQ(sim.status("b").role, NodeRole::waiting);
  sim.wires.refusing = {};
  EXPECT_TRUE(sim.confirms_within(1000));
  sim.etcd.away = false;
  sim.run(6000);
  EXPECT_EQ(sim.state().version.epoch, 1u);
}

}  // namespace
}  // namespace tarry::cluster::sim
