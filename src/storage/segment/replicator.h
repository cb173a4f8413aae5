#pragma once

#include <memory>
#include <string>
#include <vector>

#include "storage/format/body_codec.h"
#include "storage/format/change_codec.h"
#include "storage/segment/segment_files.h"
#include "tarrymq/runtime/task.h"

namespace tarry {

class StagedAcks;

/// Replaces damaged bytes with a follower's copy. Only one thread at a time may use it.
class DamageRepair {
 public:
  virtual ~DamageRepair() = default;
  /// Blocks briefly. Returns "" when it has done what it can, or why it has to be called again.
  /// `damage` names the file and says what is wrong with it.
  virtual std::string run(const std::string& damage) = 0;
  bool is_intact = false;  // The bytes are worth reading again.
};

/// What the logs, the barrier and the bodies of a leader tell its followers, and ask of them
/// (REPLICATION.md). Any other store has none. Any thread may call it, unless a heading names one.
class Replicator {
 public:
  virtual ~Replicator() = default;

  // -- The start, and damage that a log finds later

  virtual void found_segment(std::shared_ptr<SegmentFiles> files, const SegmentExtent& extent,
                             uint32_t footer_bytes) = 0;
  virtual void found_body(BodyReference body) = 0;
  virtual void found_damage(uint64_t queue_id) = 0;
  /// Repairs records from `offset` on. `end` is where the segment's written records end.
  virtual std::unique_ptr<DamageRepair> repair_records(std::shared_ptr<SegmentFiles> files,
                                                       uint32_t offset, uint32_t end) = 0;
  /// `offset` must be the start of a block.
  virtual std::unique_ptr<DamageRepair> repair_body(BodyReference body, uint32_t offset,
                                                    uint32_t bytes) = 0;
  virtual void gave_up_records(const SegmentKey& segment) = 0;
  virtual void gave_up_body(BodyReference body) = 0;

  // -- The barrier's thread. The pointers and the bytes must live until end_round().

  /// Notes what was added to a stream from `offset` on.
  virtual void stream_written(const std::shared_ptr<SegmentFiles>& files, bool ack_log,
                              uint64_t offset) = 0;
  virtual void footer_written(const std::shared_ptr<SegmentFiles>& files, uint32_t offset,
                              ByteSpan footer) = 0;
  virtual void segment_removed(const std::shared_ptr<SegmentFiles>& files) = 0;
  /// Sends the round's changes, and returns their position, or 0 if there are none. `awaited` is
  /// the highest earlier position that somebody has begun to wait for. With `urgent`, somebody
  /// waits for the round's own changes.
  virtual uint64_t end_round(uint64_t awaited, bool urgent) = 0;

  // -- Positions

  virtual uint64_t position() const = 0;
  /// The task runs under a lock, so it may only post work elsewhere.
  virtual void when_passed(uint64_t position, const void* owner, Task task) = 0;
  /// Destroys the owner's tasks. None of them runs after this call.
  virtual void cancel(const void* owner) = 0;

  // -- Bodies and compaction

  /// It blocks while an awaited follower is far behind, which slows the publisher down.
  virtual void body_written(BodyReference body, uint32_t offset, ByteSpan bytes) = 0;
  virtual void body_removed(BodyReference body) = 0;
  /// Returns false if the segment is being copied, and must stay as it is for now.
  virtual bool begin_punch(const SegmentFiles& files) = 0;
  /// `gone` is empty if no holes were made.
  virtual void end_punch(const SegmentFiles& files, const std::vector<OrdinalRun>& gone) = 0;
  /// With `may_wait`, it blocks as body_written() does.
  virtual void acks_staged(const SegmentFiles& files, uint64_t offset, ByteSpan bytes,
                           bool may_wait) = 0;
  /// If the log was installed, the barrier's thread calls it between two rounds.
  virtual void end_rewrite(const StagedAcks& staged, bool installed, bool old_log_was_damaged) = 0;

  // -- Wipes (WIPE.md "Followers")

  /// Names the latest erasure, and says whether this node has wiped it.
  virtual void expect_wipe(uint64_t note, bool is_done) = 0;
  /// Reports whether a follower has missed a wipe and could take part in one now.
  virtual bool follower_needs_wipe() const = 0;
  virtual void begin_wipe() = 0;
  /// Requires that the events about `gone` have passed.
  virtual void segment_wiped(const SegmentFiles& files, const std::vector<OrdinalRun>& gone) = 0;
  virtual void end_wipe(uint64_t note, bool is_complete) = 0;
};

}  // namespace tarry
