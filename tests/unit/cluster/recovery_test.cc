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
  EXPECT_THAT(choice_among("b"), HasSubstr("No running node has a complete copy"));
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
