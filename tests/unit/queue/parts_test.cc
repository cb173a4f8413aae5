// Tests each part of a queue without an actor. A test builds the part and those that it uses, and
// takes the steps of a turn itself.
#include <gtest/gtest.h>

#include <optional>
#include <string>
#include <vector>

#include "queue/consumers/deliveries.h"
#include "queue/consumers/gets.h"
#include "queue/intake.h"
#include "queue/ready/backlog.h"
#include "support/queue_world.h"
#include "tarrymq/amqp/route.h"

namespace tarry::test {
namespace {

using Verdict = Answers::Verdict;

struct TurnCounter final : TurnHook {
  void on_turn_end() override {
    ++count;
    queue->begin_turn();
  }
  QueueContext* queue = nullptr;
  int count = 0;
};

/// Provides the parts that all others use.
class QueuePart : public QueueWorld {
 protected:
  /// Call this after choosing identity_ and settings_.
  void build() {
    letters_->answer.reset();
    declare();  // Only its handle is used, as the source of letters.
    auto profile = std::make_shared<QueueProfile>();
    profile->identity = identity_;
    context_.emplace(*queues_, *turn_, QueueId(++next_id_), profile, settings_);
    context_->attach(queue_, turn_, {});
    turn_->queue = &*context_;
    lanes_.emplace(*context_);
    work_.emplace(*context_);
    answers_.emplace(*context_);
  }
  void step(const std::function<void()>& work) {
    on_shard([&] {
      context_->refresh_time();
      work();
    });
  }
  void change_settings() { context_->set_settings(settings_); }

  PublishRequest request(uint64_t publish_number, uint32_t ttl_ms = kNoTtl) {
    PublishRequest request;
    request.route = as_bytes(route_);
    request.header = as_bytes(header_);
    request.body = as_bytes(std::string_view("body"));
    request.persistent = true;
    request.ttl_ms = ttl_ms;
    request.publish_number = publish_number;
    request.channel = request.channel_serial = 1;
    request.from = here();
    return request;
  }
  Lane& lane() { return *lanes_->for_priority(0); }
  Position append(uint32_t ttl_ms = kNoTtl) {
    Position position;
    step([&] {
      RecordParts parts;
      parts.published_ms = context_->now_ceil_ms();
      parts.ttl_ms = ttl_ms;
      parts.persistent = true;
      parts.route = as_bytes(route_);
      parts.header = as_bytes(header_);
      parts.body = as_bytes(std::string_view("body"));
      position = *lane().log->append(parts);
      lanes_->note_appended(true);
    });
    return position;
  }
  /// Appends a message and takes it out, as a delivery would.
  SettleRun deliver_one(uint32_t counter = 0) {
    const Position position = append();
    step([&] { EXPECT_TRUE(lane().log->take_fresh(position, 4)); });
    return {{position, 1}, 0, counter, {}, 4};
  }
  bool is_live(const SettleRun& message) { return lane().log->live(message.run.first); }
  std::vector<uint32_t> ordinals_of_letters() const {
    std::vector<uint32_t> ordinals;
    for (const auto& letter : letters_->letters) ordinals.push_back(letter.origin.ordinal);
    return ordinals;
  }

