// A start, a follower's start and tarrymq-dump open a segment by the same rules, and each does
// something else with the findings.
#include <gmock/gmock.h>

#include "fault/storage/journal_world.h"
#include "storage/offline/inspect.h"
#include "storage/offline/journal_snapshot.h"
#include "storage/offline/store_digest.h"
#include "storage/replication/replica.h"
#include "support/manual_clock.h"

namespace tarry {
namespace {

using testing::ElementsAre;
using testing::HasSubstr;
using testing::IsEmpty;

class OpeningASegment : public testing::Test {
 protected:
  using Disk = std::unique_ptr<FaultyFileSystem>;
  static constexpr const char* kLog = "/d/queues/0000000000000001/0";

  /// Leaves one open segment with the messages 1 to 4, of which the first is settled, as a kill
  /// does. With `two_parts`, the last two messages are in a second part.
  void fill(bool two_parts = false) {
    (void)set_log_level("off");
    FaultyFileSystem fs;
    StorageWorld world(fs);
    ASSERT_TRUE(world.start() && world.append(1) && world.append(2) && world.commit());
    fs.set_fault([&two_parts](const std::string& kind, const std::string& path) {
      const bool fails =
          kind == "sync" && path.ends_with(".seg") && std::exchange(two_parts, false);
      return fails ? make_error_code(boost::system::errc::io_error) : FileError{};
    });
    ASSERT_TRUE(world.append(3) && world.append(4) && world.commit());
    world.settle(world.deliver());
    ASSERT_TRUE(world.commit());
    disk_ = fs.clone();
    acks_ = files_ending_with(fs, ".ack").at(0);
    records_ = acks_.substr(0, acks_.size() - 4) + ".seg";
  }

