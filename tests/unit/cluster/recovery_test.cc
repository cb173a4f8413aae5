// Which node a recovery picks, and how the nodes notice an etcd that has gone back in time.

#include <gmock/gmock.h>

#include "unit/cluster/sim_fixture.h"

namespace tarry::cluster::sim {
namespace {

using testing::HasSubstr;

class ClusterRecovery : public SimFixture {
 protected:
  void cut_all_power() {
    for (const char* name : {"a", "b", "c"}) sim.cut_power(name);
  }
  /// Starts a node for each letter, and returns the one that a recovery would pick.
  std::string choice_among(const std::string& names) {
    for (const char name : names) {
      if (!sim[{name}].process) sim.start({name});
    }
    sim.run(6000);
    const std::string answer = recover({names[0]}, false);
    const std::string before = "conflict: A recovery would make ";
    return answer.starts_with(before) ? answer.substr(before.size(), 1) : answer;
  }
};

TEST_F(ClusterRecovery, ANodeInSyncGoesBeforeALaggardThatHasRecordedALaterTime) {
  form();
  sim["b"].disk.sync_ms = 60'000;
  ASSERT_TRUE(becomes("ac", 4000));
  sim.run(3000);
  sim.stop("b");
  sim.run(1000);
  cut_all_power();
  ASSERT_GT(sim["b"].member().data_time_ms, sim["c"].member().data_time_ms);
  sim.etcd.data = {};
  EXPECT_EQ(choice_among("bc"), "c");
}

TEST_F(ClusterRecovery, AmongNodesOutOfSyncTheLaterTimeWins) {
  for (const char* name : {"a", "b", "c"}) sim[name].options.min_in_sync = 1;
  form();
  for (const char* name : {"b", "c"}) {
    sim.stop(name);
    sim.run(2000);
  }
  cut_all_power();
  EXPECT_EQ(choice_among("bc"), "c");
}

TEST_F(ClusterRecovery, ALaterEpochGoesBeforeALaterTime) {
  for (const char* name : {"a", "b", "c"}) sim[name].options.min_in_sync = 1;
  form();
  sim.stop("b");
  sim.run(500);
  sim.stop("c");
  sim.run(500);
  sim.stop("a");
  sim.run(500);
  sim["a"].clock.step_ms = -3'600'000;
  sim.start("a");
  sim.start("c");
  ASSERT_TRUE(becomes("ac", 2000));
  sim.stop("c");
  sim.run(500);
  cut_all_power();
  ASSERT_GT(sim["b"].member().data_time_ms, sim["c"].member().data_time_ms);
  EXPECT_EQ(choice_among("bc"), "c");
}

TEST_F(ClusterRecovery, ARunningLeaderGoesBeforeAFollowerThatHasRecordedALaterTime) {
  form();
  sim.run(2000);
  sim.wires.reset_links_of("a");  // The followers record their times.
  sim.run(1000);
  ASSERT_GT(sim["b"].member().data_time_ms, sim["a"].member().data_time_ms);
  sim.etcd.data = {};
  EXPECT_EQ(choice_among("bac"), "a");
}

TEST_F(ClusterRecovery, ANodeWithoutDataIsNeverPicked) {
  form(sim, "ab");
  sim.cut_power("a");
  sim.replace_disk("b");
  EXPECT_THAT(choice_among("b"), HasSubstr("No running node has usable data"));
}

TEST_F(ClusterRecovery, AnOutdatedNodeThatWasElectedByAnOldBackupIsNoticedAndNotPicked) {
  form();
  const SimEtcd::Data backup = sim.etcd.data;
  sim.kill("a");
  ASSERT_TRUE(sim.confirms_within(1000));
  sim.run(1000);
  cut_all_power();
  sim.accepts_loss = true;  // The backup lists a as in sync.
  sim.etcd.data = backup;
  sim["a"].options.min_in_sync = 1;  // It would otherwise wait for a witness.
  for (const uint64_t epoch : {2U, 3U}) {
    sim.kill("a");
    sim.start("a");
    ASSERT_TRUE(sim.run_until(7000, [&] { return sim.leader() == "a"; }));
    sim.run(100);
    ASSERT_EQ(sim.state().version.epoch, epoch);
  }
  EXPECT_THAT(choice_among("bc"), testing::AnyOf("b", "c"));
  EXPECT_THAT(sim.status("b").waiting_for, HasSubstr("restored from a backup"));
  ASSERT_THAT(recover("b", true), HasSubstr("done:"));
  ASSERT_TRUE(becomes("abc", 2000));
  EXPECT_TRUE(std::ranges::includes(sim["a"].disk.synced, sim.confirmed));
}

/// Node c has fallen behind before a and b confirm more and lose power. Only c is started again.
class ClusterMissedRecovery : public ClusterRecovery {
 protected:
  void leave_only_c() {
    form();
    sim.stop("c");
    ASSERT_TRUE(becomes("ab", 1000));
    sim.run(1000);
    cut_all_power();
    sim.accepts_loss = true;
    before_ = sim.confirmed;
    ASSERT_FALSE(std::ranges::includes(sim["c"].disk.written, before_));
    ASSERT_EQ(choice_among("c"), "c");
  }
  void recover_c() { ASSERT_THAT(recover("c", true), HasSubstr("done: Node c")); }
  bool has_all_from_before(const Records& records) const {
    return std::ranges::includes(records, before_);
  }

