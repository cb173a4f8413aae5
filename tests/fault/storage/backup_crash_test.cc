// A backup under a power loss or an error at every call. The store runs with its own threads, and
// RocksDB's files are on the faulty file system too.
#include <gmock/gmock.h>

#include <chrono>
#include <thread>

#include "storage/files/data_directory.h"
#include "storage/rocksdb/rocks_stores_db.h"
#include "storage/store_impl.h"
#include "support/faulty_file_system.h"
#include "support/rocks_files.h"
#include "support/stored_definition.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/storage/backup.h"
#include "tarrymq/storage/copy_mark.h"
#include "tarrymq/storage/job_log.h"
#include "tarrymq/storage/replace_file.h"

namespace tarry {
namespace {

/// A store with one log. Only one may exist at a time, because RocksDB's environment is global.
class BackedUpStore {
 public:
  BackedUpStore(FaultyFileSystem& disk, const std::string& data_dir, uint32_t window_ms = 0)
      : disk_(disk), env_(make_rocks_env(disk)) {
    set_rocks_env(env_.get());
    auto store = Store::open({.data_dir = data_dir,
                              .defer_writing = true,
                              .segment_bytes_min = 4096,
                              .segment_bytes_max = 4096},
                             disk, &refusal_);
    if (!store) {
      refusal_ += " (" + store.error().message() + ")";
      return;
    }
    store_ = std::move(*store);
    store_shard_ = std::make_unique<StoreShard>(*store_, shard_);
    MessageLog::Options options;
    options.queue_id = 1;
    options.window_ms = window_ms;
    options.directory = store_->queue_directory(QueueId{1}) + "/0";
    auto log = MessageLog::open(*store_shard_, options);
    if (log)
      log_ = std::move(*log);
    else
      refusal_ = log.error().message();
  }
  ~BackedUpStore() {
    log_.reset();
    store_shard_.reset();
    store_.reset();
    set_rocks_env(nullptr);
  }

  /// Says why the store did not open; "" if it did.
  const std::string& refusal() const { return refusal_; }
  Store& store() { return *store_; }
  MessageLog& log() { return *log_; }

  void confirm() {
    const auto durable = std::make_shared<bool>(false);
    store_shard_->when_durable([durable] { *durable = true; });
    turn_until([&] { return *durable; });
  }
  void publish(const std::string& text, bool in_file = false) {
    RecordParts parts;
    parts.persistent = true;
    parts.published_ms = clock_.wall_now().ceil_ms();
    parts.body = as_bytes(text);
    std::shared_ptr<BodyFile> file;
    if (in_file) {
      file = store_->bodies().create(static_cast<uint32_t>(text.size()), {.persistent = true});
      EXPECT_EQ(static_cast<StoredBody&>(*file).write_now(as_bytes(text)), "");
      parts.body = Body(*file);
    }
    EXPECT_TRUE(log_->append(parts));
    confirm();
  }
  void define(const std::string& key) {
    DefinitionBatch batch;
    batch.puts = {{key, "defined"}};
    store_->definitions().write_and_wait(batch);
  }
  /// Takes the next message and returns its body.
  std::optional<std::string> take(bool settle = false) {
    Fetched fetched;
    Fetch result = Fetch::pending;
    turn_until([&] { return (result = log_->peek(fetched)) != Fetch::pending; });
    if (result != Fetch::ok) return {};
    const Body& body = fetched.record.body;
    std::string text(as_text(body.bytes()));
    if (body.in_file()) {
      const BodyReference& file = static_cast<StoredBody&>(body.file()).reference();
      text = read_body(disk_, store_->options().data_dir, file, 0, file.size).bytes;
    }
    log_->take();
    if (settle) log_->settle({fetched.position, 1});
    return text;
  }
  size_t count_remembered() {
    size_t count = 0;
    Position from;
    turn_until([&] {
      Fetched fetched;
      const Fetch fetch = JobLog(*log_).next_remembered(from, fetched);
      count += fetch == Fetch::ok;
      return fetch == Fetch::none;
    });
    return count;
  }

 private:
  void turn_until(const std::function<bool()>& done) {
    const auto deadline = std::chrono::steady_clock::now() + std::chrono::seconds(60);
    while (!done()) {
      ASSERT_TRUE(std::chrono::steady_clock::now() < deadline);
      shard_.run_turn_for_test();
      std::this_thread::yield();
    }
  }

