#include "routing/steady_map.h"

#include <gtest/gtest.h>

#include <map>
#include <random>
#include <string>

namespace tarry {
namespace {

TEST(SteadyMap, AgreesWithAStandardMapWhileItGrowsAndShrinks) {
  using Map = SteadyMap<std::string, int>;
  std::mt19937 random(1);
  Map map;
  std::map<std::string, Map::Entry*> model;
  for (const size_t goal : {3, 0, 9000, 100, 4200, 0}) {
    while (model.size() != goal) {
      const std::string key = std::to_string(random() % 20'000);
      const auto at = model.lower_bound(key);
      const bool known = at != model.end() && at->first == key;
      ASSERT_EQ(map.find(key), known ? at->second : nullptr);
      if ((model.size() < goal) == (random() % 5 != 0)) {
        Map::Entry* entry = &map.find_or_add(key);
        ASSERT_EQ(model.emplace(key, entry).first->second, entry);
      } else if (at != model.end()) {
        map.erase(*at->second);
        model.erase(at);
      }
      ASSERT_EQ(map.size(), model.size());
    }
    size_t visited = 0;
    map.for_each([&](const Map::Entry& entry) {
      EXPECT_EQ(model.at(entry.key), &entry);
      ++visited;
    });
    EXPECT_EQ(visited, goal);
  }
}

}  // namespace
}  // namespace tarry
