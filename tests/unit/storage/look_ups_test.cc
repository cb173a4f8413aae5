#include "storage/segment/look_ups.h"

#include <gtest/gtest.h>

#include "storage/segment/taken_places.h"
#include "tarrymq/storage/failure_log.h"
#include "unit/storage/log_fixture.h"

namespace tarry {
namespace {

TEST(LookUps, EachOfSeveralRunsGoesAheadWithItsOwnPlace) {
  LookUps look_ups;
  EXPECT_EQ(look_ups.before(5).offset, 0u);
  constexpr uint32_t kBytes = 50, kSteps = 5000;
  const uint32_t begins[] = {100, 20'000, 60'000, 5'000};
  for (uint32_t begin : begins) look_ups.keep({}, {begin, begin * kBytes});
  for (uint32_t step = 1; step <= kSteps; ++step) {
    for (uint32_t begin : begins) {
      const LookUps::Place from = look_ups.before(begin + step);
      EXPECT_EQ(from.ordinal, begin + step - 1);
      EXPECT_EQ(from.offset, from.ordinal * kBytes);
      look_ups.keep(from, {begin + step, (begin + step) * kBytes});
    }
  }
}

TEST(LookUps, OneThatComesFromFarLeavesThePlaceThatItCameFrom) {
  LookUps look_ups;
  look_ups.keep({}, {10, 1'000});
  look_ups.keep(look_ups.before(9'000), {9'000, 900'000});
  EXPECT_EQ(look_ups.before(8'999).ordinal, 10u);
  EXPECT_EQ(look_ups.before(9'001).ordinal, 9'000u);
}

using TakenRecords = LogTest;

TEST_F(TakenRecords, KeepTheirOffsetsHoweverManyOthersPass) {
  open();
  append_many(5000);
  std::vector<Position> out;
  for (int i = 0; i < 5000; ++i) {
    const Position position = deliver();
    i % 700 == 3 ? out.push_back(position) : settle(position);
  }
  settle_down();
  for (const Position& position : out)
    EXPECT_EQ(FailureLog(*log_).with_offset({position.segment, position.ordinal, 0}).offset,
              position.offset);
}

TEST(TakenPlaces, DoNotGrowWhileMemoryIsShort) {
  const MemoryClaim all(process_memory.read_windows, process_memory.read_windows.size() / 4 * 3);
  TakenPlaces places;
  for (uint32_t ordinal = 0; ordinal < 100'000; ++ordinal) {
    if (places.is_full()) places.make_room();
    places.add({ordinal, 64 + ordinal * 50});
    ASSERT_EQ(places.offset_of(ordinal), 64 + ordinal * 50);
  }
  EXPECT_LE(places.memory_bytes(), 1024U);
  EXPECT_EQ(places.offset_of(3), 214U);
  EXPECT_EQ(places.offset_of(5000), 0U);
}

}  // namespace
}  // namespace tarry
