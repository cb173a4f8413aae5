// Tests the rules of docs/internals/scheduling.md by counting turns and bytes.
#include <gtest/gtest.h>

#include <array>
#include <future>

#include "storage/store_impl.h"
#include "support/queue_world.h"
#include "tarrymq/queue/waiting.h"

namespace tarry::test {
namespace {

/// Reports letters to the shard as the broker's router does, and answers when the test says so.
class SlowRouter final : public DeadLetterSink {
 public:
  void route(const DeadLetter& letter) override {
    const uint64_t weight =
        QueueShard::current()->begin_letter(letter.source->id, letter.body.size(), 1);
    flights_.push_back({letter.source, letter.token, weight});
  }
  void source_dropped(QueueHandle& /*source*/, uint64_t /*token*/) override {}
  void queue_removed(QueueHandle& /*queue*/) override {}

  size_t flying() const { return flights_.size(); }
  void answer() {
    for (const Flight& flight : std::exchange(flights_, {})) {
      QueueShard::current()->end_letter(flight.weight);
      flight.source->dead_letter_done(flight.token, DeadLetterResult::stored);
    }
  }

 private:
  struct Flight {
    QueueHandle* source;
    uint64_t token, weight;
  };
  std::vector<Flight> flights_;
};

class WorkShares : public QueueWorld {
 protected:
  void fill(int queues, int count, size_t bytes = 1) {
    for (int n = 0; n < queues; ++n) {
      declare();
      all_.push_back(queue_);
      on_shard([&] {
        for (int i = 0; i < count; ++i)
          publish_here({.body = std::string(bytes, 'x'), .persistent = false});
      });
    }
  }
  void fill_with_retries(int queues, int count) {
    retry_queue(1000);
    for (int n = 0; n < queues; ++n) {
      fill(1, count);
      consume(1);
      on_shard([&] { queue_->cancel(ConsumerId(1), here(), ++token_); });
      settle(Outcome::reject_requeue, sink_.take());
    }
  }
  void expire_into_slow_router(int queues, int count, size_t bytes) {
    queues_->set_dead_letter_sink(router_);
    dead_letter_to("end");
    settings_.message_ttl_ms = 1000;
    fill(queues, count, bytes);
    advance(1001);
  }
  uint64_t sum(Figure which) const {
    uint64_t total = 0;
    for (const auto& queue : all_) total += queue->figures()[which];
    return total;
  }
  /// Runs turns until the figure is 0 for all queues, and returns its largest drop in one turn.
  uint64_t most_per_turn(Figure which) {
    uint64_t most = 0;
    uint64_t left = sum(which);
    EXPECT_GT(left, 0U);
    wait_until([&] {
      most = std::max(most, left - sum(which));
      left = sum(which);
      return left == 0;
    });
    return most;
  }
  void answer() {
    on_shard([&] { router_.answer(); });
  }
  size_t flying() const { return router_.flying(); }

