// The lead moves to a preferred node, but not again and again, and not against an operator's will.

#include <gmock/gmock.h>

#include "unit/cluster/sim_fixture.h"

namespace tarry::cluster::sim {
namespace {

using ::testing::HasSubstr;

class ClusterPreference : public SimFixture {
 protected:
  static constexpr int64_t kWaitMs = 8000;

  ClusterPreference() {
    sim.publish_interval_ms = 250;
    for (const char* name : {"a", "b", "c"}) sim[name].options.lease_seconds = 2;
    sim["b"].options.preferred = true;
  }
  bool b_leads_within(int64_t ms) {
    return sim.run_until(ms, [this] { return sim.leader() == "b"; });
  }
  void expect_move_after(int64_t ms) {
    EXPECT_FALSE(b_leads_within(ms - 1500));
    EXPECT_TRUE(b_leads_within(3500));
    EXPECT_TRUE(sim.confirms_within(1000));
  }
  void expect_lead_to_stay(const std::string& why) {
    const uint64_t epoch = sim.state().version.epoch;
    sim.run(kWaitMs + 4000);
    ASSERT_EQ(sim.state().version.epoch, epoch);
    EXPECT_THAT(sim.status(sim.leader()).preference, HasSubstr(why));
  }
  void crash_b() {
    sim.kill("b");
    sim.run(300);
    sim.start("b");
  }
};

TEST_F(ClusterPreference, TheLeadMovesThereAndReturnsLaterAfterAFailure) {
  form();
  EXPECT_TRUE(sim.status("a").members[1].preferred);
  EXPECT_EQ(sim.status("a").preference,
            "The lead moves to the preferred node b when that has been in sync for 8s.");
  expect_move_after(kWaitMs);
  EXPECT_EQ(sim.status("b").preference, "");
  ASSERT_TRUE(becomes("abc", 2000));
  crash_b();
  expect_move_after(3 * kWaitMs);
}

TEST_F(ClusterPreference, AnHourInTheLeadEndsTheLongerWait) {
  form(sim, "ab");
  expect_move_after(kWaitMs);
  sim.kill("a");
  ASSERT_TRUE(becomes("b", 5000));
  for (const uint32_t moves : {1U, 0U}) {
    sim["b"].process->life->pause();
    sim.run(1'800'000);
    sim["b"].process->life->resume();
    sim.run(2000);
    EXPECT_EQ(sim.state().preferred_moves, moves);
  }
}

TEST_F(ClusterPreference, ANodeThatKeepsCrashingOrLosingItsLinkNeverGetsIt) {
  form();
  for (int i = 0; i < 6; ++i) {
    sim.run(kWaitMs - 2000);
    i < 3 ? sim.wires.reset_links_of("b") : crash_b();
  }
  EXPECT_EQ(sim.state().version.epoch, 1U);
}

TEST_F(ClusterPreference, AFailedMoveIsRepeatedEverMoreRarely) {
  sim["b"].start_error = "it does not start";
  form();
  sim.run(10 * kWaitMs);
  EXPECT_EQ(sim["b"].restarts, 2);
  EXPECT_TRUE(sim.confirms_within(1000));
  EXPECT_THAT(sim.status(sim.leader()).preference, HasSubstr("for 1m12s, because the last move"));
}

TEST_F(ClusterPreference, AMoveCountsEvenIfTheNodeDiesBeforeItsElection) {
  form();
  ASSERT_TRUE(sim.run_until(2 * kWaitMs, [&] { return sim.state().preferred_moves == 1; }));
  sim.cut_power("b");
  sim.run(8000);
  EXPECT_TRUE(sim.confirms_within(1000));
  sim.start("b");
  expect_move_after(3 * kWaitMs);
}

TEST_F(ClusterPreference, OneOfSeveralPreferredNodesGetsItAndKeepsIt) {
  sim["c"].options.preferred = true;
  form();
  sim.run(5 * kWaitMs);
  EXPECT_EQ(sim.leader(), "b");
  EXPECT_EQ(sim.state().version.epoch, 2U);
}

TEST_F(ClusterPreference, AnOperatorsChoiceHoldsUntilTheLeaderChangesAgain) {
  form();
  ASSERT_THAT(hand_over("a", "a"), HasSubstr("done:"));
  expect_lead_to_stay("an operator has chosen a");
  ASSERT_THAT(hand_over("a", "c"), HasSubstr("done:"));
  sim.run(2000);
  crash_b();
  expect_lead_to_stay("an operator has chosen c");
  EXPECT_THAT(hand_over("c", ""), HasSubstr("over to b"));
}

TEST_F(ClusterPreference, ItWaitsForABackupADiskEtcdAndAMissingNode) {
  form();
  sim["a"].process->work = "a backup is running";
  expect_lead_to_stay("a backup is running");
  sim["a"].process->work = "";
  sim["b"].disk.nearly_full = true;
  expect_lead_to_stay("its disk is nearly full");
  sim["b"].disk.nearly_full = false;
  sim.etcd.away = true;
  expect_lead_to_stay("etcd");
  sim.etcd.away = false;
  sim.run(2000);
  sim.stop("c");
  expect_lead_to_stay("too few other nodes");
  sim.start("c");
  expect_move_after(kWaitMs);
}

TEST_F(ClusterPreference, ANodeWithAWrongAddressDoesNotGetIt) {
  sim["b"].options.address = "nowhere";
  form();
  expect_lead_to_stay("check its cluster_advertise");
}

}  // namespace
}  // namespace tarry::cluster::sim
