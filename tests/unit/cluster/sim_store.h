#pragma once

#include <algorithm>
#include <set>
#include <sstream>

#include "tarrymq/storage/replication.h"
#include "unit/cluster/sim_time.h"

// A store whose records are numbers. It keeps the contract of storage/replication.h.

namespace tarry::cluster::sim {

using Records = std::set<uint64_t>;

struct SimDisk {
  Records written, synced;  // A power cut leaves only what is synced.
  bool used = false;        // A store has been created on it.
  int64_t sync_ms = 2;
  bool hangs = false, full = false;
  bool nearly_full = false;  // A broker would raise its disk alarm.
  bool damaged = false, unreadable = false;
  bool reads_fail = false;
  bool commits_fail = false;  // Only a leader notices it.
  Stamp stamp;        // of what is synced
  Records originals;  // that a comparison has taken away
};

/// A frame is a word, a position and records.
struct SimFrame {
  std::string word;
  uint64_t position = 0;
  Records records = {};

  static SimFrame parse(ByteSpan bytes) {
    std::istringstream in{std::string(as_text(bytes))};
    SimFrame frame;
    in >> frame.word >> frame.position;
    for (uint64_t record = 0; in >> record;) frame.records.insert(record);
    return frame;
  }
  void send(ChangeChannel& channel) const {
    std::string text = word + " " + std::to_string(position);
    for (uint64_t record : records) text += " " + std::to_string(record);
    const ByteSpan piece = as_bytes(text);
    channel.send_changes({&piece, 1});
  }
};

class SimReplica final : public Replica {
 public:
  /// `is_open` is true for as long as the replica exists.
  SimReplica(Timeline& time, SimDisk& disk, bool& is_open)
      : time_(time), disk_(disk), is_open_(is_open) {
    is_open_ = true;
  }
  ~SimReplica() override { is_open_ = false; }

  void follow(std::shared_ptr<ChangeChannel> leader, uint64_t epoch,
              bool keeps_originals) override {
    leave();
    epoch_ = epoch;
    keeps_originals_ = keeps_originals;
    leader_ = std::move(leader);
    SimFrame{"have"}.send(*leader_);
  }
  void leave() override {
    leader_.reset();
    pending_.clear();
    live_ = said_full_ = false;
  }
  std::string receive(ByteSpan frame) override {
    pending_.emplace_back(time_.now_ms() + disk_.sync_ms, SimFrame::parse(frame));
    return "";
  }
  int64_t work() override {
    if (!leader_) return 1000;
    if (std::exchange(said_full_, disk_.full) != disk_.full)
      SimFrame{disk_.full ? "full" : "room"}.send(*leader_);
    uint64_t position = 0;
    while (!disk_.full && !pending_.empty() && pending_.front().first <= time_.now_ms()) {
      const SimFrame& frame = pending_.front().second;
      if (frame.word == "all") {  // This cuts what the leader lacks.
        for (const uint64_t record : std::exchange(disk_.written, {})) {
          if (keeps_originals_ && !frame.records.contains(record)) disk_.originals.insert(record);
        }
        disk_.damaged = false;
        live_ = true;
      }
      disk_.written.insert(frame.records.begin(), frame.records.end());
      position = frame.position;
      pending_.erase(pending_.begin());
    }
    if (position != 0) {
      disk_.synced = disk_.written;
      disk_.stamp = {epoch_, position};
      SimFrame{"ack", position}.send(*leader_);
    }
    return pending_.empty() || disk_.full ? 100 : pending_.front().first - time_.now_ms();
  }
  Status status() const override {
    return {live_, disk_.damaged, disk_.full ? "its disk is full" : "", disk_.nearly_full,
            disk_.stamp};
  }

 private:
  Timeline& time_;
  SimDisk& disk_;
  bool& is_open_;
  std::shared_ptr<ChangeChannel> leader_;
  std::vector<std::pair<int64_t, SimFrame>> pending_;  // each with the end of its sync
  uint64_t epoch_ = 0;
  bool live_ = false, said_full_ = false, keeps_originals_ = false;
};

class SimSource final : public ChangeSource {
 public:
  /// `confirm` gets each record that has passed, including those that were found on the disk.
  SimSource(Timeline& time, std::shared_ptr<Life> life, SimDisk& disk, uint64_t epoch,
            std::function<void(const Records&)> confirm)
      : time_(time),
        life_(std::move(life)),
        disk_(disk),
        epoch_(epoch),
        confirm_(std::move(confirm)) {
    append(disk_.written);
  }

