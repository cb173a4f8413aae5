#pragma once

#include <set>

#include "storage/replication/replica_bodies.h"
#include "storage/replication/replica_segments.h"

namespace tarry {

/// Verifies a follower's files in small steps. A follower reads nothing otherwise, so it would
/// notice damage only when it has become the leader.
class ReplicaScrub {
 public:
  ReplicaScrub(ReplicaDisk& disk, ReplicaSegments& segments, ReplicaBodies& bodies)
      : disk_(disk), segments_(segments), bodies_(bodies) {}

  /// Reads about `budget` bytes. Returns true if it has found damage. It takes the damaged bytes
  /// out of the follower's holdings then, so that the next comparison repairs them.
  bool step(int64_t budget);
  bool finished() const { return stage_ == Stage::finished; }
  void begin_pass();
  /// Begins the present segment again, because a comparison may change it.
  void interrupt() { place_ = {}; }

 private:
  enum class Stage : uint8_t { segments, bodies, finished };
  /// How far the segment or the body at the cursor was verified.
  struct Place {
    SegmentExtent extent;  // as it was when the segment's turn came
    uint32_t punches = 0;
    uint32_t records_at = kFileHeaderBytes, acks_at = kFileHeaderBytes, body_at = 0;
    uint64_t digest = 0;
  };
  // Each of these returns true if it has found damage.
  bool verify_segment(int64_t& budget);
  bool verify_records(ReplicaSegments::Segment& segment, int64_t& budget);
  bool verify_acks(ReplicaSegments::Segment& segment, int64_t& budget);
  bool verify_next_body(int64_t& budget);

  ReplicaDisk& disk_;
  ReplicaSegments& segments_;
  ReplicaBodies& bodies_;
  Stage stage_ = Stage::segments;
  SegmentKey next_segment_;
  uint64_t next_body_ = 0;
  Place place_;
};

}  // namespace tarry
