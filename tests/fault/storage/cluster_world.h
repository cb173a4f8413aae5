#pragma once

#include <gmock/gmock.h>

#include <array>

#include "fault/storage/storage_world.h"
#include "storage/offline/store_digest.h"
#include "storage/replication/loss_mark.h"
#include "support/manual_clock.h"
#include "support/test_follower.h"

namespace tarry {

/// Every write goes to its own file, as large ones do. A follower needs the journal for repairs.
inline constexpr JournalSizes kOnlyLargeWrites{1, kTinyJournal.file_bytes, kTinyJournal.kept_bytes};

/// Three stores on file systems that crash. One leads, and confirms wait for the other two.
class ClusterWorld {
 public:
  using Survives = FaultyFileSystem::Survives;
  static constexpr size_t kNodes = 3;

  explicit ClusterWorld(const JournalSizes& journal = kTinyJournal, uint32_t segment_bytes = 1500,
                        uint32_t window_ms = 0)
      : journal_(journal), segment_bytes_(segment_bytes), window_ms_(window_ms) {
    (void)set_log_level("off");  // Power cuts are reported as damage many thousand times.
    for (size_t n = 0; n < kNodes; ++n)
      followers_[n] = std::make_unique<TestFollower>(files[n], name(n));
    lead(0);
    for (size_t n = 1; n < kNodes; ++n) rejoin(n);
  }
  ~ClusterWorld() {
    leader_.reset();
    for (auto& follower : followers_) follower->close();
  }
  ClusterWorld(const ClusterWorld&) = delete;
  ClusterWorld& operator=(const ClusterWorld&) = delete;

  static std::string name(size_t node) { return "node" + std::to_string(node); }
  StorageWorld& leader() { return *leader_; }
  size_t leader_index() const { return leader_index_; }
  ChangeSource& source() { return *source_; }
  TestFollower& follower(size_t node) { return *followers_[node]; }

  /// Appends messages with the next ids.
  void publish(size_t count = 1) {
    for (size_t i = 0; i < count; ++i) {
      ASSERT_TRUE(leader_->append(++last_id_));
      // A segment grows beyond its size until something of it is handed over.
      if (last_id_ % 8 != 0) continue;
      leader_->turn();
      leader_->turn(25);
    }
  }
  void publish_in_body_file() {
    const std::string text = leader_->body(++last_id_);
    const auto file = begin_body(text.size());
    ASSERT_EQ(file->write_now(as_bytes(text).first(7)), "");
    finish_body(*file, last_id_, 7);
  }
  std::shared_ptr<StoredBody> begin_body(size_t size) {
    return std::static_pointer_cast<StoredBody>(
        leader_->store().bodies().create(static_cast<uint32_t>(size), {.persistent = true}));
  }
  /// Writes the rest of message `id`, and appends it.
  void finish_body(StoredBody& file, uint32_t id, size_t written) {
    ASSERT_EQ(file.write_now(as_bytes(leader_->body(id)).subspan(written)), "");
    RecordParts parts;
    parts.published_ms = 1000;
    parts.persistent = true;
    parts.body = Body(file);
    ASSERT_TRUE(leader_->log().append(parts));
    leader_->promises.try_emplace(id);
  }
  /// Lets the leader write and send what it has, without delivering anything.
  void write_locally() {
    leader_->shard_store().when_durable([] {});
    for (int i = 0; i < 3; ++i) leader_->pass_time(25);
  }
  /// Runs everything that is connected until it is at rest.
  void run(int64_t ms = 120) {
    for (int i = 0; i < 8; ++i) {
      leader_->round();
      for (auto& follower : followers_) follower->exchange(ms);
    }
  }
  void commit() { ASSERT_TRUE(leader_->commit()); }

  /// The node loses power, and stays down.
  void cut_power(size_t node, Survives how, uint32_t seed = 1) {
    const std::unique_ptr<FaultyFileSystem> left = files[node].clone();
    left->reboot(how, seed);
    if (node == leader_index_ && leader_) {
      promises_ = leader_->promises;
      body_bytes_ = leader_->body_bytes;
      leader_.reset();
    }
    followers_[node]->close();
    left->copy_to(files[node]);
  }
  /// The leader stops cleanly, and stays down.
  void stop_leader() {
    promises_ = leader_->promises;
    leader_.reset();
  }
  /// Starts a node as a follower unless it runs, and connects it.
  void rejoin(size_t node) {
    TestFollower& follower = *followers_[node];
    ASSERT_TRUE(follower.replica || follower.open(journal_));
    follower.connect(*source_, epoch_);
  }
  /// Requires that the last leader has lost power. The followers have to rejoin.
  void lead(size_t node) {
    followers_[node]->close();
    leader_index_ = node;
    ++epoch_;
    leader_ = make_world(files[node]);
    leader_->on_opened = [this](Store& store) {
      source_ = &replicate(store, {.clock = &clock, .epoch = epoch_});
    };
    leader_->after_commit_round = [this] { run(0); };
    leader_->before_stop = [this] {
      for (auto& follower : followers_) follower->disconnect();
    };
    ASSERT_TRUE(leader_->start());
    wait_for_all_but(node);
    learn_what_survived();
  }
  void wait_for_all_but(size_t node) {
    std::vector<std::string> members;
    for (size_t n = 0; n < kNodes; ++n) {
      if (n != node && n != leader_index_) members.push_back(name(n));
    }
    (void)source_->wait_for(members, false);
  }
  void fail_over_to(size_t node, Survives how = Survives::nothing) {
    cut_power(leader_index_, how);
    lead(node);
    for (size_t n = 0; n < kNodes; ++n) {
      if (n != node) rejoin(n);
    }
  }

