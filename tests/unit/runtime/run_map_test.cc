#include <gtest/gtest.h>

#include <map>
#include <random>

#include "tarrymq/runtime/run_map.h"

namespace tarry {
namespace {

TEST(RunMap, NeighboursWithOneValueShareANode) {
  RunMap<int, int> map;
  for (uint64_t i = 0; i < 100; ++i) map.set(1, i, 7);
  EXPECT_EQ(map.nodes().size(), 1u);
}

TEST(RunMap, BehavesLikeAMap) {
  using Model = std::map<std::pair<uint64_t, uint64_t>, uint64_t>;
  RunMap<uint64_t, uint64_t> map;
  Model model;
  std::mt19937 random(1);
  for (int step = 0; step < 5000; ++step) {
    const uint64_t group = random() % 3, number = random() % 20, action = random() % 6;
    const uint64_t* found = map.find(group, number);
    ASSERT_EQ(found ? *found : 2, model.contains({group, number}) ? model.at({group, number}) : 2);
    if (action < 2) {
      const uint64_t count = 1 + random() % 4;
      map.set(group, number, action, count);
      for (uint64_t i = 0; i < count; ++i) model[{group, number + i}] = action;
    } else if (action == 2 && !map.empty()) {
      ASSERT_TRUE(map.erase(uint64_t{map.front().group}, map.front().first));
      model.erase(model.begin());
    } else {
      ASSERT_EQ(map.erase(group, number), model.erase({group, number}) == 1);
    }
    ASSERT_EQ(map.size(), model.size());
    auto next = model.begin();
    for (const auto& node : map.nodes()) {
      for (uint64_t i = node.first; i < node.end; ++i)
        ASSERT_EQ(*next++, Model::value_type({node.group, i}, node.value));
    }
  }
}

}  // namespace
}  // namespace tarry
