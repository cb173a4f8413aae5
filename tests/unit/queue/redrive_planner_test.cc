#include "queue/jobs/redrive_planner.h"

#include <gtest/gtest.h>

#include <utility>

namespace tarry {
namespace {

/// Returns the plan as a restart finds it.
RedrivePlan stored_plan(RedrivePlanner planner) {
  const RedrivePlan plan{1, std::move(planner).ends()};
  return RedrivePlan::parse(plan.text()).value_or(RedrivePlan{});
}

TEST(RedrivePlanner, CoversWhatWasReadyUpToTheLastMatch) {
  RedrivePlanner planner;
  planner.add(2, {7, 0, 0}, true);
  planner.add(1, {7, 0, 0}, false);
  planner.add(0, {7, 5, 0}, true);  // This one is a due retry, so the scan visits it first.
  for (const uint32_t ordinal : {1U, 2U, 4U, 6U}) planner.add(0, {7, ordinal, 0}, ordinal == 1);
  const RedrivePlan plan = stored_plan(planner);
  std::string covered;
  for (uint32_t i = 0; i < 8; ++i) covered += plan.covers(0, {7, i, 0}) ? 'x' : '-';
  EXPECT_EQ(covered, "-xx-xx--");
  EXPECT_FALSE(plan.covers(0, {6, 1, 0}));
  EXPECT_FALSE(plan.covers(1, {7, 0, 0}));
  EXPECT_TRUE(plan.covers(2, {7, 0, 0}));
}

TEST(RedrivePlanner, StaysSmallAndCoversEveryMatchWhenThereAreTooManyGaps) {
  constexpr uint32_t kCount = 10 * RedrivePlanner::kRangesMax;
  RedrivePlanner planner;
  for (uint32_t i = 0; i < kCount; ++i) planner.add(0, {7, 2 * i, 0}, true);
  const RedrivePlan plan = stored_plan(planner);
  EXPECT_EQ(plan.ends.at(0).gaps.size(), 2 * RedrivePlanner::kRangesMax);
  for (uint32_t i = 0; i < kCount; ++i) ASSERT_TRUE(plan.covers(0, {7, 2 * i, 0})) << i;
}

TEST(RedrivePlanner, APlanOfAnOlderReleaseCoversEverythingUpToItsEnd) {
  const RedrivePlan plan = RedrivePlan::parse("3;1-7-0;0-7-a;").value_or(RedrivePlan{});
  EXPECT_TRUE(plan.covers(0, {6, 99, 0}));
  EXPECT_TRUE(plan.covers(0, {7, 10, 0}));
  EXPECT_FALSE(plan.covers(0, {7, 11, 0}));
}

}  // namespace
}  // namespace tarry
