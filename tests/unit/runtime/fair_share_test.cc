#include "tarrymq/runtime/fair_share.h"

#include <gtest/gtest.h>

#include <list>
#include <random>
#include <set>

#include "tarrymq/runtime/memory_pool.h"

namespace tarry {
namespace {

class ShareDice {
 public:
  explicit ShareDice(uint64_t seed) : engine_(seed) {}
  uint64_t below(uint64_t end) { return engine_() % end; }

 private:
  std::mt19937_64 engine_;
};

TEST(FairShare, IsTheLargestThatFits) {
  ShareDice random(1);
  for (int trial = 0; trial < 2000; ++trial) {
    std::vector<uint64_t> sizes(1 + random.below(8));
    for (uint64_t& size : sizes) size = random.below(100);
    const uint64_t room = random.below(400), share = fair_share(sizes, room);
    *std::ranges::max_element(sizes) = UINT64_MAX;
    const auto total_at = [&sizes](uint64_t limit) {
      uint64_t total = 0;
      for (const uint64_t size : sizes) total += std::min(size, limit);
      return total;
    };
    ASSERT_LE(total_at(share), room);
    ASSERT_GT(total_at(share + 1), room);
  }
}

/// The model is the rule itself: the vhost with the most gives up its lowest item, one at a time.
TEST(FairShare, ACutFollowsTheRuleAlsoInSteps) {
  using Item = std::pair<uint64_t, uint64_t>;  // a rank and a vhost
  ShareDice random(2);
  for (int trial = 0; trial < 500; ++trial) {
    const uint64_t vhosts = 1 + random.below(20), room = random.below(40);
    std::map<uint64_t, std::set<Item>> model;
    std::vector<Item> items;
    const uint64_t count = random.below(100);
    for (uint64_t i = 0; i < count; ++i) {
      items.emplace_back(random.below(1000) * 100 + i, random.below(1 + random.below(vhosts)));
      model[items.back().second].insert(items.back());
      if (random.below(20) == 0) keep_fairly(items, room, &Item::second, std::greater());
    }
    keep_fairly(items, room, &Item::second, std::greater());
    for (uint64_t left = count; left > room; --left) {
      auto& largest = std::ranges::max_element(model, {}, [](const auto& one) {
                        return std::pair(one.second.size(),
                                         one.second.empty() ? 0 : ~one.second.begin()->first);
                      })->second;
      largest.erase(largest.begin());
    }
    std::vector<Item> expected;
    for (const auto& [vhost, own] : model) expected.insert(expected.end(), own.begin(), own.end());
    std::ranges::sort(expected);
    std::ranges::sort(items);
    ASSERT_EQ(items, expected) << trial;
  }
}

TEST(FairShare, AVhostWithinAnEqualShareNeverGivesWay) {
  ShareDice random(3);
  for (int trial = 0; trial < 100; ++trial) {
    const uint64_t vhosts = 1 + random.below(30), room = 1 + random.below(200);
    Holdings held;
    std::map<std::string, uint64_t> model;
    for (int step = 0; step < 200; ++step) {
      const std::string vhost = std::to_string(random.below(1 + random.below(vhosts)));
      const uint64_t amount = random.below(5);
      held.add(vhost, amount);
      model[vhost] += amount;
      for (; held.total() > room; held.remove(held.largest())) {
        ASSERT_GT(model[held.largest()], room / held.vhosts());
        --model[held.largest()];
      }
      std::erase_if(model, [](const auto& one) { return one.second == 0; });
      ASSERT_EQ(held.vhosts(), model.size());
      for (const auto& [name, own] : model) ASSERT_EQ(held.of(name), own);
    }
  }
}

TEST(FairShare, OfEqualVhostsTheLatestToGrowKeepsWhatItHas) {
  Holdings held;
  for (const char* vhost : {"b", "c", "a"}) held.add(vhost);
  EXPECT_EQ(held.largest(), "b");
}

class SharedPool : public testing::Test {
 protected:
  SharedPool() { pool.set_size(1000); }
  VhostClaim& claim(const std::string& vhost, uint64_t bytes) {
    claims.emplace_back(pool).set(bytes);
    claims.back().belong_to(vhost);
    return claims.back();
  }

  MemoryPool pool;
  std::list<VhostClaim> claims;
};

TEST_F(SharedPool, WithinAVhostAFullPoolStopsLargeHoldersOnly) {
  const VhostClaim& large = claim("/", 990);
  EXPECT_FALSE(large.excessive());
  EXPECT_FALSE(claim("/", 100).excessive());
  EXPECT_TRUE(large.excessive());
  claims.pop_front();
  EXPECT_EQ(pool.left(), 900U);
}

TEST_F(SharedPool, TheNumberOfANeighboursHoldersDoesNotMatter) {
  for (int i = 0; i < 500; ++i) claim("neighbour", 2);
  VhostClaim& own = claim("/", 499);
  EXPECT_FALSE(own.excessive());
  EXPECT_TRUE(claims.front().excessive());
  own.set(500);
  EXPECT_TRUE(own.excessive());
}

TEST_F(SharedPool, VhostsThatNeverGiveAnythingBackOverdrawItOnlySoFar) {
  for (int vhost = 0; vhost < 100; ++vhost) {
    VhostClaim& own = claim(std::to_string(vhost), 1);
    for (uint64_t bytes = 2; !own.excessive(); ++bytes) own.set(bytes);
  }
  EXPECT_LT(pool.used(), 2500U);
}

}  // namespace
}  // namespace tarry