  const std::string route_ = make_route("ex", "key"), header_ = PropertiesBuilder().build(4);
  const std::shared_ptr<TurnCounter> turn_ = std::make_shared<TurnCounter>();
  std::optional<QueueContext> context_;
  std::optional<Lanes> lanes_;
  std::optional<WorkShare> work_;
  std::optional<Answers> answers_;
};

/// Holds the parts between the common ones and Settlement.
struct Middle {
  QueueContext& queue;
  Lanes& lanes;
  WorkShare& work;
  Answers& answers;
  Consumers consumers{false};
  DeadLetterStage dead_letters{queue, lanes, work, answers};
  tarry::Expiry expiry{queue, lanes, work, dead_letters};
  RunningJobs jobs{queue, lanes, answers, dead_letters};
  WaitingMessages waiting{queue, lanes, work, dead_letters, expiry, jobs};
  Retries retries{queue, lanes, answers, dead_letters, expiry, waiting};
  Settlement settlement{queue, lanes, answers, expiry, retries, consumers};
};

TEST_F(QueuePart, ContextMergesRequestsForATurn) {
  build();
  step([&] {
    context_->schedule();
    context_->schedule();
  });
  EXPECT_EQ(turn_->count, 1);
  step([&] { context_->watch_disk(); });
  advance(kDiskCheckMs - 1);
  EXPECT_FALSE(context_->take_disk_check());
  advance(2);
  EXPECT_EQ(turn_->count, 2);
  EXPECT_TRUE(context_->take_disk_check());
}

TEST_F(QueuePart, LanesServeTheHighestPriorityWhateverOrderTheyWereCreatedIn) {
  identity_.max_priority = 5;
  build();
  step([&] {
    for (const int priority : {3, 9, 1}) {
      const RecordParts parts{.route = as_bytes(route_), .header = as_bytes(header_), .body = {}};
      ASSERT_TRUE(lanes_->for_priority(static_cast<uint8_t>(priority))->log->append(parts));
    }
    for (const int expected : {5, 3, 1}) {
      Lane* next = lanes_->highest_ready();
      ASSERT_NE(next, nullptr);
      EXPECT_EQ(next->number, expected);
      Head head;
      ASSERT_EQ(next->head(head), Fetch::ok);
      next->hand_out(head, false);
    }
  });
  EXPECT_EQ(lanes_->ready(), 0U);
}

TEST_F(QueuePart, AnswersJoinConfirmsAndHoldDurableOnesForTheBarrier) {
  build();
  step([&] {
    answers_->confirm(request(1), Verdict::accepted);
    answers_->confirm(request(2), Verdict::accepted);
    answers_->confirm(request(3), Verdict::accepted, Answers::When::durable);
    answers_->send_confirms();
  });
  ASSERT_EQ(sink_.confirms.size(), 1U);
  EXPECT_EQ(sink_.confirms[0].last, 2U);
  step([&] { answers_->ask_barrier(); });
  ASSERT_EQ(sink_.confirms.size(), 2U);
  EXPECT_EQ(sink_.confirms[1].first, 3U);
  EXPECT_FALSE(sink_.confirms[1].refused);
}

TEST_F(QueuePart, AnswersRefuseWaitingConfirmsAtTheEndButKeepCommits) {
  build();
  step([&] {
    answers_->confirm(request(1), Verdict::accepted, Answers::When::durable);
    answers_->reply_when_durable({here(), 7});
    EXPECT_EQ(answers_->end().size(), 1U);
  });
  ASSERT_EQ(sink_.confirms.size(), 1U);
  EXPECT_TRUE(sink_.confirms[0].refused);
  EXPECT_TRUE(sink_.replies.empty());
}

TEST_F(QueuePart, HeldLettersWaitTwiceAsLongAfterEachTry) {
  build();
  tarry::HeldLetters held(*context_, *lanes_, *work_);
  std::vector<tarry::HeldLetters::Letter> due{
      {0, deliver_one().run.first, DeathReason::max_age, 3}};
  for (const uint32_t wait_ms : {100U, 200U, 400U}) {
    step([&] { held.hold(due[0], "test", false); });
    advance(wait_ms - 1);
    step([&] { EXPECT_TRUE(held.take_due(true).empty()); });
    advance(2);
    step([&] { due = held.take_due(true); });
    ASSERT_EQ(due.size(), 1U);
    EXPECT_EQ(due[0].reason, DeathReason::max_age);
    EXPECT_EQ(due[0].delivery_count, 3U);
    step([&] { held.try_ended(false); });
  }
}

TEST_F(QueuePart, DeadLetterStageKeepsTheSourceUntilTheTargetHasStoredIt) {
  dead_letter_to("dead");
  settings_.dead_letter_at_least_once = true;
  build();
  DeadLetterStage stage(*context_, *lanes_, *work_, *answers_);
  const SettleRun message = deliver_one();
  step([&] {
    stage.end(lane(), message.run, EndCause::rejected);
    stage.send_letters();
  });
  ASSERT_EQ(letters_->letters.size(), 1U);
  step([&] { stage.move_done(letters_->letters[0].token, DeadLetterResult::refused); });
  EXPECT_TRUE(is_live(message));
  EXPECT_EQ(stage.count(), 1U);
  advance(101);
  step([&] {
    stage.try_held();
    stage.send_letters();
  });
  ASSERT_EQ(letters_->letters.size(), 2U);
  step([&] { stage.move_done(letters_->letters[1].token, DeadLetterResult::stored); });
  EXPECT_FALSE(is_live(message));
  EXPECT_EQ(stage.count(), 0U);
  EXPECT_TRUE(answers_->has_unreported_drops());
}

/// These queues have no trash, so what it would have kept counts as lost.
TEST_F(QueuePart, TheExitFollowsTheRuleOfEachCause) {
  build();
  DeadLetterStage stage(*context_, *lanes_, *work_, *answers_);
  for (size_t n = 0; n < 2 * kEndCauses; ++n) {
    const auto cause = EndCause(n % kEndCauses);
    if (cause == EndCause::delay_over) continue;  // Only a holding queue has it.
    SCOPED_TRACE(n);
    const bool has_exchange = n >= kEndCauses;
    if (has_exchange) dead_letter_to("dead");
    change_settings();
    const EndRule rule = rule_of(cause);
    const SettleRun message = deliver_one();
    context_->counts = QueueCounters();
    letters_->letters.clear();
    step([&] {
      stage.end(lane(), message.run, cause);
      stage.send_letters();
    });
    ASSERT_EQ(letters_->letters.size(), size_t{has_exchange && rule.reason});
    for (const auto& letter : letters_->letters) {
      EXPECT_TRUE(is_live(message));
      step([&] { stage.move_done(letter.token, DeadLetterResult::stored); });
    }
    EXPECT_FALSE(is_live(message));
    EXPECT_EQ(context_->counts[Figure::trash_lost],
              uint64_t{rule.trash == TrashKind::dropped && !has_exchange});
    QueueCounters expected;
    const figure_cells::ByReason dead = Figure::dead_lettered, dropped = Figure::dropped;
    if (rule.reason) expected.add(has_exchange ? dead : dropped, *rule.reason);
    expected.add(Figure::trash_lost, context_->counts[Figure::trash_lost]);
    EXPECT_EQ(context_->counts.cells(), expected.cells());
  }
}

TEST_F(QueuePart, ExpiryKillsFreshAndRequeuedMessagesInTheOrderOfTheirExpiry) {
  dead_letter_to("dead");
  build();
  DeadLetterStage stage(*context_, *lanes_, *work_, *answers_);
  tarry::Expiry expiry(*context_, *lanes_, *work_, stage);
  const auto publish_with_ttl = [&](uint32_t ttl_ms) {
    const bool first = lanes_->ready() == 0;
    const Position position = append(ttl_ms);
    step([&] { expiry.note_published_with_ttl(lane(), position, request(0, ttl_ms), first); });
    return position;
  };
  publish_with_ttl(60'000);
  const Position third = publish_with_ttl(300), first = publish_with_ttl(100);
  const Position second = publish_with_ttl(200);
  step([&] {
    ASSERT_TRUE(lane().log->take_fresh(second, 4));
    lane().put_back({.run = {second, 1}, .counter = 1, .body_bytes = 4});
  });
  advance(301);
  step([&] {
    expiry.expire(false);
    stage.send_letters();
  });
  EXPECT_EQ(ordinals_of_letters(), (std::vector{first.ordinal, second.ordinal, third.ordinal}));
  EXPECT_EQ(lanes_->ready(), 1U);
}

TEST_F(QueuePart, ExpiryForgetsATtlThatAPolicyHasRaised) {
  settings_.message_ttl_ms = 100;
  build();
  Middle parts{*context_, *lanes_, *work_, *answers_};
  const SettleRun message = deliver_one();
  step([&] {
    parts.settlement.settle(Outcome::nack_requeue, std::span(&message, 1));
    parts.expiry.expire(false);
    settings_.message_ttl_ms = 500;
    EXPECT_TRUE(Backlog(*context_, *lanes_).apply(settings_));
    parts.expiry.note_new_rules();
  });
  advance(499);
  step([&] { parts.expiry.expire(false); });
  EXPECT_TRUE(is_live(message));
  advance(2);
  step([&] { parts.expiry.expire(false); });
  EXPECT_FALSE(is_live(message));
}

TEST_F(QueuePart, RetriesGiveTheThirdRetryItsDelayAndKillAtTheLimit) {
  retry_queue(500, 2, 3);
  build();
  Middle parts{*context_, *lanes_, *work_, *answers_};
  const SettleRun third = deliver_one(2), fourth = deliver_one(3);
  step([&] {
    for (const SettleRun& one : {third, fourth}) {
      parts.retries.reject(
          lane(), one,
          {.outcome = Outcome::reject_requeue, .counter = one.counter, .delayed = true}, nullptr);
    }
  });
  EXPECT_FALSE(is_live(fourth));
  ASSERT_EQ(parts.retries.waiting_count(), 1U);
  EXPECT_EQ(parts.waiting.companion()->next_due_ms(), context_->now_ceil_ms() + 2000);
}

TEST_F(QueuePart, WaitingMessagesKeepTheDelayOfARetryThatWasGoingToExpire) {
  retry_queue(10'000);
  settings_.max_length = 1;
  settings_.overflow = Overflow::reject_publish;
  build();
  Middle parts{*context_, *lanes_, *work_, *answers_};
  DueEntry entry{.position = deliver_one().run.first, .counter = 1, .delay_ms = 300};
  append();  // The queue is full.
  const uint64_t due_ms = context_->now_ceil_ms() + 300;
  set_wait(entry, due_ms, due_ms - 200);
  EXPECT_EQ(kind_of(entry), DueKind::expire_waiting);
  step([&] {
    lane().log->park(entry.position, {due_ms, due_ms - 300, 1, 300, {}});
    parts.waiting.park_at_once(parts.waiting.retimed(entry, RecordView{}));  // It has no TTL now.
  });
  advance(301);
  EXPECT_EQ(context_->counts[Figure::retries_postponed], 1U);
  EXPECT_EQ(parts.waiting.companion()->next_due_ms(), due_ms + 300);
}

TEST_F(QueuePart, SettlementCountsARequeueButNotAMessageThatWasNeverDelivered) {
  settings_.delivery_limit = 5;
  build();
  Middle parts{*context_, *lanes_, *work_, *answers_};
  const SettleRun undelivered = deliver_one(), rejected = deliver_one();
  step([&] {
    parts.settlement.note_delivered(2, 8);
    parts.settlement.settle(Outcome::not_delivered, std::span(&undelivered, 1));
    parts.settlement.settle(Outcome::reject_requeue, std::span(&rejected, 1));
  });
  EXPECT_EQ(lane().came_back().find(undelivered.run.first).value().counter, 0U);
  EXPECT_EQ(lane().came_back().find(rejected.run.first).value().counter, 1U);
  EXPECT_EQ(parts.settlement.unacked(), 0U);
}

TEST_F(QueuePart, AutoDeletionCountsFromTheLastUse) {
  settings_.expires_ms = 1000;
  build();
  const DeadLetterStage stage(*context_, *lanes_, *work_, *answers_);
  const Consumers consumers(false);
  AutoDeletion deletion(*context_, stage, consumers);
  step([&] {
    deletion.note_use();
    deletion.watch();
  });
  advance(900);
  step([&] { deletion.note_use(); });
  advance(999);
  EXPECT_FALSE(deletion.due());
  advance(2);
  EXPECT_TRUE(deletion.take_due());
  EXPECT_FALSE(deletion.due());
}

TEST_F(QueuePart, DeliveriesStopAtThePrefetchAndGetsTakeWhatIsLeft) {
  build();
  Middle parts{*context_, *lanes_, *work_, *answers_};
  AutoDeletion deletion(*context_, parts.dead_letters, parts.consumers);
  Deliveries deliveries(*context_, *lanes_, *answers_, parts.dead_letters, parts.expiry,
                        parts.waiting, parts.consumers, parts.settlement, deletion);
  Gets gets(*context_, *lanes_, *answers_, parts.expiry, parts.waiting, parts.retries,
            parts.settlement);
  append();
  append();
  const Position last = append();
  step([&] {
    EXPECT_FALSE(deliveries.add_consumer(consumer(1, 2)));
    deliveries.deliver();
    gets.add({here(), 1});
    gets.add({here(), 2});
    gets.run();
  });
  EXPECT_EQ(sink_.deliveries.size(), 2U);
  ASSERT_EQ(sink_.replies.size(), 2U);
  EXPECT_EQ(sink_.replies[0].got.value().position, last);
  EXPECT_FALSE(sink_.replies[1].got);
  EXPECT_EQ(parts.settlement.unacked(), 3U);
}

TEST_F(QueuePart, IntakeRefusesAPublishAtOnceWhenTheQueueIsFull) {
  settings_.max_length = 1;
  settings_.overflow = Overflow::reject_publish;
  build();
  Middle parts{*context_, *lanes_, *work_, *answers_};
  AutoDeletion deletion(*context_, parts.dead_letters, parts.consumers);
  Deliveries deliveries(*context_, *lanes_, *answers_, parts.dead_letters, parts.expiry,
                        parts.waiting, parts.consumers, parts.settlement, deletion);
  Intake intake(*context_, *lanes_, *work_, *answers_, parts.dead_letters, parts.expiry,
                parts.waiting, parts.consumers, deliveries);
  step([&] {
    intake.publish(request(1));
    intake.publish(request(2));
    answers_->send_confirms();
  });
  EXPECT_EQ(lanes_->ready(), 1U);
  ASSERT_EQ(sink_.confirms.size(), 1U);  // The first one still waits for the barrier.
  EXPECT_EQ(sink_.confirms[0].first, 2U);
  EXPECT_TRUE(sink_.confirms[0].refused);
}

}  // namespace
}  // namespace tarry::test
