#pragma once

#include "unit/cluster/sim_cluster.h"

namespace tarry::cluster::sim {

/// A test fails if one of the protocol's claims was violated at any time.
class SimFixture : public ::testing::Test {
 protected:
  void TearDown() override { EXPECT_EQ(sim.violation, ""); }

  /// Starts a node for each letter, of which the first one leads, and waits until all are in sync.
  static void form(SimCluster& cluster, const std::string& names = "abc") {
    for (const char name : names) {
      cluster.start({name});
      ASSERT_TRUE(cluster.run_until(1000, [&] { return cluster.in_sync().ends_with(name); }));
    }
    cluster.run(600);
    ASSERT_EQ(cluster.in_sync(), names);
    cluster.longest_pause_ms = 0;
  }
  void form() { form(sim); }

  [[nodiscard]] bool becomes(const std::string& in_sync, int64_t limit_ms) {
    return sim.run_until(limit_ms, [&] { return sim.in_sync() == in_sync; });
  }

  // These return the answer as "done: TEXT", "conflict: TEXT" and so on.
  std::string recover(const std::string& at, bool accept_loss) {
    return await([&](auto done) { sim.node(at).recover(accept_loss, done); });
  }
  std::string finish_upgrade(const std::string& at) {
    return await([&](auto done) { sim.node(at).finish_upgrade(done); });
  }
  std::string hand_over(const std::string& at, const std::string& to) {
    return await([&](auto done) { sim.node(at).hand_over(to, done); });
  }
  std::string forget(const std::string& at, const std::string& node) {
    return await([&](auto done) { sim.node(at).forget(node, done); });
  }

  SimCluster sim;

 private:
  std::string await(const std::function<void(ClusterControl::Done)>& command) {
    const auto answer = std::make_shared<std::string>();
    command([answer](const Result<std::string, ClusterControl::Refusal>& result) {
      constexpr const char* kKinds[] = {"not found: ", "conflict: ", "unavailable: "};
      *answer = result ? "done: " + *result
                       : kKinds[static_cast<int>(result.error().kind)] + result.error().text;
    });
    EXPECT_TRUE(sim.run_until(30'000, [&] { return !answer->empty(); }));
    return *answer;
  }
};

}  // namespace tarry::cluster::sim