  /// Checks that a disk, had it lost power now, would give a leader all that was confirmed.
  void expect_promises_kept(const FaultyFileSystem& disk, Survives how, uint32_t seed = 1) {
    const std::unique_ptr<FaultyFileSystem> copy = disk.clone();
    copy->reboot(how, seed);
    const auto world = make_world(*copy);
    world->needs_repair = has_loss_mark(*copy, "/d");
    if (leader_) {
      world->promises = leader_->promises;
      world->body_bytes = leader_->body_bytes;
    }
    ASSERT_TRUE(world->start());
    world->check();
  }
  /// Runs `work`, and checks the node's disk as a power cut before each of its calls would leave
  /// it.
  void expect_promises_kept_throughout(size_t node, const std::function<void()>& work) {
    std::vector<std::unique_ptr<FaultyFileSystem>> disks;
    files[node].clone_before_each_call([&](auto disk) { disks.push_back(std::move(disk)); });
    work();
    files[node].clone_before_each_call({});
    EXPECT_FALSE(disks.empty());
    for (size_t call = 0; call < disks.size() && !testing::Test::HasFailure(); ++call) {
      for (const Survives how : FaultyFileSystem::kAllWays) {
        SCOPED_TRACE(testing::Message() << "call " << call << ", way " << static_cast<int>(how));
        expect_promises_kept(*disks[call], how, static_cast<uint32_t>(call));
      }
    }
  }
  std::vector<std::string> digest(size_t node) {
    std::vector<std::string> lines;
    const auto keep = [&lines](const std::string& line) { lines.push_back(line); };
    EXPECT_EQ(digest_segments(files[node], "/d", keep), "");
    return lines;
  }
  void expect_equal_stores() {
    write_locally();
    run();
    EXPECT_EQ(source_->passed(), source_->position());
    for (size_t n = 0; n < kNodes; ++n) {
      EXPECT_EQ(digest(n), digest(leader_index_)) << name(n);
      EXPECT_THAT(digest(n), testing::Each(testing::Not(testing::HasSubstr("DAMAGE"))));
    }
  }
  std::vector<std::string> paths(size_t node, const std::string& part) const {
    std::vector<std::string> found = files[node].all_files();
    std::erase_if(found, [&](const auto& path) { return path.find(part) == std::string::npos; });
    return found;
  }

  std::array<FaultyFileSystem, kNodes> files;
  ManualClock clock;

 private:
  std::unique_ptr<StorageWorld> make_world(FaultyFileSystem& disk) const {
    auto world = std::make_unique<StorageWorld>(disk);
    world->journal = journal_;
    world->segment_bytes = segment_bytes_;
    world->window_ms = window_ms_;
    world->promises = promises_;
    world->body_bytes = body_bytes_;
    return world;
  }

  /// Nobody was told of the last changes, so the new leader may or may not have them. A follower
  /// may still have the other outcome until the next commit, after which this one is promised.
  void learn_what_survived() {
    const auto is_certain = [](const auto& one) {
      return one.second.durable && one.second.settle_asked == one.second.settle_durable;
    };
    if (std::ranges::all_of(leader_->promises, is_certain)) return;
    const std::unique_ptr<FaultyFileSystem> copy = files[leader_index_].clone();
    copy->reboot(Survives::everything, 1);
    const auto world = make_world(*copy);
    ASSERT_TRUE(world->start());
    const StorageWorld::Found found = world->look();
    for (auto& one : leader_->promises) {
      if (is_certain(one)) continue;
      auto& [id, promise] = one;
      promise.durable = false;
      promise.park_durable = false;
      promise.settle_asked = !found.counters.contains(id);
    }
  }

  const JournalSizes journal_;
  const uint32_t segment_bytes_, window_ms_;
  std::array<std::unique_ptr<TestFollower>, kNodes> followers_;
  std::unique_ptr<StorageWorld> leader_;
  size_t leader_index_ = 0;
  uint64_t epoch_ = 0;
  ChangeSource* source_ = nullptr;
  std::map<uint32_t, Promise> promises_;  // as of the last failover
  size_t body_bytes_ = 40;
  uint32_t last_id_ = 0;
};

}  // namespace tarry
