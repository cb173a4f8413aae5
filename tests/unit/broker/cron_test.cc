#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <unistd.h>

#include <filesystem>
#include <fstream>
#include <random>
#include <set>

#include "tarrymq/broker/cron.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/zone_database.h"

namespace tarry {
namespace {

uint64_t utc_ms(const std::string& time) { return parse_instant_ms(time + "Z", 0).value(); }

void expect_turns(const char* line, const char* zone, const char* after,
                  std::initializer_list<const char*> turns) {
  const auto cron = Cron::parse(line, zone);
  ASSERT_TRUE(cron) << cron.error();
  uint64_t ms = utc_ms(after);
  for (const std::string turn : turns) {
    ms = cron->next_after(ms).value();
    EXPECT_EQ(instant_text(static_cast<int64_t>(ms)), turn + ":00Z") << line << " in " << zone;
  }
}

TEST(Cron, F33_SpellingsOfOneLineAreEqual) {
  for (const auto& [line, clean] : {std::pair{"\xef\xbb\xbf 00\t03  *\xc2\xa0* *\r\n", "0 3 * * *"},
                                    {"0 0 * Jan-MARCH,dec Tues", "0 0 * 1,2,3,12 2"},
                                    {"0 0 * * fri-sun", "0 0 * * 0,5,6"},
                                    {"0 0 * * 7", "@weekly"},
                                    {"@Annually\n", "@yearly"},
                                    {"@midnight", "@daily"},
                                    {"0 0 0 1 * ?", "@monthly"},
                                    {"*/60 * * * *", "@hourly"},
                                    {"0 5/20 1-7/3 ? * MON-FRI", "5,25,45 1,4,7 * * 1-5"}}) {
    const auto cron = Cron::parse(line, "");
    ASSERT_TRUE(cron) << cron.error();
    EXPECT_TRUE(*cron == *Cron::parse(clean, "utc")) << line;
  }
  EXPECT_EQ(Cron::parse("@daily", " america/new york\r\n")->zone_name(), "America/New_York");
}

TEST(Cron, F33_ARefusalNamesItsCause) {
  for (const auto& [line, cause] : {std::pair{"", "but has 0"},
                                    {"60 * * * *", "minute '60' must have values from 0 to 59"},
                                    {"1, * * * *", "minute '1,'"},
                                    {"*/0 * * * *", "step"},
                                    {"*/90 * * * *", "step from 1 to 60"},
                                    {"0 22-2 * * *", "backwards"},
                                    {"0 0 30 2 *", "never matches"},
                                    {"0 0 L-31 * *", "L-1 to L-30"},
                                    {"0 0 L-30 2 *", "never matches"},
                                    {"0 0 LW * *", "Quartz"},
                                    {"0 0 * * L", "one day before L"},
                                    {"0 0 * * MON#6", "#1 to #5"},
                                    {"0 0 * * MON-FRI#1", "one day"},
                                    {"0 0 0 ? * MON#1,6L", "1 is Sunday"},
                                    {"0 0 0 15W * ?", "Quartz"},
                                    {"0 0 0 ? * 6#3", "Quartz"},
                                    {"0 0 0 ? * 2-6", "1 is Sunday"},
                                    {"0 0 0 * * ? 2030", "year"},
                                    {"0 12 * * ? *", "year"},
                                    {"0 3 * * mon /bin/backup", "command"},
                                    {"0 3 * * * root backup", "command"},
                                    {"CRON_TZ=Asia/Tokyo 0 3 * * *", "time_zone"},
                                    {"@reboot", "@hourly"}})
    EXPECT_THAT(Cron::parse(line, "").error(), testing::HasSubstr(cause)) << line;
  EXPECT_THAT(Cron::parse("@daily", "tokyo").error(), testing::EndsWith("Asia/Tokyo"));
  EXPECT_THAT(Cron::parse("0 */24 8-14 3 */7", "Cuba").error(), testing::HasSubstr("skips"));
}

TEST(Cron, F33_AZoneIsNeverAPath) {
  for (const char* zone : {"/usr/share/zoneinfo/UTC", "Europe/../UTC", "Europe", "localtime",
                           "file:UTC", "libc:UTC", "right/UTC", "Fixed/UTC+01:00:00", "GMT+1"})
    EXPECT_THAT(Cron::parse("@daily", zone).error(), testing::HasSubstr("is unknown")) << zone;
}

TEST(Cron, F33_EitherDayMatchesUnlessOneBeginsWithAStar) {
  expect_turns("0 0 13 * fri", "", "2027-01-09T00:00", {"2027-01-13T00:00", "2027-01-15T00:00"});
  expect_turns("0 0 29 2 */7", "", "2061-01-01T00:00", {"2088-02-29T00:00", "2128-02-29T00:00"});
}

TEST(Cron, F33_LCountsFromTheEndOfTheMonth) {
  expect_turns("0 18 L * *", "", "2028-01-01T00:00", {"2028-01-31T18:00", "2028-02-29T18:00"});
  expect_turns("0 0 1,L-2 * *", "", "2031-02-01T00:00", {"2031-02-26T00:00", "2031-03-01T00:00"});
  for (const char* line : {"0 0 * * 5L", "0 0 0 ? * FRIL"})
    expect_turns(line, "", "2031-01-01T00:00", {"2031-01-31T00:00", "2031-02-28T00:00"});
}

TEST(Cron, F33_ANumberSignChoosesAWeek) {
  for (const char* line : {"0 13 * * 2#1", "0 0 13 ? * TUE#1"})
    expect_turns(line, "", "2031-01-01T00:00", {"2031-01-07T13:00", "2031-02-04T13:00"});
  expect_turns("0 0 * 2 7#5", "", "2061-01-01T00:00", {"2088-02-29T00:00", "2128-02-29T00:00"});
}

TEST(Cron, F35_SkippedTurnsBecomeOneAtTheEndOfTheHour) {
  expect_turns("0,30 2,3 * * *", "Europe/Berlin", "2024-03-31T00:00",
               {"2024-03-31T01:00", "2024-03-31T01:30", "2024-04-01T00:00"});
}

TEST(Cron, F35_ARepeatedHourCountsOnceUnlessThatLeavesAGap) {
  expect_turns("30 2 * * *", "Europe/Berlin", "2024-10-27T00:00",
               {"2024-10-27T00:30", "2024-10-28T01:30"});
  for (const char* line : {"30 * * * *", "30 0-6 * * *"})
    expect_turns(line, "Europe/Berlin", "2024-10-27T00:00",
                 {"2024-10-27T00:30", "2024-10-27T01:30", "2024-10-27T02:30"});
  expect_turns("*/30 2 * * *", "Europe/Berlin", "2024-10-27T00:30",
               {"2024-10-27T01:00", "2024-10-27T01:30", "2024-10-28T01:00"});
}

TEST(Cron, F35_ASkippedMidnightKeepsItsTurn) {
  expect_turns("@daily", "America/Santiago", "2024-09-07T12:00",
               {"2024-09-08T04:00", "2024-09-09T03:00"});
}

TEST(Cron, F35_LordHoweChangesByHalfAnHour) {
  expect_turns("15 2 * * *", "Australia/Lord_Howe", "2024-10-05T00:00",
               {"2024-10-05T15:30", "2024-10-06T15:15"});
  expect_turns("45 * * * *", "Australia/Lord_Howe", "2024-04-06T14:00",
               {"2024-04-06T14:45", "2024-04-06T15:15", "2024-04-06T16:15"});
}

TEST(Cron, F35_ApiaSkipsAWholeDay) {
  expect_turns("0 9,12 * * *", "Pacific/Apia", "2011-12-29T20:00",
               {"2011-12-29T22:00", "2011-12-30T10:00", "2011-12-30T19:00"});
}

TEST(Cron, F35_SummerTimeGoesOnAfter2037) {
  expect_turns("0 12 1 1,7 *", "Europe/Berlin", "2500-01-01T00:00",
               {"2500-01-01T11:00", "2500-07-01T10:00"});
}

TEST(Cron, F36_TheLatestTurnIsFoundAfterCenturiesOfSeconds) {
  const Cron cron = *Cron::parse("* * * * * *", "Europe/Berlin");
  const auto turns = cron.turns_in(0, utc_ms("2500-01-01T00:00") + 999, 10'001);
  EXPECT_EQ(turns.count, 10'001);
  EXPECT_EQ(turns.latest_ms, utc_ms("2500-01-01T00:00"));
  EXPECT_EQ(cron.turns_in(9000, 1000, 10).count, 0);
  EXPECT_FALSE(cron.next_after(UINT64_MAX));
}

/// A random line with its values. Its seconds are multiples of 30.
struct DrawnCron {
  explicit DrawnCron(std::mt19937& random) {
    for (const auto& [min, max] : {std::pair{0, 1}, {0, 59}, {0, 23}, {1, 31}, {1, 12}, {0, 6}}) {
      const int unit = values.empty() ? 30 : 1, step = 1 + static_cast<int>(random() % 2);
      const auto one_in = values.size() == 1 ? 1 + random() % 30 : 2;
      starred.push_back(random() % 2 == 0);
      values.emplace_back();
      std::string list;
      for (int value = min; value <= max; ++value) {
        if (starred.back() ? (value - min) % step != 0 : random() % one_in != 0 && value != max)
          continue;
        values.back().insert(value * unit);
        list += "," + std::to_string(value * unit);
      }
      line += (starred.back() ? "*/" + std::to_string(step * unit) : list.substr(1)) + " ";
    }
  }
  bool matches(absl::CivilSecond at) const {
    if (!values[0].contains(at.second()) || !values[1].contains(at.minute()) ||
        !values[2].contains(at.hour()) || !values[4].contains(at.month()))
      return false;
    const auto days = static_cast<int>(absl::CivilDay(at) - absl::CivilDay(1970, 1, 4));
    const bool day = values[3].contains(at.day()), weekday = values[5].contains(days % 7);
    return starred[3] || starred[5] ? day && weekday : day || weekday;
  }
  /// Finds the turns by watching the zone's clock.
  std::vector<uint64_t> watch(absl::TimeZone zone, int64_t from, int64_t to) const {
    std::vector<uint64_t> turns;
    absl::CivilSecond unseen = zone.At(absl::FromUnixSeconds(from)).cs;
    for (int64_t second = from; second <= to; second += 30) {
      const absl::CivilSecond now = zone.At(absl::FromUnixSeconds(second)).cs;
      const bool goes_on = values[2].contains(((unseen - 30).hour() + 1) % 24);
      if (starred[2] || (now < unseen && (starred[1] || goes_on))) unseen = now;
      bool due = false;
      for (; unseen <= now; unseen += 30) due = due || matches(unseen);
      if (due) turns.push_back(static_cast<uint64_t>(second) * 1000);
    }
    return turns;
  }

  std::string line;
  std::vector<std::set<int>> values;
  std::vector<bool> starred;
};

TEST(Cron, F35_RandomLinesAgreeWithWatchingTheClock) {
  constexpr std::array kZones{"Europe/Berlin",   "Australia/Lord_Howe", "Pacific/Apia",
                              "America/Havana",  "America/Santiago",    "Antarctica/Troll",
                              "Pacific/Chatham", "America/St_Johns"};
  std::mt19937 random(GTEST_FLAG_GET(random_seed));
  for (int round = 0; round < 400; ++round) {
    const NamedZone& zone = **ZoneDatabase::of_process().find(kZones.at(random() % kZones.size()));
    absl::TimeZone::CivilTransition change;
    const absl::CivilMonth month(2011, static_cast<int>(random() % (round % 2 == 0 ? 30 : 900)));
    ASSERT_TRUE(zone.rules.PrevTransition(zone.rules.At(month).pre, &change));
    const int64_t from = absl::ToUnixSeconds(zone.rules.At(change.to).trans) - 10'800;
    const DrawnCron drawn(random);
    SCOPED_TRACE(drawn.line + zone.name + " from " + std::to_string(from));
    const auto turns = drawn.watch(zone.rules, from, from + 36'000);
    const Cron cron = *Cron::parse(drawn.line, zone.name);
    for (size_t i = 1; i < turns.size(); ++i) ASSERT_EQ(cron.next_after(turns[i - 1]), turns[i]);
    for (int i = 0; i < 10; ++i) {
      const uint64_t from_ms = from * 1000 + random() % 18'000'000;
      const uint64_t to_ms = from_ms + random() % 18'000'000, cap = 1 + random() % 300;
      const auto begin = std::upper_bound(turns.begin(), turns.end(), from_ms);
      const auto end = std::upper_bound(begin, turns.end(), to_ms);
      const auto counted = cron.turns_in(from_ms, to_ms, cap);
      ASSERT_EQ(counted.count, std::min<uint64_t>(end - begin, cap));
      ASSERT_EQ(counted.latest_ms, begin == end ? 0 : *(end - 1));
    }
  }
}

TEST(ZoneDatabase, OnlyUtcAndTheListedZonesThatAreWholeAreKnown) {
  const std::string folder = testing::TempDir() + "zones-" + std::to_string(::getpid());
  const auto hours_east = [&](const char* name) {
    ZoneDatabase database(folder);
    const auto zone = database.find(name);
    return zone ? (*zone)->rules.At(absl::UnixEpoch()).offset / 3600 : -1;
  };
  EXPECT_EQ(hours_east("utc"), 0);
  EXPECT_THAT(ZoneDatabase(folder).find("Japan").error(), testing::HasSubstr("install tzdata"));
  std::filesystem::create_directories(folder);
  for (const char* name : {"/Japan", "/Unlisted"})
    std::filesystem::copy_file("/usr/share/zoneinfo/Asia/Dubai", folder + name);
  std::ofstream(folder + "/Poland") << "TZif";
  std::ofstream(folder + "/tzdata.zi") << "Z Japan 4 - X\nZ Poland 4 - X\nL Japan Atlantis\n";
  EXPECT_EQ(hours_east("japan"), 4);
  EXPECT_EQ(hours_east("Atlantis"), 4);
  EXPECT_EQ(hours_east("Poland"), -1);
  EXPECT_EQ(hours_east("Unlisted"), -1);
  std::filesystem::remove_all(folder);
}

}  // namespace
}  // namespace tarry
