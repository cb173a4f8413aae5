#include "tarrymq/runtime/duration.h"

#include <gtest/gtest.h>

#include <cstdio>
#include <random>
#include <regex>

namespace tarry {
namespace {

constexpr uint64_t kHour = 3'600'000, kDay = 24 * kHour;
constexpr uint64_t kNoon = 1'769'860'800'000;  // 2026-01-31T12:00:00Z

/// Returns the text with a few characters removed, replaced or added.
std::string mutated(std::string text, std::mt19937_64& random) {
  constexpr std::string_view kCharacters{"0123456789.-+: /eTZmshdMDY\xff\0", 28};
  for (auto changes = random() % 3; changes > 0; --changes) {
    const size_t at = random() % (text.size() + 1);
    text.replace(at, random() % 2, random() % 2, kCharacters[random() % kCharacters.size()]);
  }
  return text;
}

TEST(Duration, F1_IsNumbersWithFallingUnits) {
  const std::pair<const char*, uint64_t> cases[] = {
      {"1ms", 1},         {" 10s ", 10'000}, {"15m", 900'000},       {"2h", 2 * kHour},
      {"49d", 49 * kDay}, {"7D", 7 * kDay},  {"1.5s", 1500},         {"1h30m", 90 * 60'000},
      {"1 s", 1000},      {"1min", 60'000},  {"2 min 5 s", 125'000}, {"4294967295ms", UINT32_MAX}};
  for (const auto& [text, ms] : cases) EXPECT_EQ(parse_duration_ms(text), ms) << text;
  for (const char* text :
       {"",     " ",    "5",    "s",      "0s",   "0.1ms",        "-1s",
        "+1s",  "1S",   "1,5s", "1.2.3s", "1h30", "30s1m",        "1s1s",
        "1 2s", "1e3s", "infs", "1M",     "50d",  "4294967296ms", "18446744073709551617ms"}) {
    EXPECT_EQ(parse_duration_ms(text), std::nullopt) << text;
  }
}

TEST(Duration, TheCallerGivesTheBoundsAndTheMeaningOfABareNumber) {
  EXPECT_EQ(parse_duration_ms("30", {.bare_unit_ms = 1}), 30u);
  EXPECT_EQ(parse_duration_ms("1.5", {.bare_unit_ms = 1}), std::nullopt);
  EXPECT_EQ(parse_duration_ms("1.5", {.bare_unit_ms = 1000}), 1500u);
  EXPECT_EQ(parse_duration_ms("1m30", {.bare_unit_ms = 1000}), std::nullopt);
  EXPECT_EQ(parse_duration_ms("0s", {.min_ms = 0}), 0u);
  EXPECT_EQ(parse_duration_ms("9223372036854775807", {1, 0, INT64_MAX}), uint64_t{INT64_MAX});
  EXPECT_EQ(parse_duration_ms("90d", kAgeRule), 90 * kDay);
  EXPECT_EQ(parse_duration_ms("1Y", kAgeRule), 365 * kDay);
  EXPECT_EQ(parse_duration_ms("5M", kAgeRule), std::nullopt);
  EXPECT_EQ(parse_duration_ms("5M", kStreamAgeRule), 150 * kDay);
  EXPECT_EQ(parse_duration_ms("5m", kStreamAgeRule), 300'000u);
}

TEST(Duration, HasOnePrintedFormAndAStoredOne) {
  for (const char* text : {"0s", "1ms", "1.5s", "1m30s", "2m", "1d1h", "1d", "1m0.25s", "10s"})
    EXPECT_EQ(duration_text(parse_duration_ms(text, {.min_ms = 0}).value_or(7)), text);
  for (const char* text : {"1ms", "1500ms", "90s", "2m", "25h", "1d"})
    EXPECT_EQ(stored_duration_text(parse_duration_ms(text).value_or(0)), text);
  EXPECT_EQ(rough_duration_text(1599), "1.5s");
  EXPECT_EQ(rough_duration_text(4 * kDay + 2 * kHour + 61'001), "4d2h");
}

TEST(Duration, WhatIsWrittenIsReadBackAndAnyTextStaysInBounds) {
  const std::regex older_form("[0-9]+(ms|s|m|h|d)");
  std::mt19937_64 random(1);
  for (int round = 0; round < 5000; ++round) {
    const uint64_t ms = 1 + (random() >> random() % 64) % kAgeMsMax;
    ASSERT_EQ(parse_duration_ms(duration_text(ms), kAgeRule), ms);
    ASSERT_EQ(parse_duration_ms(stored_duration_text(ms), kAgeRule), ms);
    ASSERT_TRUE(std::regex_match(stored_duration_text(ms), older_form));
    const uint64_t rough = parse_duration_ms(rough_duration_text(ms), kAgeRule).value_or(0);
    ASSERT_TRUE(rough <= ms && rough >= ms - ms / 10) << ms;
    const std::string text = mutated(duration_text(ms), random);
    const uint64_t read = parse_duration_ms(text, {1000, 500, kDay}).value_or(500);
    ASSERT_TRUE(read >= 500 && read <= kDay) << text;
  }
}

TEST(Instant, IsATimeWithItsZoneADurationOrMilliseconds) {
  const uint64_t now = kNoon + 5 * kHour;
  for (const char* text :
       {"2026-01-31T12:00:00Z", "2026-01-31T12:00Z", "2026-01-31T13:00:00+01:00",
        "2026-1-31T12:0:0Z", "2026-01-31T13:00:00 01:00", "2026-01-31T06:30-0530",
        "2026-01-31 12:00:00.000Z", "2026-01-31 12:00:00 UTC", "2026-01-31t12:00:00z",
        "2026-02-01T00:00+12", "5h", "5h ago", " 4h60m ", "1769860800000"}) {
    EXPECT_EQ(parse_instant_ms(text, now), kNoon) << text;
  }
  EXPECT_EQ(parse_instant_ms("now", now), now);
  EXPECT_EQ(parse_instant_ms("in 1h", now), now + kHour);
  EXPECT_EQ(parse_instant_ms("1h", now, Towards::future), now + kHour);
  EXPECT_EQ(parse_instant_ms("5h ago", now, Towards::future), kNoon);
  EXPECT_EQ(parse_instant_ms("1960-01-01T00:00Z", now), 0u);
  EXPECT_EQ(parse_instant_ms("100Y", now), 0u);
  for (const char* text : {"", "2026-02-30T12:00:00Z", "2026-02-29T12:00Z", "2026-13-01T12:00Z",
                           "2026-01-31T25:00Z", "2026-01-31T12:00", "2026-01-31",
                           "2026-01-31 01:00", "26-01-31T12:00Z", "2026-01-31T12:00Zx", "12:00",
                           "1769860800", "-5", "5M", "in 5h ago", "9223372036854775808"}) {
    EXPECT_EQ(parse_instant_ms(text, now), std::nullopt) << text;
  }
}

TEST(Instant, IsTheSameInEveryZoneAndAnyTextStaysInBounds) {
  std::mt19937_64 random(2);
  for (int round = 0; round < 5000; ++round) {
    const uint64_t ms = kDay + random() % (200 * 365 * kDay / 1000) * 1000;
    ASSERT_EQ(parse_instant_ms(instant_text(static_cast<int64_t>(ms)), kNoon), ms);
    const int minutes = static_cast<int>(random() % 1440) - 720;
    char zone[16];
    std::snprintf(zone, sizeof zone, "%c%02d:%02d", minutes < 0 ? '-' : "+ "[random() % 2],
                  std::abs(minutes) / 60, std::abs(minutes) % 60);
    const std::string local =
        instant_text(static_cast<int64_t>(ms) + int64_t{minutes} * 60'000).substr(0, 19) + zone;
    ASSERT_EQ(parse_instant_ms(local, kNoon), ms) << local;
    const std::string text = mutated(local, random);
    ASSERT_LE(parse_instant_ms(text, kNoon).value_or(0), uint64_t{INT64_MAX}) << text;
  }
}

TEST(Rate, TakesABareNumberAFractionAndAnyDuration) {
  EXPECT_EQ(parse_rate("10"), (Rate{10, 1000, 1}));
  EXPECT_EQ(parse_rate("1.5/s"), (Rate{3, 2000, 1}));
  EXPECT_EQ(parse_rate("100/min"), (Rate{100, 60'000, 1}));
  EXPECT_EQ(rate_text(parse_rate("5/1h30m burst 2").value_or(Rate())), "5/90m burst 2");
  EXPECT_EQ(parse_pace("100/s"), 100.0);
  EXPECT_EQ(parse_pace("30/m"), 0.5);
  EXPECT_EQ(parse_pace("1e3"), 1000.0);
  EXPECT_EQ(parse_pace("0"), 0.0);
  for (const char* text : {"", "-1", "nan", "inf/s", "10/", "10/5", "10/M", "10/s burst 2"})
    EXPECT_EQ(parse_pace(text), std::nullopt) << text;
}

TEST(Rate, IsStoredInTheOlderFormAndAgreesWithItsPace) {
  const std::regex older_form("[0-9]+/[0-9]*(ms|s|m|h|d)");
  std::mt19937_64 random(3);
  size_t accepted = 0;
  for (int round = 0; round < 5000; ++round) {
    const std::string text = mutated(
        std::to_string(random() % 2000) + "/" + duration_text(1 + random() % kHour), random);
    const auto rate = parse_rate(text);
    if (!rate) continue;
    ++accepted;
    ASSERT_EQ(parse_rate(rate_text(*rate)), rate) << text;
    ASSERT_TRUE(std::regex_match(rate_text(*rate), older_form)) << text;
    const double pace = rate->count * 1000.0 / rate->period_ms;
    ASSERT_NEAR(parse_pace(text).value_or(0), pace, pace / 1000) << text;
  }
  EXPECT_GT(accepted, 1000u);
}

}  // namespace
}  // namespace tarry
