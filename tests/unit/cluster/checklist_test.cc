// The failure cases that the rules of the cluster decide, each on a simulated cluster.

#include <gmock/gmock.h>

#include "tarrymq/cluster/membership.h"
#include "unit/cluster/sim_fixture.h"

namespace tarry::cluster::sim {
namespace {

using testing::HasSubstr;
using ClusterChecklist = SimFixture;

TEST_F(ClusterChecklist, Row01_APausedLeaderConfirmsNothingWhenItWakes) {
  form();
  sim["a"].process->life->pause();
  ASSERT_TRUE(sim.run_until(10'000, [&] { return sim.leader() != "a"; }));
  ASSERT_TRUE(sim.confirms_within(500));
  const int before = sim.confirms_by["a"];
  sim["a"].process->source->publish(1);
  sim["a"].process->life->resume();
  EXPECT_TRUE(sim.run_until(1000, [&] { return sim["a"].restarts == 1; }));
  EXPECT_FALSE(sim.confirmed.contains(1));
  EXPECT_LE(sim.confirms_by["a"], before + 1);  // One may have passed just before the pause.
  EXPECT_TRUE(becomes("abc", 2000));
  EXPECT_FALSE(sim["a"].disk.written.contains(1));
}

TEST_F(ClusterChecklist, Row02_ALeaderWithoutLeaseStopsWhenOneNodeInSyncIsSilent) {
  form();
  sim.etcd.cut_off = {"a"};
  sim.wires.cut("a", "b");
  EXPECT_TRUE(sim.run_until(5200, [&] { return sim.leader() != "a"; }));
  EXPECT_TRUE(sim.confirms_within(2000));
}

TEST_F(ClusterChecklist, Row05_ANodeThatIsNotInSyncCannotWin) {
  form();
  sim.kill("c");
  ASSERT_TRUE(becomes("ab", 2000));
  ASSERT_TRUE(sim.confirms_within(200));
  sim["b"].process->life->pause();
  sim.kill("a");
  sim.start("c");
  sim.run(12'000);
  EXPECT_EQ(sim.state().version.epoch, 1u);
  sim["b"].process->life->resume();
  sim.run(3000);  // It may have come back from a snapshot of its memory, and c is no witness.
  EXPECT_EQ(sim.state().version.epoch, 1u);
  sim.start("a");
  EXPECT_TRUE(sim.confirms_within(3000));
  EXPECT_NE(sim.leader(), "c");
}

TEST_F(ClusterChecklist, Row06_OfADropAndAnElectionOnlyOneSucceeds) {
  for (const bool drop_first : {true, false}) {
    SimCluster other;
    form(other);
    other.etcd.delays_state_of = {"a", "b", "c"};
    other.wires.cut("a", "c");
    const auto sent_by = [&](const char* node) {
      return std::ranges::count(other.etcd.late, node, &SimEtcd::Late::node) > 0;
    };
    ASSERT_TRUE(other.run_until(4000, [&] { return sent_by("a"); }));
    other.etcd.data.keys.entries.erase("leader");
    other.etcd.cut_off = {"a"};
    ASSERT_TRUE(other.run_until(2000, [&] { return sent_by("c"); }));
    if (!drop_first) other.etcd.late.reverse();
    EXPECT_EQ(other.etcd.apply_late(), 1);
    EXPECT_EQ(other.in_sync(), drop_first ? "ab" : "abc");
    EXPECT_EQ(other.state().leader, drop_first ? "a" : "c");
    other.etcd.delays_state_of = other.etcd.cut_off = {};
    EXPECT_TRUE(other.confirms_within(5000));
    EXPECT_EQ(other.leader(), drop_first ? "a" : "c");
    EXPECT_EQ(other.violation, "");
  }
}

TEST_F(ClusterChecklist, Row07_ANodeThatIsNotInSyncSaysForWhomItWaits) {
  form();
  sim.kill("c");
  ASSERT_TRUE(becomes("ab", 2000));
  sim.cut_power("a");
  sim.cut_power("b");
  sim.start("c");
  sim.run(8000);
  EXPECT_THAT(sim.status("c").waiting_for, HasSubstr("waits for a or b to lead"));
  for (const char* name : {"a", "b"}) sim.start(name);
  EXPECT_TRUE(sim.confirms_within(3000));
}

TEST_F(ClusterChecklist, Row08_RecoverSaysHowFarTheDataGoesAndNeedsConsent) {
  form();
  sim.run(20'000);
  sim.stop("c");
  ASSERT_TRUE(becomes("ab", 500));
  sim.run(5000);
  sim.cut_power("a");
  sim.cut_power("b");
  sim.start("c");
  sim.run(7000);
  EXPECT_THAT(recover("c", false), HasSubstr("conflict: A recovery would make c the only node"));
  EXPECT_THAT(recover("c", false), HasSubstr("up to about 2027-01-15T08:00:20Z"));
  EXPECT_EQ(sim.in_sync(), "ab");
  sim.accepts_loss = true;
  EXPECT_THAT(recover("c", true), HasSubstr("done: Node c is now the only node in sync"));
  EXPECT_TRUE(sim.confirms_within(1000));
  sim.start("a");
  EXPECT_TRUE(becomes("ac", 2000));
}

TEST_F(ClusterChecklist, Row09_ConfirmsGoOnWhileEtcdIsAway) {
  form();
  sim.etcd.away = true;
  sim.run(60'000);
  EXPECT_FALSE(sim.status("a").coordinator_reachable);
  sim.etcd.away = false;
  sim.etcd.revoke(sim.etcd.data.keys.entries.at("leader").lease);
  sim.run(5000);
  EXPECT_LT(sim.longest_pause_ms, 100);
  EXPECT_EQ(sim.state().version.epoch, 1u);
  EXPECT_NE(sim.etcd.value("leader"), "");
}

TEST_F(ClusterChecklist, Row10_ALeaderWithoutEtcdGoesOnUntilTheSetHasToChange) {
  form();
  sim.etcd.cut_off = {"a"};
  sim.run(20'000);
  EXPECT_EQ(sim.etcd.value("leader"), "");
  EXPECT_LT(sim.longest_pause_ms, 100);
  sim["c"].disk.full = true;  // It still answers pings.
  sim.run(9000);
  EXPECT_EQ(sim.leader(), "a");
  EXPECT_THAT(sim.status("a").waiting_for, HasSubstr("until etcd has removed c"));
  EXPECT_TRUE(sim.run_until(3000, [&] { return sim.leader() == "b"; }));
}

TEST_F(ClusterChecklist, Row11_AFollowerThatIsCutOffIsDroppedAndDoesNotTakeOver) {
  form();
  sim.wires.cut("a", "c");
  sim.run(20'000);
  EXPECT_EQ(sim.in_sync(), "ab");
  EXPECT_EQ(sim.state().version.epoch, 1u);
  EXPECT_LT(sim.longest_pause_ms, 3300);
  EXPECT_THAT(sim.status("c").waiting_for, HasSubstr("cannot follow the leader a"));
  EXPECT_EQ(sim["c"].process->route, "");
}

TEST_F(ClusterChecklist, Row12_AnIsolatedLeaderConfirmsNothingAndClosesItsClients) {
  form();
  sim.etcd.cut_off = {"a"};
  sim.wires.cut("a", "b");
  sim.wires.cut("a", "c");
  sim.run(10);
  const int before = sim.confirms_by["a"];
  EXPECT_TRUE(sim.run_until(5200, [&] { return sim.leader() != "a"; }));
  EXPECT_TRUE(sim.confirms_within(2000));
  EXPECT_EQ(sim.confirms_by["a"], before);
}

TEST_F(ClusterChecklist, Row13_AfterEtcdLostItsDataOnlyRecoverPicksALeader) {
  form();
  sim.kill("a");
  ASSERT_TRUE(sim.confirms_within(1000));
  sim.kill("b");
  sim.kill("c");
  sim.etcd.data = {};
  for (const char* name : {"a", "b", "c", "d"}) sim.start(name);
  sim.run(10'000);
  EXPECT_EQ(sim.etcd.value("state"), "");
  EXPECT_THAT(sim.status("d").waiting_for, HasSubstr("etcd has lost the cluster's state"));
  EXPECT_THAT(recover("a", true), HasSubstr("done:"));
  EXPECT_TRUE(sim.confirms_within(1000));
  EXPECT_NE(sim.leader(), "a");
  EXPECT_TRUE(becomes("abcd", 2000));
}

TEST_F(ClusterChecklist, Row13_ALeaderGoesOnWhenEtcdLosesItsData) {
  form();
  sim.etcd.data = {};
  sim.run(15'000);
  EXPECT_LT(sim.longest_pause_ms, 100);
  EXPECT_THAT(sim.status("a").waiting_for, HasSubstr("cluster recover"));
  EXPECT_THAT(recover("a", true), HasSubstr("done: Node a is now"));
  EXPECT_TRUE(becomes("abc", 2000));
  EXPECT_TRUE(sim.confirms_within(500));
}

TEST_F(ClusterChecklist, Row13_NobodyLeadsByAnOldBackupOfEtcd) {
  form();
  const SimEtcd::Data backup = sim.etcd.data;
  sim.kill("c");
  ASSERT_TRUE(becomes("ab", 2000));
  sim.run(1000);
  sim.kill("a");
  sim.kill("b");
  sim.accepts_loss = true;  // The backup lists c as in sync.
  sim.etcd.data = backup;
  for (const char* name : {"a", "b", "c"}) sim.start(name);
  sim.run(10'000);
  EXPECT_EQ(sim.leader(), "");
  EXPECT_THAT(sim.status("c").waiting_for, HasSubstr("restored from a backup"));
  EXPECT_THAT(recover("c", true), HasSubstr("done:"));
  EXPECT_TRUE(becomes("abc", 2000));
  EXPECT_TRUE(std::ranges::includes(sim["c"].disk.synced, sim.confirmed));
}

TEST_F(ClusterChecklist, Row14_ALostMachineIsReplacedInTimeThoughEtcdLosesItsLeaderToo) {
  form();
  sim.cut_power("a");
  sim.etcd.away = true;
  sim.run(2000);
  sim.etcd.away = false;
  EXPECT_TRUE(sim.confirms_within(8000));
}

TEST_F(ClusterChecklist, Row14_FurtherElectionsWithinEtcdDoNotKeepALostLeaderInOffice) {
  form();
  sim.cut_power("a");
  for (int elections = 0; elections < 3; ++elections) {
    sim.run(1500);
    sim.etcd.extend_leases();
  }
  EXPECT_EQ(sim.state().version.epoch, 1u);
  EXPECT_TRUE(sim.confirms_within(1500));
}

TEST_F(ClusterChecklist, Row14_ALeaderWithALeaseStaysWhileOneNodeFollowsIt) {
  for (const char* name : {"a", "b", "c"}) sim[name].options.min_in_sync = 3;
  form();
  sim.wires.cut("a", "b");
  sim.run(5500);
  EXPECT_EQ(sim.state().version.epoch, 1u);
}

TEST_F(ClusterChecklist, Row15_AnAdditionWithoutAnAnswerIsWaitedFor) {
  form(sim, "ab");
  sim.etcd.delays_state_of = {"a"};
  sim.start("c");
  ASSERT_TRUE(sim.run_until(1000, [&] { return !sim.etcd.late.empty(); }));
  sim.kill("c");
  sim.run(100);
  EXPECT_FALSE(sim.confirms_within(6000));
  sim.etcd.late.resize(1);
  EXPECT_EQ(sim.etcd.apply_late(), 1);
  EXPECT_EQ(sim.in_sync(), "abc");
  sim.etcd.delays_state_of = {};
  EXPECT_TRUE(sim.confirms_within(2500));
}

TEST_F(ClusterChecklist, Row15_WritingTheOldSetAgainEndsTheDoubt) {
  form(sim, "ab");
  sim.etcd.delays_state_of = {"a"};
  sim.start("c");
  ASSERT_TRUE(sim.run_until(1000, [&] { return !sim.etcd.late.empty(); }));
  sim.kill("c");
  sim.etcd.delays_state_of = {};
  sim.run(100);
  EXPECT_TRUE(sim.confirms_within(2500));
  EXPECT_EQ(sim.etcd.apply_late(), 0);
}

TEST_F(ClusterChecklist, Row15_ARemovalWithoutAnAnswerDoesNotCountYet) {
  form();
  sim.etcd.delays_state_of = {"a"};
  sim.kill("c");
  sim.run(100);
  EXPECT_FALSE(sim.confirms_within(6000));
  EXPECT_EQ(sim.etcd.apply_late(), 1);
  EXPECT_TRUE(sim.confirms_within(200));
}

TEST_F(ClusterChecklist, Row15_AWinnerThatHearsLateDoesNotServe) {
  form();
  sim.etcd.delays_state_of = {"b"};
  sim["c"].process->life->pause();
  sim.kill("a");
  ASSERT_TRUE(sim.run_until(1000, [&] { return !sim.etcd.late.empty(); }));
  sim.etcd.cut_off = {"b"};
  ASSERT_EQ(sim.etcd.apply_late(), 1);
  sim["c"].process->life->resume();
  ASSERT_TRUE(sim.run_until(8000, [&] { return sim.leader() == "c"; }));
  sim.etcd.cut_off = {};
  EXPECT_TRUE(sim.confirms_within(4000));
  EXPECT_FALSE(sim["b"].process->source);
  EXPECT_EQ(sim.status("b").epoch, 3u);
}

TEST_F(ClusterChecklist, Row16_BrokerTimeGoesOnWhateverTheNewLeadersClockSays) {
  sim["b"].clock.step_ms = 86'400'000;
  sim["c"].clock.step_ms = -86'400'000;
  form();
  const auto broker_ms = [&](const std::string& name) {
    return (sim[name].clock.steady_now().ns + *sim[name].process->time_ahead_ns) / 1'000'000;
  };
  const int64_t origin_ms = broker_ms("a") - sim.time.now_ms();
  sim.cut_power("a");
  ASSERT_TRUE(sim.confirms_within(10'000));
  const int64_t behind_ms = origin_ms + sim.time.now_ms() - broker_ms(sim.leader());
  EXPECT_GE(behind_ms, 0);
  EXPECT_LE(behind_ms, 5);
}

TEST_F(ClusterChecklist, Row17_BothSidesCloseAHalfOpenLink) {
  form();
  sim.publishing = false;
  sim.wires.cuts = {{"c", "a"}};
  EXPECT_TRUE(becomes("ab", 3300));
  sim.wires.cuts = {{"a", "b"}};
  EXPECT_TRUE(sim.run_until(3300, [&] { return sim.status("b").role == NodeRole::waiting; }));
}

TEST_F(ClusterChecklist, Row18_AFollowerThatLagsTooFarIsDropped) {
  form();
  sim["c"].disk.sync_ms = 100;
  sim.run(5000);
  EXPECT_EQ(sim.in_sync(), "abc");
  sim["c"].disk.sync_ms = 4000;
  EXPECT_TRUE(becomes("ab", 3400));
  sim.run(15'000);
  EXPECT_EQ(sim.in_sync(), "ab");
  EXPECT_GT(sim.status("a").members.at(2).lag_ms, 3000);
}

TEST_F(ClusterChecklist, Row19_AFollowerThatFlapsHasToKeepUpForTenSeconds) {
  form();
  for (const bool flaps : {false, true}) {
    sim.kill("c");
    ASSERT_TRUE(becomes("ab", 1500));
    sim.start("c");
    EXPECT_EQ(becomes("abc", flaps ? 9900 : 500), !flaps);
  }
  EXPECT_TRUE(becomes("abc", 1000));
}

TEST_F(ClusterChecklist, Row20_AFollowerWithAFullDiskLeavesAndComesBackByItself) {
  form();
  sim["c"].disk.full = true;
  EXPECT_TRUE(becomes("ab", 400));
  sim.run(5000);
  EXPECT_TRUE(sim.status("a").members.at(2).connected);
  EXPECT_EQ(sim.status("a").members.at(2).trouble, "its disk is full");
  sim["c"].disk.full = false;
  EXPECT_TRUE(becomes("abc", 1000));
}

TEST_F(ClusterChecklist, Row21_ALeaderWithAFullDiskKeepsTheLeadUntilAnotherNodeHasRoom) {
  form();
  sim["a"].disk.full = sim["b"].disk.nearly_full = sim["c"].disk.nearly_full = true;
  sim.run(25'000);
  EXPECT_EQ(sim.state().version.epoch, 1u);
  sim["c"].disk.nearly_full = false;
  EXPECT_TRUE(sim.confirms_within(11'000));
  EXPECT_EQ(sim.leader(), "c");
}

TEST_F(ClusterChecklist, Row22_ALeaderWhoseDiskHangsIsReplaced) {
  form();
  sim["a"].disk.hangs = true;
  sim.run(100);
  EXPECT_TRUE(sim.confirms_within(11'000));
  EXPECT_NE(sim.leader(), "a");
}

TEST_F(ClusterChecklist, Row22_ANodeWhoseDiskHangsDoesNotCampaign) {
  form();
  sim["b"].disk.hangs = true;
  sim["c"].process->life->pause();
  sim.kill("a");
  sim.run(12'000);
  EXPECT_EQ(sim.state().version.epoch, 1u);
}

TEST_F(ClusterChecklist, Row24_TheFormatRisesOnlyWhenAllNodesKnowTheNewOne) {
  form();
  EXPECT_THAT(finish_upgrade("a"), HasSubstr("done: The cluster already uses format 4"));
  for (const char* name : {"b", "c", "a"}) {
    if (name[0] == 'a') {
      EXPECT_THAT(finish_upgrade("a"),
                  HasSubstr("conflict: The cluster keeps format 4. Upgrade a"));
    }
    sim.stop(name);
    sim.run(300);
    sim[name].options.format_max = 5;
    sim.start(name);
    ASSERT_TRUE(becomes("abc", 1000));
    EXPECT_EQ(sim.state().format, 4u);
  }
  sim.run(200);
  EXPECT_EQ(finish_upgrade(sim.leader()), "done: The cluster now uses format 5.");
  EXPECT_EQ(sim.state().format, 5u);
}

TEST_F(ClusterChecklist, Row25_ANodeThatCannotReadTheFormatIsRefused) {
  for (const char* name : {"a", "b"}) sim[name].options.format_max = 5;
  form(sim, "ab");
  sim.start("c");
  sim.run(500);
  EXPECT_THAT(sim["c"].exit_line, HasSubstr("uses format 5, but version 1.0 only knows"));
}

TEST_F(ClusterChecklist, Row32_AllConfirmsSurviveACommonPowerCut) {
  form();
  for (const char* name : {"b", "a", "c"}) {
    sim.cut_power(name);
    sim.run(30);
  }
  sim.start("c");
  EXPECT_FALSE(sim.confirms_within(9000));
  sim.start("a");
  EXPECT_TRUE(sim.confirms_within(2000));
}

TEST_F(ClusterChecklist, Row33_AtLevelOsOnlyACleanStopKeepsANodeEligibleAfterABoot) {
  for (const char* name : {"a", "b", "c"}) sim[name].options.syncs = false;
  form();
  for (const char* name : {"a", "b", "c"}) sim.cut_power(name);
  for (const char* name : {"a", "b", "c"}) sim.start(name);
  sim.run(8000);
  EXPECT_THAT(sim.status("b").waiting_for, HasSubstr("No node is known to hold all"));
  EXPECT_THAT(recover("b", true), HasSubstr("done:"));
  ASSERT_TRUE(becomes("abc", 1000));

  for (const char* name : {"a", "b", "c"}) sim.stop(name);
  sim.run(2000);
  for (const char* name : {"a", "b", "c"}) sim.cut_power(name);
  for (const char* name : {"a", "b", "c"}) sim.start(name);
  EXPECT_TRUE(sim.confirms_within(2000));
}

TEST_F(ClusterChecklist, Row34_ANodeWithAnEmptyDiskIsNotInSync) {
  form(sim, "ab");
  sim.replace_disk("b");
  sim.cut_power("a");
  sim.start("b");
  sim.run(10'000);
  EXPECT_EQ(sim.leader(), "");
  EXPECT_THAT(sim.status("b").waiting_for, HasSubstr("waits for a to lead"));
  sim.start("a");
  EXPECT_TRUE(sim.confirms_within(2000));
  EXPECT_TRUE(sim.run_until(1000, [&] { return sim.status("a").members.at(1).in_sync; }));
}

TEST_F(ClusterChecklist, Row35_TheSecondNodeWithANameExits) {
  form();
  for (const bool reaches_first : {true, false}) {
    sim["copy"].options.node = "b";
    sim["copy"].files = sim["b"].files->clone();
    sim["copy"].files->reboot(FaultyFileSystem::Survives::everything, 1);
    if (!reaches_first) sim.wires.cut("copy", "b");
    sim.start("copy");
    EXPECT_TRUE(sim.run_until(reaches_first ? 200 : 25'000, [&] { return !sim["copy"].process; }));
    EXPECT_THAT(sim["copy"].exit_line, HasSubstr("another node named b is already running"));
  }
  EXPECT_LT(sim.longest_pause_ms, 100);
}

TEST_F(ClusterChecklist, Row39_BelowTheMinimumPublishersWait) {
  form();
  sim.kill("c");
  ASSERT_TRUE(becomes("ab", 2000));
  sim.kill("b");
  sim.run(100);
  EXPECT_FALSE(sim.confirms_within(25'000));
  EXPECT_EQ(sim.in_sync(), "ab");
  EXPECT_TRUE(sim["a"].process->blocked);
  EXPECT_FALSE(sim.status("a").confirming);
  EXPECT_THAT(sim.status("a").waiting_for, HasSubstr("need 2 nodes in sync, but only 1 keeps up"));
  sim.start("c");
  EXPECT_TRUE(sim.confirms_within(1000));
  EXPECT_EQ(sim.in_sync(), "ac");
}

TEST_F(ClusterChecklist, Row40_ClientsArePassedOnlyToALeaderThatServes) {
  form();
  EXPECT_EQ(sim["c"].process->route, "a");
  sim["b"].start_ms = 3000;
  sim["c"].disk.damaged = true;
  sim.kill("a");
  sim.run(2500);
  EXPECT_EQ(sim["c"].process->route, "");
  EXPECT_EQ(sim.status("c").waiting_for, "Node b was elected and is starting.");
  sim.run(700);
  EXPECT_EQ(sim["c"].process->route, "b");
}

TEST_F(ClusterChecklist, Row41_ASlowEtcdCausesNoChangeOfLeader) {
  form();
  sim.etcd.latency_ms = 1500;
  sim.run(40'000);
  EXPECT_EQ(sim.state().version.epoch, 1u);
  EXPECT_LT(sim.longest_pause_ms, 100);
  EXPECT_GT(sim.status("a").lease_age_ms, 1400);
}

TEST_F(ClusterChecklist, Row42_AKilledLeaderIsReplacedAtOnce) {
  form();
  sim.kill("a");
  EXPECT_TRUE(sim.confirms_within(300));
}

TEST_F(ClusterChecklist, Row42_AResetAloneCausesNoElection) {
  form();
  sim.wires.reset_links_of("a");
  sim.run(3000);
  EXPECT_EQ(sim.state().version.epoch, 1u);
  EXPECT_LT(sim.longest_pause_ms, 200);
}

TEST_F(ClusterChecklist, Row44_AWinnerThatDiesWhileItStartsIsReplaced) {
  form();
  sim["b"].start_ms = sim["c"].start_ms = 1000;
  sim.kill("a");
  sim.run(500);
  const std::string winner = sim.state().leader;
  ASSERT_NE(winner, "a");
  sim.kill(winner);
  sim.start("a");
  EXPECT_TRUE(sim.confirms_within(2000));
}

TEST_F(ClusterChecklist, Row45_TheWinnerDropsTheOldLeaderAtOnce) {
  form();
  sim.cut_power("a");
  ASSERT_TRUE(sim.run_until(7000, [&] { return sim.state().version.epoch == 2; }));
  EXPECT_TRUE(sim.confirms_within(200));
  EXPECT_EQ(sim.in_sync(), "bc");
}

TEST_F(ClusterChecklist, Row46_ABrokerWithItsOwnDataDoesNotJoin) {
  form(sim, "ab");
  sim["c"].disk.written = sim["c"].disk.synced = {7};
  sim.start("c");
  sim.run(500);
  EXPECT_THAT(sim["c"].exit_line, HasSubstr("tarrymq --set-data-aside"));
  EXPECT_EQ(sim["c"].disk.written, Records{7});
  EXPECT_EQ(check_standalone(*sim["c"].files, "/data"), "");
}

TEST_F(ClusterChecklist, Row47_ConfirmsDoNotWaitForAFollowerThatIsStopped) {
  sim.publish_interval_ms = 5;
  form();
  sim.stop("c");
  EXPECT_TRUE(sim.run_until(100, [&] { return !sim["c"].process; }));
  sim.run(4000);
  EXPECT_EQ(sim.in_sync(), "ab");
  EXPECT_LT(sim.longest_pause_ms, 10);
}

}  // namespace
}  // namespace tarry::cluster::sim
