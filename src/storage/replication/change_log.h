#pragma once

#include <atomic>
#include <deque>
#include <functional>
#include <future>
#include <map>
#include <memory>
#include <memory_resource>
#include <mutex>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "storage/format/ack_events.h"
#include "storage/format/change_codec.h"
#include "storage/replication/pass_gate.h"
#include "storage/rocksdb/rocks_stores.h"
#include "storage/segment/replicator.h"
#include "tarrymq/runtime/lead_check.h"
#include "tarrymq/storage/replication.h"

namespace tarry {

class Barrier;
class FollowerFeed;
struct StoreContext;

/// A follower's answer to a fetch. It is empty if the follower lacks the bytes, and nothing if the
/// connection has ended.
using FetchedBytes = std::optional<std::vector<std::byte>>;

/// What a leader's store holds, as of the last change that it has sent.
struct ChangeCatalog {
  struct Segment {
    std::shared_ptr<SegmentFiles> files;
    SegmentExtent extent;
    std::vector<OrdinalRun> holes = {};  // for a follower that has missed them
    uint32_t footer_bytes = 0;
    uint64_t serial = 0;   // Later segments have higher ones.
    uint32_t readers = 0;  // comparisons that are copying it
    bool reserved = false;  // It is getting holes or a new ack log.
    bool found = false;  // It was there at the start.
  };
  /// It keeps the entries close together, which makes a comparison's walks several times faster.
  std::pmr::unsynchronized_pool_resource memory;
  std::pmr::map<SegmentKey, Segment> segments{&memory};
  uint64_t last_serial = 0;
  std::map<uint64_t, uint32_t> body_sizes;  // of the complete persistent bodies, by id
  /// The start has found damage in these queues, or damage that may concern any queue.
  std::set<uint64_t> damaged_queues;
  bool damaged_anywhere = false;
  /// Messages in these were given up, so the followers keep their copies.
  std::set<SegmentKey> damaged_segments;
  std::set<uint64_t> damaged_bodies;

  Segment* find(const SegmentKey& key, uint64_t incarnation);
  /// Keeps comparisons away from a segment. Returns false if something else is using it.
  bool reserve(const SegmentFiles& files);
};

/// Puts all durable changes of a leader's store into one order, and gives them to the feeds of its
/// followers (REPLICATION.md). It keeps no change after that: a follower that has missed some
/// compares its store with the catalog. Any thread may call it.
class ChangeLog final : public ChangeSource, public LeadCheck, public Replicator {
 public:
  struct Parts {
    FileSystem& files;
    std::string data_dir;
    Barrier& barrier;
    const StoreContext& context;
    DefinitionSnapshot definitions;  // null if the store has none
    bool manual = false;             // Feeds have no threads, and a test runs their steps.
  };
  ChangeLog(Parts parts, const ChangeSourceOptions& options);

  std::unique_ptr<ChangeFeed> open_feed(const std::string& member,
                                        std::shared_ptr<ChangeChannel> channel) override;
  uint64_t wait_for(std::vector<std::string> members, bool hold) override;
  void forget(const std::string& member) override;
  uint64_t position() const override { return gate_.position(); }
  uint64_t passed() const override { return gate_.passed(); }
  FollowerProgress progress(const std::string& member) const override;
  void hurry() override;
  int64_t stalled_ms() const override { return gate_.stalled_ms(); }
  LocalDisk local_disk() const override;
  std::string_view wipe_state() const override;
  std::weak_ptr<void> wipe_states_hold() const override;

  Mark mark() const override { return gate_.position(); }
  bool led_after(Mark mark) const override { return gate_.passed() > mark; }
  void when_led_after(Mark mark, Task task) override;

