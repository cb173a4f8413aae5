// Windows and withdrawals under crashes, failovers, damage and a full disk.
#include "tarrymq/storage/job_log.h"

#include "fault/storage/cluster_world.h"

namespace tarry {
namespace {

constexpr uint32_t kHourWindowMs = 3'600'000;

std::set<uint32_t> remembered_ids(StorageWorld& w) {
  std::set<uint32_t> ids;
  Position from;
  for (int waits = 0; waits < 1000;) {
    Fetched fetched;
    const Fetch fetch = JobLog(w.log()).next_remembered(from, fetched);
    if (fetch == Fetch::none) return ids;
    if (fetch == Fetch::ok) {
      EXPECT_TRUE(ids.insert(std::stoul(std::string(as_text(fetched.record.header)))).second);
    } else {
      ++waits;
      w.pass_time(0);
    }
  }
  ADD_FAILURE() << "the walk does not end";
  return ids;
}

void let_ticks_pass(StorageWorld& w, int ticks = 5) {
  for (int i = 0; i < ticks; ++i) w.pass_time(200);
}

TEST(JobLogCrash, J14_AnIdIsKeptIfAndOnlyIfItsMessageWas) {
  const auto scenario = [](StorageWorld& w) {
    for (uint32_t id = 1; id <= 3; ++id) {
      w.append(id);
      if (id == 2 && !w.commit()) return;
      w.settle(w.deliver());
      if (id == 1 && !w.commit()) return;
    }
    w.append(4);
    w.promises[4].settle_asked = true;
    w.log().purge();
    w.append(5);
    if (w.commit()) let_ticks_pass(w);
  };
  const auto check = [](StorageWorld& w) {
    w.turn();
    const std::set<uint32_t> ids = remembered_ids(w);
    for (auto& [id, promise] : w.promises) {
      EXPECT_TRUE(!promise.durable || ids.contains(id)) << id;
      promise.durable = ids.contains(id);
    }
    w.check();
  };
  crash_everywhere("window", scenario, check, {.segment_bytes = 256, .window_ms = kHourWindowMs});
}

TEST(JobLogCrash, J10_AStoredEndOutlastsLaterEventsAndRewrites) {
  const auto scenario = [](StorageWorld& w) {
    w.store().impl().ack_slack_bytes = 256;
    w.append(1);
    w.append(2);
    const auto out = w.deliver();
    if (!out.there) return;
    JobLog(w.log()).store_end(out.position);
    w.promises[1].settle_asked = true;
    if (!w.commit()) return;
    for (int i = 0; i < 20; ++i) w.log().note_error(out.position, std::string(60, 'e'));
    w.log().note_delivery(out.position, 1, true);
    w.die(out);
    if (!w.commit()) return;
    let_ticks_pass(w);
    if (w.crashed()) return;
    EXPECT_LT(w.log().disk_bytes(), 600u);
    Fetched fetched;
    EXPECT_EQ(w.read(out.position, fetched), Fetch::ok);
    w.settle(out);
    w.commit();
  };
  crash_everywhere("stored end", scenario, [](StorageWorld& w) { w.check(); });
}

class JobLogFaults : public testing::TestWithParam<JournalSizes> {
 protected:
  void SetUp() override {
    (void)set_log_level("off");
    w_.journal = GetParam();
    w_.window_ms = kHourWindowMs;
    w_.segment_bytes = 16 << 10;
    ASSERT_TRUE(w_.start());
  }
  void crash(FaultyFileSystem::Survives how = FaultyFileSystem::Survives::nothing) {
    const auto left = fs_.clone();
    left->reboot(how, 1);
    w_.stop();
    left->copy_to(fs_);
    ASSERT_TRUE(w_.start());
  }
  void run_jobs(uint32_t count) {
    for (uint32_t id = 1; id <= count; ++id) {
      w_.append(id);
      w_.settle(w_.deliver());
      ASSERT_TRUE(w_.commit());
    }
    let_ticks_pass(w_);
  }
  /// Returns the path of the body file.
  std::string append_large(const std::string& id) {
    const auto file =
        std::static_pointer_cast<StoredBody>(w_.store().bodies().create(4, {.persistent = true}));
    EXPECT_EQ(file->write_now(as_bytes(std::string("1-ab"))), "");
    RecordParts parts;
    parts.published_ms = w_.clock().wall_now().ceil_ms();
    parts.persistent = true;
    parts.header = as_bytes(id);
    parts.body = Body(*file);
    EXPECT_TRUE(w_.log().append(parts));
    EXPECT_TRUE(w_.commit());
    return "/d" + file->reference().name();
  }

