// A stream's log against a simple model: cursors, retention, crashes, damage and failed reads.
#include "tarrymq/storage/stream_log.h"

#include <random>

#include "fault/storage/storage_world.h"

namespace tarry {
namespace {

class StreamWorld : public StorageWorld {
 public:
  StreamWorld(FaultyFileSystem& fs, const JournalSizes& sizes) : StorageWorld(fs) {
    (void)set_log_level("off");
    (void)fs.make_directory("/d");
    (void)fs.sync_directory("/");
    journal = sizes;
    before_stop = [this] { stream = {}; };
  }
  ~StreamWorld() {
    stop();
    before_stop = [] {};
  }

  bool open() {
    stop();
    if (!start()) return false;
    MessageLog::Options options;
    options.directory = store().queue_directory(QueueId{9}) + "/0";
    options.queue_id = 9;
    const auto offset_of = [](ByteSpan header) -> std::optional<uint64_t> {
      if (header.empty()) return std::nullopt;
      return std::stoull(std::string(as_text(header)));
    };
    return stream.open(shard_store(), options, offset_of).has_value();
  }
  static std::string body_of(uint64_t offset, size_t bytes) {
    return std::string(bytes, static_cast<char>('a' + offset % 26));
  }
  /// Three records share each millisecond.
  void add(size_t bytes) {
    const uint64_t offset = stream.next_offset();
    const std::string header = std::to_string(offset), text = body_of(offset, bytes);
    const RecordParts parts{.published_ms = time_of(offset),
                            .persistent = true,
                            .route = {},
                            .header = as_bytes(header),
                            .body = as_bytes(text)};
    EXPECT_TRUE(stream.append(parts, 1 << 20) || crashed());
  }
  static uint64_t time_of(uint64_t offset) { return 1000 + offset / 3; }
  void rest() {
    for (int i = 0; i < 3; ++i) pass_time(250);
  }
  /// Returns the offsets of the next records, and checks their contents.
  std::vector<uint64_t> offsets(StreamCursor& cursor, size_t most = SIZE_MAX) {
    std::vector<uint64_t> found;
    for (int waits = 0; found.size() < most && waits < 100;) {
      StreamRecord record;
      const Fetch fetch = stream.next(cursor, stream.next_offset(), record);
      if (fetch == Fetch::none) return found;
      if (fetch == Fetch::pending) {
        ++waits;
        store().impl().store_thread.run_queued();
        turn();
        continue;
      }
      waits = 0;
      EXPECT_EQ(as_text(record.record.header), std::to_string(record.offset));
      EXPECT_EQ(as_text(record.record.body.bytes()),
                body_of(record.offset, record.record.body.size()));
      found.push_back(record.offset);
    }
    return found;
  }
  std::vector<uint64_t> offsets_from(uint64_t offset, size_t most = SIZE_MAX) {
    StreamCursor cursor{offset};
    return offsets(cursor, most);
  }