  FaultyFileSystem& disk_;
  const std::unique_ptr<rocksdb::Env> env_;
  SystemClock clock_;
  Shard shard_{ShardId{1}, clock_};
  std::string refusal_;
  std::unique_ptr<Store> store_;
  std::unique_ptr<StoreShard> store_shard_;
  std::unique_ptr<MessageLog> log_;
};

class BackupCrash : public testing::Test {
 protected:
  using Disk = std::unique_ptr<FaultyFileSystem>;
  using Fault = std::function<FileError(const std::string& kind, const std::string& path)>;
  using Survives = FaultyFileSystem::Survives;
  static constexpr const char* kLive = "/d";
  static constexpr const char* kCopy = "/b/copy";
  static constexpr const char* kPartial = "/b/copy.partial";

  struct Outcome {
    std::string failure;
    std::vector<Disk> crash_points;  // the disk before each mutating call, and after the last one
  };

  BackupCrash() { (void)set_log_level("off"); }

  /// Gives the store sealed and open segments, an ack log, a body file, definitions and a clock.
  void fill(BackedUpStore& live) {
    ASSERT_EQ(live.refusal(), "");
    ASSERT_EQ(live.store().begin_writing(), "");
    live.define("before");
    live.publish("settled");
    for (const std::string& text : confirmed_) live.publish(text, text == "in a body file");
    EXPECT_EQ(live.take(true), "settled");
    live.confirm();
    EXPECT_FALSE(replace_file(live.store().files(), "/d/clock", as_bytes("the time")));
  }

  /// Fills a new store and backs it up under `fault`. Crash points are kept while `recording` is
  /// true. The store must work afterwards.
  Outcome run(const Fault& fault, const std::atomic<bool>& recording) {
    Outcome outcome;
    FaultyFileSystem disk;
    Disk later;
    EXPECT_FALSE(disk.make_directory("/b"));
    EXPECT_FALSE(disk.sync_directory("/"));
    {
      BackedUpStore live(disk, kLive);
      fill(live);
      if (HasFatalFailure()) return outcome;
      disk.set_fault(fault);
      disk.set_read_fault(fault);
      disk.clone_before_each_call([&](Disk clone) {
        if (recording) outcome.crash_points.push_back(std::move(clone));
      });
      BackupProgress progress;
      const auto made = back_up(live.store(), kCopy, progress, cancel_);
      disk.set_fault(nullptr);
      disk.set_read_fault(nullptr);
      disk.clone_before_each_call(nullptr);
      outcome.crash_points.push_back(disk.clone());
      if (!made) outcome.failure = made.error();
      live.define("after");
      live.publish("after");
      later = disk.clone();
    }
    later->reboot(Survives::nothing, 0);
    expect_content(*later, kLive, true);
    return outcome;
  }

  void expect_content(FaultyFileSystem& disk, const std::string& data_dir, bool later = false) {
    SCOPED_TRACE(data_dir);
    BackedUpStore opened(disk, data_dir);
    ASSERT_EQ(opened.refusal(), "");
    EXPECT_EQ(is_copy(opened.store()), data_dir != kLive);
    std::vector<std::string> found, expected = confirmed_;
    if (later) expected.emplace_back("after");
    while (auto text = opened.take()) found.push_back(*text);
    EXPECT_EQ(found, expected);
    EXPECT_EQ(opened.log().damaged_count(), 0u);
    EXPECT_EQ(stored_definition(opened.store().definitions(), "before"), "defined");
    EXPECT_EQ(stored_definition(opened.store().definitions(), "after").has_value(), later);
    ASSERT_TRUE(disk.exists(data_dir + "/clock"));
    EXPECT_EQ(disk.size_of(data_dir + "/clock"), 8u);
  }

  /// Under its final name a backup must be complete. Under the other one it may also be empty, or
  /// marked and refused.
  void expect_complete_or_refused(FaultyFileSystem& disk) {
    if (disk.exists(kCopy)) {
      ++complete_;
      EXPECT_FALSE(disk.exists(kPartial));
      return expect_content(disk, kCopy);
    }
    const auto entries = disk.list(kPartial);
    if (!entries || entries->empty()) return;
    if (!disk.exists(std::string(kPartial) + "/" + kIncompleteBackupName))
      return expect_content(disk, kPartial);
    ++refused_;
    EXPECT_THAT(BackedUpStore(disk, kPartial).refusal(), testing::HasSubstr("incomplete backup"));
  }

  /// Calls `check` with each state in which a power loss can leave `disk`.
  static void lose_power(const FaultyFileSystem& disk, uint32_t seed,
                         const std::function<void(FaultyFileSystem&)>& check) {
    for (const Survives way : FaultyFileSystem::kAllWays) {
      for (uint32_t draw = 0; draw < (way == Survives::some_names ? 3 : 1); ++draw) {
        SCOPED_TRACE(testing::Message() << "way " << static_cast<int>(way) << ", draw " << draw);
        const Disk rebooted = disk.clone();
        rebooted->reboot(way, seed * 3 + draw);
        check(*rebooted);
      }
    }
  }

