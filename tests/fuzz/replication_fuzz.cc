// The input is one frame of the stores' protocol (src/storage/REPLICATION.md). A follower gets its
// entries as changes, and a leader gets them as a follower's holdings.
#include <algorithm>
#include <memory>
#include <vector>

#include "fault/storage/storage_world.h"
#include "fuzz/storage_fuzz.h"
#include "storage/offline/journal_snapshot.h"
#include "support/manual_clock.h"
#include "support/test_follower.h"
#include "tarrymq/runtime/log.h"

namespace {

using namespace tarry;

/// Sends each entry in a frame of its own, after `adjust` has changed what a fuzzer cannot guess.
template <class Adjust>
std::vector<std::vector<std::byte>> frames_of(ByteSpan input, ChangeFrameType type, Adjust adjust) {
  MemoryChannel channel;
  ChangeFrameWriter writer(channel);
  ChangeFrameReader reader(input);
  Change change;
  for (ByteSpan payload; reader.next(change, payload);) {
    std::vector<std::byte> bytes(payload.begin(), payload.end());
    change.offset &= UINT16_MAX;  // A high offset would only cost time and memory.
    adjust(change, bytes);
    writer.begin(type, 1);
    writer.add(change, bytes);
    writer.send(channel.frames.size() + 1, true);
  }
  return {channel.frames.begin(), channel.frames.end()};
}

void feed_follower(ByteSpan input) {
  FaultyFileSystem files;
  TestFollower follower(files, "follower");
  FUZZ_CHECK(follower.open(kTinyJournal));
  follower.replica->follow(std::make_shared<MemoryChannel>(), 1, false);
  const auto adjust = [](Change& change, std::vector<std::byte>& bytes) {
    change.segment.number &= UINT16_MAX;
    change.segment.queue_id &= 3;
    change.segment.lane &= 1;
    if (change.kind == ChangeKind::write || change.kind == ChangeKind::footer)
      fuzz::correct_checksums(bytes, change.has(Change::kAckLog), change.incarnation);
  };
  for (const auto& frame : frames_of(input, ChangeFrameType::changes, adjust)) {
    if (!follower.replica->receive(frame).empty()) break;
    follower.work(400);
  }
  follower.work(1000);
  follower.close();
  FUZZ_CHECK(follower.open(kTinyJournal));
}

void feed_leader(ByteSpan input) {
  FaultyFileSystem files;
  ManualClock clock;
  StorageWorld leader(files);
  ChangeSource* source = nullptr;
  leader.journal = kTinyJournal;
  leader.on_opened = [&](Store& store) { source = &replicate(store, {.clock = &clock}); };
  FUZZ_CHECK(leader.start());
  (void)source->wait_for({}, false);
  for (uint32_t id = 1; id <= 5; ++id) FUZZ_CHECK(leader.append(id));
  leader.settle(leader.deliver());
  FUZZ_CHECK(leader.commit());
  const JournalSnapshot journal(files, "/d");
  const auto segments = SegmentSurvey(files, "/d", journal.index(), false).run();
  FUZZ_CHECK(segments && !segments->empty());
  if (input.size() % 2 == 0) (void)source->wait_for({"follower"}, false);

  const auto channel = std::make_shared<MemoryChannel>();
  const auto feed = source->open_feed("follower", channel);
  (void)feed->receive(input);
  const auto adjust = [&](Change& change, const std::vector<std::byte>&) {
    if (change.segment.queue_id != 1) return;
    change.segment = segments->front().key;
    change.incarnation = segments->front().extent.incarnation;
  };
  for (const auto& frame : frames_of(input, ChangeFrameType::holdings, adjust))
    (void)feed->receive(frame);
  for (int steps = 0; static_cast<FollowerFeed&>(*feed).step() != Comparison::Step::finished;) {
    FUZZ_CHECK(++steps < 1000);
    leader.round();
    while (!channel->frames.empty()) (void)channel->take();
  }
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  (void)set_log_level("off");
  const ByteSpan input(reinterpret_cast<const std::byte*>(data), size);
  feed_follower(input);
  feed_leader(input);
  FUZZ_CHECK(!testing::Test::HasFailure());
  return 0;
}
