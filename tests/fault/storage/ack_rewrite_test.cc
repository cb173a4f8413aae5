// The compaction of ack logs: what it keeps, and what crashes, errors and followers make of it.
#include <random>
#include <sstream>

#include "fault/storage/cluster_world.h"
#include "tarrymq/storage/failure_log.h"

namespace tarry {
namespace {

using Out = StorageWorld::Out;

uint64_t ack_bytes_in(const FaultyFileSystem& fs) {
  uint64_t bytes = 0;
  for (const std::string& path : fs.all_files()) {
    if (path.ends_with(".ack") || path.starts_with("/d/spare/acks")) bytes += fs.size_of(path);
  }
  return bytes;
}

/// Leaves one record of each state, and one that has failed `failures` times.
Out fail_often(StorageWorld& world, uint32_t failures) {
  world.store().impl().ack_slack_bytes = 256;
  for (uint32_t id = 1; id <= 5; ++id) world.append(id);
  if (!world.commit()) return {};
  const Out failing = world.deliver();
  world.settle(world.deliver());
  world.die(world.deliver());
  world.requeue(world.deliver(), 3);
  for (uint32_t n = 1; n <= failures; ++n) world.park(failing, 5000 + n, n);
  return world.commit() ? failing : Out{};
}

/// Fails again at each step of a rewrite, so that events arrive before, during and after it.
void fail_during_rewrites(StorageWorld& world, const Out& failing, uint32_t counter) {
  for (int step = 0; step < 4 && failing.there && !world.crashed(); ++step) {
    world.pass_time(200);
    world.park(failing, 9000 + step, ++counter);
    if (!world.commit()) return;
  }
}

TEST(AckRewrite, ACrashAtAnyCallKeepsEveryState) {
  const auto scenario = [](StorageWorld& world) {
    fail_during_rewrites(world, fail_often(world, 40), 40);
    if (!world.crashed()) {
      EXPECT_LT(world.log().disk_bytes(), 1500u);
    }
  };
  const auto check = [](StorageWorld& world) { world.check(); };
  crash_everywhere("ack rewrite", scenario, check);
  crash_everywhere("ack rewrite at os", scenario, check,
                   {.durability = Durability::os, .kills_only = true});
}

class AckRewrites : public ::testing::TestWithParam<JournalSizes> {};
INSTANTIATE_TEST_SUITE_P(Journals, AckRewrites, ::testing::Values(kNoJournal, kTinyJournal),
                         [](const auto& one) { return one.index == 0 ? "Files" : "Journal"; });

TEST_P(AckRewrites, AnErrorAtAnyCallOnlyDelaysIt) {
  (void)set_log_level("off");
  for (int failing_call = 1, calls = 1; calls >= failing_call && !HasFailure(); ++failing_call) {
    SCOPED_TRACE(failing_call);
    FaultyFileSystem fs;
    StorageWorld world(fs);
    world.journal = GetParam();
    ASSERT_TRUE(world.start());
    const Out failing = fail_often(world, 40);
    calls = 0;
    fs.set_fault([&](const std::string&, const std::string&) {
      return ++calls == failing_call ? make_error_code(boost::system::errc::io_error) : FileError{};
    });
    fail_during_rewrites(world, failing, 40);
    fs.set_fault({});
    for (const auto way : FaultyFileSystem::kAllWays) {
      const auto disk = fs.clone();
      disk->reboot(way, static_cast<uint32_t>(failing_call));
      StorageWorld restarted(*disk);
      restarted.journal = GetParam();
      restarted.promises = world.promises;
      ASSERT_TRUE(restarted.start());
      restarted.check();
    }
    for (int tick = 0; tick < 40; ++tick) world.pass_time(200);
    EXPECT_LT(ack_bytes_in(fs), 1000u);
  }
}

std::string attempts_in(StorageWorld& world, const Out& out) {
  std::string attempts;
  const auto read = [&] {
    return FailureLog(world.log())
        .segment_of(out.position)
        ->attempts(out.position.ordinal, attempts);
  };
  for (int i = 0; i < 20 && read() == Fetch::pending; ++i) {
    world.store().impl().store_thread.run_queued();
    world.turn(0);
  }
  return attempts;
}

/// Describes all that a start has found in the first log.
std::string describe_recovered(StorageWorld& world, const std::vector<Out>& all) {
  std::ostringstream text;
  for (const Out& out : all) {
    Fetched fetched;
    MessageLog& log = world.log();
    if (!log.live(out.position) || world.read(out.position, fetched) != Fetch::ok) continue;
    text << out.id << ' ' << fetched.counter << fetched.redelivered
         << log.counter_was_shown(out.position) << log.was_admitted(out.position) << ' '
         << FailureLog(log).failures(out.position, fetched.counter) << log.park_error(out.position)
         << attempts_in(world, out) << '\n';
  }
  const StorageWorld::Found found = world.look();
  for (const auto& [id, park] : found.parked)
    text << id << " waits " << park.due_ms << ' ' << park.counter << '\n';
  for (const uint32_t id : found.dying) text << id << " is dying\n";
  return text.str();
}

std::string play_failures(uint32_t seed, const JournalSizes& journal, uint64_t slack_bytes,
                          uint64_t& ack_bytes) {
  FaultyFileSystem fs;
  StorageWorld world(fs);
  world.journal = journal;
  EXPECT_TRUE(world.start());
  world.store().impl().ack_slack_bytes = slack_bytes;
  std::mt19937 random(seed);
  std::vector<Out> all;
  for (uint32_t id = 0; id < 30; ++id) world.append(id);
  EXPECT_TRUE(world.commit());
  for (uint32_t id = 0; id < 30; ++id) all.push_back(world.deliver());
  std::map<uint32_t, std::string> texts, attempts;
  for (uint32_t step = 1; step < 3000; ++step) {
    const Out& out = all[random() % all.size()];
    const std::string text(random() % 3 == 0 ? 0 : random() % 300, 'a' + step % 26);
    MessageLog& log = world.log();
    const auto action = random() % 200;
    const bool is_dying = world.promises[out.id].dying_asked;
    if (!log.live(out.position)) continue;
    if (action == 0) {
      world.settle(out);
    } else if (action == 1) {
      world.die(out);
      texts[out.id] = "fatal";
    } else if (action < 60 && !is_dying) {
      ParkEvent event;
      event.due_ms = event.counter = step;
      event.error = text;
      log.park(out.position, event);
      if (!text.empty()) texts[out.id] = text;
    } else if (action < 68 && !text.empty()) {
      FailureLog(log).segment_of(out.position)->set_attempts(out.position.ordinal, text);
      attempts[out.id] = text;
    } else if (action < 80 && !is_dying) {
      log.note_error(out.position, text);
      if (!text.empty()) texts[out.id] = text;
    } else if (action < 90) {
      if (step % 2 == 0) FailureLog(log).set_failures({out.position, 1}, step % 7, step);
      world.requeue(out, step);
    } else if (action < 100) {
      log.note_delivery(out.position, step, false);
    } else if (action < 105) {
      log.note_no_delivery({out.position, 1}, step % 2);
    } else if (action < 110) {
      log.note_admitted(out.position);
    } else if (action < 130) {
      world.turn(100);
    } else if (action < 145) {
      world.round(step % 2 == 0);
    } else if (action < 160) {
      world.store().impl().store_thread.run_queued();
    } else {
      Fetched fetched;
      fs.set_cold(step % 2 == 0);
      if (action < 170) (void)log.read(out.position, fetched);  // It may still be under way later.
      if (action >= 180) {
        EXPECT_EQ(world.read(out.position, fetched), Fetch::ok);
      }
      EXPECT_EQ(log.park_error(out.position), texts[out.id]) << "at step " << step;
      if (action >= 190) {
        EXPECT_EQ(attempts_in(world, out), attempts[out.id]) << "at step " << step;
      }
    }
  }
  EXPECT_TRUE(world.commit());
  ack_bytes += world.log().disk_bytes();
  world.stop();
  EXPECT_TRUE(world.start());
  return describe_recovered(world, all);
}

TEST_P(AckRewrites, AStartFindsTheSameAsWithoutThem) {
  uint64_t with = 0, without = 0;
  for (uint32_t seed = 1; seed <= 30 && !HasFailure(); ++seed) {
    EXPECT_EQ(play_failures(seed, GetParam(), 256, with),
              play_failures(seed, GetParam(), uint64_t{1} << 40, without))
        << "seed " << seed;
  }
  EXPECT_LT(with * 4, without);
}

TEST_P(AckRewrites, AReadOfWaitingRecordsSurvivesOne) {
  FaultyFileSystem fs;
  StorageWorld world(fs);
  world.journal = GetParam();
  ASSERT_TRUE(world.start());
  const Out failing = fail_often(world, 40);
  ASSERT_TRUE(world.log().keep_parked(failing.position.segment, {&failing.position.ordinal, 1}, 1));
  world.pass_time(200);  // The new log is written, and waits for the barrier.
  std::optional<ParkedRead> read;
  world.log().read_parked(failing.position.segment, 1, [&](ParkedRead r) { read = std::move(r); });
  const uint64_t before = world.log().disk_bytes();
  world.round();
  for (int i = 0; i < 3; ++i) world.pass_time(0);
  EXPECT_LT(world.log().disk_bytes(), before);
  ASSERT_TRUE(read && read->records.size() == 1);
  EXPECT_EQ(read->records[0].due_ms, 5040u);
}

TEST_P(AckRewrites, AFollowerKeepsItsPromisesThroughout) {
  ClusterWorld world(GetParam());
  const Out failing = fail_often(world.leader(), 40);
  world.expect_promises_kept_throughout(1, [&] {
    for (int tick = 0; tick < 3; ++tick) world.leader().pass_time(200);
    world.run();
  });
  fail_during_rewrites(world.leader(), failing, 40);
  world.expect_equal_stores();
  for (const FaultyFileSystem& node : world.files) EXPECT_LT(ack_bytes_in(node), 1000u);
}

TEST_P(AckRewrites, AFollowerThatWasAwayReplacesItsLogAtOnce) {
  ClusterWorld world(GetParam());
  (void)fail_often(world.leader(), 40);
  world.leader().pass_time(200);
  world.follower(1).exchange(0);  // It has a part of the new log.
  world.follower(1).disconnect();
  const Out last = world.leader().deliver();
  world.wait_for_all_but(1);
  for (uint32_t n = 1; n <= 60; ++n) world.leader().log().note_error(last.position, "text");
  for (int tick = 0; tick < 8; ++tick) {
    world.leader().pass_time(200);
    world.run();
  }
  world.expect_promises_kept_throughout(1, [&] {
    world.rejoin(1);
    world.run();
  });
  world.expect_equal_stores();
  for (const FaultyFileSystem& node : world.files) EXPECT_LT(ack_bytes_in(node), 1000u);
  world.fail_over_to(1);
  world.leader().check();
}

}  // namespace
}  // namespace tarry
