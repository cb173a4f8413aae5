#include "tarrymq/runtime/sparse_map.h"

#include <gtest/gtest.h>

#include <random>

namespace tarry {
namespace {

TEST(SparseMap, MatchesAnOrdinaryMap) {
  SparseMap map;
  std::map<uint64_t, uint64_t> model;
  std::mt19937_64 random(1);
  for (int step = 0; step < 5000; ++step) {
    const uint64_t key = random() % 5000, count = random() % (step % 10 == 0 ? 1500 : 3);
    ASSERT_EQ(map.find(key), model.contains(key) ? std::optional(model[key]) : std::nullopt);
    const auto next = model.lower_bound(key);
    ASSERT_EQ(map.key_from(key), next == model.end() ? std::nullopt : std::optional(next->first));
    if (random() % 2 == 0) {
      const uint64_t value = random() >> step % 64;
      map.set(key, value, count);
      for (uint64_t i = 0; i < count; ++i) model[key + i] = value;
    } else {
      map.erase(key, count);
      model.erase(next, model.lower_bound(key + count));
    }
    ASSERT_EQ(map.size(), model.size());
  }
  map.for_each([&](uint64_t key) { map.erase(key); });
  EXPECT_EQ(map.memory_bytes(), 0u);
}

TEST(SparseMap, SimilarValuesTakeAFewBits) {
  SparseMap map;
  for (uint64_t key = 0; key < 100'000; ++key) map.set(key, 1'000'000 + key % 4);
  EXPECT_LT(map.memory_bytes(), 100'000u / 2);
}

}  // namespace
}  // namespace tarry
