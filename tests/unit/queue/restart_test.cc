// Tests the expiry times, flags and counts that docs/reference/guarantees.md promises.
#include <gtest/gtest.h>

#include "support/queue_world.h"
#include "tarrymq/queue/redrive.h"
#include "tarrymq/queue/waiting.h"

namespace tarry::test {
namespace {

/// The parameter says whether the broker is killed or stopped.
class Restarts : public QueueWorld, public ::testing::WithParamInterface<bool> {
 protected:
  Restarts() { dead_letter_to("dead"); }

  void start_again() {
    if (!GetParam()) return restart();
    advance(200);  // the delivered mark is due
    advance(20);
    kill_now();
  }
  /// Waits only for the writes that have been started, without moving the clock.
  void kill_now() {
    bool written = false;
    on_shard([&] {
      const auto queue = std::exchange(queue_, queues_->create(QueueId(++next_id_), identity_, {}));
      publish_here({.body = "other"});
      other_ = std::exchange(queue_, queue);
      queues_->store().when_durable([&] { written = true; });
    });
    wait_until([&] { return written; });
    on_shard([&] { other_.reset(); });
    crash();
  }
  Got next() { return get().value_or(Got{}); }
  Got begin_look() {
    on_shard([&] { queue_->peek(here(), ++token_); });
    wait_until([&] { return last_reply().token == token_; });
    return last_reply().got.value_or(Got{});
  }
  void look() { settle(Outcome::put_back, {begin_look()}); }
  /// Gets all ready messages. A star marks those that are flagged as redelivered.
  std::string drain() {
    std::string text;
    while (const auto got = get()) text += got->body + (got->redelivered ? "*" : "");
    return text;
  }
  /// Lists the dead letters, each with its x-delivery-count.
  std::string dead() {
    turns();
    std::string text;
    for (const auto& letter : letters_->letters) {
      const FieldTable headers = letter.headers();
      const FieldValue* count = headers.find("x-delivery-count");
      text += letter.body + (count ? std::to_string(count->integer().value_or(-1)) : "");
    }
    return text;
  }
  /// Leaves the first message ready, with its counter at 2.
  void return_twice(Outcome outcome) {
    for (int i = 0; i < 2; ++i) {
      settle(outcome, {next()});
      advance(10);
    }
  }
  void set_ttl(std::optional<uint64_t> ttl_ms) {
    settings_.message_ttl_ms = ttl_ms;
    on_shard([&] { queue_->apply(settings_); });
  }
  void advance_to(int64_t ms) { advance(ms - (clock_.system_now().ns - began_ns_) / 1'000'000); }