  void write(const std::string& path, ByteSpan bytes) {
    ASSERT_FALSE((*disk_->open(path, FileSystem::Open::create))->pwritev({&bytes, 1}, 0));
  }
  /// Sets one byte of a header, and gives it the right checksum.
  void set_in_header(const std::string& path, size_t at, uint8_t value) {
    std::vector<std::byte> bytes = *read_whole_file(*disk_, path);
    bytes[at] = std::byte{value};
    store_le(&bytes[60], checksum(bytes.data(), 60, 0x7461'7272));
    write(path, bytes);
  }
  void lose_header(const std::string& path) { write(path, as_bytes(std::string(64, 'x'))); }

  /// Returns the messages that a start serves, or nothing if it is refused.
  std::optional<std::vector<uint32_t>> start() {
    after_ = disk_->clone();
    StorageWorld world(*after_);
    if (!world.start()) return {};
    return world.look().fresh;
  }
  FileError follow() {
    after_ = disk_->clone();
    const ManualClock clock;
    const auto opened = ReplicaStore::open({.data_dir = "/d"}, *after_, clock, true);
    return opened ? FileError{} : opened.error().code;
  }
  InspectedSegment dump() { return inspect_log(*disk_, kLog, {.queue_id = 1}).at(0); }
  /// Reports whether the last start has set the file aside unchanged.
  bool is_set_aside(const std::string& path) {
    const auto kept = read_whole_file(*after_, path + ".damaged");
    return kept && *kept == *read_whole_file(*disk_, path);
  }
  void expect_refused_by_all() {
    EXPECT_FALSE(start());
    EXPECT_EQ(follow(), StoreError::wrong_format);
    for (const std::string& path : {records_, acks_})
      EXPECT_EQ(*read_whole_file(*after_, path), *read_whole_file(*disk_, path));
    EXPECT_NE(dump().error, "");
  }

  Disk disk_, after_;
  std::string records_, acks_;
};

TEST_F(OpeningASegment, AllRefuseAHeaderOfALaterVersion) {
  constexpr size_t kVersionAt = 8, kReservedAt = 50;
  for (const size_t at : {kVersionAt, kReservedAt}) {
    for (const bool ack_log : {false, true}) {
      fill();
      set_in_header(ack_log ? acks_ : records_, at, 9);
      expect_refused_by_all();
      disk_->flip_byte(ack_log ? acks_ : records_, 20);  // It is no less so with a wrong byte.
      expect_refused_by_all();
    }
  }
}

TEST_F(OpeningASegment, AFailedReadIsNoFinding) {
  fill();
  lose_header(records_);
  for (int failing = 1;; ++failing) {
    const Disk disk = disk_->clone();
    int calls = 0;
    disk->set_read_fault([&](const std::string&, const std::string& path) {
      const bool fails = path.starts_with(kLog) && ++calls == failing;
      return fails ? make_error_code(boost::system::errc::io_error) : FileError{};
    });
    const std::string failure = digest_segments(*disk, "/d", [](const std::string&) {});
    if (calls < failing) break;
    EXPECT_THAT(failure, HasSubstr("cannot read")) << failing;
  }
}

TEST_F(OpeningASegment, AllRebuildALostHeaderFromTheOtherFile) {
  fill();
  lose_header(records_);
  EXPECT_THAT(start().value(), ElementsAre(2, 3, 4));
  EXPECT_THAT(dump().damage, ElementsAre(HasSubstr("the header is damaged")));
  EXPECT_EQ(dump().records.size(), 4U);
  ASSERT_FALSE(follow());
  disk_ = std::move(after_);
  EXPECT_THAT(dump().damage, IsEmpty());
  EXPECT_EQ(dump().records.size(), 4U);
}

TEST_F(OpeningASegment, AFileInWhichNothingCanBeVerifiedIsKept) {
  fill();
  write(records_, as_bytes(std::string(disk_->size_of(records_), 'x')));
  EXPECT_THAT(start().value(), IsEmpty());
  EXPECT_TRUE(is_set_aside(records_));
  ASSERT_FALSE(follow());
  EXPECT_TRUE(is_set_aside(records_));
}

TEST_F(OpeningASegment, AllRebuildTheHeaderOfEitherPartFromTheOther) {
  for (const char junk : {'\0', 'x'}) {
    for (const bool later : {false, true}) {
      fill(true);
      ASSERT_FALSE(disk_->unlink(acks_));
      write(later ? files_ending_with(*disk_, ".1.seg").at(0) : records_,
            as_bytes(std::string(64, junk)));
      EXPECT_THAT(start().value(), ElementsAre(1, 2, 3, 4));
      EXPECT_EQ(dump().records.size(), 4U);
      ASSERT_FALSE(follow());
      disk_ = std::move(after_);
      EXPECT_THAT(dump().damage, IsEmpty());
      EXPECT_THAT(start().value(), ElementsAre(1, 2, 3, 4));
    }
  }
}

TEST_F(OpeningASegment, EitherPartIsKeptIfNothingInItCanBeVerified) {
  for (const bool later : {false, true}) {
    fill(true);
    const std::string part = later ? files_ending_with(*disk_, ".1.seg").at(0) : records_;
    write(part, as_bytes(std::string(disk_->size_of(part) - 1, '\0')));
    EXPECT_EQ(start().value().size(), later ? 1U : 2U);
    EXPECT_TRUE(is_set_aside(part));
    ASSERT_FALSE(follow());
    EXPECT_TRUE(is_set_aside(part));
  }
}

TEST_F(OpeningASegment, TheHeaderOfASpareFileDoesNotCondemnRecords) {
  fill();
  write(records_, as_bytes("TMQFREE\n" + std::string(56, '\0')));
  set_in_header(records_, 8, 1);
  EXPECT_THAT(start().value(), ElementsAre(2, 3, 4));
  ASSERT_FALSE(follow());
  EXPECT_TRUE(after_->exists(records_));
}

TEST_F(OpeningASegment, AnEndThatCannotBeTornIsCopiedBeforeItIsCut) {
  fill();
  ASSERT_FALSE(Inventory::write(*disk_, "/d", "", {}));
  disk_->flip_byte(records_, disk_->size_of(records_) - 1);
  EXPECT_THAT(start().value(), ElementsAre(2, 3));
  EXPECT_EQ(*read_whole_file(*after_, files_ending_with(*after_, ".seg.1").at(0)),
            *read_whole_file(*disk_, records_));
}

TEST_F(OpeningASegment, ADamagedBodyThatLooksLikeHeadsHidesNoLaterRecord) {
  (void)set_log_level("off");
  std::vector<std::byte> heads(100 * kHeadBytes);
  for (size_t at = 0; at < heads.size(); at += kHeadBytes) {
    store_le(&heads[at + 4], uint32_t{3001});  // length
    store_le(&heads[at + 8], uint32_t{1});     // ordinal
    heads[at + 12] = static_cast<std::byte>(RecordKind::record);
  }
  FaultyFileSystem fs;
  StorageWorld world(fs);
  world.body_bytes = heads.size();
  world.segment_bytes = 1 << 20;
  ASSERT_TRUE(world.start() && world.append(1) && world.append(2) && world.append(3) &&
              world.commit());
  disk_ = fs.clone();
  ASSERT_FALSE(change_file(*disk_, files_ending_with(fs, ".seg").at(0), [&](File& file) {
    return write_at(file, heads, kFileHeaderBytes + kHeadBytes);
  }));
  Reopened after(*disk_, world);
  ASSERT_TRUE(after.start());
  EXPECT_THAT(after.look().fresh, ElementsAre(2, 3));
}

TEST_F(OpeningASegment, TheFileOfAnotherQueueIsKeptAndOnlyTheDumpShowsIt) {
  fill();
  set_in_header(records_, 32, 7);
  EXPECT_THAT(start().value(), IsEmpty());
  EXPECT_TRUE(is_set_aside(records_));
  ASSERT_FALSE(follow());
  EXPECT_TRUE(is_set_aside(records_));
  EXPECT_EQ(dump().records.size(), 4U);
}

TEST_F(OpeningASegment, AnAckLogOfAnotherIncarnationIsNotApplied) {
  fill();
  set_in_header(acks_, 16, static_cast<uint8_t>(dump().incarnation + 1));
  EXPECT_THAT(start().value(), ElementsAre(1, 2, 3, 4));
  EXPECT_TRUE(is_set_aside(acks_));
  EXPECT_THAT(dump().damage, ElementsAre(HasSubstr("belongs to another segment")));
  // A follower need not guess which of the two is right, because it gets both again.
  ASSERT_FALSE(follow());
  EXPECT_TRUE(is_set_aside(records_) && is_set_aside(acks_));
}

TEST_F(OpeningASegment, OnlyAFollowerUsesAnAckLogWithoutRecords) {
  fill();
  ASSERT_FALSE(disk_->unlink(records_));
  EXPECT_THAT(start().value(), IsEmpty());
  EXPECT_TRUE(is_set_aside(acks_));
  EXPECT_THAT(dump().damage, ElementsAre(HasSubstr("is missing, but its ack log exists")));
  ASSERT_FALSE(follow());
  EXPECT_TRUE(after_->exists(acks_));
}

TEST_F(OpeningASegment, AllPassOverAFileWithAnotherName) {
  fill();
  write(std::string(kLog) + "/copy-of-the.seg", as_bytes("anything"));
  EXPECT_THAT(start().value(), ElementsAre(2, 3, 4));
  EXPECT_FALSE(follow());
  EXPECT_EQ(inspect_log(*disk_, kLog).size(), 1U);
}

}  // namespace
}  // namespace tarry
