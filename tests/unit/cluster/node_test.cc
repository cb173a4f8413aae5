// Founding, stopping, damage and the operator's commands, on a simulated cluster.

#include <gmock/gmock.h>

#include "tarrymq/cluster/membership.h"
#include "unit/cluster/sim_fixture.h"

namespace tarry::cluster::sim {
namespace {

using testing::HasSubstr;
using ClusterNode = SimFixture;

TEST_F(ClusterNode, EmptyNodesThatStartTogetherFormOneClusterWithinASecond) {
  for (const char* name : {"a", "b", "c"}) sim.start(name);
  EXPECT_TRUE(becomes("abc", 600));
  sim.run(100);
  const ClusterStatus status = sim.status(sim.leader());
  EXPECT_EQ(status.epoch, 1u);
  EXPECT_EQ(status.min_in_sync, 2u);
  EXPECT_TRUE(status.confirming);
  EXPECT_EQ(status.waiting_for, "");
}

TEST_F(ClusterNode, TheTimeOfTheDataReachesEtcdOnlyWhenARecoveryMayNeedIt) {
  form();
  sim.run(1000);
  const int64_t revision = sim.etcd.data.keys.revision;
  sim.run(60'000);
  EXPECT_EQ(sim.etcd.data.keys.revision, revision);
  const ClusterStatus status = sim.status("a");
  EXPECT_GT(status.members[1].data_time_ms + 1000, status.members[0].data_time_ms);
  sim.stop("c");
  sim["b"].disk.sync_ms = 60'000;  // It cannot be elected.
  sim.kill("a");
  sim.run(1000);
  EXPECT_GT(decode_node(sim.etcd.value("nodes/b"))->data_time_ms + 1000,
            status.members[0].data_time_ms);
}

TEST_F(ClusterNode, ANodeWithDataFoundsTheClusterBeforeEmptyOnes) {
  sim["c"].disk.written = sim["c"].disk.synced = {7};
  sim.start("a");
  sim.start("b");
  sim.run(100);
  sim.start("c");
  ASSERT_TRUE(becomes("abc", 1000));
  EXPECT_TRUE(sim["a"].disk.synced.contains(7));
}

TEST_F(ClusterNode, AFounderThatIsKilledBeforeItHearsOfItKeepsItsData) {
  sim["a"].disk.written = sim["a"].disk.synced = {7};
  sim.etcd.delays_state_of = {"a"};
  sim.start("a");
  ASSERT_TRUE(sim.run_until(1000, [&] { return !sim.etcd.late.empty(); }));
  sim.kill("a");
  ASSERT_EQ(sim.etcd.apply_late(), 1);
  sim.etcd.delays_state_of = {};
  sim.start("a");
  EXPECT_TRUE(sim.confirms_within(500));
  EXPECT_TRUE(sim.confirmed.contains(7));
}

TEST_F(ClusterNode, AnExplicitMinimumHoldsAFreshCluster) {
  sim["a"].options.min_in_sync = 2;
  sim.start("a");
  EXPECT_FALSE(sim.confirms_within(3000));
  EXPECT_THAT(sim.status("a").waiting_for, HasSubstr("wait for another node to join"));
  sim.start("b");
  EXPECT_TRUE(sim.confirms_within(500));
}

TEST_F(ClusterNode, ALeaderThatReachesNoFollowerLetsThemLead) {
  form();
  sim.wires.cut("a", "b");
  sim.wires.cut("a", "c");
  sim.run(100);
  EXPECT_TRUE(sim.confirms_within(14'000));
  sim.run(30'000);
  EXPECT_EQ(sim.state().version.epoch, 2u);
}

TEST_F(ClusterNode, NodesThatCannotReachEachOtherDoNotTakeTurns) {
  form();
  sim.kill("c");
  ASSERT_TRUE(becomes("ab", 2000));
  sim.wires.cut("a", "b");
  sim.run(120'000);
  EXPECT_EQ(sim.state().version.epoch, 1u);
  sim.wires.cuts = {};
  EXPECT_TRUE(sim.confirms_within(3000));
}

TEST_F(ClusterNode, AStoppedLeaderLeavesEqualCopiesAndIsReplacedAtOnce) {
  form();
  sim["c"].disk.sync_ms = 200;
  sim["a"].process->source->publish(1);
  sim.stop("a");
  ASSERT_TRUE(sim.run_until(400, [&] { return !sim["a"].process; }));
  EXPECT_EQ(sim["c"].disk.synced, sim["a"].disk.written);
  EXPECT_TRUE(sim.confirms_within(600));
}

TEST_F(ClusterNode, AStopDoesNotWaitLongForAnybody) {
  form();
  sim.etcd.away = true;
  sim["c"].process->life->pause();
  sim.stop("a");
  EXPECT_TRUE(sim.run_until(1300, [&] { return !sim["a"].process; }));
  sim.stop("b");
  EXPECT_TRUE(sim.run_until(700, [&] { return !sim["b"].process; }));
}

TEST_F(ClusterNode, HandOverGoesToTheNamedNode) {
  form();
  for (const std::string to : {"c", "b", "a", "c"}) {
    EXPECT_THAT(hand_over(sim.leader(), to), HasSubstr("hands the lead over to " + to));
    EXPECT_TRUE(sim.run_until(300, [&] { return sim.leader() == to; }));
    EXPECT_TRUE(sim.confirms_within(300));
    ASSERT_TRUE(becomes("abc", 500));
  }
  EXPECT_EQ(hand_over("c", "c"), "done: Node c already leads.");
  EXPECT_THAT(hand_over("c", "x"), HasSubstr("not found:"));
  EXPECT_THAT(hand_over("a", "b"), HasSubstr("unavailable:"));
  sim["b"].disk.full = true;
  sim.run(500);
  EXPECT_EQ(hand_over("c", "b"), "conflict: Node b is not in sync.");
  EXPECT_THAT(hand_over("c", ""), HasSubstr("over to a"));
}

TEST_F(ClusterNode, AnOldLeaderOpensItsDataWhenItsSuccessorHasStartedOrTakesTooLong) {
  form();
  for (const auto& [to, start_ms] : {std::pair{"b", 1500}, {"c", 6000}}) {
    const std::string from = sim.leader();
    sim[to].start_ms = start_ms;
    ASSERT_THAT(hand_over(from, to), HasSubstr("done:"));
    sim.run(1000);
    EXPECT_FALSE(sim[from].process->has_replica);
    sim.run(std::min(start_ms, 3000) - 500);
    EXPECT_TRUE(sim[from].process->has_replica);
    ASSERT_TRUE(becomes("abc", start_ms));
    ASSERT_TRUE(sim.confirms_within(start_ms));
  }
}

TEST_F(ClusterNode, AnOldLeaderThatStaysInSyncOpensItsDataAtOnce) {
  for (const char* name : {"a", "b", "c"}) sim[name].options.min_in_sync = 3;
  form();
  sim["b"].start_ms = 1500;
  ASSERT_THAT(hand_over("a", "b"), HasSubstr("done:"));
  sim.run(500);
  EXPECT_EQ(sim["a"].restarts, 1);
  EXPECT_TRUE(sim["a"].process->has_replica);
}

TEST_F(ClusterNode, HandOverGoesToTheNamedNodeEvenIfItReportsDamage) {
  form();
  sim["c"].disk.damaged = true;
  sim.run(200);
  ASSERT_THAT(hand_over("a", "c"), HasSubstr("done:"));
  sim["c"].process->life->pause();
  sim.run(500);
  sim["c"].process->life->resume();
  EXPECT_TRUE(sim.run_until(300, [&] { return sim.leader() == "c"; }));
}

TEST_F(ClusterNode, ForgetRemovesOnlyANodeThatIsNotRunning) {
  form();
  EXPECT_THAT(forget("a", "c"), HasSubstr("conflict: Node c is running"));
  EXPECT_THAT(forget("a", "a"), HasSubstr("conflict:"));
  EXPECT_THAT(forget("a", "x"), HasSubstr("not found:"));
  sim.kill("c");
  sim.run(100);
  EXPECT_EQ(forget("a", "c"), "done: Node c was removed from the cluster.");
  EXPECT_EQ(sim.status("a").members.size(), 2u);
  EXPECT_EQ(sim.status("a").min_in_sync, 1u);
}

TEST_F(ClusterNode, RecoverReleasesALeaderThatIsHeld) {
  sim["a"].options.min_in_sync = 2;
  form();
  EXPECT_THAT(recover("a", true), HasSubstr("conflict: The cluster needs no recovery"));
  sim.cut_power("b");
  sim.cut_power("c");
  sim.run(6000);
  EXPECT_THAT(recover("a", false), HasSubstr("conflict: A recovery would go on with only a"));
  EXPECT_EQ(recover("a", true), "done: The cluster goes on with a in sync.");
  EXPECT_TRUE(sim.confirms_within(200));
  EXPECT_EQ(sim["a"].restarts, 0);
  sim.start("b");
  ASSERT_TRUE(becomes("ab", 1000));
  sim.run(100);
  EXPECT_EQ(sim.status("a").min_in_sync, 2u);
}

TEST_F(ClusterNode, ANodeWithDamageLetsTheOthersCampaignFirst) {
  for (const char* damaged : {"b", "c"}) {
    SimCluster other;
    form(other);
    other[damaged].disk.damaged = true;
    other.kill("a");
    EXPECT_TRUE(other.confirms_within(300));
    EXPECT_NE(other.leader(), damaged);
  }
}

TEST_F(ClusterNode, UnusableDataIsSetAsideOnlyWhenAnotherNodeLeads) {
  form();
  for (const char* name : {"a", "b", "c"}) sim.kill(name);
  sim["b"].disk.unreadable = true;
  sim.start("b");
  sim.run(10'000);
  EXPECT_EQ(sim.leader(), "");
  EXPECT_EQ(sim["b"].times_set_aside, 0);
  sim.start("c");
  EXPECT_TRUE(sim.confirms_within(2000));
  EXPECT_EQ(sim["b"].times_set_aside, 1);
}

TEST_F(ClusterNode, ANodeWhoseBrokerDoesNotStartLetsTheOthersLead) {
  form();
  sim["b"].start_error = "bad store";
  sim["c"].disk.damaged = true;
  sim.kill("a");
  ASSERT_TRUE(sim.run_until(500, [&] { return sim["b"].restarts == 1; }));
  EXPECT_TRUE(sim.confirms_within(2500));
  EXPECT_EQ(sim.leader(), "c");
}

TEST_F(ClusterNode, TheOnlyNodeExitsIfItsBrokerDoesNotStart) {
  sim["a"].start_error = "bad store";
  sim.start("a");
  EXPECT_TRUE(sim.run_until(1000, [&] { return !sim["a"].process; }));
  EXPECT_EQ(sim["a"].exit_line, "bad store");
}

TEST_F(ClusterNode, AnEpochIsDurableBeforeTheNodeFollowsOrServes) {
  form();
  const auto failing = [](const std::string& kind, const std::string&) {
    return kind == "sync" ? make_error_code(boost::system::errc::io_error) : FileError{};
  };
  sim["c"].files->set_fault(failing);
  sim.kill("a");
  sim.run(3000);
  EXPECT_EQ(sim.leader(), "b");
  EXPECT_THAT(sim.status("c").waiting_for, HasSubstr("cannot follow: cannot write /data/member"));
  sim["c"].files->set_fault({});
  EXPECT_TRUE(sim.confirms_within(1500));
}

TEST_F(ClusterNode, UnknownFieldsOfTheStateAreKept) {
  form();
  std::string state = sim.etcd.value("state");
  state.insert(1, R"("later":{"x":[1]},)");
  ASSERT_TRUE(sim.etcd.apply({.expected = {}, .puts = {{"state", state, 0}}, .erases = {}}));
  sim.kill("c");
  ASSERT_TRUE(becomes("ab", 2000));
  sim.kill("a");
  ASSERT_TRUE(sim.run_until(500, [&] { return sim.leader() == "b"; }));
  EXPECT_THAT(sim.etcd.value("state"), HasSubstr(R"("later":{"x":[1]})"));
}

TEST_F(ClusterNode, TheMemberFileBindsADirectoryToItsNode) {
  form(sim, "ab");
  FileSystem& files = *sim["b"].files;
  EXPECT_THAT(leave_cluster(files, "/data").error(), HasSubstr("in use"));
  sim.kill("b");
  EXPECT_THAT(check_standalone(files, "/data"), HasSubstr("belongs to node b of the cluster test"));
  sim["b"].options.node = "other";
  sim.start("b");
  EXPECT_THAT(sim["b"].exit_line, HasSubstr("but the settings name node other"));
  sim["b"].files->flip_byte("/data/member", 20);
  sim.start("b");
  EXPECT_THAT(sim["b"].exit_line, HasSubstr("/data/member is damaged"));
  EXPECT_TRUE(*leave_cluster(files, "/data"));
  EXPECT_EQ(check_standalone(files, "/data"), "");
}

TEST(ClusterRecords, UnknownFieldsAndTypesAreIgnoredAndWrongOnesRefused) {
  EXPECT_EQ(decode_message(R"({"type":"later","x":1})")->type, ControlMessage::Type::unknown);
  EXPECT_EQ(decode_message(R"({"type":"ping","x":{},"stamp_ms":5})")->stamp_ms, 5);
  EXPECT_EQ(decode_node(R"({"role":"witness"})")->role, NodeRole::waiting);
  for (const char* text : {"", "[]", "{", R"({"epoch":-1})", R"({"epoch":"1"})", R"({"type":1})",
                           R"({"format_min":4294967296})"})
    EXPECT_FALSE(decode_message(text)) << text;
  EXPECT_FALSE(decode_state("{}"));
  EXPECT_FALSE(decode_state(R"({"cluster_id":"x","epoch":1,"in_sync":{"a":1}})"));
  const std::string deep = std::string(100'000, '[') + std::string(100'000, ']');
  EXPECT_LT(encode(*decode_state(R"({"cluster_id":"x","epoch":1,"x":)" + deep + "}")).size(), 500u);
}

}  // namespace
}  // namespace tarry::cluster::sim
