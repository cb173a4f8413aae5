#include "tarrymq/session/shard_loads.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <random>

namespace tarry {
namespace {

size_t chosen(std::vector<double> loads, size_t wanted, double cost) {
  return choose_shard(loads, 0, wanted, cost);
}

TEST(ChooseShard, JoinsItsQueuesWhileTheyHaveRoom) {
  EXPECT_EQ(chosen({0.1, 0.6}, 1, 0.1), 1u);
  EXPECT_EQ(chosen({0.3, 0.7}, 1, 0.2), 0u);
}

TEST(ChooseShard, FullShardsSwapConnections) {
  std::vector<double> loads{1, 1};
  EXPECT_EQ(choose_shard(loads, 0, 1, 0.08), 1u);
  EXPECT_EQ(choose_shard(loads, 0, 1, 0.08), 0u);
  EXPECT_EQ(choose_shard(loads, 1, 0, 0.08), 0u);
  EXPECT_EQ(choose_shard(loads, 0, 1, 0.08), 1u);
}

TEST(ChooseShard, OnlyAFullShardSheds) {
  EXPECT_EQ(chosen({1, 0.5, 0.1}, 0, 0.3), 2u);
  EXPECT_EQ(chosen({0.9, 0.5, 0.1}, 0, 0.3), 0u);
  EXPECT_EQ(chosen({1, 0.1}, 0, 0.9), 0u);  // It would only fill the other one.
}

TEST(ChooseShard, SteadyLoadComesToRestAndIsSpread) {
  for (unsigned seed = 0; seed < 300; ++seed) {
    std::mt19937 random(seed);
    std::vector<double> loads(2 + random() % 7);
    struct Client {
      size_t at, wanted;
    };
    // Half of the seeds have a single queue.
    std::vector<Client> clients(50 + random() % 100);
    const double cost = 0.01 * static_cast<double>((10 + random() % 50) * loads.size()) /
                        static_cast<double>(clients.size());
    for (Client& client : clients) {
      client = {random() % loads.size(), seed % 2 == 0 ? 0 : random() % loads.size()};
      loads[client.at] += cost;
    }
    size_t moves = 1;
    for (int round = 0; round < 20 && moves > 0; ++round) {
      moves = 0;
      for (Client& client : clients) {
        const size_t to = choose_shard(loads, client.at, client.wanted, cost);
        moves += std::exchange(client.at, to) != to;
      }
    }
    EXPECT_EQ(moves, 0u) << "seed " << seed;
    EXPECT_LT(std::ranges::max(loads), 1) << "seed " << seed;
  }
}

}  // namespace
}  // namespace tarry