 private:
  Records before_;
};

TEST_F(ClusterMissedRecovery, ANodeThatReturnsKeepsWhatTheRecoveryGaveUp) {
  leave_only_c();
  recover_c();
  for (const char* name : {"a", "b"}) sim.start(name);
  ASSERT_TRUE(becomes("abc", 5000));
  for (const char* name : {"a", "b"}) {
    EXPECT_TRUE(has_all_from_before(sim[name].set_aside)) << name;
    sim.cut_power(name);
    sim.start(name);
    sim.run(5000);
    EXPECT_EQ(sim[name].times_set_aside, 1) << name;
  }
  EXPECT_EQ(sim.in_sync(), "abc");
  EXPECT_EQ(sim["c"].times_set_aside, 0);
}

TEST_F(ClusterMissedRecovery, TheDataIsKeptWhenThePowerFailsAtAnyMoment) {
  leave_only_c();
  recover_c();
  for (int64_t ms = 1; sim["a"].member().data_epoch != 0 || sim["a"].member().missed_recovery;
       ++ms) {
    ASSERT_LT(ms, 300);
    sim.cut_power("a");
    sim.start("a");
    sim.run(ms);
    ASSERT_TRUE(has_all_from_before(sim["a"].disk.synced) ||
                has_all_from_before(sim["a"].set_aside));
  }
  EXPECT_TRUE(has_all_from_before(sim["a"].set_aside));
  EXPECT_TRUE(becomes("ac", 8000));
}

TEST_F(ClusterMissedRecovery, ANodeThatHasOpenedItsDataWithoutEtcdKeepsItToo) {
  leave_only_c();
  recover_c();
  sim.run(1000);
  sim.etcd.away = true;
  sim.start("a");
  ASSERT_TRUE(sim.run_until(1000, [&] { return sim["a"].process->has_replica; }));
  sim.etcd.away = false;
  ASSERT_TRUE(becomes("ac", 10'000));
  EXPECT_TRUE(has_all_from_before(sim["a"].set_aside));
}

TEST_F(ClusterMissedRecovery, ASecondRecoveryCanStillPickTheNodeThatReturned) {
  leave_only_c();
  recover_c();
  sim.cut_power("c");
  ASSERT_EQ(choice_among("a"), "a");
  EXPECT_TRUE(sim["a"].member().missed_recovery);
  ASSERT_THAT(recover("a", true), HasSubstr("done: Node a"));
  EXPECT_TRUE(sim.confirms_within(2000));
  EXPECT_TRUE(has_all_from_before(sim["a"].disk.synced));
  EXPECT_EQ(sim["a"].times_set_aside, 0);
}

TEST_F(ClusterMissedRecovery, ARunningNodeKeepsItsDataIfEtcdHasForgottenTheFirstRecovery) {
  leave_only_c();
  recover_c();
  ASSERT_TRUE(sim.confirms_within(2000));
  sim.etcd.data = {};
  ASSERT_EQ(choice_among("ca"), "c");
  recover_c();
  ASSERT_TRUE(becomes("ac", 5000));
  EXPECT_TRUE(has_all_from_before(sim["a"].set_aside));
}

TEST_F(ClusterRecovery, AFollowerThatNeverReadTheLastChangeOfTheSetKeepsItsData) {
  form();
  sim.etcd.cut_off = {"b"};
  sim.stop("c");
  ASSERT_TRUE(becomes("ab", 1000));
  sim.run(1000);
  cut_all_power();
  sim.accepts_loss = true;
  const Records before = sim.confirmed;
  ASSERT_TRUE(sim["b"].member().seen_in_sync.contains("c"));
  sim.etcd.cut_off = {};
  ASSERT_EQ(choice_among("c"), "c");
  ASSERT_THAT(recover("c", true), HasSubstr("done:"));
  sim.start("b");
  ASSERT_TRUE(becomes("bc", 5000));
  EXPECT_TRUE(std::ranges::includes(sim["b"].set_aside, before));
}

TEST_F(ClusterRecovery, TheFollowersOfARunningLeaderDoNotSetTheirDataAside) {
  form();
  sim.etcd.data = {};
  ASSERT_EQ(choice_among("abc"), "a");
  ASSERT_THAT(recover("a", true), HasSubstr("done:"));
  ASSERT_TRUE(becomes("abc", 5000));
  for (const auto& [name, machine] : sim.machines) EXPECT_EQ(machine.times_set_aside, 0) << name;
}

TEST_F(ClusterRecovery, ANodeThatTheRecoveryHasWeighedDoesNotSetItsDataAside) {
  for (const char* name : {"a", "b", "c"}) sim[name].options.syncs = false;
  form();
  cut_all_power();  // Each node takes a new token.
  const std::string choice = choice_among("abc");
  ASSERT_THAT(recover("a", true), HasSubstr("done: Node " + choice));
  ASSERT_TRUE(becomes("abc", 5000));
  for (const auto& [name, machine] : sim.machines) EXPECT_EQ(machine.times_set_aside, 0) << name;
}

TEST(ClusterStateHistory, OnlyTheEpochsWithoutAGapDecideWhetherAStateDescendsFromAnother) {
  ClusterState state;
  state.version = {1, 4, "first"};
  state.begin_epoch("second");
  state.version.serial = 9;
  state.begin_epoch("third");
  EXPECT_TRUE(state.descends_from({}));
  EXPECT_TRUE(state.descends_from({1, 3, "first"}));
  EXPECT_TRUE(state.descends_from({1, 4, "first"}));
  EXPECT_FALSE(state.descends_from({1, 5, "first"}));
  EXPECT_FALSE(state.descends_from({2, 4, "other"}));
  ++state.version.epoch;  // An older program was elected.
  EXPECT_TRUE(state.descends_from({2, 4, "other"}));
  state.begin_epoch("fifth");
  EXPECT_EQ(state.past_epochs.size(), 1u);
  for (int i = 0; i < 100; ++i) state.begin_epoch("later");
  EXPECT_EQ(state.past_epochs.size(), 32u);
}

}  // namespace
}  // namespace tarry::cluster::sim
