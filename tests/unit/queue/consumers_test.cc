#include "queue/consumers/consumers.h"

#include <gtest/gtest.h>

#include "queue/ready/lane.h"
#include "queue/shard/remote_batch.h"

namespace tarry {
namespace {

ConsumeRequest request(uint64_t id, int32_t priority = 0, uint32_t prefetch = 0) {
  ConsumeRequest r;
  r.consumer = ConsumerId(id);
  r.priority = priority;
  r.prefetch = prefetch;
  return r;
}

uint64_t next_id(Consumers& consumers) {
  Consumer* next = consumers.next();
  return next ? next->id().value : 0;
}

TEST(Consumers, RoundRobinWithinAPriority) {
  Consumers consumers(false);
  for (uint64_t id : {1, 2, 3}) consumers.add(request(id));
  std::vector<uint64_t> order;
  for (int i = 0; i < 7; ++i) {
    Consumer* next = consumers.next();
    order.push_back(next->id().value);
    consumers.rotate(*next);
  }
  EXPECT_EQ(order, (std::vector<uint64_t>{1, 2, 3, 1, 2, 3, 1}));
}

TEST(Consumers, AHigherPriorityIsServedAloneWhileItHasCapacity) {
  Consumers consumers(false);
  consumers.add(request(1));
  Consumer& high = consumers.add(request(2, 5, 1));
  EXPECT_EQ(next_id(consumers), 2u);
  EXPECT_TRUE(consumers.alone(high));
  high.outstanding = 1;
  consumers.refresh(high);
  EXPECT_EQ(next_id(consumers), 1u);
  high.outstanding = 0;
  consumers.refresh(high);
  EXPECT_EQ(next_id(consumers), 2u);
}

TEST(Consumers, PrefetchDoesNotLimitThoseWithoutAcknowledgement) {
  ConsumeRequest r = request(1, 0, 1);
  r.no_ack = true;
  Consumers consumers(false);
  Consumer& c = consumers.add(std::move(r));
  c.outstanding = 1000;
  consumers.refresh(c);
  EXPECT_EQ(next_id(consumers), 1u);
}

TEST(Consumers, AChannelLimitedOneTakesItsCreditOnly) {
  ConsumeRequest r = request(1);
  r.channel_limited = true;
  Consumers consumers(false);
  Consumer& c = consumers.add(std::move(r));
  EXPECT_EQ(consumers.next(), nullptr);
  EXPECT_TRUE(c.would_take());
  c.credit = 2;
  consumers.refresh(c);
  EXPECT_EQ(c.capacity(), 2u);
  EXPECT_EQ(next_id(consumers), 1u);
  consumers.set_channel_limited(c, false);
  EXPECT_EQ(c.capacity(), UINT32_MAX);
  EXPECT_EQ(consumers.channel_limited_count(), 0u);
}

TEST(Consumers, TheSingleActiveOneIsFollowedByPriorityThenByAge) {
  Consumers consumers(true);
  for (uint64_t id : {1, 2}) consumers.add(request(id));
  consumers.add(request(3, 7));
  consumers.add(request(4, 7));
  EXPECT_EQ(next_id(consumers), 1u);
  consumers.remove(ConsumerId(1));
  EXPECT_EQ(next_id(consumers), 3u);
  consumers.remove(ConsumerId(2));
  consumers.remove(ConsumerId(3));
  EXPECT_EQ(next_id(consumers), 4u);
}

TEST(Consumers, AHigherPriorityTakesOverWhenTheActiveOneHasSettled) {
  Consumers consumers(true, true);
  Consumer& first = consumers.add(request(1));
  consumers.add(request(2));
  first.outstanding = 1;
  consumers.add(request(3, 7));
  EXPECT_EQ(next_id(consumers), 0u);
  consumers.remove(ConsumerId(3));
  EXPECT_EQ(next_id(consumers), 1u) << "its rival has left";
  consumers.add(request(4, 7));
  first.outstanding = 0;
  consumers.refresh(first);
  EXPECT_EQ(next_id(consumers), 4u);
  consumers.add(request(5, 8)).outstanding = 1;
  EXPECT_EQ(next_id(consumers), 5u);
  consumers.add(request(6, 9));
  consumers.remove(ConsumerId(5));
  EXPECT_EQ(next_id(consumers), 0u);
  consumers.settled_after_leaving(ConsumerId(5), 1);
  EXPECT_EQ(next_id(consumers), 6u);
  for (uint64_t id : {6, 4}) consumers.remove(ConsumerId(id));
  EXPECT_EQ(next_id(consumers), 1u) << "it is older than the second";
}

TEST(Consumers, OneThatLeavesTheRingTwiceIsHarmless) {
  Consumers consumers(false);
  Consumer& a = consumers.add(request(1));
  Consumer& b = consumers.add(request(2));
  consumers.set_aside(a);
  consumers.set_aside(a);
  EXPECT_TRUE(consumers.alone(b));
  consumers.refresh(a);
  consumers.remove(ConsumerId(2));
  EXPECT_EQ(next_id(consumers), 1u);
  consumers.remove(ConsumerId(1));
  EXPECT_EQ(consumers.next(), nullptr);
}

TEST(AppendRuns, JoinWhatIsConsecutiveInOneLaneWithOneCounter) {
  std::vector<Delivery> batch(5);
  const uint32_t ordinals[] = {4, 5, 6, 8, 9};
  for (size_t i = 0; i < 5; ++i) batch[i].position = {1, ordinals[i], 0};
  batch[2].counter = 1;
  std::vector<SettleRun> runs;
  append_runs(runs, ConsumerId(3), batch);
  ASSERT_EQ(runs.size(), 3u);
  EXPECT_EQ(runs[0].run.count, 2u);
  EXPECT_EQ(runs[1].run.first.ordinal, 6u);
  EXPECT_EQ(runs[1].counter, 1u);
  EXPECT_EQ(runs[2].run.count, 2u);
}

TEST(Arena, DeepCopiesOutliveTheirSource) {
  Arena arena;
  std::span<const Delivery> copied;
  {
    std::string body(300'000, 'b'), header = "header", route = "route";
    Delivery d;
    d.record.body = as_bytes(body);
    d.record.header = as_bytes(header);
    d.record.route = as_bytes(route);
    d.counter = 3;
    copied = arena.copy_deep(std::span(&d, 1));
  }
  EXPECT_EQ(copied[0].record.body.size(), 300'000u);
  EXPECT_EQ(as_text(copied[0].record.body.bytes()).back(), 'b');
  EXPECT_EQ(as_text(copied[0].record.header), "header");
  EXPECT_EQ(copied[0].counter, 3u);
}

TEST(Arena, AResetOneGoesOnInTheMemoryItHas) {
  Arena arena;
  auto fill = [&arena] {
    std::byte* first = arena.allocate(1000, 1);
    for (int i = 1; i < 200; ++i) arena.allocate(1000, 1);
    arena.reset();
    return first;
  };
  fill();
  fill();  // by now one block holds all of it
  std::byte* second = fill();
  EXPECT_EQ(fill(), second);
  EXPECT_NE(arena.allocate(1 << 20, 1), nullptr);  // larger than any block it would keep
  arena.reset();
  EXPECT_EQ(arena.allocate(1, 1), second);
}

TEST(Arena, RecordsThatLieInOnePieceAreCopiedInOne) {
  Arena arena;
  const std::string bytes = "routeheaderbody";
  Delivery d;
  d.record.route = as_bytes(bytes).first(5);
  d.record.header = as_bytes(bytes).subspan(5, 6);
  d.record.body = as_bytes(bytes).subspan(11);
  const RecordView copied = arena.copy_deep(std::span(&d, 1))[0].record;
  EXPECT_EQ(as_text(copied.route), "route");
  EXPECT_EQ(as_text(copied.header), "header");
  EXPECT_EQ(as_text(copied.body.bytes()), "body");
  EXPECT_NE(copied.route.data(), d.record.route.data());
  EXPECT_EQ(copied.route.data() + 11, copied.body.bytes().data());
}

TEST(Consumers, OnlyThoseWhoseCreditHasToChangeAreNamed) {
  Consumers consumers(false);
  for (uint64_t id : {1, 2, 3}) {
    ConsumeRequest limited = request(id, id == 3 ? 5 : 0);
    limited.channel_limited = true;
    consumers.add(std::move(limited));
  }
  std::vector<uint64_t> asked;
  while (Consumer* needy = consumers.next_in_need_of_credit()) {
    asked.push_back(needy->id().value);
    needy->credit_wanted = true;
    consumers.refresh(*needy);
  }
  EXPECT_EQ(asked, (std::vector<uint64_t>{3, 1, 2}));
  Consumer& holder = *consumers.find(ConsumerId(2));
  holder.credit = 1;
  consumers.refresh(holder);
  EXPECT_EQ(consumers.next_with_spare_credit(true), nullptr);
  EXPECT_EQ(consumers.next_with_spare_credit(false), &holder);
  holder.paused = true;
  consumers.refresh(holder);
  EXPECT_EQ(consumers.next_with_spare_credit(true), &holder);
  consumers.remove(holder.id());
  EXPECT_EQ(consumers.next_with_spare_credit(false), nullptr);
}

}  // namespace
}  // namespace tarry
