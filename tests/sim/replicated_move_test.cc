// A leader drops the source of a dead letter only when its followers have the copy.
#include <gtest/gtest.h>

#include "sim/sim_machine.h"
#include "storage/offline/store_digest.h"
#include "support/manual_clock.h"
#include "support/test_follower.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/runtime/log.h"

namespace tarry::sim {
namespace {

/// A broker with one message in `source`, whose dead letters go to `target`.
class ReplicatedMove : public testing::Test {
 public:
  ReplicatedMove() { (void)set_log_level("off"); }

 protected:
  void lead(MachineDisk& disk) {
    machine_.reset();
    machine_.emplace(disk, Machine::Shards{});
    ASSERT_TRUE(machine_->start(
        {}, [this](Store& store) { source_ = &replicate(store, {.clock = &clock_}); }));
  }
  void begin_a_move_that_cannot_pass() {
    lead(disk_);
    (void)source_->wait_for({}, false);
    FieldTable arguments;
    arguments.set("x-dead-letter-exchange", FieldValue::text(""));
    arguments.set("x-dead-letter-routing-key", FieldValue::text("target"));
    machine_->declare("source", arguments);
    machine_->declare("target");
    machine_->publish("source");
    (void)source_->wait_for({"follower"}, false);
    machine_->get("source", GetMode::reject_requeue_false);
    machine_->run();
  }
  /// Counts the queues whose files hold a message.
  size_t stored_copies(FileSystem& files) {
    size_t count = 0;
    EXPECT_EQ(digest_segments(files, "/d", [&count](const std::string&) { ++count; }), "");
    return count;
  }
  void expect_the_move_to_end_with_a_follower(MachineDisk& disk) {
    FaultyFileSystem files;
    TestFollower follower(files, "follower");
    ASSERT_TRUE(follower.open({}));
    follower.connect(*source_);
    machine_->run([&follower] { follower.exchange(50); });
    EXPECT_EQ(machine_->ready("source"), 0u);
    EXPECT_EQ(machine_->ready("target"), 1u);
    EXPECT_EQ(stored_copies(*disk.files), 1u);
    EXPECT_EQ(stored_copies(files), 1u);
    follower.close();
  }

  ManualClock clock_;
  MachineDisk disk_{std::make_unique<FaultyFileSystem>(), {}}, crashed_;
  std::optional<Machine> machine_;
  ChangeSource* source_ = nullptr;
};

TEST_F(ReplicatedMove, Row37_TheSourceStaysUntilTheCopyHasPassed) {
  begin_a_move_that_cannot_pass();
  EXPECT_EQ(stored_copies(*disk_.files), 2u);
  expect_the_move_to_end_with_a_follower(disk_);
}

TEST_F(ReplicatedMove, Row37_ACopyThatANewLeaderFindsHasToPassFirst) {
  begin_a_move_that_cannot_pass();
  crashed_ = disk_.copy();
  crashed_.files->reboot(FaultyFileSystem::Survives::everything, 1);
  lead(crashed_);
  (void)source_->wait_for({"follower"}, false);
  machine_->run();
  EXPECT_EQ(stored_copies(*crashed_.files), 2u);
  expect_the_move_to_end_with_a_follower(crashed_);
}

}  // namespace
}  // namespace tarry::sim
