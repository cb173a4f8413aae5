// Tests the priorities, the two counts and the length limits of a quorum queue.
#include <gtest/gtest.h>

#include <deque>
#include <map>
#include <random>

#include "support/queue_world.h"

namespace tarry::test {
namespace {

class QuorumPriorities : public QueueWorld {
 protected:
  QuorumPriorities() { identity_.type = QueueType::quorum; }

  /// Publishes a message for each letter. Capitals have a high priority.
  void publish_letters(std::string_view letters) {
    on_shard([&] {
      for (const char letter : letters)
        publish_here({.body = {letter}, .priority = static_cast<uint8_t>(letter < 'a' ? 5 : 4)});
    });
  }
  /// Gets all ready messages. A star marks those that are flagged as redelivered.
  std::string drain() {
    std::string text;
    while (const auto got = get()) text += got->body + (got->redelivered ? "*" : "");
    return text;
  }
  void crash_when_written() {
    advance(200);
    advance(20);
    publish_letters("z");
    crash();
  }
};

TEST_F(QuorumPriorities, Rule54_PrioritiesAreStrictAndTheDefaultIs4) {
  declare();
  for (const uint8_t priority : std::to_array<uint8_t>({0, 3, 31, 5, 200, 4, 30, 1}))
    publish({.body = std::to_string(priority) + " ", .priority = priority});
  publish({.body = "none "});
  publish({.body = "4 ", .priority = 4});
  restart();
  EXPECT_EQ(drain(), "31 200 30 5 4 none 4 3 1 0 ");
}

TEST_F(QuorumPriorities, Rule54_WhatComesBackGoesBeforeEveryNewMessage) {
  retry_queue(10);
  declare();
  publish({.body = "a", .priority = 0});
  publish({.body = "b", .priority = 2});
  const Got b = get().value(), a = get().value();
  publish_letters("Cd");
  settle(Outcome::channel_closed, {a});
  settle(Outcome::reject_requeue, {b});
  advance(20);
  EXPECT_EQ(drain(), "b*a*Cd");
}

TEST_F(QuorumPriorities, Rule54_MessagesFromBeforeTheLanesKeepTheirOrderWithinAPriority) {
  letters_->has_format_17 = false;
  declare();
  publish({.body = "0", .priority = 0});
  publish_letters("aAbB");
  letters_->has_format_17 = true;
  publish_letters("cC");
  publish({.body = "z", .priority = 0});
  restart();
  EXPECT_EQ(drain(), "ABC0abcz");
}

TEST_F(QuorumPriorities, Rule54_AnOrderForGroupsPutsNewMessagesBehindAllOthers) {
  declare();
  publish({.body = "a", .priority = 0});
  FlowSettings flow;
  flow.group_by = GroupBy{{KeySource::Kind::queue}};
  flow.group_order = GroupOrder::keep;
  settings_.flow = std::make_shared<const FlowSettings>(flow);
  on_shard([&] { queue_->apply(settings_); });
  publish_letters("bC");
  restart();
  consume(1);
  for (const char* body : {"a", "b", "C"}) {
    wait_until([&] { return !sink_.deliveries.empty(); });
    const std::vector<Got> one = sink_.take();
    EXPECT_EQ(one.at(0).body, body);
    settle(Outcome::ack, one);
  }
}

TEST_F(QuorumPriorities, OtherQueuesKeepTheirOrder) {
  identity_.type = QueueType::classic;
  declare();
  publish_letters("abAB");
  EXPECT_EQ(drain(), "abAB");
  identity_.type = QueueType::quorum;
  identity_.max_priority = 9;
  declare();
  publish_letters("abABC");
  EXPECT_EQ(drain(), "ABCab");
}

TEST_F(QuorumPriorities, ACrashKeepsTheRanksAndTheFlags) {
  declare();
  publish_letters("abcABC");
  EXPECT_EQ(get_body(), "A");
  crash_when_written();
  EXPECT_EQ(drain(), "A*BCabcz");
  restart();
  EXPECT_EQ(drain(), "A*B*C*a*b*c*z*");
}

TEST_F(QuorumPriorities, ALookAtAnUrgentMessageIsNoDelivery) {
  declare();
  publish_letters("abA");
  on_shard([&] { queue_->peek(here(), ++token_); });
  settle(Outcome::put_back, {last_reply().got.value()});
  restart();
  EXPECT_EQ(drain(), "Aab");
}

TEST_F(QuorumPriorities, ALengthLimitDropsTheOldestAndAPurgeSparesWhatIsOut) {
  settings_.max_length = 3;
  declare();
  publish_letters("abcAB");
  const Got out = get().value();
  EXPECT_EQ(out.body, "A");
  EXPECT_EQ(purge(), 2u);
  settle(Outcome::nack_requeue, {out});
  publish_letters("dC");
  EXPECT_EQ(drain(), "A*Cd");
}

TEST_F(QuorumPriorities, AnExpiredUrgentMessageIsNotDelivered) {
  declare();
  publish_letters("a");
  publish({.body = "A", .expiration = "10", .priority = 9});
  publish_letters("B");
  advance(20);
  EXPECT_EQ(drain(), "Ba");
}

TEST_F(QuorumPriorities, ALongBacklogFollowsTheModelThroughRestarts) {
  declare();
  std::mt19937 random(1);
  std::map<int, std::deque<int>, std::greater<>> model;
  uint64_t left = 0;
  int next = 0;
  for (uint64_t round = 1; round <= 12; ++round) {
    const auto one_in = 1 + random() % 8 * (random() % 40);
    on_shard([&] {
      for (int i = 0; i < 3000; ++i, ++next, ++left) {
        const auto priority = static_cast<uint8_t>(random() % one_in == 0 ? random() % 40 : 4);
        model[std::min<int>(priority, 31)].push_back(next);
        publish_here({.body = std::to_string(next) + std::string(random() % 600, ' '),
                      .priority = priority});
      }
    });
    round % 2 == 0 ? restart() : crash();
    const auto count = round < 12 ? 1 + random() % 3000 : left;
    consume(round, static_cast<uint32_t>(count));
    wait_until([&] { return sink_.deliveries.size() == count; });
    const std::vector<Got> all = sink_.take();
    for (const Got& got : all) {
      std::deque<int>& from = model.begin()->second;
      ASSERT_EQ(std::stoi(got.body), from.front()) << round;
      ASSERT_FALSE(got.redelivered);
      from.pop_front();
      if (from.empty()) model.erase(model.begin());
    }
    on_shard([&] { queue_->set_paused(ConsumerId(round), true); });
    settle(Outcome::ack, all);
    EXPECT_EQ(ready(), left -= count);
  }
}

class QuorumRetries : public QueueWorld {
 protected:
  QuorumRetries() {
    identity_.type = QueueType::quorum;
    retry_queue(100, std::nullopt, 2);
    settings_.retry.type = RetryType::all;
    settings_.limits_only_failures = settings_.limits_waiting = true;
  }

