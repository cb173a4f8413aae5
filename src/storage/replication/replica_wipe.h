#pragma once

#include <map>
#include <memory>
#include <vector>

#include "storage/replication/replica_definitions.h"
#include "storage/wipe/file_wipe.h"

namespace tarry {

class Compaction;

/// A follower's part of a wipe (WIPE.md "Followers"). The leader says which records are gone,
/// because only it knows that their events have passed.
class ReplicaWipe {
 public:
  ReplicaWipe(ReplicaDisk& disk, ReplicaSegments& segments);

  /// Gives up a wipe that is under way, and tells the leader which one was completed last.
  void begin_comparison(ChangeFrameWriter& holdings);
  Applied apply(const Change& change, ByteSpan payload);
  /// Reports whether the leader has sent everything, so that step() has work.
  bool has_work() const { return end_.has_value(); }
  /// Returns what the leader has to be told when the wipe has ended. `definitions` may be null.
  std::optional<Change> step(SteadyTime now, ReplicaDefinitions* definitions);

 private:
  struct Wanted {
    uint64_t incarnation = 0;
    std::vector<OrdinalRun> gone;
    std::shared_ptr<Compaction> work = {};
  };
  Applied take_records(const Change& change, ByteSpan payload);
  /// Returns true when nothing is left to do for the segment.
  bool wipe_segment(const SegmentKey& key, Wanted& wanted, SteadyTime now);

  ReplicaDisk& disk_;
  ReplicaSegments& segments_;
  FileWipe files_;
  std::map<SegmentKey, Wanted> wanted_;
  std::optional<Change> end_;
  SteadyTime next_attempt_;
  bool has_warned_ = false;
};

}  // namespace tarry
