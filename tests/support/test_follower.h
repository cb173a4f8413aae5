#pragma once

#include <gtest/gtest.h>

#include <deque>
#include <memory>
#include <string>
#include <vector>

#include "storage/replication/follower_feed.h"
#include "storage/replication/replica.h"
#include "support/faulty_file_system.h"
#include "support/manual_clock.h"

namespace tarry {

/// Keeps frames until a test delivers them.
class MemoryChannel final : public ChangeChannel {
 public:
  void send_changes(std::span<const ByteSpan> pieces) override {
    std::vector<std::byte>& frame = frames.emplace_back();
    for (const ByteSpan& piece : pieces) frame.insert(frame.end(), piece.begin(), piece.end());
    EXPECT_LE(frame.size(), kChangeFrameBytesMax);
    bytes_ += frame.size();
  }
  size_t queued_bytes() const override { return bytes_; }
  std::vector<std::byte> take() {
    std::vector<std::byte> frame = std::move(frames.front());
    frames.pop_front();
    bytes_ -= frame.size();
    return frame;
  }

  std::deque<std::vector<std::byte>> frames;

 private:
  size_t bytes_ = 0;
};

/// A manual replica in `/d` of a faulty file system, and its connection to a manual store.
class TestFollower {
 public:
  TestFollower(FaultyFileSystem& files, std::string name) : files_(files), name_(std::move(name)) {}

  /// Returns false if the file system has crashed meanwhile.
  bool open(const JournalSizes& journal) {
    StoreOptions options;
    options.data_dir = "/d";
    options.journal = journal;
    auto opened = ReplicaStore::open(options, files_, clock, true);
    EXPECT_TRUE(opened || files_.crashed()) << opened.error().text;
    if (opened) replica = std::move(*opened);
    return opened.has_value();
  }
  void close() {
    disconnect();
    replica.reset();
  }
  void connect(ChangeSource& source, uint64_t epoch = 1, bool keeps_originals = false) {
    down_ = std::make_shared<MemoryChannel>();
    up_ = std::make_shared<MemoryChannel>();
    feed_ = source.open_feed(name_, down_);
    replica->follow(up_, epoch, keeps_originals);
  }
  /// The frames that are on their way are lost.
  void disconnect() {
    feed_.reset();
    if (replica) replica->leave();
  }
  bool connected() const { return feed_ != nullptr; }

  // Each of these returns false if there was nothing to do.
  bool step_leader() {
    return feed_ && static_cast<FollowerFeed&>(*feed_).step() == Comparison::Step::advanced;
  }
  bool deliver_down() {
    if (!feed_ || down_->frames.empty()) return false;
    EXPECT_EQ(replica->receive(down_->take()), "");
    return true;
  }
  bool deliver_up() {
    if (!feed_ || up_->frames.empty()) return false;
    EXPECT_EQ(feed_->receive(up_->take()), "");
    return true;
  }
  void work(int64_t ms = 0) {
    clock.advance_ms(ms);
    if (replica) (void)replica->work();
  }
  /// Goes on until both ends wait for something else.
  void exchange(int64_t ms = 0) {
    do {
      while (deliver_down()) {
      }
      work(std::exchange(ms, 0));
    } while (deliver_up() || step_leader());
  }

  ManualClock clock;
  std::unique_ptr<Replica> replica;

 private:
  FaultyFileSystem& files_;
  const std::string name_;
  std::shared_ptr<MemoryChannel> down_, up_;
  std::unique_ptr<ChangeFeed> feed_;
};

}  // namespace tarry
