#pragma once

#include <cstdint>
#include <functional>
#include <vector>

#include "storage/format/ack_events.h"
#include "storage/format/bitmap.h"
#include "storage/segment/stream_reader.h"

namespace tarry {

struct Segment;

/// Reads the events of an ack log in pieces, so that its memory does not depend on the log's size.
struct AckScan {
  /// Gets each event with its offset.
  std::function<void(const AckEvent&, uint64_t)> on_event;
  /// Gets each range of bytes that are no event, unless it is at the end.
  std::function<void(uint64_t, uint64_t)> on_damage = [](uint64_t, uint64_t) {};
  /// The scan ends early when this returns true. It is asked once for each piece.
  std::function<bool()> is_cancelled = [] { return false; };

  /// Reads up to `end`. Returns false if it was cancelled, after a failed read, and at an event
  /// that only a later release knows.
  bool run(StreamReader& log, uint64_t end, uint32_t seed);

  uint64_t whole_end = kFileHeaderBytes;  // of the last event, or where the unknown one begins
  std::string unknown = {};               // describes that event

 private:
  bool run_part(StreamReader& log, uint64_t end, uint32_t seed);
};

/// The offset of an event for each record of a segment.
class EventPlaces {
 public:
  void set(uint32_t ordinal, uint64_t offset);
  /// Returns 0 if the record has none.
  uint64_t get(uint32_t ordinal) const { return ordinal < at_.size() ? at_[ordinal] : 0; }

 private:
  std::vector<uint64_t> at_;
};

/// Applies the events of an ack log to a segment, and keeps what a segment has no place for.
class AckReplay {
 public:
  void apply(Segment& segment, const AckEvent& event, uint64_t offset);

  // These say nothing about records that are gone.
  EventPlaces last_park, last_dying;
  Bitmap parked, dying;
  Bitmap closed_moves;  // also of records that are gone
};

}  // namespace tarry
