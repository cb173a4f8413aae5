// A leader whose own disk holds up its work gives way, but only to a healthy follower.

#include <gmock/gmock.h>

#include "unit/cluster/sim_fixture.h"

namespace tarry::cluster::sim {
namespace {

using testing::HasSubstr;

class ClusterSickLeader : public SimFixture {
 protected:
  uint64_t epoch() const { return sim.state().version.epoch; }
  std::string trouble_of(size_t member) {
    return sim.status(sim.leader()).members.at(member).trouble;
  }
};

TEST_F(ClusterSickLeader, Row50_ALeaderThatCannotCommitSaysSoAndIsReplaced) {
  form();
  sim["a"].disk.commits_fail = true;
  sim.run(5500);
  EXPECT_FALSE(sim.status("a").confirming);
  EXPECT_THAT(sim.status("a").waiting_for, HasSubstr("its disk fails: could not write"));
  EXPECT_THAT(recover("a", true), HasSubstr("needs no recovery"));
  EXPECT_TRUE(sim.confirms_within(5500));
  EXPECT_NE(sim.leader(), "a");
}

TEST_F(ClusterSickLeader, AnIdleLeaderAndAShortFailureAreHealthy) {
  form();
  sim.publishing = false;
  sim.run(30'000);
  sim.publishing = true;
  sim["a"].disk.commits_fail = true;
  EXPECT_FALSE(sim.run_until(4000, [&] { return !sim.status("a").confirming; }));
  sim["a"].disk.commits_fail = false;
  sim.run(20'000);
  EXPECT_EQ(epoch(), 1u);
  EXPECT_EQ(trouble_of(0), "");
}

TEST_F(ClusterSickLeader, AFaultThatComesAndGoesAddsUp) {
  form();
  for (int second = 0; second < 40 && epoch() == 1; ++second) {
    sim["a"].disk.commits_fail = second % 4 < 2;
    sim.run(1000);
  }
  EXPECT_EQ(epoch(), 2u);
}

TEST_F(ClusterSickLeader, ItStaysWhileNoFollowerCouldDoBetter) {
  const std::map<std::string, std::function<void(SimCluster&)>> faults{
      {"down", [](SimCluster& cluster) { cluster.kill("b"); }},
      {"full", [](SimCluster& cluster) { cluster["b"].disk.full = true; }},
      {"hangs", [](SimCluster& cluster) { cluster["b"].disk.hangs = true; }},
      {"no etcd", [](SimCluster& cluster) { cluster.etcd.away = true; }}};
  for (const auto& [name, fault] : faults) {
    SCOPED_TRACE(name);
    SimCluster other;
    other["a"].options.min_in_sync = other["b"].options.min_in_sync = 2;
    form(other, "ab");
    fault(other);
    other["a"].disk.commits_fail = true;
    other.run(40'000);
    EXPECT_EQ(other["a"].restarts, 0);
    EXPECT_THAT(other.status("a").waiting_for, HasSubstr("No healthy follower"));
  }
}

TEST_F(ClusterSickLeader, ItGivesWayIfOnlyItselfLacksEtcd) {
  form();
  sim.etcd.cut_off = {"a"};
  sim["a"].disk.commits_fail = true;
  sim.run(100);
  EXPECT_TRUE(sim.confirms_within(12'000));
}

TEST_F(ClusterSickLeader, ALeaderThatStillConfirmsStaysIfTheOthersWouldBeTooFew) {
  form();
  sim.kill("c");
  sim["a"].disk.reads_fail = true;
  sim.run(30'000);
  EXPECT_EQ(epoch(), 1u);
  EXPECT_TRUE(sim.status("a").confirming);
  EXPECT_EQ(trouble_of(0), "its disk fails: cannot read");
  sim.start("c");
  EXPECT_TRUE(sim.run_until(2000, [&] { return epoch() == 2; }));
}

TEST_F(ClusterSickLeader, ANewLeaderThatCannotCommitKeepsItsSuccessorInSync) {
  sim["a"].options.min_in_sync = sim["b"].options.min_in_sync = 1;  // Node a needs no witness.
  form(sim, "ab");
  sim.stop("a");
  sim["b"].start_ms = 1000;
  sim["b"].disk.commits_fail = true;
  sim.run(200);
  sim.start("a");
  EXPECT_TRUE(sim.confirms_within(13'000));
  EXPECT_EQ(sim.leader(), "a");
}

TEST_F(ClusterSickLeader, Row50_TheLeadDoesNotCircleIfAllNodesHaveTheFault) {
  form();
  sim.publishing = false;
  for (auto& [name, machine] : sim.machines) machine.disk.commits_fail = true;
  sim.run(200'000);
  EXPECT_EQ(epoch(), 3u);
  EXPECT_THAT(sim.status(sim.leader()).waiting_for, HasSubstr("No healthy follower"));
  EXPECT_EQ(trouble_of(0), "it gave up the lead because its disk fails: could not write");

  for (auto& [name, machine] : sim.machines) machine.disk.commits_fail = false;
  sim.publishing = true;
  EXPECT_TRUE(sim.confirms_within(1000));
  sim.publishing = false;
  sim.run(31'000);
  for (const size_t member : {0U, 1U, 2U}) EXPECT_EQ(trouble_of(member), "");
  EXPECT_EQ(epoch(), 3u);
}

}  // namespace
}  // namespace tarry::cluster::sim
