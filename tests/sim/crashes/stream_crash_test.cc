// The disk crashes at each of its calls while streams take publishes, begin and drop segments, feed
// queues and replay. Nothing confirmed or read is lost, no offset names two messages, and each
// queue gets each message once.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <algorithm>
#include <cstdio>
#include <map>
#include <set>

#include "sim/sim_machine.h"
#include "storage/offline/store_digest.h"
#include "support/manual_clock.h"
#include "support/test_follower.h"
#include "tarrymq/broker/management/policies.h"
#include "tarrymq/broker/management/retries.h"
#include "tarrymq/broker/management/streams.h"
#include "tarrymq/runtime/log.h"

namespace tarry::sim {
namespace {

using Bodies = std::vector<std::string>;
using BodiesByOffset = std::map<uint64_t, std::string>;
using Survives = FaultyFileSystem::Survives;

constexpr size_t kStoredBefore = 3, kKeptByShort = 3;

/// What clients have been told. It must outlive the machine, which may answer until it ends.
struct StreamPromises {
  std::map<std::string, std::set<std::string>> confirmed;  // by stream
  std::map<std::string, BodiesByOffset> seen;
  bool replay_started = false;
};

FieldTable stream_arguments() {
  FieldTable arguments;
  arguments.set("x-queue-type", FieldValue::text("stream"));
  arguments.set("x-stream-max-segment-size-bytes", FieldValue::int64(200));
  return arguments;
}

/// `s` keeps everything and `short` only its end. `s` feeds `copies`, and `work`, whose messages
/// die into `archive` at their second rejection.
void declare_streams(Machine& machine) {
  FieldTable limited = stream_arguments(), fed;
  limited.set("x-max-length", FieldValue::int64(kKeptByShort));
  machine.declare("s", stream_arguments());
  machine.declare("short", limited);
  machine.declare("archive", stream_arguments());
  machine.declare("replayed");
  fed.set("x-stream-source", FieldValue::text("s"));
  machine.declare("copies", fed);
  fed.set("x-max-length", FieldValue::int64(2));
  fed.set("x-delayed-retry-min", FieldValue::int64(100));
  fed.set("x-delivery-limit", FieldValue::int64(1));
  fed.set("x-dead-letter-exchange", FieldValue::text(""));
  fed.set("x-dead-letter-routing-key", FieldValue::text("archive"));
  machine.declare("work", fed);
}

void publish_to_streams(Machine& machine, const std::string& body, StreamPromises& promises) {
  PropertiesBuilder properties;
  properties.delivery_mode = 2;
  for (const char* stream : {"s", "short"}) {
    machine.management().exchanges->publish(
        machine.login(), {"/", "", stream, properties.build(body.size()), body},
        [&confirmed = promises.confirmed[stream], body](auto done) {
          if (done) confirmed.insert(body);
        });
  }
}

/// The machine's next rounds add the stream's messages to `seen`.
void look_into(Machine& machine, const std::string& stream, BodiesByOffset& seen) {
  StreamQuery query;
  query.count = 100;
  query.payload_bytes = 1000;
  machine.management().streams->read(machine.login(), "/", stream, query, [&seen](auto page) {
    if (!page) return;
    for (const StreamMessage& message : page->messages) {
      EXPECT_EQ(seen.emplace(message.offset, message.body).first->second, message.body)
          << "at offset " << message.offset;
    }
  });
}

void look_into_all(Machine& machine, std::map<std::string, BodiesByOffset>& seen) {
  for (const char* stream : {"s", "short", "archive"}) look_into(machine, stream, seen[stream]);
}

Bodies bodies_of(const BodiesByOffset& messages) {
  Bodies bodies;
  for (const auto& [offset, body] : messages) bodies.push_back(body);
  return bodies;
}

Bodies take_all(Machine& machine, const std::string& queue, GetMode mode) {
  const auto bodies = std::make_shared<Bodies>();
  machine.management().queues->get_messages(machine.login(), "/", queue, 100, mode, UINT64_MAX,
                                            [bodies](auto got) {
                                              ASSERT_TRUE(got);
                                              for (const GotMessage& message : *got)
                                                bodies->push_back(message.body);
                                            });
  machine.run();
  return *bodies;
}

/// Does something in every few rounds, so that the steps overlap.
void use_streams(Machine& machine, StreamPromises& promises) {
  int round = 0;
  machine.run([&] {
    if (++round > 60) return;
    if (round % 9 == 1) publish_to_streams(machine, "new" + std::to_string(round), promises);
    if (round % 5 == 0) machine.get("work", GetMode::reject_requeue_true);
    if (round % 4 == 0) look_into_all(machine, promises.seen);
    if (round % 10 == 0) machine.clock().advance_ms(400);
    if (round != 7) return;
    RedriveRequest request;
    request.target = "replayed";
    request.rate = 2;
    request.replay.emplace().to = {StreamPoint::Kind::offset, kStoredBefore - 1};
    machine.management().retries->start_redrive(
        machine.login(), "/", "s", request,
        [&promises](auto started) { promises.replay_started = started.has_value(); });
  });
}

/// Lets the feeds, the retries and the replay come to their end.
void finish_work(Machine& machine) {
  for (int quiet = 0; quiet < 3;) {
    machine.clock().advance_ms(5000);
    quiet = take_all(machine, "work", GetMode::reject_requeue_false).empty() ? quiet + 1 : 0;
  }
}

void expect_promises_kept(MachineDisk& disk, Machine::Shards shards, MachineLimits limits,
                          StreamPromises promises, Survives way) {
  std::map<std::string, BodiesByOffset> stored;
  Machine machine(disk, shards);
  ASSERT_TRUE(machine.start(limits));
  publish_to_streams(machine, "last", promises);
  finish_work(machine);
  look_into_all(machine, stored);
  machine.run();
  for (const auto& [stream, messages] : stored) {
    SCOPED_TRACE(stream);
    ASSERT_FALSE(messages.empty());
    const Bodies bodies = bodies_of(messages);
    const std::set<std::string> distinct(bodies.begin(), bodies.end());
    EXPECT_EQ(distinct.size(), bodies.size());
    // A hole in a file that no mark covers yet looks like damage, after which the offsets jump
    // (crash-safety.md, "Streams").
    EXPECT_TRUE(messages.rbegin()->first < 100 ||
                (limits.small_segments && way == Survives::last_writes));
    const uint64_t first = stream == "short" ? messages.begin()->first : 0;
    EXPECT_TRUE(std::includes(messages.begin(), messages.end(),
                              promises.seen[stream].lower_bound(first),
                              promises.seen[stream].end()));
    EXPECT_TRUE(stream == "short" || std::ranges::includes(distinct, promises.confirmed[stream]));
  }
  EXPECT_EQ(stored["short"].rbegin()->second, "last");
  EXPECT_GE(stored["short"].rbegin()->first + 1, promises.confirmed["short"].size());
  EXPECT_LE(stored["short"].size(), kKeptByShort + 1);

  Bodies all = bodies_of(stored["s"]), archived = bodies_of(stored["archive"]);
  EXPECT_EQ(take_all(machine, "copies", GetMode::ack_requeue_false), all);
  const Bodies replayed = take_all(machine, "replayed", GetMode::ack_requeue_false);
  if (promises.replay_started || !replayed.empty()) {
    EXPECT_EQ(replayed, (Bodies{"old0", "old1", "old2"}));
  }
  std::ranges::sort(all);
  std::ranges::sort(archived);
  EXPECT_EQ(archived, all);
}

/// At each call it tries one in `stride` of the ways to lose data. Returns the number of calls.
uint32_t crash_streams_everywhere(Machine::Shards shards, MachineLimits limits, uint32_t stride) {
  StreamPromises at_first;
  MachineDisk before{std::make_unique<FaultyFileSystem>(), {}};
  EXPECT_FALSE(before.files->make_directory("/d") || before.files->sync_directory("/"));
  {
    Machine machine(before, shards);
    EXPECT_TRUE(machine.start(limits));
    declare_streams(machine);
    for (size_t i = 0; i < kStoredBefore; ++i)
      publish_to_streams(machine, "old" + std::to_string(i), at_first);
    machine.run();
  }
  before.files->reboot(Survives::everything, 1);
  uint32_t n = 0;
  for (bool crashed = true; crashed && !testing::Test::HasFailure();) {
    StreamPromises promises = at_first;
    MachineDisk used = before.copy();
    used.files->crash_at(++n);
    {
      Machine machine(used, shards);
      if (machine.start(limits)) use_streams(machine, promises);
      crashed = used.files->crashed();
    }
    EXPECT_TRUE(crashed || (promises.replay_started && !promises.seen["archive"].empty()));
    SCOPED_TRACE("crash at call " + std::to_string(n));
    for (const Survives way : FaultyFileSystem::kAllWays) {
      if ((static_cast<uint32_t>(way) + n) % stride != 0) continue;
      SCOPED_TRACE("way " + std::to_string(static_cast<int>(way)));
      MachineDisk disk = used.copy();
      disk.files->reboot(way, n);
      expect_promises_kept(disk, shards, limits, promises, way);
    }
    SCOPED_TRACE("a kill, a start that shows what it has found, and a power cut");
    used.files->reboot(Survives::everything, n);
    {
      Machine machine(used, shards);
      EXPECT_TRUE(machine.start(limits));
      used.files->crash_at(1 + n % 5);
      look_into_all(machine, promises.seen);
      machine.run();
    }
    used.files->reboot(Survives::nothing, n);
    expect_promises_kept(used, shards, limits, promises, Survives::nothing);
  }
  std::printf("streams: %u crash points\n", n);
  return n;
}

TEST(StreamCrash, OnOneShard) {
  (void)set_log_level("off");
  EXPECT_GT(crash_streams_everywhere({1, false}, {}, 1), 20u);
}

TEST(StreamCrash, OnThreeShardsWithFilesAndLittleMemory) {
  (void)set_log_level("off");
  EXPECT_GT(crash_streams_everywhere({3, true}, {true, true}, 4), 20u);
}

/// Returns true if the queue "copies" has its messages out of order, which the log must then say.
bool copies_are_reordered(MachineDisk& disk) {
  const uint64_t line = last_log_line();
  BodiesByOffset stored;
  Machine machine(disk, {});
  EXPECT_TRUE(machine.start({.small_segments = true}));
  look_into(machine, "s", stored);
  machine.run();
  const Bodies all = bodies_of(stored);
  const Bodies copies = take_all(machine, "copies", GetMode::ack_requeue_false);
  EXPECT_THAT(copies, testing::UnorderedElementsAreArray(all));
  const auto is_warning = [](const LogLine& one) {
    return one.text.find("out of order") != std::string::npos;
  };
  EXPECT_EQ(std::ranges::any_of(recent_log_lines(line, 100, "warning"), is_warning), copies != all);
  return copies != all;
}

TEST(StreamCrash, AKillKeepsTheOrderOfABurstOfCopiesAndAPowerCutThatChangesItIsLogged) {
  (void)set_log_level("warning");
  FieldTable fed;
  fed.set("x-stream-source", FieldValue::text("s"));
  uint32_t n = 0, reordered = 0;
  for (bool crashed = true; crashed && !HasFailure();) {
    StreamPromises promises;
    MachineDisk used{std::make_unique<FaultyFileSystem>(), {}};
    ASSERT_FALSE(used.files->make_directory("/d") || used.files->sync_directory("/"));
    {
      Machine machine(used, {});
      ASSERT_TRUE(machine.start({.small_segments = true}));
      machine.declare("s", stream_arguments());
      machine.declare("copies", fed);
      machine.publish("s", "first");
      machine.slow_down_syncs();
      used.files->crash_at(++n);
      // The first copy ends a segment in the journal, and the others begin one in a file.
      for (const size_t size : {10, 450, 451, 452})
        publish_to_streams(machine, std::string(size, 'x'), promises);
      machine.run();
      crashed = used.files->crashed();
    }
    for (const Survives way : FaultyFileSystem::kAllWays) {
      SCOPED_TRACE("call " + std::to_string(n) + ", way " + std::to_string(static_cast<int>(way)));
      MachineDisk disk = used.copy();
      disk.files->reboot(way, n);
      if (!copies_are_reordered(disk)) continue;
      EXPECT_NE(way, Survives::everything);
      ++reordered;
    }
  }
  EXPECT_GT(reordered, 0u);
}

/// The first copy goes to a file and the other three to the journal, which is synced earlier. The
/// target gets a limit before either sync.
void replay_into_queue_that_fills(Machine& machine, FaultyFileSystem& files, uint32_t crash_call) {
  FieldTable priorities;
  priorities.set("x-max-priority", FieldValue::int64(1));
  machine.declare("s", stream_arguments());
  machine.declare("replayed", priorities);
  machine.publish("s", std::string(JournalSizes().write_bytes, 'x'));
  PropertiesBuilder urgent;
  urgent.delivery_mode = 2;
  urgent.priority = 1;
  for (int i = 0; i < 3; ++i) {
    machine.management().exchanges->publish(machine.login(), {"/", "", "s", urgent.build(1), "u"},
                                            [](auto) {});
  }
  machine.run();
  machine.slow_down_syncs();
  files.crash_at(crash_call);
  RedriveRequest request;
  request.target = "replayed";
  request.replay.emplace();
  machine.management().retries->start_redrive(machine.login(), "/", "s", request, [](auto) {});
  PolicyInfo limit{"/", "limit", "^replayed$", "queues", 0, {}};
  limit.definition.set("max-length", FieldValue::int64(1));
  limit.definition.set("overflow", FieldValue::text("reject-publish"));
  bool limited = false;
  machine.run([&] {
    if (machine.ready("replayed") == 4 && !std::exchange(limited, true))
      machine.management().policies->put(limit, false, [](auto) {});
  });
}

TEST(StreamCrash, AReplayThatStopsCountsTheLaterCopiesThatAPowerCutHasKept) {
  (void)set_log_level("off");
  uint32_t n = 0, gaps = 0;
  for (bool crashed = true; crashed && !HasFailure();) {
    MachineDisk disk{std::make_unique<FaultyFileSystem>(), {}};
    ASSERT_FALSE(disk.files->make_directory("/d") || disk.files->sync_directory("/"));
    {
      Machine machine(disk, {});
      ASSERT_TRUE(machine.start());
      replay_into_queue_that_fills(machine, *disk.files, ++n);
      crashed = disk.files->crashed();
    }
    disk.files->reboot(Survives::nothing, n);
    Machine machine(disk, {});
    ASSERT_TRUE(machine.start());
    machine.run();
    for (const RedriveInfo& replay : machine.management().retries->redrives()) {
      EXPECT_EQ(replay.moved, machine.ready("replayed")) << "call " << n << ": " << replay.reason;
      gaps += replay.reason.ends_with("from 0 to 3, which repeats 3 copied already");
    }
  }
  EXPECT_GT(gaps, 0U);
}

Bodies digest_lines(FileSystem& files) {
  Bodies lines;
  EXPECT_EQ(digest_segments(files, "/d", [&](const std::string& line) { lines.push_back(line); }),
            "");
  return lines;
}

TEST(StreamReplication, NobodyReadsWhatTheFollowerLacksAndTheFollowerEndsWithTheSame) {
  (void)set_log_level("off");
  ManualClock clock;
  StreamPromises promises;
  MachineDisk disk{std::make_unique<FaultyFileSystem>(), {}};
  ChangeSource* source = nullptr;
  Machine machine(disk, {});
  ASSERT_TRUE(
      machine.start({}, [&](Store& store) { source = &replicate(store, {.clock = &clock}); }));
  (void)source->wait_for({}, false);
  declare_streams(machine);
  (void)source->wait_for({"follower"}, false);
  publish_to_streams(machine, "first", promises);
  machine.run();
  look_into_all(machine, promises.seen);
  machine.run();
  EXPECT_TRUE(promises.seen["s"].empty() && promises.confirmed["s"].empty());
  EXPECT_EQ(machine.ready("copies"), 0u);

  FaultyFileSystem files;
  TestFollower follower(files, "follower");
  ASSERT_TRUE(follower.open({}));
  follower.connect(*source);
  for (int i = 0; i < 12; ++i) {
    publish_to_streams(machine, std::to_string(i), promises);
    machine.run([&follower] { follower.exchange(50); });
  }
  EXPECT_EQ(machine.ready("copies"), 13u);
  EXPECT_LE(machine.ready("short"), kKeptByShort);
  EXPECT_EQ(digest_lines(files), digest_lines(*disk.files));
  follower.close();
}

}  // namespace
}  // namespace tarry::sim