 private:
  int64_t began_ns_ = clock_.system_now().ns;
  std::shared_ptr<QueueHandle> other_;
};

INSTANTIATE_TEST_SUITE_P(Killed, Restarts, ::testing::Bool());
using WithoutRestart = Restarts;

TEST_P(Restarts, MessagesExpireOnTimeBehindOthers) {
  declare();
  publish({"a"});
  start_again();  // the next messages go to another segment
  advance_to(1000);
  publish({.body = "b", .expiration = "2000"});
  publish({.body = "c", .expiration = "1000"});
  start_again();
  start_again();  // this time the segment has a footer
  advance_to(1999);
  EXPECT_EQ(dead(), "");
  advance(1);
  EXPECT_EQ(dead(), "c");
  advance(1000);
  EXPECT_EQ(dead(), "cb");
  EXPECT_EQ(drain(), "a");
}

TEST_P(Restarts, RetriesThatWereLetInStayReadyWhenAPolicyMakesTheQueueRefuse) {
  retry_queue(1000);
  declare();
  for (const char* body : {"a", "b", "c"}) {
    publish({body});
    settle(Outcome::reject_requeue, {next()});
  }
  advance(1000);
  publish({"d"});
  EXPECT_EQ(next().body, "a");
  settings_.max_length = 1;
  settings_.overflow = Overflow::reject_publish;
  on_shard([&] { queue_->apply(settings_); });
  start_again();
  start_again();
  EXPECT_EQ(drain(), "a*b*c*d");
}

TEST_P(Restarts, ARetryThatWasLetInOnceCanBePostponedTheNextTime) {
  retry_queue(1000, 1);
  settings_.max_length = 1;
  settings_.overflow = Overflow::reject_publish;
  declare();
  publish({"a"});
  settle(Outcome::reject_requeue, {next()});
  advance(1000);
  settle(Outcome::reject_requeue, {next()});
  publish({"b"});
  start_again();
  advance(1000);
  EXPECT_EQ(drain(), "b");
  EXPECT_EQ(delayed(), 1U);
}

TEST_P(Restarts, APostponedRetryKeepsItsTimeAndTakesNoRoomFromThoseThatWereLetIn) {
  retry_queue(1000, 1);
  settings_.max_length = 1;
  settings_.overflow = Overflow::reject_publish;
  declare();
  for (const char* body : {"a", "b"}) {
    publish({body});
    settle(Outcome::reject_requeue, {next()});
    advance(100);
  }
  publish({"c"});
  advance_to(1000);  // a is postponed
  settle(Outcome::ack, {next()});
  advance_to(1100);  // b is let in
  start_again();
  EXPECT_EQ(ready(), 1U);
  EXPECT_EQ(next().body, "b");
  advance_to(1999);
  EXPECT_EQ(drain(), "");
  advance(1);
  EXPECT_EQ(drain(), "a*");
}

TEST_P(Restarts, ARetryThatWasPostponedAndThenLetInKeepsItsPlace) {
  retry_queue(1000, 1);
  settings_.max_length = 2;
  settings_.overflow = Overflow::reject_publish;
  declare();
  for (const char* body : {"a", "b"}) {
    publish({body});
    settle(Outcome::reject_requeue, {next()});
    advance(100);
  }
  publish({"c", "d"});
  advance_to(1000);
  settle(Outcome::ack, {next(), next()});
  advance_to(1100);
  advance_to(2000);
  start_again();
  EXPECT_EQ(drain(), "b*a*");
}

TEST_P(Restarts, TheSearchCoversALongBacklogInEveryPriority) {
  identity_.max_priority = 1;
  declare();
  on_shard([&] {
    for (int i = 0; i < 6000; ++i) {
      publish_here({.body = "m",
                    .expiration = i % 3 == 2 ? "1000" : "9000",
                    .priority = static_cast<uint8_t>(i % 2)});
    }
  });
  start_again();
  advance_to(1000);
  wait_until([&] { return letters_->letters.size() == 2000; });
  EXPECT_EQ(ready(), 4000U);
}

TEST_P(Restarts, ARequeuedMessageExpiresBehindAnotherWithItsLastCount) {
  retry_queue(10);
  declare();
  publish({"a"});
  publish({.body = "b", .expiration = "1000"});
  next();
  return_twice(Outcome::recovered);
  start_again();
  advance_to(1000);
  EXPECT_EQ(dead(), "b1");
}

TEST_P(Restarts, APostponedMessageExpiresOnTimeAndKeepsItsCount) {
  retry_queue(1000);
  settings_.max_length = 1;
  settings_.overflow = Overflow::reject_publish;
  declare();
  publish({.body = "a", .expiration = "2500"});
  settle(Outcome::reject_requeue, {next()});
  advance(1000);
  next();
  publish({"b"});
  kill_now();
  advance(1);
  start_again();
  clock_.advance_ms(1000);
  restart();  // it is due at the start, when its record has not been read
  advance_to(2499);
  EXPECT_EQ(dead(), "");
  advance(1);
  EXPECT_EQ(dead(), "a1");
}

TEST_P(Restarts, OnlyRealDeliveriesSetTheFlag) {
  declare();
  publish({"a", "b", "c", "d", "e"});
  const Got looked_at = begin_look();
  next();
  const Got unsent = next();
  next();
  advance(200);
  advance(20);
  settle(Outcome::put_back, {looked_at});
  settle(Outcome::not_delivered, {unsent});
  start_again();
  start_again();
  EXPECT_EQ(drain(), "ab*cd*e");
  start_again();
  look();
  start_again();
  EXPECT_EQ(drain(), "a*b*c*d*e*");
}

TEST_P(Restarts, ADeliveryAfterALookSetsTheFlag) {
  declare();
  publish({"a", "b", "c"});
  look();
  next();
  begin_look();
  start_again();
  consume(1, 2);
  wait_until([&] { return sink_.deliveries.size() == 2; });
  EXPECT_TRUE(sink_.deliveries[0].redelivered);
  EXPECT_FALSE(sink_.deliveries[1].redelivered);
  start_again();
  EXPECT_EQ(drain(), "a*b*c");
}

TEST_P(Restarts, ADeliveryFromAnIdleQueueSetsTheFlag) {
  declare();
  on_shard([&] {
    for (int i = 0; i < 1000; ++i) publish_here({.body = "m"});
  });
  for (int i = 0; i < 5; ++i) advance(200);
  next();
  start_again();
  EXPECT_TRUE(next().redelivered);
}

TEST_P(Restarts, ARefusedRedriveChangesNeitherOrderNorFlags) {
  declare();
  FieldTable chosen;
  chosen.set("chosen", FieldValue::text("yes"));
  publish({"a"});
  publish({.body = "b", .headers = chosen});
  publish({"c"});
  publish({.body = "d", .headers = chosen});
  letters_->answer.reset();
  RedriveOrder order;
  order.id = 1;
  order.target = "full";
  order.filter.header = "chosen";
  RedriveEvents events;
  events.planned = [](const RedrivePlan&) {};
  events.ended = [](RedriveEnd, const std::string&) {};
  on_shard([&] { queue_->redrive(order, std::make_shared<RedriveProgress>(), events); });
  on_shard([&] { queue_->go_redrive(1); });
  ASSERT_EQ(dead(), "bd");
  on_shard([&] { letters_->answer_all(0); });
  EXPECT_EQ(next().body, "a");
  EXPECT_EQ(next().body, "b");
  start_again();
  EXPECT_EQ(drain(), "a*b*cd");
}

TEST_P(Restarts, ADeadLetterShowsTheCountOfTheLastRealDelivery) {
  retry_queue(10);
  for (const Outcome outcome : {Outcome::recovered, Outcome::reject_requeue}) {
    for (const bool by_length : {false, true}) {
      settings_.max_length.reset();
      declare();
      for (const char* body : {"a", "b", "c", "d"}) publish({.body = body, .expiration = "5000"});
      return_twice(outcome);
      next();
      return_twice(outcome);
      begin_look();
      return_twice(outcome);
      const Got unsent = next();
      return_twice(outcome);
      settle(Outcome::not_delivered, {unsent});
      kill_now();
      advance(1);
      look();
      start_again();
      advance(1);
      if (by_length) settings_.max_length = 0;
      on_shard([&] { queue_->apply(settings_); });
      advance(5000);
      EXPECT_EQ(dead(), "a2b1c1d1");
    }
  }
}

TEST_P(Restarts, AConsumerShowsARecoveredCount) {
  retry_queue(10);
  declare();
  publish({.body = "a", .expiration = "1000"});
  return_twice(Outcome::recovered);
  start_again();
  consume(1);
  wait_until([&] { return !sink_.deliveries.empty(); });
  kill_now();
  advance_to(1000);
  EXPECT_EQ(dead(), "a2");
}

TEST_F(WithoutRestart, ARaisedOrRemovedTtlSparesMessagesThatCameBack) {
  retry_queue(10);
  settings_.message_ttl_ms = 100;
  declare();
  publish({"a", "b"});
  settle(Outcome::reject_requeue, {next()});
  settle(Outcome::recovered, {next()});
  advance(10);
  set_ttl(200);
  advance_to(199);
  set_ttl(std::nullopt);
  advance(1000);
  EXPECT_EQ(drain(), "a*b*");
}

TEST_F(WithoutRestart, AReturnExpiresUnderAVeryShortOrVeryLongTtl) {
  retry_queue(100);
  for (const int64_t ttl_ms : {int64_t{151}, int64_t{1} << 33}) {
    settings_.message_ttl_ms = 150;
    declare();
    publish({"a"});
    settle(Outcome::reject_requeue, {next()});
    advance(100);
    set_ttl(ttl_ms);
    advance(ttl_ms);
    EXPECT_EQ(ready(), 0U);
  }
  EXPECT_EQ(dead(), "aa");
}

TEST_F(WithoutRestart, ALookKeepsThePlaceOfAReturnThatWasNeverDelivered) {
  retry_queue(10);
  declare();
  std::vector<GivenMessage> given(2);
  for (GivenMessage& message : given) message.header = PropertiesBuilder().build(1);
  given[0].body = "a";
  given[1].body = "b";
  on_shard([&] { queue_->park_given(given, [](const WaitingOutcome&) {}); });
  advance(10);
  look();
  EXPECT_EQ(drain(), "a*b*");
}

}  // namespace
}  // namespace tarry::test
