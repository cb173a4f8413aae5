#include <gtest/gtest.h>

#include <random>

#include "tarrymq/monitor/history.h"
#include "tarrymq/monitor/week.h"

namespace tarry::monitor {
namespace {

constexpr uint64_t kWeekMinuteMs = 60'000, kWeekHourMs = 60 * kWeekMinuteMs;
constexpr uint64_t kFirstOfShop = 1'000'000;  // the id of a queue in another vhost

class StoredWeek : public ::testing::Test {
 protected:
  using Values = std::array<int64_t, Week::kFigures.size()>;

  StoredWeek() { restart(); }
  void restart(uint64_t bytes_max = 32 << 20) {
    book = std::make_unique<HistoryBook>();
    book->set_broker_time(steady(), WallTime{steady().plus_ms(kWeekHourMs).ns});
    Records found = disk;
    book->week.open(found, bytes_max, now_ms);
    for (auto& [id, values] : queues) std::fill(values.begin() + Week::kGauges, values.end(), 0);
    round(0);
  }
  SteadyTime steady() const { return {static_cast<int64_t>(now_ms - kWeekHourMs) * 1'000'000}; }
  int64_t& of(uint64_t queue, Figure figure) { return queues[queue].at(Week::column_of(figure)); }
  void round(uint64_t after_ms, bool erases = true) {
    static constexpr std::array<size_t, 12> kInOrder{0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11};
    now_ms += after_ms;
    book->begin_round(steady());
    for (const auto& [id, values] : queues)
      book->record(id, values, Keep::hour, kInOrder, id < kFirstOfShop ? "/" : "shop");
    book->end_round();
    Records changes;
    book->week.take_changes(changes);
    for (const auto& [name, value] : changes) {
      if (!value.empty()) disk[name] = value;
      if (value.empty() && erases) disk.erase(name);
    }
  }
  std::vector<int64_t> hourly(uint64_t queue, Figure figure, uint32_t hours) {
    const auto view = book->look(queue, queues[queue], steady());
    auto samples = view.samples(Week::column_of(figure), {hours * 3600, 3600});
    is_partial = view.add_week(figure, samples).is_partial;
    std::vector<int64_t> values(samples.size());
    std::ranges::transform(samples, values.begin(), &HistoryBook::Sample::value);
    return values;
  }
  size_t stored_bytes() const {
    size_t bytes = 0;
    for (const auto& [name, value] : disk) bytes += value.size();
    return bytes;
  }

  uint64_t now_ms = 500'000 * kWeekHourMs;
  std::map<uint64_t, Values> queues;
  Records disk;
  std::unique_ptr<HistoryBook> book;
  bool is_partial = false;
};

TEST_F(StoredWeek, EachHourIsExactAfterNineDaysWithCrashes) {
  std::seed_seq seed{1};
  std::mt19937 random(seed);
  std::vector<int64_t> died, ready;  // the newest first
  for (int hour = 0; hour < 9 * 24; ++hour) {
    died.insert(died.begin(), 0);
    ready.insert(ready.begin(), of(1, Figure::ready));
    for (int minute = 0; minute < 60; minute += 2) {
      const auto more = static_cast<int64_t>(random() % 3 == 0 ? random() % 1000 : 0);
      died.front() += more;
      of(1, Figure::dead_lettered) += more;
      if (more > 0) of(1, Figure::ready) = more;
      ready.front() = std::max(ready.front(), more);
      const bool crashes = random() % 100 == 0;
      round(2 * kWeekMinuteMs, !crashes);
      if (crashes) restart();
    }
  }
  restart();
  const auto counted = hourly(1, Figure::dead_lettered, 168);
  for (size_t hour = 0; hour < 168; ++hour)
    EXPECT_EQ(counted[hour] - counted[hour + 1], died[hour]) << hour;
  ready.insert(ready.begin(), of(1, Figure::ready));
  ready.resize(169);
  EXPECT_EQ(hourly(1, Figure::ready, 168), ready);
  EXPECT_LE(disk.size(), 360U);
  round(Week::kKeptMs + kWeekHourMs);
  EXPECT_EQ(stored_bytes(), 0U);
}

TEST_F(StoredWeek, IdleQueuesCostNothingEvenWithABacklog) {
  for (uint64_t id = 1; id <= 100'000; ++id) of(id, Figure::ready) = 5;
  restart();
  round(kWeekHourMs);
  EXPECT_EQ(stored_bytes(), 0U);
  EXPECT_EQ(hourly(7, Figure::ready, 2), (std::vector<int64_t>{5, 5, 5}));
}

TEST_F(StoredWeek, BeyondItsBoundItKeepsTheFailingAndTheBusiestAndSaysSo) {
  constexpr uint64_t kBytesMax = 128 << 10;
  restart(kBytesMax);
  for (int step = 0; step < 300; ++step) {
    for (uint64_t id = 1; id <= 200; ++id) of(id, Figure::published) += static_cast<int64_t>(id);
    ++of(1, Figure::rejected);
    round(10 * kWeekMinuteMs);
    ASSERT_LE(stored_bytes(), kBytesMax + 24 * disk.size());
  }
  restart(kBytesMax / 2);
  EXPECT_EQ(hourly(1, Figure::rejected, 60).front(), 300);
  EXPECT_EQ(hourly(200, Figure::published, 60).front(), 60'000);
  EXPECT_FALSE(is_partial);
  EXPECT_EQ(hourly(2, Figure::published, 60).front(), 0);
  EXPECT_TRUE(is_partial);
}

TEST_F(StoredWeek, AQuietQueueKeepsItsPastBesideAVhostOfFailingOnes) {
  restart(128 << 10);
  for (int step = 0; step < 200; ++step) {
    for (uint64_t id = 1; id <= 200; ++id) of(id, Figure::rejected) += 5;
    ++of(kFirstOfShop, Figure::published);
    round(5 * kWeekMinuteMs);
  }
  now_ms += 30 * kWeekHourMs;  // The start merges all slices.
  restart(64 << 10);
  EXPECT_EQ(hourly(kFirstOfShop, Figure::published, 60).front(), 200);
  EXPECT_FALSE(is_partial);
}

TEST_F(StoredWeek, TheStoredBytesStayTheSame) {
  of(7, Figure::acked) = 2;
  round(5000);
  std::string expected("\x01\x50\x5c\x18\xa3\x01\0\0\x88\x63\x5c\x18\xa3\x01\0\0", 16);
  expected.resize(96);
  expected[24] = 7;
  expected[59] = 0x40;
  EXPECT_EQ(disk, (Records{{"figures-1800000000001", expected}}));
  EXPECT_EQ(Week::key_of("a"), 0xaf63dc4c8601ec8cU);
}

}  // namespace
}  // namespace tarry::monitor