  /// Returns the message, and gets it again after exactly this delay.
  Got come_back(const Got& got, Outcome outcome, int64_t delay_ms) {
    settle(outcome, {got});
    advance(delay_ms - 2);
    EXPECT_EQ(ready(), 0u);
    advance(4);
    return get().value();
  }
  void park(const char* body) {
    publish({.body = body});
    settle(Outcome::reject_requeue, {get().value()});
  }
};

TEST_F(QuorumRetries, Rule55_OnlyFailuresLengthenTheDelayAndReachTheDefaultLimit) {
  declare();
  publish({"job"});
  Got got = get().value();
  for (const Outcome outcome : {Outcome::nack_requeue, Outcome::recovered, Outcome::timed_out})
    got = come_back(got, outcome, 100);
  EXPECT_EQ(std::pair(got.counter, got.failures), std::pair(3u, 0u));
  got = come_back(come_back(got, Outcome::reject_requeue, 100), Outcome::channel_closed, 200);
  got = come_back(got, Outcome::nack_requeue, 200);
  EXPECT_EQ(std::pair(got.counter, got.failures), std::pair(6u, 2u));
  settle(Outcome::reject_requeue, {got});
  advance(1000);
  EXPECT_FALSE(get());
}

TEST_F(QuorumRetries, Rule55_AStatedLimitCountsEveryReturn) {
  settings_.limits_only_failures = false;
  declare();
  publish({"job"});
  Got got = come_back(get().value(), Outcome::nack_requeue, 100);
  settle(Outcome::nack_requeue, {come_back(got, Outcome::nack_requeue, 100)});
  advance(1000);
  EXPECT_FALSE(get());
}

TEST_F(QuorumRetries, Rule55_NeighboursWithOneCounterKeepTheirOwnFailuresThroughACrash) {
  settings_.retry_enabled = false;
  settings_.delivery_limit.reset();
  declare();
  publish({"a", "b", "c"});
  const Got a = get().value(), b = get().value(), c = get().value();
  settle(Outcome::nack_requeue, {a, c});
  settle(Outcome::reject_requeue, {b});
  SettleRun all = get().value().run();
  ASSERT_TRUE(get() && get());
  all.run.count = 3;
  all.body_bytes = 3;
  on_shard([&] { queue_->settle(Outcome::channel_closed, std::span(&all, 1)); });
  publish({"z"});
  crash();
  for (const uint32_t failures : {1u, 2u, 1u}) {
    const Got got = get().value();
    EXPECT_EQ(std::pair(got.counter, got.failures), std::pair(2u, failures));
  }
}

TEST_F(QuorumRetries, Rule56_AQueueFullOfWaitingMessagesRefusesDespiteAnIdleConsumer) {
  settings_.max_length = 2;
  settings_.overflow = Overflow::reject_publish;
  declare();
  park("a");
  park("b");
  consume(1);
  publish({"c"});
  EXPECT_TRUE(sink_.deliveries.empty());
  advance(110);
  wait_until([&] { return sink_.deliveries.size() == 2; });
  publish({"d"});
  EXPECT_EQ(sink_.bodies(), (std::vector<std::string>{"a", "b", "d"}));
}

TEST_F(QuorumRetries, Rule56_DropHeadDropsOnlyReadyMessagesAndNoneAtAStart) {
  settings_.limits_waiting = false;
  settings_.max_length = 3;
  declare();
  for (const char* body : {"w", "x", "y"}) park(body);
  publish({"a", "b"});
  settings_.limits_waiting = true;
  restart();
  EXPECT_EQ(ready(), 2u);
  publish({"c"});
  EXPECT_EQ(get_body(), "b");
  EXPECT_EQ(get_body(), "c");
  publish({"d"});
  EXPECT_EQ(ready(), 0u);
  advance(110);
  EXPECT_EQ(ready(), 3u);
}

}  // namespace
}  // namespace tarry::test
