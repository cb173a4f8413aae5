// Messages that come back while their record is not in memory, is damaged, or is part of a move.
#include <gtest/gtest.h>

#include <fstream>
#include <future>

#include "support/queue_world.h"
#include "tarrymq/queue/redrive.h"

namespace tarry::test {
namespace {

/// One message is out, and its record has to be read from the disk.
class UnreadRecord : public QueueWorld {
 protected:
  void deliver_and_forget() {
    constexpr int kMessages = 40;  // so many that the first record leaves the memory again
    retry_queue(100);
    declare();
    for (int i = 0; i < kMessages; ++i) publish({.body = std::string(100'000, 'm')});
    restart();
    out_ = get().value().run();
    for (int i = 1; i < kMessages; ++i) settle(Outcome::ack, {get().value()});
    files_.cold = true;
  }
  /// With a TTL, a rejection needs the record.
  void deliver_with_ttl() {
    settings_.message_ttl_ms = 1'000'000;
    deliver_and_forget();
  }
  void give_back(Outcome outcome = Outcome::nack_requeue) {
    queue_->settle(outcome, std::span(&out_, 1));
  }
  void expect_damage_to_stall_nothing(Outcome outcome) {
    for (const auto& file : std::filesystem::recursive_directory_iterator(directory_.path)) {
      if (file.path().extension() == ".seg") std::fstream(file.path()).seekp(5000) << "damage";
    }
    on_shard([&] { give_back(outcome); });
    advance(100);
    publish({"next"});
    EXPECT_EQ(get_body().substr(0, 10), "next");
    EXPECT_EQ(ready() + delayed(), 0u);
  }

  SettleRun out_;
};

TEST_F(UnreadRecord, ACommitWaitsUntilItsRejectionIsDecided) {
  deliver_with_ttl();
  std::promise<void> reads_go_on;
  context_of(*store_).store_thread.run([wait = reads_go_on.get_future().share()] { wait.wait(); });
  shard_->post([&] {
    give_back();
    queue_->sync(here(), ++token_);
  });
  for (int round = 0; round < 3; ++round) {
    bool durable = false;
    shard_->post([&] { queues_->store().when_durable([&] { durable = true; }); });
    wait_until([&] { return durable; });
  }
  EXPECT_TRUE(last_reply().token != token_ || figure(Figure::retries_scheduled) == 1);
  reads_go_on.set_value();
  wait_until([&] { return last_reply().token == token_; });
  EXPECT_EQ(figure(Figure::retries_scheduled), 1u);
}

TEST_F(UnreadRecord, APurgeTakesARejectionThatIsNotDecided) {
  deliver_with_ttl();
  on_shard([&] {
    give_back();
    queue_->purge(here(), ++token_, {});
  });
  restart();
  EXPECT_EQ(ready() + delayed(), 0u);
}

TEST_F(UnreadRecord, DamageFoundAtTheRejectionStallsNothing) {
  deliver_with_ttl();
  expect_damage_to_stall_nothing(Outcome::nack_requeue);
}

TEST_F(UnreadRecord, ADamagedRetryStallsNothing) {
  deliver_and_forget();
  expect_damage_to_stall_nothing(Outcome::nack_requeue);
}

TEST_F(UnreadRecord, ADamagedRequeueStallsNothing) {
  deliver_and_forget();
  expect_damage_to_stall_nothing(Outcome::channel_closed);
}

using RareReturns = QueueWorld;

TEST_F(RareReturns, Rule16_ADueRetryWaitsUntilItsCounterIsDurable) {
  retry_queue(1);
  declare();
  consume(1);
  publish({"a"});
  const SettleRun run = sink_.take().at(0).run();
  shard_->post([&] {
    queue_->settle(Outcome::nack_requeue, std::span(&run, 1));
    sink_.after_deliver = [this, parked = queues_->store().ticket()](ConsumerId) {
      EXPECT_TRUE(queues_->store().passed(parked));
    };
    clock_.advance_ms(2);
  });
  wait_until([&] { return !sink_.deliveries.empty(); });
}

TEST_F(RareReturns, ARefusedRedriveLeavesRetriesAndRequeuesInTheirPlaces) {
  retry_queue(100);
  declare();
  publish({"requeued", "retried", "fresh"});
  const Got requeued = get().value();
  settle(Outcome::nack_requeue, {get().value()});
  settle(Outcome::channel_closed, {requeued});
  advance(100);
  letters_->answer.reset();
  RedriveOrder order;
  order.id = 1;
  order.target = "full";
  RedriveEvents events;
  events.planned = [this](const RedrivePlan&) { shard_->post([this] { queue_->go_redrive(1); }); };
  events.ended = [](RedriveEnd, const std::string&) {};
  on_shard([&] { queue_->redrive(order, std::make_shared<RedriveProgress>(), events); });
  wait_until([&] { return letters_->letters.size() == 3; });
  on_shard([&] { letters_->answer_all(0); });
  for (const char* body : {"retried", "requeued", "fresh", "-"}) EXPECT_EQ(get_body(), body);
}

TEST_F(RareReturns, ARetryDoesNotComeDueDuringItsRecoveredMove) {
  retry_queue(100);
  dead_letter_to("dead");
  declare();
  publish({"a"});
  const Got got = get().value();
  settle(Outcome::nack_requeue, {got});
  restart();
  letters_->answer.reset();
  const Origin origin{queue_->id, 0, got.position.segment, got.position.ordinal};
  on_shard([&] { EXPECT_TRUE(queue_->finish_move(origin, {})); });
  advance(100);
  EXPECT_EQ(letters_->letters.size(), 1u);
  EXPECT_EQ(get_body(), "-");
  on_shard([&] { letters_->answer_all(1); });
}

TEST_F(RareReturns, APurgeRightAfterRecoveryForgetsARecoveredMove) {
  retry_queue(100);
  dead_letter_to("dead");
  declare();
  publish({"a"});
  const Got got = get().value();
  settle(Outcome::nack_requeue, {got});
  restart();
  letters_->answer.reset();
  on_shard([&] {  // The audit after this turn fails if the queue still counts the message.
    EXPECT_TRUE(
        queue_->finish_move({queue_->id, 0, got.position.segment, got.position.ordinal}, {}));
    queue_->purge(here(), ++token_, {});
  });
  EXPECT_EQ(letters_->letters.size(), 1u);
  on_shard([&] { letters_->answer_all(1); });
}

TEST_F(RareReturns, RetriesGoOnOnceTheDeadLettersOfOthersHaveLeft) {
  retry_queue(100);
  dead_letter_to("dead");
  declare();
  publish({"retried"});
  settle(Outcome::nack_requeue, {get().value()});
  letters_->answer.reset();
  // This letter alone is more than a queue may have under way.
  publish({.body = std::string(17 << 20, 'm'), .expiration = "50", .persistent = false});
  advance(50);
  wait_until([&] { return !letters_->letters.empty(); });
  advance(50);
  ASSERT_EQ(delayed(), 1u);
  on_shard([&] { letters_->answer_all(1); });
  advance(1);
  EXPECT_EQ(get_body(), "retried");
}

}  // namespace
}  // namespace tarry::test
