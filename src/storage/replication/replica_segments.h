#pragma once

#include <atomic>
#include <deque>
#include <map>
#include <optional>
#include <set>

#include "storage/replication/replica_disk.h"
#include "storage/segment/segment_survey.h"
#include "storage/segment/staged_acks.h"

namespace tarry {

class Compaction;

/// Says why a change could not be applied.
struct ReplicaProblem {
  bool malformed = false;  // The leader has broken the protocol. Otherwise the disk has failed.
  std::string text;
};
using Applied = std::optional<ReplicaProblem>;

inline Applied disk_problem(std::string failure) {
  return failure.empty() ? Applied{} : ReplicaProblem{false, std::move(failure)};
}
inline Applied malformed_change(const char* what) {
  return ReplicaProblem{true, std::string("the leader sent ") + what};
}

/// A frame in memory of its own. The bytes of writes stay there until they are durable.
using HeldFrame = std::shared_ptr<std::vector<std::byte>>;

/// The segments of a follower. Bytes that it has are only ever replaced by the leader's in one
/// journal record or one rename, or cut off where the leader's stream ends, so it never holds less
/// of the leader's data than before.
class ReplicaSegments {
 public:
  struct Stream {
    uint32_t size = kFileHeaderBytes;
    uint64_t batch = 0;  // of its last write
  };
  struct Segment {
    std::shared_ptr<SegmentFiles> files;
    SegmentExtent extent;
    Stream records, acks;
    std::unique_ptr<StagedAcks> staged;
    uint32_t punches = 0;
    uint32_t wiped_count = 0;      // of its records, since the last comparison
    uint32_t known_damage_at = 0;  // The leader has been asked for these bytes once.
    bool just_verified = false;
    /// A record ends the extent, and not a skipped range, which a start would cut off.
    bool ends_with_record = false;
  };

  explicit ReplicaSegments(ReplicaDisk& disk) : disk_(disk) {}

  /// Takes over what a survey has found, and removes what is of no use. Returns "" or an error
  /// line.
  std::string load(std::vector<SurveyedSegment> found, std::set<uint64_t> queue_directories);
  std::map<SegmentKey, Segment>& all() { return segments_; }
  Segment* find(const Change& change);
  /// Copies the segment to `set-aside` if the change asks for that. Returns "" or an error line.
  std::string keep_original(Segment& segment, const Change& change);
  /// Has the removal thread run `work`. Returns false if it has to be tried again later.
  bool begin_compaction(Segment& segment, const std::shared_ptr<Compaction>& work);

  /// Requires a flushed disk, or a follower that takes only removals.
  void begin_comparison(ChangeFrameWriter& holdings);
  void end_comparison() { comparing_ = false; }
  /// `payload` lies in `frame`, unless the change is no write.
  Applied apply(const Change& change, ByteSpan payload, const HeldFrame& frame);
  /// Returns up to `bytes` bytes of the records, or none if they cannot be read.
  std::vector<std::byte> fetch(const Change& change, uint32_t bytes);
  /// Gives space back: it punches holes and removes directories.
  void each_second();
  void on_durable();
  bool is_punching() const { return *running_punches_ > 0; }

 private:
  struct Punch {
    uint64_t incarnation = 0;
    std::vector<OrdinalRun> gone;
  };
  struct RemovedQueue {
    uint64_t batch = 0;
    uint64_t id = 0;
    std::shared_ptr<std::atomic<bool>> gone;
  };
  std::string take_over(SurveyedSegment& found);
  std::string discard(const SurveyedSegment& found);
  Segment& add(const SegmentKey& key, uint64_t incarnation, bool body_files);
  Applied create(const Change& change, Segment*& created);
  std::string finish_earlier_removals(const SegmentKey& key);

  Applied write(Segment& segment, const Change& change, ByteSpan bytes, const HeldFrame& frame);
  Applied footer(Segment& segment, const Change& change, ByteSpan bytes);
  Applied cut(Segment& segment, const Change& change);
  Applied stage_acks(Segment& segment, const Change& change, ByteSpan bytes);
  Applied replace_acks(Segment& segment, const Change& change);
  Applied remove(Segment& segment, const Change& change);
  Applied remove_queue(const Change& change);
  std::string expect_less(Segment& segment, bool ack_log, uint32_t end);
  std::string overwrite(Segment& segment, const Change& change, ByteSpan bytes);
  std::string read(Segment& segment, bool ack_log, uint32_t offset, std::vector<std::byte>& out);
  std::string flush_for(const Stream& stream);
  /// Returns false if it has to be tried again later.
  bool punch(const SegmentKey& key, const Punch& wanted);
  void remove_empty_directories();

  ReplicaDisk& disk_;
  std::map<SegmentKey, Segment> segments_;
  bool comparing_ = false;
  /// These were removed in the last comparison, and may still have files.
  std::set<SegmentKey> leaving_;
  std::set<uint64_t> maybe_empty_queues_;
  std::deque<RemovedQueue> removed_queues_;
  /// By the id of a removed queue, it says whether the queue's directory is gone for good.
  std::map<uint64_t, std::shared_ptr<std::atomic<bool>>> vanishing_queues_;
  std::map<SegmentKey, Punch> punches_;
  const std::shared_ptr<std::atomic<int>> running_punches_ = std::make_shared<std::atomic<int>>(0);
};

}  // namespace tarry
