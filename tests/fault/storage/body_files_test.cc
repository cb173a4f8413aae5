// Body files under crashes, disk errors and damage.
#include <gmock/gmock.h>

#include <random>

#include "fault/storage/storage_world.h"

namespace tarry {
namespace {

std::shared_ptr<StoredBody> begin_body(StorageWorld& w, size_t size) {
  return std::static_pointer_cast<StoredBody>(
      w.store().bodies().create(static_cast<uint32_t>(size), {.persistent = true}));
}

void append_body_to(StorageWorld& w, size_t log, Body body, const Origin* origin = nullptr) {
  RecordParts parts;
  parts.published_ms = 1000;
  parts.persistent = true;
  parts.origin = origin;
  parts.body = body;
  EXPECT_TRUE(w.log(log).append(parts) || w.crashed());
}

/// Publishes message `id` through a body file to the first `logs` logs.
void append_in_file(StorageWorld& w, uint32_t id, size_t logs = 1) {
  const std::string text = w.body(id);
  const auto file = begin_body(w, text.size());
  if (!file->write_now(as_bytes(text).first(7)).empty()) return;
  if (!file->write_now(as_bytes(text).subspan(7)).empty()) return;
  for (size_t log = 0; log < logs; ++log) append_body_to(w, log, Body(*file));
  w.promises.try_emplace(id);
}

std::vector<std::string> body_paths(StorageWorld& w) {
  for (int i = 0; i < 3; ++i) w.pass_time(250);
  std::vector<std::string> paths;
  if (const auto entries = w.store().files().list("/d/bodies")) {
    for (const DirectoryEntry& entry : *entries) paths.push_back("/d/bodies/" + entry.name);
  }
  return paths;
}

TEST(BodyFileCrash, NothingIsLostAndNoFileIsLeftOver) {
  crash_everywhere(
      "body files",
      [](StorageWorld& w) {
        for (uint32_t id = 1; id <= 4; ++id) append_in_file(w, id);
        w.settle(w.deliver());  // before its record is written
        if (!w.commit()) return;
        w.settle(w.deliver());
        w.turn();
        w.store().impl().store_thread.run_queued();  // must not unlink it yet
        w.park(w.deliver(), 5000, 1);
        if (!w.commit()) return;
        append_in_file(w, 5);
        w.pass_time(30);
        w.commit();
      },
      [](StorageWorld& w) {
        size_t messages = w.log().fresh_count() + w.log().recovered_parked().size();
        for (const ParkedBatch& batch : w.log().recovered_batches()) messages += batch.count;
        // Unused files are kept while there is damage, or a file that was set aside.
        bool torn = w.log().damaged_count() > 0;
        if (const auto entries =
                w.store().files().list(w.store().queue_directory(QueueId{1}) + "/0")) {
          for (const DirectoryEntry& entry : *entries) torn |= entry.name.ends_with(".damaged");
        }
        w.check();
        EXPECT_TRUE(torn || body_paths(w).size() == messages);
      });
}

TEST(BodyFileCrash, AMoveSharesTheFileAndOutlivesItsSource) {
  crash_everywhere(
      "moved body file",
      [](StorageWorld& w) {
        append_in_file(w, 1);
        Fetched source;
        if (!w.commit() || w.peek(source) != Fetch::ok) return;
        w.log().take();
        const Origin origin{QueueId{1}, 0, source.position.segment, source.position.ordinal};
        append_body_to(w, 1, source.record.body, &origin);
        if (!w.commit()) return;
        w.log().settle({source.position, 1});
        if (!w.commit()) return;
        w.log(1).close_move(origin);
        w.delete_log(0);
        w.pass_time(250);
      },
      [](StorageWorld& w) {
        const size_t in_source = w.deleted.contains(0) ? 0 : w.look(0).fresh.size();
        EXPECT_GE(in_source + w.look(1).fresh.size(), w.promises[1].durable ? 1u : 0u);
      });
}

class BodyFileTest : public testing::Test {
 protected:
  void SetUp() override {
    (void)set_log_level("off");
    ASSERT_TRUE(world_.start());
  }
  void restart() {
    ASSERT_TRUE(world_.commit());
    world_.stop();
    ASSERT_TRUE(world_.start());
  }
  /// Stores messages 1 to 3, of which the second has a body file. Returns the path of that.
  std::string store_three() {
    world_.append(1);
    append_in_file(world_, 2);
    world_.append(3);
    EXPECT_TRUE(world_.commit());
    return body_paths(world_).at(0);
  }
  std::vector<uint32_t> deliver_all() {
    std::vector<uint32_t> ids;
    for (auto out = world_.deliver(); out.there; out = world_.deliver()) ids.push_back(out.id);
    return ids;
  }
  std::vector<std::string> segment_paths() {
    std::vector<std::string> paths = fs_.all_files();
    std::erase_if(paths, [](const std::string& path) { return !path.ends_with(".seg"); });
    return paths;
  }
  void overwrite(const std::string& path, uint64_t offset) {
    const ByteSpan junk = as_bytes("?");
    ASSERT_FALSE((*fs_.open(path, FileSystem::Open::write))->pwritev({&junk, 1}, offset));
  }

