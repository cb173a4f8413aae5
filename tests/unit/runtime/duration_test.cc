#include "tarrymq/runtime/duration.h"

#include <gtest/gtest.h>

namespace tarry {
namespace {

TEST(Duration, F1_IsAWholeNumberWithAUnit) {
  EXPECT_EQ(parse_duration_ms("1ms"), 1u);
  EXPECT_EQ(parse_duration_ms(" 10s "), 10'000u);
  EXPECT_EQ(parse_duration_ms("15m"), 900'000u);
  EXPECT_EQ(parse_duration_ms("2h"), 7'200'000u);
  EXPECT_EQ(parse_duration_ms("49d"), 4'233'600'000u);
  EXPECT_EQ(parse_duration_ms("4294967295ms"), kDurationMsMax);
  for (const char* text : {"", " ", "5", "s", "0s", "-1s", "+1s", "1.5s", "1 s", "1S", "1min",
                           "1m30s", "50d", "4294967296ms", "18446744073709551617ms"}) {
    EXPECT_EQ(parse_duration_ms(text), std::nullopt) << text;
  }
}

TEST(Duration, TheTextHasTheLargestExactUnit) {
  for (const char* text : {"1ms", "1500ms", "90s", "2m", "25h", "1d"})
    EXPECT_EQ(duration_text(parse_duration_ms(text).value_or(0)), text);
  EXPECT_EQ(duration_text(0), "0ms");
}

}  // namespace
}  // namespace tarry
