#include "tarrymq/storage/job_log.h"

#include <random>
#include <set>

#include "support/faulty_file_system.h"
#include "unit/storage/log_fixture.h"

namespace tarry {
namespace {

class JobLogTest : public LogTest {
 public:
  ~JobLogTest() override { stop(); }

 protected:
  static constexpr uint32_t kDayMs = 86'400'000;

  FileSystem& files() override { return disk_; }

  Position publish(size_t bytes = 1000, const Origin* origin = nullptr) {
    RecordParts parts;
    parts.published_ms = clock_.wall_now().ceil_ms();
    parts.origin = origin;
    return append(std::string(bytes, 'x'), parts);
  }
  void withdraw(const Position& position) {
    EXPECT_TRUE(log_->take_fresh(position, 1000));
    settle(position);
  }
  void pass(int64_t ms, int times = 1) {
    for (int i = 0; i < times; ++i) {
      clock_.advance_ms(ms);
      settle_down();
    }
  }
  void set_window(uint32_t ms) { JobLog(*log_).set_window(window_ms_ = ms); }
  std::set<Position> remembered(bool with_offsets = true) {
    std::set<Position> found;
    Position from;
    for (int waits = 0; waits < 10'000;) {
      if (!with_offsets) from.offset = 0;
      const Fetch fetch = JobLog(*log_).next_remembered(from, last_);
      if (fetch == Fetch::none) return found;
      if (fetch == Fetch::ok) {
        EXPECT_TRUE(found.insert(last_.position).second);
      } else {
        ++waits;
        settle_down();
      }
    }
    ADD_FAILURE() << "the walk does not end";
    return found;
  }
  /// Parks 100 records with long texts, so that their ack log is worth a rewrite once they are
  /// gone.
  std::vector<Position> park_many() {
    std::vector<Position> parked;
    RecordParts parts;
    parts.ttl_ms = 90'000;
    for (int i = 0; i < 100; ++i) append(std::string(1000, 'x'), parts);
    reopen();  // The events do not describe records that have left the memory.
    const std::string error(1000, 'e');
    for (uint32_t i = 0; i < 100; ++i) {
      log_->park(
          parked.emplace_back(deliver()),
          {.due_ms = 5000 + i, .rejected_ms = i % 2, .error = error, .entry_body_bytes = 1000});
    }
    commit();
    return parked;
  }
  void expect_batch_outlives(const std::vector<Position>& parked) {
    for (size_t i = 1; i < parked.size(); ++i) settle(parked[i]);
    pass(200, 40);
    EXPECT_LT(log_->disk_bytes(), 120'000u);
    settle(parked[0]);
    uint32_t next = 0;
    for (int half = 0; half < 2; ++half) {
      pass(200, 40);
      log_->read_parked(parked[0].segment, 50, [&](const ParkedRead& read) {
        for (const RecoveredPark& park : read.records) {
          EXPECT_EQ(park.ends_ms(UINT64_MAX), 5000 + next);
          EXPECT_EQ(park.rejected_ms, next++ % 2);
          EXPECT_EQ(park.body_bytes, 1000u);
        }
      });
    }
    pass(200, 5);
    EXPECT_EQ(next, 100u);
    EXPECT_EQ(log_->damaged_count(), 0u);
    EXPECT_EQ(log_->segment_count(), 0u);
  }

  FaultyFileSystem disk_;
};

TEST_F(JobLogTest, J14_RefusedAndTransientRecordsStartNoWindow) {
  window_ms_ = kDayMs;
  open();
  const Origin nowhere{}, source{QueueId{3}};
  withdraw(publish(1000, &nowhere));
  const std::set<Position> expected{publish(), publish(1000, &source)};
  persistent_ = false;
  publish();
  EXPECT_EQ(remembered().size(), 3u);
  log_->purge();
  reopen();
  EXPECT_EQ(remembered(), expected);
}

TEST_F(JobLogTest, J14_AWindowMayChangeAtAnyTime) {
  segment_bytes_ = 64 << 10;
  options_.tail_memory_bytes = 256 << 10;
  open();
  std::mt19937 random(1);
  std::set<Position> live, kept;
  const auto end = [&](Position position) {
    live.erase(position);
    if (window_ms_ > 0) kept.insert(position);
  };
  for (int step = 0; step < 1000 && !HasFailure(); ++step) {
    const uint32_t choice = random() % 32, count = random() % 40;
    if (choice < 12) {
      for (uint32_t i = 0; i < count; ++i) {
        const Position position = *live.insert(publish()).first;
        if (choice < 3) continue;
        withdraw(position);
        end(position);
      }
    } else if (choice < 17) {
      for (uint32_t i = 0; i < count && log_->fresh_count() > 0; ++i) {
        const Position position = deliver();
        if (random() % 50 == 0) continue;
        settle(position);
        end(position);
      }
    } else if (choice < 22) {
      turn();
    } else if (choice < 26) {
      pass(200, choice == 25 ? 30 : 1);
    } else if (choice < 29) {
      set_window(window_ms_ > 0 ? 0 : kDayMs);
      kept.clear();
    } else if (choice < 31) {
      const std::set<Position> found = remembered(choice == 30);
      EXPECT_TRUE(std::ranges::includes(found, live)) << step;
      EXPECT_TRUE(std::ranges::includes(found, kept)) << step;
    } else {
      commit();
      kill_and_reopen();
      EXPECT_EQ(log_->fresh_count(), live.size()) << step;
    }
    EXPECT_EQ(log_->damaged_count(), 0u) << step;
  }
}

TEST_F(JobLogTest, J20_AnIdleLogGivesItsSpaceBack) {
  open();
  for (const uint32_t later_ms : {kDayMs, 60'000u, 0u}) {
    set_window(kDayMs);
    publish();
    const Position stays = deliver();
    for (int i = 0; i < 500; ++i) {
      publish();
      settle(deliver());
      if (i % 50 == 0) commit();
    }
    pass(200, 50);
    EXPECT_EQ(remembered().size(), 501u);
    set_window(later_ms);
    pass(200, 5);
    pass(later_ms);
    pass(200, 50);
    EXPECT_LT(log_->disk_bytes(), 70'000u);
    settle(stays);
    pass(200, 5);
    EXPECT_EQ(log_->segment_count(), 0u);
  }
}

TEST_F(JobLogTest, J20_ATrickleMakesFewSegments) {
  window_ms_ = 600'000;
  open();
  for (int i = 0; i < 600; ++i) {
    publish(10);
    settle(deliver());
    pass(1000, 3);
    ASSERT_LE(log_->segment_count(), 18u);
  }
  EXPECT_NEAR(static_cast<double>(remembered().size()), 207, 8);
}

TEST_F(JobLogTest, J20_WithdrawalsAheadOfTheCursorLeaveNothing) {
  segment_bytes_ = 256 << 10;
  start();
  for (const bool durable : {true, false}) {
    log_ = open_log(durable ? "0" : "1", durable);
    const Position first = publish();
    Position last = publish();
    for (int i = 0; i < 10'000; ++i) {
      withdraw(std::exchange(last, publish()));
      if (i % 200 == 0) pass(200);
    }
    EXPECT_LT(log_->memory_bytes(), 4u << 20);
    EXPECT_LT(log_->disk_bytes(), 2u << 20);
    EXPECT_EQ(deliver(), first);
    EXPECT_EQ(deliver(), last);
    EXPECT_EQ(log_->damaged_count(), 0u);
  }
}

TEST_F(JobLogTest, J10_ColdEntriesOutliveTheirRecords) {
  open();
  const std::vector<Position> parked = park_many();
  for (const Position& one : parked)
    ASSERT_TRUE(log_->keep_parked(one.segment, {&one.ordinal, 1}, 6000));
  expect_batch_outlives(parked);
}

TEST_F(JobLogTest, J10_ARecoveredBatchOutlivesItsRecords) {
  options_.parked_listed_max = 0;
  open();
  const std::vector<Position> parked = park_many();
  stop();
  start();
  MessageLog::Options options;
  options.directory = store_->queue_directory(QueueId{7}) + "/0";
  options.queue_id = 7;
  options.in_batch = [](const RecoveredPark&) {};
  log_ = *MessageLog::open(*store_shard_, options);
  expect_batch_outlives(parked);
}

TEST_F(JobLogTest, J10_AGoneRecordDoesNotGoCold) {
  open();
  const Position gone = park_many().back();
  settle(gone);
  EXPECT_FALSE(log_->keep_parked(gone.segment, {&gone.ordinal, 1}, 6000));
}

}  // namespace
}  // namespace tarry
