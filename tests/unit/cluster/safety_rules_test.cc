// The rules that keep confirmed messages, where the checklist does not test them already.
// src/cluster/README.md names the test of each rule.

#include <gmock/gmock.h>

#include "cluster/peer_link.h"
#include "unit/cluster/sim_fixture.h"

namespace tarry::cluster::sim {
namespace {

using testing::HasSubstr;
using ClusterSafety = SimFixture;

TEST_F(ClusterSafety, ASlowNodeJoinsOnlyWhenItHasAllThatWasConfirmed) {
  sim.publish_interval_ms = 10;
  form(sim, "ab");
  sim["c"].disk.sync_ms = 100;
  sim.start("c");
  ASSERT_TRUE(becomes("abc", 5000));
  EXPECT_TRUE(std::ranges::includes(sim["c"].disk.synced, sim.confirmed));
}

TEST_F(ClusterSafety, ANodeJoinsOnlyWhenItsMemberFileSaysThatItHasTheData) {
  form(sim, "ab");
  sim["c"].disk.sync_ms = 300;
  sim.start("c");
  ASSERT_TRUE(sim.run_until(250, [&] { return sim.status("c").role == NodeRole::follower; }));
  sim["c"].fail_member_file(boost::system::errc::no_space_on_device);
  sim["c"].disk.sync_ms = 2;
  EXPECT_FALSE(becomes("abc", 3000));
  EXPECT_LT(sim.longest_pause_ms, 100);
  sim["c"].files->set_fault({});
  ASSERT_TRUE(becomes("abc", 1500));
  EXPECT_EQ(sim["c"].member().data_epoch, 1u);
}

TEST_F(ClusterSafety, ALeaderThatHasConfirmedDoesNotPutItsPredecessorBack) {
  form();
  sim.kill("a");
  ASSERT_TRUE(sim.confirms_within(1000));
  SimMachine& winner = sim[sim.leader()];
  winner.disk.hangs = true;
  ASSERT_TRUE(sim.run_until(15'000, [&] { return winner.restarts == 1; }));
  EXPECT_EQ(sim.in_sync(), "bc");
}

TEST_F(ClusterSafety, AReplacedLeaderCannotChangeTheSet) {
  form();
  sim.etcd.delays_state_of = {"a"};
  sim.kill("c");
  ASSERT_TRUE(sim.run_until(2000, [&] { return !sim.etcd.late.empty(); }));
  sim.kill("a");
  sim.start("c");
  ASSERT_TRUE(sim.confirms_within(2000));
  EXPECT_EQ(sim.etcd.apply_late(), 0);
}

TEST_F(ClusterSafety, ALateElectionOfANodeThatWasDroppedFails) {
  form();
  sim.etcd.delays_state_of = {"b", "c"};
  sim.wires.cut("a", "c");
  sim.etcd.cut_off = {"a"};
  sim.etcd.data.keys.entries.erase("leader");
  ASSERT_TRUE(sim.run_until(2800, [&] { return !sim.etcd.late.empty(); }));
  sim.etcd.cut_off = {};
  ASSERT_TRUE(becomes("ab", 4000));
  ASSERT_TRUE(sim.confirms_within(500));
  sim.etcd.data.keys.entries.erase("leader");
  EXPECT_EQ(sim.etcd.apply_late(), 0);
}

TEST_F(ClusterSafety, ARestartedLeaderHasToBeElectedAgain) {
  form(sim, "a");
  sim.kill("a");
  sim.start("a");
  ASSERT_TRUE(sim.confirms_within(1000));
  EXPECT_EQ(sim.state().version.epoch, 2u);
}

TEST_F(ClusterSafety, AWinnerThatCannotRecordItsEpochDoesNotServe) {
  form();
  sim.etcd.delays_state_of = {"b"};
  sim["c"].process->life->pause();
  sim.kill("a");
  ASSERT_TRUE(sim.run_until(1000, [&] { return !sim.etcd.late.empty(); }));
  sim["b"].fail_member_file(boost::system::errc::io_error);
  sim.etcd.delays_state_of = {};
  ASSERT_EQ(sim.etcd.apply_late(), 1);
  EXPECT_TRUE(sim.run_until(1000, [&] { return sim["b"].restarts == 1; }));
  EXPECT_EQ(sim["b"].joined_epoch, 1u);
}

TEST_F(ClusterSafety, ANodeDoesNotGoBackToAnEarlierEpoch) {
  form();
  const SimEtcd::Data backup = sim.etcd.data;
  sim["a"].process->life->pause();
  ASSERT_TRUE(sim.confirms_within(10'000));
  const std::string winner = sim.leader(), other = winner == "b" ? "c" : "b";
  sim.kill(other);
  sim.kill(winner);
  sim.etcd.on_change = nullptr;  // The backup lists a as in sync.
  sim.etcd.data = backup;
  sim.etcd.extend_leases();
  sim.etcd.cut_off = {"a"};
  sim["a"].process->life->resume();
  sim.start(other);
  sim.run(2000);
  EXPECT_EQ(sim[other].member().seen.epoch, 2u);
}

TEST_F(ClusterSafety, TheAcknowledgementsOfANewDiskDoNotCountForTheOldOne) {
  form(sim, "ab");
  sim.etcd.delays_state_of = {"a"};
  sim.replace_disk("b");
  sim.run(10);
  sim.start("b");
  ASSERT_TRUE(sim.run_until(1000, [&] { return sim.status("b").role == NodeRole::follower; }));
  EXPECT_FALSE(sim.confirms_within(3000));
}

TEST_F(ClusterSafety, ANodeThatHasKeptOnlyItsMemberFileIsNotElected) {
  form(sim, "ab");
  sim.kill("a");
  sim.kill("b");
  sim["b"].disk = {};
  sim.accepts_loss = true;  // etcd lists the emptied node as in sync until it has a new token.
  sim.start("b");
  sim.run(8000);
  EXPECT_EQ(sim.state().version.epoch, 1u);
  EXPECT_THAT(sim.status("b").waiting_for, HasSubstr("waits for a to lead"));
}

TEST_F(ClusterSafety, ANodeWhoseDataIsUnusableTakesANewToken) {
  form(sim, "ab");
  sim.kill("a");
  sim.kill("b");
  sim["b"].disk.unreadable = true;
  sim.start("b");
  sim.run(500);
  EXPECT_FALSE(sim.state().has_in_sync("b", sim["b"].member().token));
}

// Otherwise the rules could take a replica that is still live for an earlier leader for one that
// has the new leader's data.
TEST_F(ClusterSafety, TheRulesSeeAMessageOnlyAfterTheLinkHasActedOnIt) {
  struct WatchedLink final : PeerLink {
    using PeerLink::PeerLink;
    void on_message(const ControlMessage&) override { seen_early = take().has_value(); }
    bool seen_early = true;
  };
  SimMachine& machine = sim["a"];
  SimProcess host(sim, machine);
  SimEtcd::Client etcd(sim.etcd, "a", host.life);
  SimWires::Port network(sim.wires, "a", host.life);
  SimExecutor executor(host.life, 0);
  NodeContext context(
      machine.options,
      {etcd, network, host, *machine.files, machine.clock, executor, executor, [] { return 1U; }},
      [] {});
  WatchedLink link(context);
  link.on_frame(FrameKind::control, as_bytes(std::string(R"({"type":"welcome"})")));
  EXPECT_FALSE(link.seen_early);
  EXPECT_TRUE(link.take());
}

}  // namespace
}  // namespace tarry::cluster::sim
