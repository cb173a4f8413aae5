#include "tarrymq/broker/setting_values.h"

#include <gtest/gtest.h>

#include <random>

namespace tarry {
namespace {

TEST(FlowValues, F1_ARateHasACountAPeriodAndABurst) {
  EXPECT_EQ(parse_rate("10/s"), (Rate{10, 1000, 1}));
  EXPECT_EQ(parse_rate("300/15m"), (Rate{300, 900'000, 1}));
  EXPECT_EQ(parse_rate("1000/h burst 50"), (Rate{1000, 3'600'000, 50}));
  EXPECT_EQ(parse_rate(" 1 / ms  burst  2 "), (Rate{1, 1, 2}));
  EXPECT_EQ(parse_rate("1000000/4294967295ms burst 1000000"),
            (Rate{1'000'000, UINT32_MAX, 1'000'000}));
  for (const char* wrong : {"",
                            "/",
                            "1/1M",
                            "10/",
                            "/s",
                            "0/s",
                            "-1/s",
                            "1,5/s",
                            "1000001/s",
                            "1/0s",
                            "1/50d",
                            "1/5",
                            "1/week",
                            "1/s/s",
                            "1/s burst",
                            "1/s burst 0",
                            "1/s burst 1000001",
                            "1/ burst 2",
                            "1/s burst 2 burst 3",
                            "4294967297/s"})
    EXPECT_EQ(parse_rate(wrong), std::nullopt) << wrong;
}

TEST(FlowValues, F1_AnyTextIsRefusedOrIsARateWithinItsBoundsThatCanBeWrittenAgain) {
  constexpr std::string_view kPieces[] = {"1", "7",       "60", "0",    "1000000", "4294967295",
                                          "/", "ms",      "s",  "m",    "h",       "d",
                                          " ", " burst ", "-",  "\xff", {"\0", 1}};
  std::mt19937 random(1);
  size_t accepted = 0;
  for (int round = 0; round < 50'000; ++round) {
    // Each part of a valid rate is kept, left out, replaced or preceded by another piece.
    std::string text;
    for (const std::string_view part : {"30", "/", "15", "m", " burst ", "5"}) {
      const auto change = random() % 8;
      if (change < 2) text += kPieces[random() % std::size(kPieces)];
      if (change != 1 && change != 2) text += part;
    }
    const auto rate = parse_rate(text);
    if (!rate) continue;
    ++accepted;
    ASSERT_TRUE(rate->count >= 1 && rate->count <= 1'000'000 && rate->period_ms >= 1 &&
                rate->burst >= 1 && rate->burst <= 1'000'000)
        << text;
    ASSERT_EQ(parse_rate(rate_text(*rate)), rate) << text;
  }
  EXPECT_GT(accepted, 1000u);
}

}  // namespace
}  // namespace tarry
