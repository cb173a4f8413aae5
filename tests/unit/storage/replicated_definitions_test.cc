// The definitions of a leader and a follower, with real threads, files and databases.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <atomic>
#include <condition_variable>
#include <filesystem>
#include <fstream>
#include <mutex>

#include "storage/format/change_codec.h"
#include "storage/offline/store_digest.h"
#include "storage/store_impl.h"
#include "support/stored_definition.h"
#include "tarrymq/storage/replication.h"
#include "tarrymq/storage/store_error.h"

namespace tarry {
namespace {

class LockedChannel final : public ChangeChannel {
 public:
  void send_changes(std::span<const ByteSpan> pieces) override {
    const std::lock_guard lock(mutex_);
    std::string& frame = frames_.emplace_back();
    for (const ByteSpan& piece : pieces) frame += as_text(piece);
    arrived_.notify_one();
  }
  size_t queued_bytes() const override { return 0; }
  /// Waits briefly if there is no frame.
  std::vector<std::string> take() {
    std::unique_lock lock(mutex_);
    arrived_.wait_for(lock, std::chrono::milliseconds(1), [this] { return !frames_.empty(); });
    return std::exchange(frames_, {});
  }

 private:
  std::mutex mutex_;
  std::condition_variable arrived_;
  std::vector<std::string> frames_;
};

class ReplicatedDefinitions : public testing::Test {
 public:
  ReplicatedDefinitions() {
    std::string pattern = std::filesystem::temp_directory_path() / "tarry-replica-XXXXXX";
    root_ = ::mkdtemp(pattern.data());
  }
  ~ReplicatedDefinitions() override {
    stop();
    std::filesystem::remove_all(root_);
  }

 protected:
  StoreOptions options_of(const std::string& node) const {
    return {.data_dir = root_ + "/" + node, .disk_free_min_bytes = 0, .defer_writing = true};
  }
  void lead(const std::string& node) {
    auto opened = Store::open(options_of(node), posix_file_system());
    ASSERT_TRUE(opened);
    store_ = std::move(*opened);
    source_ = &replicate(*store_, {.clock = &clock_});
    ASSERT_EQ(store_->begin_writing(), "");
    (void)source_->wait_for({"follower"}, false);
  }
  void follow(const std::string& node) {
    auto opened = open_replica(options_of(node), posix_file_system(), clock_);
    ASSERT_TRUE(opened) << opened.error().text;
    replica_ = std::move(*opened);
    down_ = std::make_shared<LockedChannel>();
    up_ = std::make_shared<LockedChannel>();
    feed_ = source_->open_feed("follower", down_);
    replica_->follow(up_, 1, false);
  }
  void stop() {
    feed_.reset();
    replica_.reset();
    store_.reset();
  }
  void exchange_until(const std::function<bool()>& done) {
    const auto deadline = std::chrono::steady_clock::now() + std::chrono::minutes(1);
    while (!done()) {
      ASSERT_LT(std::chrono::steady_clock::now(), deadline);
      for (const std::string& frame : up_->take()) ASSERT_EQ(feed_->receive(as_bytes(frame)), "");
      for (const std::string& frame : down_->take())
        ASSERT_EQ(replica_->receive(as_bytes(frame)), "");
      (void)replica_->work();
    }
  }
  std::shared_ptr<std::atomic<bool>> write(DefinitionBatch batch) {
    auto passed = std::make_shared<std::atomic<bool>>(false);
    store_->definitions().write(std::move(batch), [passed] { *passed = true; });
    return passed;
  }
  void write_and_pass(DefinitionBatch batch) {
    exchange_until([passed = write(std::move(batch))] { return passed->load(); });
  }
  /// Returns once the leader has written everything so far to its own disk.
  void write_locally() { store_->definitions().write_and_wait({}); }
  std::string digest_of(const std::string& node) const {
    std::string text;
    EXPECT_EQ(digest_definitions(root_ + "/" + node, [&](const auto& line) { text = line; }), "");
    return text;
  }