  void found_segment(std::shared_ptr<SegmentFiles> files, const SegmentExtent& extent,
                     uint32_t footer_bytes) override;
  void found_body(BodyReference body) override;
  void found_damage(uint64_t queue_id) override;
  std::unique_ptr<DamageRepair> repair_records(std::shared_ptr<SegmentFiles> files, uint32_t offset,
                                               uint32_t end) override;
  std::unique_ptr<DamageRepair> repair_body(BodyReference body, uint32_t offset,
                                            uint32_t bytes) override;
  void gave_up_records(const SegmentKey& segment) override;
  void gave_up_body(BodyReference body) override;
  void stream_written(const std::shared_ptr<SegmentFiles>& files, bool ack_log,
                      uint64_t offset) override;
  void footer_written(const std::shared_ptr<SegmentFiles>& files, uint32_t offset,
                      ByteSpan footer) override;
  void segment_removed(const std::shared_ptr<SegmentFiles>& files) override;
  uint64_t end_round(uint64_t awaited, bool urgent) override;
  void when_passed(uint64_t position, const void* owner, Task task) override {
    gate_.when_passed(position, owner, std::move(task));
  }
  void cancel(const void* owner) override { gate_.cancel(owner); }
  void body_written(BodyReference body, uint32_t offset, ByteSpan bytes) override;
  void body_removed(BodyReference body) override;
  bool begin_punch(const SegmentFiles& files) override;
  void end_punch(const SegmentFiles& files, const std::vector<OrdinalRun>& gone) override;
  void acks_staged(const SegmentFiles& files, uint64_t offset, ByteSpan bytes,
                   bool may_wait) override;
  void end_rewrite(const StagedAcks& staged, bool installed, bool old_log_was_damaged) override;
  void expect_wipe(uint64_t note, bool is_done) override;
  bool follower_needs_wipe() const override;
  void begin_wipe() override;
  void segment_wiped(const SegmentFiles& files, const std::vector<OrdinalRun>& gone) override;
  void end_wipe(uint64_t note, bool is_complete) override;

  // -- For the store

  void found_damage_anywhere();
  /// Returns "", or why this node should let another one lead.
  std::string yield_if_damaged();
  /// `definitions` is the sequence number of their database.
  void begin_manifest(uint64_t definitions);
  void definitions_written(const std::string& batch);
  /// Runs a task as when_passed() does, for all definitions that were written so far.
  void when_definitions_passed(Task task);
  /// While local writes fail or hang, it has the followers write a change of the definitions that
  /// changes nothing. They would otherwise get no such write, and seem healthy with the same fault.
  void probe_followers();
  void queue_removed(uint64_t queue_id);

  // -- For repairs

  const Parts& parts() const { return parts_; }
  bool waits_for(const std::string& member) const { return gate_.waits_for(member); }
  struct Fetch {
    std::string member;
    std::future<FetchedBytes> answer;  // It is not valid if no follower could be asked.
    bool may_come = false;             // A follower that is in sync is not connected yet.
  };
  /// Asks a follower that is not among the `useless` ones for its copy of some bytes.
  Fetch fetch(const Change& wanted, uint32_t bytes, const std::set<std::string>& useless);

 private:
  friend class FollowerFeed;
  friend class Comparison;
  struct RoundChange {
    Change change;
    ByteSpan payload;
    const std::shared_ptr<SegmentFiles>* files = nullptr;
  };
  struct Member {
    FollowerFeed* feed = nullptr;
    uint64_t copied_bytes = 0;
    std::optional<Change> wipe = {};  // its last `holds_wipe`
  };
  /// Copies bytes that may be freed before the round ends.
  ByteSpan keep_for_round(ByteSpan bytes);
  // These need the mutex.
  bool awaited_follower_is_behind() const;
  void wait_for_followers(std::unique_lock<std::mutex>& lock) const;
  void catalog_and_offer(const RoundChange& one);
  void offer(const Change& change, ByteSpan payload, uint64_t serial = 0);
  uint64_t send_offered(bool urgent);
  void send_to_wiping(const Change& change, ByteSpan payload = {});
  std::string_view wipe_state_of(const Member* member) const;

  const Parts parts_;
  const ChangeSourceOptions options_;
  PassGate gate_;
  std::atomic<bool> is_starting_{true};  // The manifest is still that of the last run.
  std::atomic<SteadyTime> copy_fails_until_{};

  std::vector<RoundChange> round_;
  std::deque<std::vector<std::byte>> round_bytes_;

  /// Guards the rest, and all that the feeds send. It is taken before the gate's.
  mutable std::mutex mutex_;
  ChangeCatalog catalog_;
  std::map<std::string, Member> members_;
  uint64_t offered_bytes_ = 0;
  uint64_t wipe_note_ = 0;
  std::shared_ptr<void> wipe_states_ = std::make_shared<bool>();
  bool is_wiped_ = false;  // This node has nothing left that the note is about.
  uint64_t definitions_position_ = PassGate::kFound, urgent_position_ = 0;
};

/// Returns the head of a change to this segment.
Change change_of(ChangeKind kind, const SegmentFiles& files, uint32_t offset = 0,
                 uint8_t flags = 0);

}  // namespace tarry