  StreamLog stream;
};

std::vector<uint64_t> offsets_between(uint64_t first, uint64_t end) {
  std::vector<uint64_t> all;
  while (first < end) all.push_back(first++);
  return all;
}

std::vector<std::string> stream_segment_files(const FaultyFileSystem& fs) {
  std::vector<std::string> files = fs.all_files();
  std::erase_if(files, [](const std::string& path) { return !path.ends_with(".seg"); });
  std::ranges::sort(files);
  return files;
}

TEST(StreamLog, CursorsAtAnyOffsetAndTimeAgreeWithAModel) {
  for (uint32_t seed = 1; seed <= 8; ++seed) {
    SCOPED_TRACE(seed);
    std::mt19937 random(seed);
    FaultyFileSystem fs;
    StreamWorld world(fs, seed % 2 == 0 ? kNoJournal : kTinyJournal);
    ASSERT_TRUE(world.open());
    StreamLog& stream = world.stream;
    StreamCursor slow;
    uint64_t first = 0, end = 0, slow_at = 0;
    for (int step = 0; step < 60; ++step) {
      fs.set_cold(random() % 2 == 0);
      for (size_t n = random() % 300; n > 0; --n, ++end)
        world.add(random() % 100 == 0 ? random() % 60'000 : random() % 400);
      if (random() % 8 == 0) stream.close_segment();
      ASSERT_TRUE(world.commit());
      if (random() % 3 == 0) world.rest();
      if (random() % 10 == 0 && stream.stretches().size() > 2) {
        first = stream.stretches()[2].first_offset;
        stream.drop(2);
        ASSERT_TRUE(world.commit());
      }
      if (random() % 15 == 0) {
        ASSERT_TRUE(world.open());
      }
      ASSERT_EQ(stream.first_offset(), first);
      ASSERT_EQ(stream.next_offset(), end);
      const auto expected = [&](uint64_t from, uint64_t most) {
        from = std::max(from, first);
        return offsets_between(from, std::min(from + most, end));
      };
      const uint64_t offset = random() % (end + 10), time_ms = StreamWorld::time_of(offset);
      ASSERT_EQ(world.offsets_from(offset, 5), expected(offset, 5));
      ASSERT_EQ(stream.count_from(offset), expected(offset, end).size());
      ASSERT_EQ(stream.offset_of_last(offset), end - std::min(offset, end - first));
      StreamCursor timed{stream.offset_near(time_ms), time_ms};
      ASSERT_EQ(world.offsets(timed, 5), expected(offset / 3 * 3, 5));
      ASSERT_EQ(world.offsets(slow, 100), expected(slow_at, 100));
      slow_at = slow.offset;
    }
    world.rest();
    EXPECT_EQ(stream.files()->segment_count(), stream.stretches().size());
    EXPECT_LT(stream.files()->memory_bytes(), 32U << 10);
  }
}

TEST(StreamLog, ASeekReadsLittleOfALargeSegment) {
  FaultyFileSystem fs;
  StreamWorld world(fs, kNoJournal);
  ASSERT_TRUE(world.open());
  for (int i = 0; i < 8000; ++i) world.add(1000);
  ASSERT_TRUE(world.commit());
  ASSERT_TRUE(world.open());
  int reads = 0;
  fs.set_read_fault([&](const std::string& kind, const std::string&) {
    reads += kind == "read" ? 1 : 0;
    return FileError{};
  });
  EXPECT_EQ(world.offsets_from(7001, 1), std::vector<uint64_t>{7001});
  EXPECT_LE(reads, 14);
  fs.set_read_fault({});
}

TEST(StreamLog, ACrashKeepsEveryDurableOffset) {
  struct Point {
    std::unique_ptr<FaultyFileSystem> disk;
    uint64_t kept_from, durable_end;
  };
  for (const JournalSizes& journal : {kNoJournal, kTinyJournal}) {
    std::vector<Point> points;
    uint64_t kept_from = 0, durable_end = 0;
    FaultyFileSystem fs;
    StreamWorld world(fs, journal);
    ASSERT_TRUE(world.open());
    fs.clone_before_each_call([&](std::unique_ptr<FaultyFileSystem> disk) {
      points.push_back({std::move(disk), kept_from, durable_end});
    });
    for (int round = 0; round < 5; ++round) {
      for (int i = 0; i < 6; ++i) {
        world.add(100);
        if (i % 4 == 2) world.stream.close_segment();
      }
      ASSERT_TRUE(world.commit());
      durable_end = world.stream.next_offset();
      if (round % 2 == 0) continue;
      kept_from = world.stream.stretches().back().first_offset;
      world.stream.drop(world.stream.stretches().size() - 1);
    }
    world.rest();
    fs.clone_before_each_call({});
    ASSERT_GT(points.size(), 20U);
    for (uint32_t n = 0; n < points.size(); ++n) {
      for (auto way : FaultyFileSystem::kAllWays) {
        SCOPED_TRACE("call " + std::to_string(n) + ", way " +
                     std::to_string(static_cast<int>(way)));
        const auto disk = points[n].disk->clone();
        disk->reboot(way, n);
        StreamWorld after(*disk, journal);
        ASSERT_TRUE(after.open());
        const std::vector<uint64_t> found = after.offsets_from(0);
        ASSERT_TRUE(std::ranges::adjacent_find(found, std::greater_equal<>()) == found.end());
        ASSERT_TRUE(std::ranges::includes(
            found, offsets_between(points[n].kept_from, points[n].durable_end)));
        ASSERT_GE(after.stream.next_offset(), found.empty() ? 0 : found.back() + 1);
      }
    }
  }
}

TEST(StreamLog, DamageCostsOnlyItsOwnRecordsAndIsReportedOnce) {
  FaultyFileSystem intact;
  {
    StreamWorld world(intact, kNoJournal);
    ASSERT_TRUE(world.open());
    for (int i = 1; i <= 600; ++i) {
      world.add(200);
      if (i % 200 == 0) world.stream.close_segment();
    }
    ASSERT_TRUE(world.commit());
  }
  // These are in the first record of a segment, whose offset a start reads, and in later ones.
  for (const uint64_t byte : {64, 68, 72, 97, 200, 23'333, 46'000}) {
    for (size_t segment = 0; segment < 3; ++segment) {
      SCOPED_TRACE("byte " + std::to_string(byte) + " of segment " + std::to_string(segment));
      const auto fs = intact.clone();
      fs->flip_byte(stream_segment_files(*fs).at(segment), byte);
      StreamWorld world(*fs, kNoJournal);
      ASSERT_TRUE(world.open());
      const uint64_t late = segment * 200 + 199;
      EXPECT_EQ(world.offsets_from(late, 1), std::vector<uint64_t>{late});
      EXPECT_EQ(world.offsets_from(0).size(), 599U);
      EXPECT_EQ(world.offsets_from(0).size(), 599U);
      EXPECT_EQ(world.stream.files()->damaged_count(), 1U);
      EXPECT_EQ(world.stream.next_offset(), 600U);
    }
  }
}

TEST(StreamLog, RecordsBehindADamagedEndAreRead) {
  FaultyFileSystem fs;
  StreamWorld world(fs, kNoJournal);
  ASSERT_TRUE(world.open());
  for (int i = 0; i < 10; ++i) world.add(200);
  ASSERT_TRUE(world.commit());
  world.rest();
  const std::string path = stream_segment_files(fs).at(0);
  fs.flip_byte(path, 64 + 10 * 233 - 1);
  world.add(200);
  EXPECT_EQ(world.offsets_from(8), (std::vector<uint64_t>{8, 10}));
}

TEST(StreamLog, ACutSegmentIsALossThatTheOwnerHearsOf) {
  FaultyFileSystem fs;
  StreamWorld world(fs, kNoJournal);
  ASSERT_TRUE(world.open());
  for (int i = 1; i <= 30; ++i) {
    world.add(200);
    if (i % 10 == 0) world.stream.close_segment();
  }
  ASSERT_TRUE(world.commit());
  ASSERT_TRUE(world.open());
  EXPECT_FALSE(world.stream.may_have_lost_records());
  world.stop();
  fs.cut(stream_segment_files(fs).at(1), 64 + 5 * 234);
  ASSERT_TRUE(world.open());
  EXPECT_TRUE(world.stream.may_have_lost_records());
  EXPECT_EQ(world.offsets_from(14, 2), (std::vector<uint64_t>{14, 20}));
  EXPECT_EQ(world.stream.count_from(14), 11U);
  EXPECT_EQ(world.stream.offset_of_last(11), 14U);
}

TEST(StreamLog, AFailedReadSkipsNothing) {
  FaultyFileSystem fs;
  StreamWorld world(fs, kNoJournal);
  ASSERT_TRUE(world.open());
  for (int i = 0; i < 500; ++i) world.add(200);
  ASSERT_TRUE(world.commit());
  world.rest();
  for (const uint64_t first : {0, 400}) {
    fs.set_read_fault([](const std::string&, const std::string&) {
      return FileError(make_error_code(boost::system::errc::io_error));
    });
    StreamCursor cursor{first};
    EXPECT_TRUE(world.offsets(cursor).empty());
    EXPECT_NE(world.stream.files()->read_failure(), "");
    fs.set_read_fault({});
    world.rest();
    EXPECT_EQ(world.offsets(cursor), offsets_between(first, 500));
    world.rest();
  }
  EXPECT_EQ(world.stream.files()->damaged_count(), 0U);
}

}  // namespace
}  // namespace tarry
