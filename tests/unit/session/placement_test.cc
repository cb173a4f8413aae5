#include "tarrymq/session/shard_loads.h"
#include "unit/session/harness.h"

namespace tarry::testing {
namespace {

/// The connection is on an idle shard, and its queue on a full one.
class PlacementTest : public SessionTest {
 protected:
  static constexpr int64_t kRoundMs = 50;

  void SetUp() override {
    // A shard's load is the CPU time of the thread that has run it.
    full_.stop();
    full_.run();
    settings.shard_loads = &loads_;
    access.vhost->queues["q"] = full_home_.make_queue("q");
    open_connection();
    open_channel();
  }
  void TearDown() override {
    on_shard([&] { connection.reset(); });
  }

  /// Publishes enough for two reviews, of which the first only begins to measure.
  void publish_rounds(size_t body_bytes) {
    for (int round = 0; round < 2; ++round) {
      (void)loads_.choose(shard, shard, 0);
      for (const int64_t end_ns = full_.cpu_ns() + kRoundMs * 1'000'000; full_.cpu_ns() < end_ns;) {
      }
      advance_ms(kRoundMs);
      for (int i = 0; i < 32; ++i) publish(1, "", "q", std::string(body_bytes, 'x'));
      pump();
    }
    ASSERT_EQ(queue().published.size(), 64u);
  }

 private:
  Shard full_{ShardId(1), clock};
  FakeHome full_home_{full_};
  ShardLoads loads_{{&home, &full_home_}};
};

TEST_F(PlacementTest, AFullShardRefusesAConnectionWithSmallMessages) {
  publish_rounds(15 << 10);
  EXPECT_FALSE(home.move_begun());
}

TEST_F(PlacementTest, AConnectionWithLargeMessagesJoinsItsQueueOnAFullShard) {
  publish_rounds(16 << 10);
  EXPECT_TRUE(home.move_begun());
}

}  // namespace
}  // namespace tarry::testing
