#include <gtest/gtest.h>

#include <random>
#include <regex>

#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/value_range.h"

namespace tarry::value_range_test {
namespace {

using Type = ValueRange::Type;

std::optional<SettingValue> read(const ValueRange& range, std::string_view text) {
  const auto value = range.read(text);
  return value ? std::optional(*value) : std::nullopt;
}

TEST(ValueRange, NumbersTakeTheirUnitsAndStayInTheirRange) {
  for (const char* text : {"30000", " +30000", "3e4", "30000.0", "30s", "0.5m"})
    EXPECT_EQ(read({Type::duration}, text), SettingValue(30'000)) << text;
  EXPECT_EQ(read({Type::integer}, "99999999999999999999"), SettingValue(INT64_MAX));
  EXPECT_EQ(read({Type::percent, 0, 100}, "20 %"), SettingValue(20));
  for (const char* text : {"", "+", "%", "101%", "-1", "0.2", "20s", "nan", "inf", "1e999", "2 0"})
    EXPECT_EQ(read({Type::percent, 0, 100}, text), std::nullopt) << text;
  for (const char* text : {"0", "0s", "1.5", "20%", "-99999999999999999999"})
    EXPECT_EQ(read({Type::duration}, text), std::nullopt) << text;
}

TEST(ValueRange, AListOrARateIsStoredWithItsMeaningInOneForm) {
  const std::regex stored_list(" *[0-9]+(ms|s|m|h|d) *(, *[0-9]+(ms|s|m|h|d) *)*");
  const std::regex stored_rate(" *[0-9]+ */ *[0-9]*(ms|s|m|h|d) *( burst  *[0-9]+ *)?");
  constexpr const char* kPieces[] = {"1", "07", "1.5", "0", "+", "/", ",",   " ",  "ms",
                                     "s", "D",  "w",   "e", "h", "d", "min", "\t", " burst "};
  std::mt19937 random(1);
  const auto varied = [&](std::initializer_list<const char*> parts) {
    std::string text;
    for (const char* part : parts) {
      const auto change = random() % 8;
      if (change < 2) text += kPieces[random() % std::size(kPieces)];
      if (change != 1 && change != 2) text += part;
    }
    return text;
  };
  size_t respelled = 0;
  for (int round = 0; round < 5000; ++round) {
    const std::string list = varied({"30", "s", ",", "15", "m"});
    if (const auto value = read({Type::delays}, list)) {
      const auto& stored = std::get<std::string>(*value);
      ASSERT_TRUE(std::regex_match(stored, stored_list)) << list;
      ASSERT_EQ(*parse_delays(stored), *parse_delays(list)) << list;
      respelled += stored != list;
    }
    const std::string rate = varied({"30", "/", "15", "m", " burst ", "5"});
    if (const auto value = read({Type::rate}, rate)) {
      const auto& stored = std::get<std::string>(*value);
      ASSERT_TRUE(std::regex_match(stored, stored_rate)) << rate;
      ASSERT_TRUE(!parse_rate(rate) || parse_rate(stored) == parse_rate(rate)) << rate;
      respelled += stored != rate;
    }
  }
  EXPECT_GT(respelled, 200u);
}

}  // namespace
}  // namespace tarry::value_range_test
