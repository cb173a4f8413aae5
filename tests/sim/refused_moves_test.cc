// Moves for which the disk has no room are made later, and only once.
#include <gtest/gtest.h>

#include "sim/sim_machine.h"
#include "tarrymq/runtime/log.h"

namespace tarry::sim {
namespace {

class RefusedMoves : public testing::Test {
 protected:
  void SetUp() override {
    (void)set_log_level("off");
    ASSERT_TRUE(machine_.start());
  }
  void fill_disk(bool full) {
    disk_.files->set_free_bytes(full ? 0 : uint64_t{1} << 40);
    machine_.store().impl().barrier->check_free_space();
    for (int i = 0; i < 4; ++i) machine_.run();
    ASSERT_EQ(machine_.store().refuses_appends(), full);
  }
  std::string take_one(const std::string& queue, GetMode mode = GetMode::ack_requeue_false) {
    const auto body = std::make_shared<std::string>();
    const auto keep = [body](auto got) { *body = got && !got->empty() ? got->front().body : "-"; };
    machine_.management().queues->get_messages(machine_.login(), "/", queue, 1, mode, 100, keep);
    machine_.run();
    return *body;
  }

  MachineDisk disk_{std::make_unique<FaultyFileSystem>(), {}};
  Machine machine_{disk_, {}};
};

TEST_F(RefusedMoves, AFeedSendsItsCopiesAgain) {
  FieldTable stream, fed;
  stream.set("x-queue-type", FieldValue::text("stream"));
  fed.set("x-stream-source", FieldValue::text("stream"));
  fed.set("x-max-length", FieldValue::int64(1));
  machine_.declare("stream", stream);
  machine_.declare("fed", fed);
  for (const char* body : {"a", "b", "c"}) machine_.publish("stream", body);
  fill_disk(true);
  EXPECT_EQ(take_one("fed"), "a");
  EXPECT_EQ(machine_.ready("fed"), 0u);
  fill_disk(false);
  for (const char* body : {"b", "c", "-"}) EXPECT_EQ(take_one("fed"), body);
}

TEST_F(RefusedMoves, ALetterThatOnlyATransientTargetTookReachesTheOthersLater) {
  FieldTable source;
  source.set("x-dead-letter-exchange", FieldValue::text("amq.fanout"));
  machine_.declare("source", source);
  const std::vector<std::string> targets{"first", "durable", "last"};
  for (const std::string& target : targets) {
    machine_.declare(target, {}, target == "durable");
    machine_.management().exchanges->bind(machine_.login(), "/",
                                          {"amq.fanout", target, "", true, {}}, [](auto) {});
  }
  machine_.publish("source", "a");
  fill_disk(true);
  EXPECT_EQ(take_one("source", GetMode::reject_requeue_false), "a");
  EXPECT_EQ(machine_.ready("durable"), 0u);
  fill_disk(false);
  for (const std::string& target : targets) EXPECT_EQ(machine_.ready(target), 1u) << target;
  EXPECT_EQ(machine_.left_in("source"), 0u);
}

}  // namespace
}  // namespace tarry::sim
