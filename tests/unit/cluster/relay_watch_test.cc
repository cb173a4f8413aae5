// When a leader closes the clients that another node has passed on.

#include "unit/cluster/sim_fixture.h"

namespace tarry::cluster::sim {
namespace {

class ClusterRelays : public SimFixture {
 protected:
  const std::string& lost_at(const std::string& leader) { return sim[leader].process->lost_nodes; }
};

TEST_F(ClusterRelays, ALostMachineIsGivenUpOnceForEachLoss) {
  form();
  for (const char* lost : {"c", "cc"}) {
    sim.cut_power("c");
    EXPECT_TRUE(sim.run_until(4000, [&] { return lost_at("a") == lost; }));
    sim.run(20'000);
    EXPECT_EQ(lost_at("a"), lost);
    sim.start("c");
    ASSERT_TRUE(becomes("abc", 15'000));
  }
}

TEST_F(ClusterRelays, AFollowerThatReconnectsOrLagsKeepsItsClients) {
  form();
  sim.wires.reset_links_of("c");
  sim.run(5000);
  sim["c"].process->life->pause();
  sim.run(2000);
  sim["c"].process->life->resume();
  sim["c"].disk.hangs = true;
  ASSERT_TRUE(becomes("ab", 5000));
  sim.run(20'000);
  EXPECT_EQ(lost_at("a"), "");
}

TEST_F(ClusterRelays, ANodeThatCannotFollowKeepsItsClientsWhileItRuns) {
  form();
  sim["a"].disk.full = true;
  sim["a"].fail_member_file(boost::system::errc::no_space_on_device);
  hand_over("a", "b");
  sim.run(20'000);
  ASSERT_EQ(sim.status("a").role, NodeRole::waiting);
  ASSERT_EQ(sim["a"].process->route, "b");
  EXPECT_EQ(lost_at("b"), "");
  sim["a"].process->life->pause();
  EXPECT_TRUE(sim.run_until(4000, [&] { return lost_at("b") == "a"; }));
}

TEST_F(ClusterRelays, ANodeKeepsItsClientsWhileItBeginsToFollow) {
  form();
  sim.cut_power("c");
  ASSERT_TRUE(becomes("ab", 15'000));
  sim["c"].disk.unreadable = true;
  sim.start("c");
  ASSERT_TRUE(sim.run_until(15'000, [&] { return sim["c"].process->route == "a"; }));
  ASSERT_EQ(sim.status("c").role, NodeRole::waiting);
  sim["c"].disk.unreadable = false;
  ASSERT_TRUE(becomes("abc", 60'000));
  EXPECT_EQ(sim["c"].process->times_clients_cut, 0);
}

}  // namespace
}  // namespace tarry::cluster::sim