  void publish(uint64_t record) {
    disk_.written.insert(record);
    append({record});
    for (auto& [member, follower] : followers_) {
      if (follower.channel && follower.compared)
        SimFrame{"write", position(), {record}}.send(*follower.channel);
    }
  }
  size_t open_feeds() const {
    return static_cast<size_t>(std::ranges::count_if(
        followers_, [](const auto& one) { return one.second.channel != nullptr; }));
  }

  std::unique_ptr<ChangeFeed> open_feed(const std::string& member,
                                        std::shared_ptr<ChangeChannel> channel) override {
    Copy& follower = followers_[member];
    follower = {.channel = std::move(channel), .acknowledged = follower.acknowledged};
    return std::make_unique<Feed>(*this, member);
  }
  uint64_t wait_for(std::vector<std::string> members, bool hold) override {
    awaited_ = std::move(members);
    hold_ = hold;
    pass();
    return position();
  }
  void forget(const std::string& member) override { followers_.erase(member); }
  uint64_t position() const override { return changes_.size(); }
  uint64_t passed() const override { return passed_; }
  FollowerProgress progress(const std::string& member) const override {
    const auto found = followers_.find(member);
    const Copy follower = found == followers_.end() ? Copy{} : found->second;
    FollowerProgress progress;
    progress.connected = follower.channel != nullptr;
    progress.live = follower.live;
    progress.acknowledged = follower.acknowledged;
    progress.lag_ms = age_ms_after(follower.acknowledged);
    progress.trouble = follower.full ? "its disk is full" : "";
    return progress;
  }
  void hurry() override {}
  int64_t stalled_ms() const override { return age_ms_after(passed_); }
  LocalDisk local_disk() const override {
    return {.commit_failure = commits_fail() ? "could not write" : "",
            .other_failure = disk_.reads_fail ? "cannot read" : "",
            .commit_ms = commits_fail() ? 0 : age_ms_after(synced_)};
  }

 private:
  struct Copy {
    std::shared_ptr<ChangeChannel> channel = {};
    uint64_t acknowledged = 0;
    bool asked = false, compared = false, live = false, full = false;
  };
  struct Feed final : ChangeFeed {
    Feed(SimSource& owner, std::string name) : source(owner), member(std::move(name)) {}
    ~Feed() override {
      Copy& follower = source.followers_[member];
      follower = {.acknowledged = follower.acknowledged};
    }
    std::string receive(ByteSpan bytes) override {
      const SimFrame frame = SimFrame::parse(bytes);
      Copy& follower = source.followers_[member];
      if (frame.word == "have") {
        follower.asked = true;
        source.compare();
      } else if (frame.word == "ack") {
        follower.live = true;
        follower.acknowledged = std::max(follower.acknowledged, frame.position);
        source.pass();
      } else {
        follower.full = frame.word == "full";
      }
      return "";
    }
    SimSource& source;
    const std::string member;
  };

  bool commits_fail() const { return disk_.full || disk_.commits_fail; }
  /// A comparison waits while the leader's own writes fail.
  void compare() {
    if (commits_fail()) return life_->after(100, [this] { compare(); });
    for (auto& [member, follower] : followers_) {
      if (!std::exchange(follower.asked, false)) continue;
      follower.compared = true;
      SimFrame{"all", position(), disk_.written}.send(*follower.channel);
    }
  }
  int64_t age_ms_after(uint64_t done) const {
    return done < position() ? time_.now_ms() - changes_[done].first : 0;
  }
  void append(const Records& records) {
    changes_.emplace_back(time_.now_ms(), records);
    sync_after(disk_.sync_ms, position());
  }
  void sync_after(int64_t delay_ms, uint64_t up_to) {
    life_->after(delay_ms, [this, up_to] {
      if (disk_.hangs || commits_fail()) return sync_after(100, up_to);
      for (; synced_ < up_to; ++synced_)
        disk_.synced.insert(changes_[synced_].second.begin(), changes_[synced_].second.end());
      disk_.stamp = {epoch_, synced_};
      pass();
    });
  }
  void pass() {
    uint64_t reached = hold_ ? 0 : synced_;
    for (const std::string& member : awaited_)
      reached = std::min(reached, progress(member).acknowledged);
    while (passed_ < reached) confirm_(changes_[passed_++].second);
  }

  Timeline& time_;
  const std::shared_ptr<Life> life_;
  SimDisk& disk_;
  const uint64_t epoch_;
  const std::function<void(const Records&)> confirm_;
  std::vector<std::pair<int64_t, Records>> changes_;  // by position, each with its time
  std::map<std::string, Copy> followers_;
  std::vector<std::string> awaited_;
  bool hold_ = true;
  uint64_t synced_ = 0, passed_ = 0;
};

}  // namespace tarry::cluster::sim