  std::string root_;
  SystemClock clock_;
  std::unique_ptr<Store> store_;
  ChangeSource* source_ = nullptr;
  std::unique_ptr<Replica> replica_;
  std::shared_ptr<LockedChannel> down_, up_;
  std::unique_ptr<ChangeFeed> feed_;
};

TEST_F(ReplicatedDefinitions, ChangesAndQueueIdsWaitForTheFollower) {
  lead("a");
  const auto passed = write({{{"queue", "1"}}, {}});
  EXPECT_FALSE(store_->definitions().next_queue_id());
  write_locally();
  write_locally();
  EXPECT_FALSE(*passed);
  EXPECT_FALSE(store_->definitions().next_queue_id());
  follow("b");
  write_and_pass({});
  EXPECT_TRUE(*passed);
  const auto id = store_->definitions().next_queue_id();
  ASSERT_TRUE(id);
  stop();

  lead("b");
  EXPECT_FALSE(store_->definitions().created());
  EXPECT_EQ(stored_definition(store_->definitions(), "queue"), "1");
  follow("a");
  std::optional<QueueId> next;
  exchange_until([&] { return (next = store_->definitions().next_queue_id()).has_value(); });
  EXPECT_GT(next->value, id->value);
}

TEST_F(ReplicatedDefinitions, AFollowerHasTheDefinitionsBeforeItRemovesASegment) {
  lead("a");
  (void)write({{{"tombstone", "1"}}, {}});
  write_locally();
  const auto down = std::make_shared<LockedChannel>(), up = std::make_shared<LockedChannel>();
  ChangeFrameWriter holdings(*up);
  const OwnedChange surplus = SegmentHolding{{.incarnation = 9}}.encode({1, 0, 1});
  holdings.begin(ChangeFrameType::holdings, 1);
  holdings.add(surplus.change, surplus.payload);
  holdings.add({.kind = ChangeKind::holdings_end});
  holdings.send();
  feed_ = source_->open_feed("follower", down);
  ASSERT_EQ(feed_->receive(as_bytes(up->take().at(0))), "");
  std::vector<ChangeKind> kinds;
  const auto deadline = std::chrono::steady_clock::now() + std::chrono::minutes(1);
  while (std::ranges::count(kinds, ChangeKind::compared) == 0) {
    ASSERT_LT(std::chrono::steady_clock::now(), deadline);
    for (const std::string& frame : down->take()) {
      ChangeFrameReader reader(as_bytes(frame));
      Change change;
      for (ByteSpan payload; reader.next(change, payload);) kinds.push_back(change.kind);
    }
  }
  EXPECT_EQ(std::ranges::count(kinds, ChangeKind::remove_segment), 1);
  EXPECT_LT(std::ranges::find(kinds, ChangeKind::definitions_compared),
            std::ranges::find(kinds, ChangeKind::remove_segment));
}

TEST_F(ReplicatedDefinitions, Row26_AQueueIsDeletedAndDeclaredAgainWhileAFollowerCatchesUp) {
  lead("a");
  DefinitionBatch many;
  for (int i = 0; i < 3000; ++i) many.puts.emplace_back(std::to_string(i), std::string(400, 'x'));
  (void)write(many);
  follow("b");
  for (int i = 0; i < 20; ++i) {
    (void)write({{}, {"7"}});
    (void)write({{{"7", "life " + std::to_string(i)}}, {}});
    exchange_until([calls = 0]() mutable { return calls++ > 0; });
  }
  write_and_pass({{{"huge", std::string(size_t{3} << 20, 'y')}}, {"8"}});
  stop();
  EXPECT_THAT(digest_of("b"), testing::HasSubstr("3000 keys"));
  EXPECT_EQ(digest_of("a"), digest_of("b"));
}

TEST_F(ReplicatedDefinitions, OnlyWhatDiffersIsSentToALeaderThatComesBack) {
  lead("a");
  follow("b");
  DefinitionBatch many;
  for (int i = 0; i < 3000; ++i) many.puts.emplace_back(std::to_string(i), std::string(100, 'x'));
  write_and_pass(many);
  (void)write({{{"unconfirmed", "1"}, {"5", "changed"}}, {"6"}});
  write_locally();
  stop();
  ASSERT_NE(digest_of("a"), digest_of("b"));

  lead("b");
  follow("a");
  write_and_pass({});
  EXPECT_LT(source_->progress("follower").copied_bytes, 20'000u);
  stop();
  EXPECT_EQ(digest_of("a"), digest_of("b"));
}

TEST_F(ReplicatedDefinitions, DamagedDataIsSetAsideBeforeANodeJoinsAgain) {
  lead("a");
  follow("b");
  const std::string directory = root_ + "/b";
  EXPECT_FALSE(*holds_broker_data(posix_file_system(), root_ + "/absent"));
  write_and_pass({{{"queue", "1"}}, {}});
  EXPECT_EQ(set_data_aside(posix_file_system(), directory).error().code,
            make_error_code(StoreError::locked));
  feed_.reset();
  replica_.reset();
  EXPECT_TRUE(*holds_broker_data(posix_file_system(), directory));
  std::ofstream(directory + "/definitions-and-index/CURRENT") << "nonsense";
  EXPECT_EQ(open_replica(options_of("b"), posix_file_system(), clock_).error().code,
            make_error_code(StoreError::damaged));

  const auto aside = set_data_aside(posix_file_system(), directory);
  ASSERT_TRUE(aside);
  EXPECT_TRUE(std::filesystem::exists(*aside + "/definitions-and-index/CURRENT"));
  EXPECT_FALSE(*holds_broker_data(posix_file_system(), directory));
  follow("b");
  write_and_pass({{{"queue", "2"}}, {}});
  stop();
  EXPECT_EQ(digest_of("a"), digest_of("b"));
}

}  // namespace
}  // namespace tarry
