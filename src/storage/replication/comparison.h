#pragma once

#include <atomic>
#include <deque>
#include <map>
#include <memory>
#include <mutex>
#include <set>
#include <string>
#include <vector>

#include "storage/replication/change_log.h"
#include "storage/replication/definition_changes.h"
#include "storage/replication/segment_copy.h"

namespace tarry {

/// What a follower says that it has.
struct FollowerHoldings {
  uint32_t comparison = 0;
  std::map<SegmentKey, SegmentHolding> segments = {};
  std::map<uint64_t, uint32_t> body_sizes = {};
  DefinitionDigests definitions = {};
  std::string trouble = {};  // If there is any, the follower is only told what it can remove.
};

/// Makes a follower's store equal to the leader's while that goes on changing, and decides which
/// live changes the follower can take meanwhile (REPLICATION.md "The comparison").
class Comparison {
 public:
  enum class Step : uint8_t { advanced, waiting, failed, finished };

  /// Needs the log's mutex. `writer` is used under that mutex, and only until end().
  Comparison(ChangeLog& log, std::string member, ChangeFrameWriter& writer,
             FollowerHoldings theirs);

  /// Does a bounded piece of work, and blocks on the disk for it. Only one thread calls it.
  Step step();

  // -- These need the log's mutex.

  void offer(const Change& change, ByteSpan payload, uint64_t serial);
  void end();
  /// Reports whether the follower has been sent everything up to the present position.
  bool is_live() const { return stage_ == Stage::live && bodies_.empty(); }
  bool has_been_live() const { return stage_ == Stage::live; }
  bool has_work() const {
    return stage_ != Stage::stopped && !(is_live() && late_footers_.empty() && holed_.empty());
  }
  uint32_t number() const { return theirs_.comparison; }
  uint64_t held_bytes() const { return held_bytes_; }
  uint64_t bytes_to_copy() const { return bytes_to_copy_; }

 private:
  enum class Stage : uint8_t {
    definitions,
    surplus,
    estimate,
    missing_bodies,
    segments,
    bodies,
    live,
    stopped
  };

  // These may block, and take the mutex only to send.
  Step compare_definitions();
  Step copy_batch();
  Step copy_late_footers();
  std::string list_differing_definitions();
  Step report(const std::string& failure);
  void await_readable();

  // These need the mutex. The first two release it where they may block.
  Step begin_batch(std::unique_lock<std::mutex>& lock);
  Step copy_body(std::unique_lock<std::mutex>& lock);
  Step remove_surplus();
  Step estimate();
  Step finish_batch();
  Step list_missing_bodies();
  Step finish_bodies();
  Step send_holes();
  void offer_body(const Change& change, ByteSpan payload);
  void send(const std::vector<OwnedChange>& changes);
  void send_position();
  /// Returns true when all of them are sent.
  bool release(std::deque<OwnedChange>& held);
  void add_to_batch(const SegmentKey& key, ChangeCatalog::Segment& segment, SegmentHolding theirs);
  void end_batch();
  bool is_throttled() const;
  SegmentHolding holding_of(const SegmentKey& key, uint64_t incarnation) const;
  uint8_t damage_flag(const SegmentKey& key) const;

  ChangeLog& log_;
  ChangeCatalog& catalog_;
  const std::string member_;
  ChangeFrameWriter& writer_;
  const FollowerHoldings theirs_;
  /// The follower may be elected at any moment, so no state of its store may be a wrong one.
  const bool was_in_sync_;

  // The log's mutex guards these.
  Stage stage_;
  const uint64_t last_old_serial_;  // Later segments are sent from their first byte on.
  /// Segments before the first key are compared. Those up to the second are being copied.
  SegmentKey compared_until_, batch_until_;
  std::vector<SegmentKey> being_read_;
  std::deque<OwnedChange> held_definitions_, held_segments_;
  uint64_t held_bytes_ = 0, bytes_to_copy_ = 0;
  std::set<uint64_t> live_bodies_;    // The follower has got their first bytes as live changes.
  std::deque<BodyReference> bodies_;  // to be copied
  uint64_t body_cursor_ = 0;
  std::vector<SegmentKey> late_footers_, holed_;

  // Only step() uses these.
  SegmentKey cursor_;
  std::deque<OwnedChange> definitions_;
  bool definitions_listed_ = false;
  std::deque<SegmentCopy> early_acks_, batch_;
  size_t early_footers_ = 0, footers_in_batch_ = 0;
  std::shared_ptr<std::atomic<bool>> batch_readable_;
  uint32_t body_offset_ = 0;
  SteadyTime throttled_until_, next_warning_;
};

}  // namespace tarry
