// The figures of age and work.
#include <gtest/gtest.h>

#include <random>

#include "queue/consumers/workload.h"
#include "support/queue_world.h"

namespace tarry::test {
namespace {

class Ages : public QueueWorld {
 protected:
  /// Returns whole seconds, or -1 for none.
  int64_t age_s(Figure which) {
    const uint64_t since_ms = figure(which), now_ms = clock_.wall_now().floor_ms();
    return since_ms == 0 ? -1 : static_cast<int64_t>(figure_age_ms(since_ms, now_ms + 500) / 1000);
  }
  void work_off(const std::vector<Got>& all, int64_t each_ms) {
    for (const Got& got : all) {
      advance(each_ms);
      settle(Outcome::ack, {got});
    }
  }
};

TEST_F(Ages, TheOldestReadyMessageIsFoundInAnyLaneAndOnTheDisk) {
  identity_.durable = true;
  identity_.max_priority = 2;
  declare();
  for (const int priority : {0, 0, 2}) {
    Message message{.body = "m"};
    message.persistent = true;
    message.priority = static_cast<uint8_t>(priority);
    publish(message);
    advance(10'000);
  }
  EXPECT_EQ(age_s(Figure::ready_since_ms), 30);
  files_.cold = true;
  restart();
  EXPECT_EQ(age_s(Figure::ready_since_ms), 30);
  settle(Outcome::ack, {*get()});
  const Got oldest = *get();
  advance(1000);
  EXPECT_EQ(age_s(Figure::ready_since_ms), 21);
  EXPECT_EQ(age_s(Figure::unacked_since_ms), 1);
  settle(Outcome::nack_requeue, {oldest});
  wait_until([&] { return age_s(Figure::ready_since_ms) == 31; });
  purge();
  EXPECT_EQ(age_s(Figure::ready_since_ms), -1);
  EXPECT_EQ(age_s(Figure::unacked_since_ms), -1);
}

TEST_F(Ages, ARetryCountsFromItsDueTime) {
  retry_queue(60'000);
  declare();
  publish({"a"});
  settle(Outcome::reject_requeue, {*get()});
  EXPECT_EQ(figure(Figure::deliverable), 0u);
  advance(65'000);
  EXPECT_EQ(age_s(Figure::ready_since_ms), 5);
  EXPECT_EQ(figure(Figure::deliverable), 1u);
}

TEST_F(Ages, TheWaitInAPrefetchBufferIsNoWork) {
  declare();
  publish({"a", "b", "c", "d", "e", "f"});
  consume(1);
  std::vector<Got> all = sink_.take();
  all.pop_back();
  advance(400);
  EXPECT_EQ(age_s(Figure::buffered_since_ms), 0);
  work_off({all.front()}, 1600);
  all.erase(all.begin());
  work_off(all, 2000);
  EXPECT_EQ(age_s(Figure::buffered_since_ms), -1);
  EXPECT_EQ(age_s(Figure::unacked_since_ms), 10);
  EXPECT_EQ(age_s(Figure::busy_since_ms), 0);
  EXPECT_EQ(figure(Figure::work_time_ms), 2000u);
  EXPECT_EQ(figure(Figure::longest_work_ms), 2000u);
  EXPECT_EQ(figure(Figure::worked), 5u);
  EXPECT_EQ(figure(Figure::worked_ms), 10'000u);
}

TEST_F(Ages, OnlyAWorkersOwnRequeueIsAFailureAndOnlyManyReturnsAreALoop) {
  declare();
  publish({"loops"});
  for (int i = 0; i < 12; ++i) settle(Outcome::nack_requeue, {*get()});
  settle(Outcome::drop, {*get()});
  publish({"crashes"});
  for (int i = 0; i < 3; ++i) settle(Outcome::channel_closed, {*get()});
  settle(Outcome::ack, {*get()});
  publish({"is handed back"});
  consume(1);
  on_shard([&] { queue_->cancel(ConsumerId(1), here(), ++token_); });
  settle(Outcome::nack_requeue, sink_.take());
  EXPECT_EQ(figure(Figure::rejected), 14u);
  EXPECT_EQ(figure(Figure::failed), 12u);
  EXPECT_EQ(figure(Figure::first_failed), 1u);
  EXPECT_EQ(figure(Figure::repeated), 2u + 1u);
}

TEST_F(Ages, AHungThreadShowsWhileItsConsumerGoesOn) {
  declare();
  consume(1, 2);
  publish({"hangs"});
  const std::vector<Got> hung = sink_.take();
  for (int i = 0; i < 5; ++i) {
    publish({"a"});
    work_off(sink_.take(), 1000);
  }
  EXPECT_EQ(age_s(Figure::busy_since_ms), 5);
  settle(Outcome::channel_closed, hung);
  advance(1000);
  EXPECT_EQ(age_s(Figure::busy_since_ms), 1);
  EXPECT_EQ(figure(Figure::work_time_ms), 1000u);
  EXPECT_LE(figure(Figure::longest_work_ms), 1000u);
}

TEST_F(Ages, LongWorkIsRememberedForADay) {
  declare();
  consume(1);
  const auto longest_after = [&](int64_t pause_ms, int64_t work_ms) {
    advance(pause_ms);
    publish({"a"});
    work_off(sink_.take(), work_ms);
    return figure(Figure::longest_work_ms);
  };
  EXPECT_EQ(longest_after(0, 1'200'000), 1'200'000u);
  EXPECT_EQ(longest_after(86'400'000, 1000), 1'200'000u);
  EXPECT_EQ(longest_after(86'400'000, 1000), 1000u);
}

void hold_record(Workload& workload, uint32_t ordinal, uint64_t now_ms) {
  Delivery delivery;
  delivery.position = {1, ordinal, 0};
  workload.add(std::span(&delivery, 1), {}, now_ms, false);
}

WorkDone settle_record(Workload& workload, uint32_t ordinal, uint64_t now_ms) {
  return workload.settle({{{1, ordinal, 0}, 1}, 0, 0, {}, 0}, now_ms);
}

TEST(Workload, KnowsEachDeliveryInAnyOrderOfSettlements) {
  std::mt19937 random(1);
  Workload workload;
  std::map<uint32_t, uint64_t> since;
  std::set<uint64_t> times{UINT64_MAX};
  for (uint64_t now_ms = 2000; now_ms < 20'000'000; now_ms += 2000) {
    const auto ordinal = static_cast<uint32_t>(random() % 500);
    ASSERT_EQ(workload.find(0, {1, ordinal, 0}) != nullptr, since.contains(ordinal));
    if (const auto held = since.extract(ordinal)) {
      ASSERT_EQ(settle_record(workload, ordinal, now_ms).held_ms, now_ms - held.mapped());
      times.erase(held.mapped());
    } else {
      hold_record(workload, ordinal, now_ms);
      times.insert(since[ordinal] = now_ms);
    }
    ASSERT_EQ(workload.oldest_ms(), *times.begin());
  }
}

TEST(Workload, TimesAPoolOfThreadsBehindALargePrefetch) {
  std::mt19937 random(1);
  Workload workload;
  std::multimap<uint64_t, uint32_t> ends;
  uint64_t now_ms = 1, work_ms = 0;
  uint32_t sent = 0, begun = 0;
  for (uint32_t done = 0; done < 1000; ++done) {
    while (sent < done + 200) hold_record(workload, sent++, now_ms);
    while (ends.size() < 8) ends.emplace(now_ms + 100 + random() % 1800, begun++);
    const auto next = ends.extract(ends.begin());
    now_ms = next.key();
    work_ms += settle_record(workload, next.mapped(), now_ms).work_ms;
  }
  EXPECT_NEAR(static_cast<double>(work_ms) / 1000, 1000, 100);
}

}  // namespace
}  // namespace tarry::test