  FaultyFileSystem fs_;
  StorageWorld world_{fs_};
};

TEST_F(BodyFileTest, AnyRangeReadsBackWhateverThePiecesWere) {
  // Files that stay unfinished use up the descriptors, so later ones are reopened for each write.
  std::vector<std::shared_ptr<StoredBody>> unfinished;
  for (uint32_t seed = 1; seed <= 60; ++seed) {
    SCOPED_TRACE(seed);
    std::mt19937 random(seed);
    std::string text((seed % 4 + 1) * kBodyBlockBytes + seed % 3 - 1, ' ');
    for (char& c : text) c = static_cast<char>(random());
    const auto file = begin_body(world_, text.size());
    for (ByteSpan rest = as_bytes(text); !rest.empty();) {
      const size_t bytes = random() % rest.size() + 1;
      ASSERT_EQ(file->write_now(rest.first(bytes)), "");
      rest = rest.subspan(bytes);
    }
    const size_t offset = random() % text.size(), bytes = random() % text.size();
    EXPECT_EQ(read_body(fs_, "/d", file->reference(), offset, bytes).bytes,
              text.substr(offset, bytes));
    if (seed % 10 == 0)
      (void)unfinished.emplace_back(begin_body(world_, 2))->write_now(as_bytes("x"));
  }
}

TEST_F(BodyFileTest, AFileGoesWithTheLastQueueThatHoldsIt) {
  append_in_file(world_, 1, 3);
  restart();
  world_.settle(world_.deliver());
  world_.log(1).purge();
  EXPECT_EQ(body_paths(world_).size(), 1u);
  world_.delete_log(2);
  EXPECT_EQ(body_paths(world_).size(), 0u);
}

TEST_F(BodyFileTest, OnlySegmentsWithReferencesHaveTheNewVersion) {
  store_three();
  std::vector<uint32_t> versions;
  for (const std::string& path : segment_paths()) {
    std::byte version[4];
    ASSERT_TRUE((*fs_.open(path, FileSystem::Open::read))->pread(version, 8));
    versions.push_back(load_le<uint32_t>(version));
  }
  EXPECT_THAT(versions, testing::ElementsAre(1, 2));
}

TEST_F(BodyFileTest, SealedSegmentsKeepTheirBodies) {
  store_three();
  restart();  // seals them
  restart();
  world_.pass_time(250);
  world_.check();
}

TEST_F(BodyFileTest, ADamagedBodySkipsOnlyItsMessage) {
  overwrite(store_three(), 20);
  restart();
  EXPECT_THAT(deliver_all(), testing::ElementsAre(1, 3));
  EXPECT_EQ(world_.log().damaged_count(), 1u);
}

TEST_F(BodyFileTest, ABodyThatIsMissingAtTheStartIsDamage) {
  ASSERT_FALSE(fs_.unlink(store_three()));
  restart();
  EXPECT_THAT(deliver_all(), testing::ElementsAre(1, 3));
  EXPECT_EQ(world_.log().damaged_count(), 1u);
}

TEST_F(BodyFileTest, ABodyThatCannotBeReadWaitsUnderTheReadAlarm) {
  const std::string path = store_three();
  restart();
  ASSERT_FALSE(fs_.rename(path, "/d/away"));
  EXPECT_THAT(deliver_all(), testing::ElementsAre(1));
  EXPECT_THAT(world_.store().read_alarm(), testing::HasSubstr(path));
  ASSERT_FALSE(fs_.rename("/d/away", path));
  world_.pass_time(10'000);
  EXPECT_THAT(deliver_all(), testing::ElementsAre(2, 3));
  EXPECT_EQ(world_.store().read_alarm(), "");
}

TEST_F(BodyFileTest, BodiesOfASegmentThatWasSetAsideAreKept) {
  store_three();
  const std::string segment = segment_paths().back();
  ASSERT_FALSE(fs_.rename(segment, segment + ".damaged"));
  restart();
  EXPECT_EQ(body_paths(world_).size(), 1u);
}

TEST_F(BodyFileTest, ASharedBodyStaysForASegmentThatWasSetAside) {
  append_in_file(world_, 1, 2);
  append_in_file(world_, 2);
  ASSERT_TRUE(world_.commit());
  const std::string segment = segment_paths().back();  // of the second log
  ASSERT_FALSE(fs_.rename(segment, segment + ".damaged"));
  restart();
  for (int i = 0; i < 2; ++i) world_.settle(world_.deliver());
  ASSERT_TRUE(world_.commit());
  EXPECT_EQ(body_paths(world_).size(), 1U);
  ASSERT_FALSE(fs_.rename(segment + ".damaged", segment));
  restart();
  EXPECT_THAT(world_.look(1).fresh, testing::ElementsAre(1));
}

TEST_F(BodyFileTest, ALongRecordIsServedThroughACopy) {
  world_.body_bytes = 1'500'000;
  world_.record_memory_bytes = 100'000;
  for (uint32_t id = 1; id <= 3; ++id) world_.append(id);
  restart();
  overwrite(segment_paths().at(0), 2'700'000);  // in the second record
  Fetched first;
  ASSERT_EQ(world_.peek(first), Fetch::ok);
  ASSERT_TRUE(first.record.body.in_file());
  append_body_to(world_, 1, first.record.body);
  EXPECT_THAT(deliver_all(), testing::ElementsAre(1, 3));
  EXPECT_LT(world_.log().memory_bytes(), world_.body_bytes);
  restart();
  EXPECT_EQ(body_paths(world_).size(), 1u);
  EXPECT_THAT(world_.look(1).fresh, testing::ElementsAre(1));
}

}  // namespace
}  // namespace tarry
