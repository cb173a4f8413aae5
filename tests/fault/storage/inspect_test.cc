#include "storage/offline/inspect.h"

#include "fault/storage/journal_world.h"
#include "storage/offline/journal_snapshot.h"

namespace tarry {
namespace {

class Inspect : public testing::Test {
 protected:
  void SetUp() override {
    (void)set_log_level("off");
    world_.journal = kTinyJournal;
    world_.segment_bytes = 2000;
    ASSERT_TRUE(world_.start());
  }

  std::vector<InspectedSegment> inspect(JournalSnapshot& journal) {
    return inspect_log(fs_, "/d/queues/0000000000000001/0", {.snapshot = &journal, .queue_id = 1});
  }

  /// Returns the state of each message that is not gone, and expects no finding.
  std::map<uint32_t, InspectedRecord::State> states(JournalSnapshot& journal) {
    std::map<uint32_t, InspectedRecord::State> found;
    EXPECT_EQ(journal.damage(), std::vector<std::string>{});
    for (const InspectedSegment& segment : inspect(journal)) {
      EXPECT_EQ(segment.error, "");
      EXPECT_EQ(segment.damage, std::vector<std::string>{});
      mixed_segments_ += segment.has_files && segment.journal_bytes > 0 ? 1 : 0;
      for (const InspectedRecord& record : segment.records) {
        if (record.state == InspectedRecord::State::gone) continue;
        const std::string body(
            as_text(decode_record(record.bytes.data(), record.head).body.bytes()));
        found[static_cast<uint32_t>(std::stoul(body))] = record.state;
      }
    }
    return found;
  }

  FaultyFileSystem fs_;
  StorageWorld world_{fs_};
  int mixed_segments_ = 0;
};

TEST_F(Inspect, ShowsWhatWasCommittedWhereverItIs) {
  RandomTraffic traffic(world_, 1);
  for (int step = 0; step < 150 && !HasFailure(); ++step) {
    ASSERT_TRUE(traffic.step());
    std::map<uint32_t, InspectedRecord::State> expected;
    for (const auto& [id, promise] : world_.promises) {
      if (promise.settle_durable) continue;
      expected[id] =
          promise.park_durable ? InspectedRecord::State::parked : InspectedRecord::State::fresh;
    }
    const uint64_t calls = fs_.calls();
    JournalSnapshot journal(fs_, "/d");
    EXPECT_EQ(states(journal), expected) << "step " << step;
    EXPECT_EQ(fs_.calls(), calls) << "it changed a file";
  }
  EXPECT_GT(mixed_segments_, 0);
}

TEST_F(Inspect, TheWorkOfARunningBrokerIsNoDamage) {
  RandomTraffic traffic(world_, 2);
  for (int look = 0; look < 60 && !HasFailure(); ++look) {
    JournalSnapshot journal(fs_, "/d");
    for (int step = 0; step <= look % 6; ++step) ASSERT_TRUE(traffic.step());
    states(journal);
  }
  EXPECT_GT(mixed_segments_, 0);
}

TEST_F(Inspect, DamageIsFoundWhileTheBrokerRuns) {
  for (uint32_t id = 1; id <= 8; ++id) world_.append(id);
  ASSERT_TRUE(world_.commit());
  fs_.flip_byte(files_ending_with(fs_, ".seg").at(0), kFileHeaderBytes + kHeadBytes);
  JournalSnapshot journal(fs_, "/d");
  ASSERT_TRUE(world_.append(9) && world_.commit());
  const auto segments = inspect(journal);
  ASSERT_EQ(segments.size(), 1u);
  EXPECT_EQ(segments[0].damage.size(), 1u);
  EXPECT_EQ(segments[0].records.size(), 8u);
}

TEST_F(Inspect, AGapIsNoDamageIfTheJournalCannotBeRead) {
  ASSERT_TRUE(world_.append(1) && world_.commit());
  for (uint32_t id = 2; id <= 9; ++id) world_.append(id);
  ASSERT_TRUE(world_.commit());
  fs_.set_read_fault([](const std::string&, const std::string& path) {
    return path.ends_with(".jnl") ? make_error_code(boost::system::errc::io_error) : FileError();
  });
  JournalSnapshot journal(fs_, "/d");
  EXPECT_NE(journal.error(), "");
  EXPECT_NE(inspect(journal).at(0).error, "");
  fs_.set_read_fault({});
}

}  // namespace
}  // namespace tarry