  void check_every_crash_point(const Fault& fault) {
    const Outcome outcome = run(fault, true);
    ASSERT_EQ(outcome.failure, "");
    for (uint32_t call = 0; call < outcome.crash_points.size() && !HasFailure(); ++call) {
      SCOPED_TRACE(testing::Message() << "crash at call " << call);
      lose_power(*outcome.crash_points[call], call, [&](FaultyFileSystem& disk) {
        EXPECT_TRUE(disk.exists(kCopy) || call + 1 < outcome.crash_points.size());
        expect_complete_or_refused(disk);
        expect_content(disk, kLive);
      });
    }
    EXPECT_GT(complete_, 0u);
    EXPECT_GT(refused_, 100u);
  }

  const std::vector<std::string> confirmed_ = {std::string(2500, 'a'), std::string(2500, 'b'),
                                               "in a body file", "last"};
  const std::atomic<bool> cancel_{false};
  size_t complete_ = 0, refused_ = 0;
};

TEST_F(BackupCrash, APowerLossLeavesACompleteOrARefusedBackupAndAllLiveData) {
  check_every_crash_point(nullptr);
}

TEST_F(BackupCrash, TheSameHoldsWithoutHardLinks) {
  check_every_crash_point([](const std::string& kind, const std::string&) {
    return kind == "link" ? make_error_code(boost::system::errc::operation_not_permitted)
                          : FileError();
  });
}

TEST_F(BackupCrash, AnErrorLeavesACompleteBackupOrNothingAndTheStoreWorksOn) {
  size_t failures = 0;
  for (uint64_t bad = 1; !HasFailure(); ++bad) {
    uint64_t calls = 0;
    std::string failed_call;
    const Outcome outcome = run(
        [&](const std::string& kind, const std::string& path) {
          if (++calls != bad) return FileError();
          failed_call = kind + " " + path;
          return make_error_code(boost::system::errc::io_error);
        },
        false);
    if (calls < bad) break;
    SCOPED_TRACE(failed_call + ": " + outcome.failure);
    FaultyFileSystem& disk = *outcome.crash_points.back();
    if (outcome.failure.empty()) {
      disk.reboot(Survives::nothing, 0);
      expect_content(disk, kCopy);
    } else {
      ++failures;
      EXPECT_TRUE(disk.list("/b")->empty());
      EXPECT_FALSE(disk.exists("/d/backup-links"));
    }
  }
  EXPECT_GT(failures, 100u);
}

// The later a backup fails, the more it has to undo, so this fails each sync of its directory and
// of the parent.
TEST_F(BackupCrash, APowerLossWhileAFailedBackupIsRemovedLeavesACompleteOrARefusedOne) {
  for (uint64_t bad = 1; !HasFailure(); ++bad) {
    uint64_t syncs = 0;
    std::atomic<bool> failed{false};
    const Outcome outcome = run(
        [&](const std::string& kind, const std::string& path) {
          if (kind != "sync_dir" || (path != kPartial && path != "/b") || ++syncs != bad)
            return FileError();
          failed = true;
          return make_error_code(boost::system::errc::io_error);
        },
        failed);
    if (!failed) break;
    EXPECT_THAT(outcome.failure, testing::HasSubstr("Input/output error"));
    for (uint32_t call = 0; call < outcome.crash_points.size() && !HasFailure(); ++call) {
      SCOPED_TRACE(testing::Message() << outcome.failure << ", then a crash at call " << call);
      lose_power(*outcome.crash_points[call], call,
                 [&](FaultyFileSystem& disk) { expect_complete_or_refused(disk); });
    }
  }
  EXPECT_GT(complete_, 0u);
  EXPECT_GT(refused_, 100u);
}

TEST_F(BackupCrash, J14_ABackupHasTheWindow) {
  constexpr uint32_t kWindowMs = 86'400'000;
  FaultyFileSystem disk;
  ASSERT_FALSE(disk.make_directory("/b"));
  {
    BackedUpStore live(disk, kLive, kWindowMs);
    ASSERT_EQ(live.store().begin_writing(), "");
    for (int i = 0; i < 10; ++i) live.publish(std::string(1000, 'x'), i == 5);
    live.log().purge();
    live.confirm();
    BackupProgress progress;
    ASSERT_TRUE(back_up(live.store(), kCopy, progress, cancel_));
  }
  BackedUpStore copy(disk, kCopy, kWindowMs);
  ASSERT_EQ(copy.refusal(), "");
  EXPECT_EQ(copy.log().fresh_count(), 0u);
  EXPECT_EQ(copy.count_remembered(), 10u);
}

}  // namespace
}  // namespace tarry