  FaultyFileSystem fs_;
  StorageWorld w_{fs_};
};
INSTANTIATE_TEST_SUITE_P(Journals, JobLogFaults, testing::Values(kNoJournal, kTinyJournal),
                         [](const auto& one) { return one.index == 0 ? "Files" : "Journal"; });

TEST_P(JobLogFaults, J14_WhatAStartFindsIsDurable) {
  w_.append(1);
  w_.turn();
  w_.turn(25);
  w_.round(false);
  crash(FaultyFileSystem::Survives::everything);
  ASSERT_EQ(w_.log().fresh_count(), 1u);
  crash();
  EXPECT_EQ(w_.log().fresh_count(), 1u);
}

TEST_P(JobLogFaults, J10_ABodyFileStaysUntilTheDeliveryEnds) {
  const std::string path = append_large("1");
  const auto out = w_.deliver();
  JobLog(w_.log()).store_end(out.position);
  let_ticks_pass(w_);
  EXPECT_TRUE(fs_.exists(path));
  w_.settle(out);
  let_ticks_pass(w_);
  EXPECT_FALSE(fs_.exists(path));
  crash();
  EXPECT_THAT(remembered_ids(w_), testing::ElementsAre(1));
  EXPECT_EQ(w_.log().damaged_count(), 0u);
}

TEST_P(JobLogFaults, J14_ARecordWithoutItsBodyFileLeavesNoId) {
  ASSERT_FALSE(fs_.unlink(append_large("1")));
  append_large("2");
  crash();
  EXPECT_THAT(remembered_ids(w_), testing::ElementsAre(2));
  w_.store().impl().ack_slack_bytes = 256;
  const auto out = w_.deliver();
  for (int i = 0; i < 20; ++i) w_.log().note_error(out.position, std::string(60, 'e'));
  let_ticks_pass(w_);
  EXPECT_LT(w_.log().disk_bytes(), 600u);
  w_.settle(out);
  ASSERT_TRUE(w_.commit());
  crash();
  w_.turn();
  EXPECT_THAT(remembered_ids(w_), testing::ElementsAre(2));
}

TEST_P(JobLogFaults, J14_DamageTakesOnlyItsOwnId) {
  w_.body_bytes = 3000;
  run_jobs(20);
  const auto paths = fs_.all_files();
  const auto path = std::ranges::find_if(paths, [](auto& one) { return one.ends_with(".seg"); });
  ASSERT_NE(path, paths.end());
  fs_.flip_byte(*path, 4000);
  fs_.set_cold(true);
  EXPECT_THAT(remembered_ids(w_),
              testing::AllOf(testing::SizeIs(19), testing::Not(testing::Contains(2))));
}

TEST_P(JobLogFaults, J14_ARecordThatIsTooLongForMemoryKeepsItsId) {
  w_.body_bytes = 300'000;
  run_jobs(2);
  w_.record_memory_bytes = 1000;
  crash();
  EXPECT_THAT(remembered_ids(w_), testing::ElementsAre(1, 2));
}

TEST_P(JobLogFaults, J20_OnlyALackOfSpaceEndsTheOldestWindows) {
  w_.body_bytes = 3000;
  run_jobs(50);
  Barrier& barrier = *w_.store().impl().barrier;
  barrier.set_definitions_failure("no luck");
  w_.round();
  barrier.each_second();
  let_ticks_pass(w_);
  EXPECT_EQ(remembered_ids(w_).size(), 50u);
  barrier.set_definitions_failure("");
  let_ticks_pass(w_, 15);
  fs_.set_free_bytes(w_.store().options().disk_free_min_bytes - 20'000);
  barrier.each_second();
  let_ticks_pass(w_);
  fs_.set_free_bytes(uint64_t{1} << 40);
  crash();
  const std::set<uint32_t> ids = remembered_ids(w_);
  ASSERT_EQ(ids.size(), 40u);
  EXPECT_EQ(*ids.begin(), 11u);
}

TEST_P(JobLogFaults, J20_AWindowThatWouldHardlyHelpOutlastsABriefAlarm) {
  w_.body_bytes = 3000;
  run_jobs(50);
  fs_.set_free_bytes(w_.store().options().disk_free_min_bytes - 10'000'000);
  w_.store().impl().barrier->each_second();
  let_ticks_pass(w_);
  EXPECT_EQ(remembered_ids(w_).size(), 50u);
  w_.pass_time(600'000);
  let_ticks_pass(w_);
  EXPECT_EQ(remembered_ids(w_).size(), 0u);
}

TEST_P(JobLogFaults, J14_FollowersKeepTheWindowAndEndIt) {
  ClusterWorld world(GetParam(), 1500, kHourWindowMs);
  world.follower(2).disconnect();
  world.wait_for_all_but(2);
  for (int i = 0; i < 60; ++i) {
    world.publish();
    world.leader().settle(world.leader().deliver());
  }
  world.publish();
  JobLog(world.leader().log()).store_end(world.leader().deliver().position);
  world.commit();
  let_ticks_pass(world.leader());
  world.rejoin(2);
  for (const size_t node : {2, 1}) {
    world.expect_equal_stores();
    world.fail_over_to(node);
    EXPECT_EQ(remembered_ids(world.leader()).size(), 61u);
    EXPECT_EQ(world.leader().log().fresh_count(), 0u);
  }
  world.run();
  world.leader().pass_time(kHourWindowMs);
  let_ticks_pass(world.leader());
  world.expect_equal_stores();
  EXPECT_THAT(world.paths(2, ".seg"), testing::IsEmpty());
}

}  // namespace
}  // namespace tarry
