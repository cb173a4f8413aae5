#include "storage/due/due_index_heap.h"

#include <gtest/gtest.h>

#include <random>
#include <set>

namespace tarry {
namespace {

void expect_range(DueHeap& heap, const std::set<DueKey>& model, DueKey from, DueKey last) {
  std::set<DueKey> seen;
  heap.for_each_between(from, last, [&](const DueItem& item) {
    if (from <= item.key() && item.key() <= last) seen.insert(item.key());
  });
  EXPECT_EQ(seen, std::set<DueKey>(model.lower_bound(from), model.upper_bound(last)));
}

void expect_later_half(DueHeap& heap, std::set<DueKey>& model, uint64_t bound_ms) {
  std::set<DueKey> expected, taken;
  for (size_t left = (model.size() + 1) / 2; left > 0 && model.rbegin()->due_ms > bound_ms; --left)
    expected.insert(model.extract(std::prev(model.end())));
  std::vector<DueItem> items;
  heap.take_later_half(bound_ms, items);
  for (const DueItem& item : items) taken.insert(item.key());
  EXPECT_EQ(taken, expected);
}

TEST(DueHeap, AgreesWithASet) {
  for (uint64_t seed = 1; seed <= 12 && !HasFailure(); ++seed) {
    SCOPED_TRACE(seed);
    std::mt19937_64 random(seed);
    constexpr uint64_t kSteps = 20'000;
    const uint64_t spread_ms = seed % 2 == 0 ? 3 : 5000;
    DueHeap heap;
    std::set<DueKey> model;
    for (uint64_t step = 1; step <= kSteps || !model.empty(); ++step) {
      // The times rise, fall or stay, depending on the seed.
      const uint64_t due_ms = 4 * kSteps + step * (seed % 3) - step + random() % spread_ms;
      if (step <= kSteps && (model.empty() || random() % 4 != 0)) {
        heap.push(DueItem::pack({.due_ms = due_ms, .position = {}}, step));
        model.insert({due_ms, step});
      } else {
        ASSERT_EQ(heap.top().key(), *model.begin());
        heap.pop();
        model.erase(model.begin());
      }
      if (random() % 1000 == 0) expect_range(heap, model, {due_ms, 0}, {due_ms + 500, step / 2});
      if (random() % 5000 == 0) expect_later_half(heap, model, random() % 2 * due_ms);
      ASSERT_EQ(heap.size(), model.size());
    }
  }
}

}  // namespace
}  // namespace tarry
