// What a leader reports about followers that do not catch up, and about their clocks.

#include "cluster/health/catch_up_watch.h"
#include "unit/cluster/sim_fixture.h"

namespace tarry::cluster::sim {
namespace {

using ClusterMemberHealth = SimFixture;

TEST_F(ClusterMemberHealth, AFollowerThatIsTooSlowToReturnStalls) {
  form();
  sim.publish_interval_ms = 300;
  sim["c"].disk.sync_ms = 4000;
  ASSERT_TRUE(becomes("ab", 5000));
  sim.run(61'000);
  EXPECT_EQ(sim.status("a").members.at(1).stalled_ms, 0u);
  EXPECT_GE(sim.status("a").members.at(2).stalled_ms, 60'000u);
  sim["c"].disk.sync_ms = 2;
  ASSERT_TRUE(becomes("abc", 10'000));
  sim.run(200);
  EXPECT_EQ(sim.status("a").members.at(2).stalled_ms, 0u);
}

TEST_F(ClusterMemberHealth, TheLeaderComparesClocksAndASlowLinkIsNoWrongClock) {
  form();
  const auto ahead_ms = [&](size_t at) { return sim.status("a").members.at(at).clock_ahead_ms; };
  EXPECT_EQ(ahead_ms(1), 0);
  sim["b"].clock.step_ms = 60'000;
  sim["c"].clock.step_ms = -7000;
  sim.run(1000);
  EXPECT_NEAR(static_cast<double>(ahead_ms(1).value_or(0)), 60'000, 20);
  EXPECT_NEAR(static_cast<double>(ahead_ms(2).value_or(0)), -7000, 20);
  sim["b"].clock.step_ms = 0;
  sim.run(1000);
  for (const char* paused : {"a", "b"}) {
    sim[paused].process->life->pause();
    sim.run(1500);
    sim[paused].process->life->resume();
    EXPECT_FALSE(sim.run_until(1000, [&] { return ahead_ms(1) != 0; })) << paused;
  }
}

class ClusterCatchUp : public testing::Test {
 protected:
  ClusterCatchUp() { member.connected = true; }
  /// Lets a second pass, and returns for how many the member has stalled.
  uint64_t tick() {
    std::vector members{member};
    watch_.step(now_ms_ += 1000, members);
    return members[0].stalled_ms / 1000;
  }
  /// Copies a byte a second until `rest` are left, and returns the longest stall.
  uint64_t copy(uint64_t bytes, uint64_t rest = 0) {
    member.bytes_to_copy = bytes;
    uint64_t longest = tick();
    while (member.bytes_to_copy > rest) {
      --member.bytes_to_copy;
      ++member.copied_bytes;
      longest = std::max(longest, tick());
    }
    return longest;
  }

  ClusterMember member;

 private:
  CatchUpWatch watch_;
  int64_t now_ms_ = 0;
};

TEST_F(ClusterCatchUp, ALongCopyIsProgressHoweverOftenItIsInterrupted) {
  for (uint64_t left = 10'000; left > 1000; left -= 1000)
    EXPECT_LT(copy(left + 10, left - 1000), 15u);
  for (int i = 0; i < 59; ++i) tick();
  EXPECT_EQ(tick(), 60u);
}

TEST_F(ClusterCatchUp, CopiesThatBeginAgainAndAgainAreNoProgress) {
  for (int i = 0; i < 3; ++i) EXPECT_LT(copy(100), 5u);
  EXPECT_GE(copy(100), 100u);
}

TEST_F(ClusterCatchUp, OnlyALastingReturnEndsAStall) {
  const auto return_for = [&](int seconds) {
    member.in_sync = true;
    for (int i = 0; i < seconds; ++i) EXPECT_EQ(tick(), 0u);
    member.in_sync = false;
  };
  tick();
  return_for(5);
  EXPECT_EQ(tick(), 6u);
  return_for(10);
  EXPECT_EQ(tick(), 0u);
}

}  // namespace
}  // namespace tarry::cluster::sim
