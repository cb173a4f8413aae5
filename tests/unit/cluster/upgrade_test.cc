// Programs of different versions in one cluster.

#include <gmock/gmock.h>

#include "storage/format/record_codec.h"
#include "storage/rocksdb/definition_reader.h"
#include "unit/cluster/sim_fixture.h"

namespace tarry::cluster::sim {
namespace {

using ::testing::HasSubstr;

class ClusterUpgrade : public SimFixture {
 protected:
  /// Restarts each node with a program that knows the formats 4 and 5.
  void upgrade_all() {
    for (const char* name : {"b", "c", "a"}) {
      sim.stop(name);
      sim.run(300);
      sim[name].options.format_max = 5;
      sim.start(name);
      ASSERT_TRUE(becomes("abc", 1000));
    }
    sim.run(200);
  }
};

TEST_F(ClusterUpgrade, TheTimeSinceTheLastNodeWasUpgradedOutlastsAChangeOfLeader) {
  const auto upgradable_ms = [&] { return sim.status(sim.leader()).upgradable_ms; };
  const auto restart_with = [&](const std::string& name, uint32_t format_max) {
    sim.stop(name);
    sim.run(300);
    sim[name].options.format_max = format_max;
    sim.start(name);
    sim.run(1000);
  };
  form();
  EXPECT_EQ(upgradable_ms(), std::nullopt);
  upgrade_all();
  sim.run(20'000);
  const std::string first = sim.leader();
  restart_with(first, 5);
  ASSERT_NE(sim.leader(), first);
  EXPECT_GE(upgradable_ms(), 20'000u);
  restart_with(first, 4);
  EXPECT_EQ(upgradable_ms(), std::nullopt);
  restart_with(first, 5);
  EXPECT_LT(upgradable_ms().value_or(UINT64_MAX), 2000u);
  EXPECT_THAT(finish_upgrade(sim.leader()), HasSubstr("now uses format 5"));
  EXPECT_EQ(upgradable_ms(), std::nullopt);
}

TEST_F(ClusterUpgrade, AFormatThatIsTooOldRisesOnlyAfterAllNodesHaveStopped) {
  form();
  const auto upgrade = [&](const char* name) {
    sim[name].options.format_min = 5;
    sim[name].options.format_max = 6;
    sim.start(name);
  };
  sim.stop("c");
  sim.run(300);
  upgrade("c");
  sim.run(1000);
  EXPECT_THAT(sim["c"].exit_line, HasSubstr("stop all nodes"));
  EXPECT_EQ(sim.state().format, 4u);
  for (const char* name : {"b", "a"}) {
    sim.stop(name);
    sim.run(1000);
  }
  for (const char* name : {"c", "b", "a"}) upgrade(name);
  ASSERT_TRUE(becomes("abc", 10'000));
  EXPECT_EQ(sim.state().format, 5u);
  EXPECT_THAT(finish_upgrade(sim.leader()), HasSubstr("now uses format 6"));
}

TEST_F(ClusterUpgrade, ALeaderRefusesAProgramWithoutACommonProtocolOrFormat) {
  form(sim, "a");
  for (const bool has_protocol : {false, true}) {
    sim.wires.on_control = [&](const std::string&, std::string& text) {
      ControlMessage message = decode_message(text).value();
      if (message.type != ControlMessage::Type::hello) return;
      (has_protocol ? message.format_min : message.protocol_min) = 90;
      text = encode(message);
    };
    sim.kill("b");
    sim.start("b");
    sim.run(1000);
    EXPECT_THAT(sim.status("b").waiting_for,
                HasSubstr(has_protocol ? "cannot use the cluster's format 4"
                                       : "no cluster protocol in common"));
    EXPECT_EQ(sim.in_sync(), "a");
  }
}

TEST_F(ClusterUpgrade, FinishUpgradeRefusesWhileAMemberIsDown) {
  form();
  upgrade_all();
  sim.stop("a");
  sim.run(500);
  EXPECT_THAT(finish_upgrade(sim.leader()), HasSubstr("keeps format 4. Start or forget a first."));
}

TEST_F(ClusterUpgrade, TheStatusHasTheNewFormatWhenFinishUpgradeAnswers) {
  form();
  upgrade_all();
  const std::string leader = sim.leader();
  uint32_t format = 0;
  sim.node(leader).finish_upgrade([&](const auto&) { format = sim.status(leader).format; });
  ASSERT_TRUE(sim.run_until(30'000, [&] { return format != 0; }));
  EXPECT_EQ(format, 5u);
}

TEST_F(ClusterUpgrade, AProgramThatIsTooOldIsRefusedBeforeItOpensTheDataEvenWithoutEtcd) {
  form();
  upgrade_all();
  ASSERT_THAT(finish_upgrade(sim.leader()), HasSubstr("done:"));
  sim.run(200);
  sim.kill("a");
  sim.etcd.away = true;
  sim["a"].options.format_max = 4;
  sim.start("a");
  EXPECT_THAT(sim["a"].exit_line, HasSubstr("uses format 5, but version 1.0 only knows"));
}

TEST_F(ClusterUpgrade, ARecoveryKeepsTheFormatThatEtcdHasLost) {
  form();
  upgrade_all();
  for (const uint32_t format : {4U, 5U}) {
    sim.etcd.data = {};
    sim.run(3000);
    ASSERT_THAT(recover("a", true), HasSubstr("done:"));
    ASSERT_TRUE(becomes("abc", 2000));
    EXPECT_EQ(sim.state().format, format);
    sim.run(200);
    ASSERT_THAT(finish_upgrade(sim.leader()), HasSubstr("done:"));
    sim.run(200);
  }
}

TEST(ClusterFormat, AChangeOfTheStorageFormatsNeedsANewFormatOfTheCluster) {
  // src/cluster/README.md says what to do before you change these numbers.
  EXPECT_EQ(kClusterFormatMax, 18u);
  EXPECT_EQ(kDefinitionsFormat, "3");
  EXPECT_EQ(kFormatVersion, 2u);
}

TEST(ClusterFormat, TheRecordsOfTheFirstReleaseAreRead) {
  const auto member = decode_member(
      R"({"cluster":"t","cluster_id":"c","data_epoch":2,"data_time_ms":5,"epoch":2,)"
      R"("leader_instance":"i","node":"a","serial":3,"token":"k","unsynced_boot_id":""})");
  auto state = decode_state(
      R"({"address":"a:1","cluster_id":"c","epoch":4,"format":4,"in_sync":{"a":"k"},"leader":"a",)"
      R"("leader_instance":"j","members":["a"],"recovering":false,"serial":3})");
  ASSERT_TRUE(member && state);
  EXPECT_TRUE(state->descends_from(member->seen));
  EXPECT_TRUE(state->has_in_sync(member->node, member->token));
}

}  // namespace
}  // namespace tarry::cluster::sim
