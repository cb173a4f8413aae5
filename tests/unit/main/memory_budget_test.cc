#include "main/memory_budget.h"

#include <gtest/gtest.h>

#include "main/memory_watch.h"

namespace tarry {
namespace {

constexpr uint64_t mebibytes(uint64_t count) { return count << 20; }

MemoryBudget memory_for(uint64_t machine_mib, decltype(SettingLayer::values) values = {}) {
  const SettingLayer layer{"the test", std::move(values)};
  return split_memory(*resolve_settings({&layer, 1}), {mebibytes(machine_mib), 64});
}

TEST(MemoryBudget, ALargeMachineGetsTheFullSizes) {
  const MemoryBudget budget = memory_for(65'536);
  EXPECT_EQ(budget.workers, 64U);
  EXPECT_EQ(budget.tail_memory_bytes, mebibytes(64));
  EXPECT_EQ(budget.outbound_high_bytes, mebibytes(1));
  EXPECT_EQ(budget.http_body_bytes, mebibytes(64));
  EXPECT_EQ(budget.http_listings, 8U);
  EXPECT_EQ(budget.sizes.due_memtable_bytes, MemorySizes().due_memtable_bytes);
  EXPECT_EQ(budget.sizes.spare_chunk_bytes, MemorySizes().spare_chunk_bytes);
}

TEST(MemoryBudget, TheSettingAloneGivesWhatAContainerGets) {
  for (const MemoryBudget& budget :
       {memory_for(160), memory_for(65'536, {{"memory_limit_bytes", "100663296"}})}) {
    EXPECT_EQ(budget.alarm_bytes, mebibytes(96));
    EXPECT_EQ(budget.workers, 3U);
    EXPECT_EQ(budget.tail_memory_bytes, mebibytes(12));
    EXPECT_EQ(budget.sizes.due_memtable_bytes, mebibytes(3));
  }
}

TEST(MemoryBudget, OnlyASmallContainerGivesUpThePageCache) {
  EXPECT_FALSE(memory_for(128).sizes.keeps_synced_pages);
  EXPECT_TRUE(memory_for(256).sizes.keeps_synced_pages);
  EXPECT_TRUE(memory_for(65'536, {{"memory_limit_bytes", "67108864"}}).sizes.keeps_synced_pages);
}

TEST(MemoryBudget, OnlyChangedSettingsStay) {
  EXPECT_LT(memory_for(128, {{"tail_memory_bytes", "67108864"}}).tail_memory_bytes, mebibytes(10));
  const MemoryBudget budget = memory_for(
      128,
      {{"tail_memory_bytes", "33554432"}, {"outbound_high_bytes", "2097152"}, {"workers", "9"}});
  EXPECT_EQ(budget.tail_memory_bytes, mebibytes(32));
  EXPECT_EQ(budget.outbound_high_bytes, mebibytes(2));
  EXPECT_EQ(budget.workers, 9U);
}

TEST(MemoryBudget, ATinyLimitOnlyBlocksPublishers) {
  const MemoryBudget budget = memory_for(160, {{"memory_limit_bytes", "1"}});
  EXPECT_EQ(budget.alarm_bytes, 1U);
  EXPECT_EQ(budget.limit_bytes, mebibytes(96));
}

/// The limit is 96 MiB.
class MemoryWatchTest : public testing::Test {
 protected:
  void TearDown() override { process_memory.level = MemoryLevel::normal; }
  std::chrono::milliseconds check_with(uint64_t live_mib) {
    live_mib_ = live_mib;
    resident_mib_ = std::max(resident_mib_, live_mib);
    now_ += std::chrono::seconds(1);
    return watch_.check(now_);
  }

  uint64_t live_mib_ = 0, resident_mib_ = 0, sheds_ = 0;
  bool alarm_ = false;
  MemoryWatch::Time now_;
  MemoryWatch watch_{memory_for(160),
                     {.set_alarm = [this](bool on) { alarm_ = on; },
                      .shed = [this] { ++sheds_; },
                      .measure = [this] { return mebibytes(resident_mib_); },
                      .trim = [this] { resident_mib_ = live_mib_; }}};
};

TEST_F(MemoryWatchTest, FreedMemoryRaisesNoAlarm) {
  resident_mib_ = 120;
  check_with(10);
  EXPECT_FALSE(alarm_);
  EXPECT_EQ(sheds_, 0U);
}

TEST_F(MemoryWatchTest, TheAlarmEndsATenthBelowTheLimit) {
  check_with(97);
  check_with(87);
  EXPECT_TRUE(alarm_);
  check_with(86);
  EXPECT_FALSE(alarm_);
}

TEST_F(MemoryWatchTest, SheddingAndRefusingComeBeforeTheAlarm) {
  EXPECT_LT(check_with(10).count(), 50);
  EXPECT_EQ(check_with(70).count(), 5);
  EXPECT_EQ(sheds_, 1U);
  EXPECT_FALSE(process_memory.reached(MemoryLevel::refusing));
  check_with(80);
  EXPECT_TRUE(process_memory.reached(MemoryLevel::refusing));
  EXPECT_FALSE(alarm_);
}

}  // namespace
}  // namespace tarry
