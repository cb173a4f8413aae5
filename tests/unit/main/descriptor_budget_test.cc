#include "main/descriptor_budget.h"

#include <gtest/gtest.h>

namespace tarry {
namespace {

TEST(SplitDescriptors, TheSharesFitEveryLimitOnEveryMachine) {
  for (size_t limit = 256; limit < (size_t{1} << 31); limit += 1 + limit / 64) {
    for (const size_t cores : {0, 1, 2, 64, 512}) {
      const auto budget = split_descriptors({.limit = limit, .cores = cores, .metrics = true});
      ASSERT_TRUE(budget) << budget.error();
      ASSERT_EQ(budget->total(), limit);
      ASSERT_GE(budget->workers, 1u);
      ASSERT_GE(budget->amqp_connections, limit / 4);
      ASSERT_TRUE(budget->segment_files >= 16 && budget->segment_files <= 4096);
      ASSERT_TRUE(budget->database_files >= 48 && budget->database_files <= 272);
    }
  }
}

TEST(SplitDescriptors, ConnectionsMaxIsCapped) {
  EXPECT_EQ(
      split_descriptors({.limit = 2048, .cores = 2, .connections_max = 5000})->amqp_connections,
      1800u);
}

TEST(SplitDescriptors, StorageAndHttpGetWhatConnectionsMaxLeaves) {
  EXPECT_EQ(split_descriptors({.limit = 2048, .cores = 2, .connections_max = 800})->segment_files,
            1064u);
  const auto budget = *split_descriptors({.limit = 8192, .connections_max = 1});
  EXPECT_EQ(budget.amqp_connections, 1u);
  EXPECT_EQ(budget.segment_files, 4096u);
  EXPECT_EQ(budget.database_files, 272u);
  EXPECT_EQ(budget.http_connections, 1024u);
  EXPECT_EQ(budget.metrics_connections, 0u);
}

TEST(SplitDescriptors, OnlyTheDefaultNumberOfWorkersIsLowered) {
  EXPECT_EQ(split_descriptors({.limit = 256, .cores = 64})->workers, 8u);
  EXPECT_EQ(split_descriptors({.limit = 256, .workers = 12})->workers, 12u);
}

TEST(SplitDescriptors, ARefusalNamesTheSmallestLimitThatWorks) {
  EXPECT_FALSE(split_descriptors({.limit = 0}));
  EXPECT_FALSE(split_descriptors({.limit = 255}));
  const auto refused = split_descriptors({.limit = 256, .workers = 32});
  ASSERT_FALSE(refused);
  EXPECT_NE(refused.error().find("at least 392 "), std::string::npos) << refused.error();
  EXPECT_TRUE(split_descriptors({.limit = 392, .workers = 32}));
}

TEST(DescriptorBudget, ANodeOfAClusterStaysWithinTheLimitInBothRoles) {
  for (const size_t limit : {400u, 1024u, 65'536u}) {
    for (const size_t connections_max : {0u, 100u}) {
      for (const bool tunnels : {false, true}) {
        const auto budget = split_descriptors({.limit = limit,
                                               .connections_max = connections_max,
                                               .cluster = true,
                                               .tunnels = tunnels});
        ASSERT_TRUE(budget);
        EXPECT_LE(budget->total(), limit);
        EXPECT_GE(budget->passed_amqp_connections, 8u);
        EXPECT_EQ(budget->tunnels >= budget->amqp_connections, tunnels);
        const size_t fixed = 112 + budget->cluster_greetings + budget->database_files +
                             budget->segment_files + budget->http_connections;
        EXPECT_LE(fixed + 2 * budget->passed_amqp_connections, limit);
      }
    }
  }
}

}  // namespace
}  // namespace tarry