 private:
  SlowRouter router_;
  std::vector<std::shared_ptr<QueueHandle>> all_;
};

TEST_F(WorkShares, AllQueuesShareOneBudgetForExpiry) {
  settings_.message_ttl_ms = 1000;
  fill(10, 2000);
  clock_.advance_ms(1001);
  EXPECT_LT(most_per_turn(Figure::ready), 5000U);
}

TEST_F(WorkShares, ALoweredLimitDropsInBoundedTurns) {
  fill(1, 20'000);
  settings_.max_length = 0;
  queue_->apply(settings_);
  EXPECT_LT(most_per_turn(Figure::ready), 5000U);
}

TEST_F(WorkShares, RetriesThatAreDueAtOnceReturnInBoundedTurns) {
  fill_with_retries(5, 3000);
  clock_.advance_ms(1002);
  EXPECT_LT(most_per_turn(Figure::delayed), 5000U);
}

TEST_F(WorkShares, LettersLeaveInShortTurnsWhileRetriesAreDue) {
  dead_letter_to("end");
  retry_queue(1000);
  fill(1, 1001);
  consume(1);
  on_shard([&] { queue_->cancel(ConsumerId(1), here(), ++token_); });
  std::vector<Got> got = sink_.take();
  settle(Outcome::reject_requeue, {got.back()});
  got.pop_back();
  advance(1002);
  ASSERT_EQ(ready(), 1U);
  shard_->post([&] {
    for (const Got& one : got) queue_->settle(Outcome::drop, std::array{one.run()});
  });
  size_t sent = 0;
  wait_until([&] {
    EXPECT_LT(letters_->letters.size() - sent, 100U);
    sent = letters_->letters.size();
    return sent == got.size();
  });
}

TEST_F(WorkShares, WaitingRetriesArePurgedInBoundedTurns) {
  fill_with_retries(1, 20'000);
  queue_->act_on_waiting({.act = WaitingAct::drop}, [](const auto&) {});
  EXPECT_LT(most_per_turn(Figure::delayed), 10'000U);
  EXPECT_EQ(ready(), 0U);
}

TEST_F(WorkShares, APurgeOfWaitingRetriesTakesThoseThatAFullQueueWouldPostpone) {
  fill_with_retries(1, 10'000);
  publish({"fills the queue"});
  settings_.max_length = 1;
  settings_.overflow = Overflow::reject_publish;
  on_shard([&] { queue_->apply(settings_); });
  bool done = false;
  queue_->act_on_waiting({.act = WaitingAct::drop}, [&](const auto&) { done = true; });
  wait_until([&] { return delayed() < 10'000; });
  ASSERT_GT(delayed(), 0U);
  clock_.advance_ms(1002);
  wait_until([&] { return done; });
  EXPECT_EQ(delayed(), 0U);
}

TEST_F(WorkShares, AllQueuesShareOneWindowForLetters) {
  expire_into_slow_router(20, 100, 10'000);
  size_t total = 0;
  for (; flying() > 0; answer()) {
    EXPECT_LT(flying() * 10'000, 5U << 20);
    EXPECT_FALSE(queues_->publishes_held_up());
    total += flying();
  }
  EXPECT_EQ(total, 2000U);
}

TEST_F(WorkShares, OneLetterDoesNotWaitForAllBusyQueues) {
  expire_into_slow_router(20, 200, 10'000);
  for (int round = 0; round < 5; ++round) answer();
  expire_into_slow_router(1, 1, 1);
  answer();
  answer();
  EXPECT_EQ(figure(Figure::dead_lettering), 0U);
  EXPECT_GT(flying(), 0U);
}

TEST_F(WorkShares, PublishersSlowDownWhenDropHeadFallsBehind) {
  letters_->answer.reset();
  dead_letter_to("end");
  settings_.max_length = 1;
  fill(1, 20, 1 << 20);
  EXPECT_FALSE(queues_->publishes_held_up());
  publish({.body = std::string(1 << 20, 'x')});
  EXPECT_TRUE(queues_->publishes_held_up());
  advance(50);
  EXPECT_FALSE(queues_->publishes_held_up());
}

TEST_F(WorkShares, ALightPublisherPassesAHeavyOneUntilItsShareIsUsed) {
  on_shard([&] {
    PublishShare heavy;
    PublishShare light;
    EXPECT_TRUE(queues_->publisher_must_wait(heavy, PublishShare::kTurnBytes));
    EXPECT_FALSE(queues_->publisher_must_wait(light, PublishShare::kLightBytes / 2));
    EXPECT_TRUE(queues_->publisher_must_wait(light, PublishShare::kLightBytes / 2));
  });
}

TEST_F(WorkShares, PublishersWaitForASlowDiskHoweverLongItTakes) {
  declare();
  int resumed = 0;
  sink_.on_room_call = [&] { ++resumed; };
  std::promise<void> disk;
  ASSERT_TRUE(store_->impl().barrier->run([done = disk.get_future().share()] { done.wait(); }));
  shard_->post([&] {
    for (int i = 0; i < 65; ++i) publish_here({.body = std::string(1 << 20, 'x')});
  });
  shard_->run_turn_for_test();
  shard_->post([&] { queues_->tell_of_room(kConnection); });
  const auto tick = [&] {
    clock_.advance_ms(100);
    shard_->run_turn_for_test();
    return resumed > 0;
  };
  for (int i = 0; i < 50; ++i) tick();
  EXPECT_EQ(resumed, 0);
  disk.set_value();
  wait_until(tick);
}

}  // namespace
}  // namespace tarry::test
