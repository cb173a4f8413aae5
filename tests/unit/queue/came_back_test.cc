#include "queue/ready/came_back.h"

#include <gtest/gtest.h>

#include <map>
#include <random>
#include <vector>

namespace tarry {
namespace {

ReadyRun requeued_at(uint32_t ordinal, uint32_t count, uint64_t bytes) {
  return {{{1, ordinal, ordinal * 10}, count}, 1, Place::requeued, Past::delivered, false, bytes};
}

std::vector<uint32_t> take_all(CameBack& back, Place place) {
  std::vector<uint32_t> ordinals;
  while (const auto first = back.first(place)) {
    ordinals.push_back(first->run.first.ordinal);
    back.take(first->run.first);
  }
  return ordinals;
}

TEST(CameBack, RequeuedRunsAreServedInTheOrderOfTheLog) {
  CameBack back;
  back.add(requeued_at(10, 2, 20));
  back.add(requeued_at(3, 1, 5));
  EXPECT_EQ(take_all(back, Place::requeued), (std::vector<uint32_t>{3, 10, 11}));
  EXPECT_EQ(back.body_bytes(Place::requeued), 0U);
}

TEST(CameBack, OneOutOfTheMiddleSplitsARunAndKeepsTheSums) {
  CameBack back;
  back.add(requeued_at(5, 5, 50));
  EXPECT_FALSE(back.take({1, 10, 0}));
  EXPECT_FALSE(back.take({2, 6, 0}));
  EXPECT_EQ(back.take({1, 7, 0}).value().body_bytes, 10U);
  EXPECT_EQ(back.count(Place::requeued), 4U);
  EXPECT_EQ(back.body_bytes(Place::requeued), 40U);
  EXPECT_FALSE(back.take({1, 7, 0}));
  EXPECT_EQ(take_all(back, Place::requeued), (std::vector<uint32_t>{5, 6, 8, 9}));
  EXPECT_EQ(back.body_bytes(Place::requeued), 0U);
}

TEST(CameBack, DueMessagesAreServedByDueTimeAndFoundByPosition) {
  CameBack back;
  back.add({{{1, 1, 0}, 1}, 1, Place::due, Past::delivered, false, 7, 30});
  back.add({{{1, 9, 0}, 1}, 2, Place::due, Past::delivered, false, 8, 10});
  back.add({{{1, 4, 0}, 1}, 0, Place::due, Past::none, false, 9, 10});
  EXPECT_EQ(back.body_bytes(Place::due), 24U);
  EXPECT_EQ(back.find({1, 9, 0}).value().order, 10U);
  EXPECT_EQ(take_all(back, Place::due), (std::vector<uint32_t>{4, 9, 1}));
}

/// The model has one entry for each message.
using CameBackModel = std::map<uint64_t, ReadyRun>;

void compare_lines(const CameBack& back, const CameBackModel& model, Place place, Pasts pasts,
                   CameBack::Key from) {
  std::optional<CameBack::Key> expected;
  uint64_t count = 0;
  for (const auto& [key, one] : model) {
    count += one.place == place;
    const CameBack::Key its{one.order, key};
    if (one.place == place && one.past >= pasts.first && one.past <= pasts.second && its >= from)
      expected = std::min(its, expected.value_or(its));
  }
  const auto first = back.first(place, pasts, from);
  EXPECT_EQ(first ? std::optional(CameBack::Key{first->order, first->key()}) : std::nullopt,
            expected);
  EXPECT_EQ(back.count(place), count);
  EXPECT_EQ(back.body_bytes(place), count * 10);
}

TEST(CameBack, AgreesWithAModel) {
  for (unsigned seed = 1; seed <= 20 && !HasFailure(); ++seed) {
    SCOPED_TRACE(seed);
    std::mt19937 random(seed);
    const auto below = [&](uint32_t end) { return static_cast<uint32_t>(random() % end); };
    CameBack back;
    CameBackModel model;
    for (int step = 0; step < 400; ++step) {
      ReadyRun ready{{{1, below(60), 0}, 1 + below(4)}, below(3), Place(below(3)), Past(below(2))};
      ready.body_bytes = uint64_t{ready.run.count} * 10;
      ready.order = ready.place == Place::due ? 1 + below(4) : below(2);
      ready.packed = ready.order <= ReadyRun::kByPosition && below(2) == 0;
      const auto next = model.lower_bound(ready.key());
      if (below(8) == 0) {  // This sorts the due runs, so most steps must do without.
        EXPECT_EQ(back.from(ready.key()).value_or(ReadyRun{}).key(),
                  next == model.end() ? 0 : next->first);
      }
      if (const auto due = back.first(Place::due); due && below(4) == 0) {
        EXPECT_EQ(back.take(due->run.first, 10).value().order, model.at(due->key()).order);
        model.erase(due->key());
      } else if (next == model.end() || next->first >= ready.end_key()) {
        back.add(ready);
        for (uint64_t key = ready.key(); key < ready.end_key(); ++key) model[key] = ready;
      } else {
        const ReadyRun taken = back.take(position_of(next->first), 10).value();
        const ReadyRun& its = next->second;
        EXPECT_EQ(std::tie(taken.counter, taken.place, taken.past, taken.order),
                  std::tie(its.counter, its.place, its.past, its.order));
        model.erase(next);
      }
      for (const Pasts& pasts : {kAnyPast, kNew})
        compare_lines(back, model, ready.place, pasts, {below(3), below(2) * ready.key()});
    }
  }
}

}  // namespace
}  // namespace tarry
