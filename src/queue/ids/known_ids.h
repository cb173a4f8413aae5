#pragma once

#include <bitset>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "queue/core/lazy_timer.h"
#include "queue/core/work_share.h"
#include "queue/ids/id_index.h"
#include "queue/ready/lanes.h"
#include "tarrymq/queue/flow.h"

namespace tarry {

inline uint64_t imported_ms_of(const RecordView& record) { return record.imported_ms; }
inline uint64_t imported_ms_of(const RecordParts& record) {
  const bool is_imported = record.origin && ImportMark::is_in(*record.origin);
  return is_imported ? ImportMark::of(*record.origin).published_ms : 0;
}

/// `record` is a RecordParts or a RecordView.
IdIndex::Entry id_entry_of(const Lane& lane, const Position& position, const auto& record) {
  const uint64_t imported_ms = imported_ms_of(record);
  return {message_id(lane.number, position), imported_ms != 0 ? imported_ms : record.published_ms,
          static_cast<uint32_t>(record.body.size()), record.persistent, imported_ms != 0};
}

/// Keeps the IdIndex complete and small. It reads the ids from the logs (job-spec 19), which stay
/// the only truth, and sweeps out the entries of messages that have ended. A settlement therefore
/// costs nothing here.
class KnownIds {
 public:
  KnownIds(QueueContext& queue, Lanes& lanes, WorkShare& work);

  /// Call this when the queue's settings have changed.
  /// Returns true if it now finds the ids in another place.
  bool configure();
  /// Returns nothing for a message without an id, and for any if the queue has no ids.
  std::optional<IdHash> id_in(ByteSpan header) const;
  IdHash hash_of(std::string_view id) const { return index_.hash_of(id); }
  bool is_live(const IdIndex::Entry& entry) const;
  bool is_dying(const IdIndex::Entry& entry) const;
  bool is_in_window(const IdIndex::Entry& entry) const {
    return window_ms_ > 0 && queue_.now_ms() < entry.arrived_ms + window_ms_;
  }

  /// Returns true if the index has every id of the logs.
  bool complete() const { return complete_; }
  bool may_grow() { return complete_ && pages_.trim(); }
  /// Passes the index to `use`. Returns false if it had to start over.
  template <class Use>
  bool with_index(const Use& use) {
    try {
      use(index_);
      return true;
    } catch (const ScratchPages::Lost& lost) {
      warn("cannot read its index of job ids, and builds it again: " + lost.why);
      start_over();
      return false;
    }
  }
  /// Adds the record that has just been appended to a complete index.
  bool add(const IdHash& id, const IdIndex::Entry& entry);
  /// Call this before appending records without add().
  void expect_unread() { complete_ = !source_; }

  /// Does a bounded part, and asks for a turn if there is more. Returns false if the disk stops it.
  bool read();
  /// `messages` are all that may be live or dying.
  void sweep(uint64_t messages);
  bool idle() const;
  void clear();

 private:
  void start_over();
  bool read_lane(Lane& lane);
  void begin_sweep(uint64_t messages);
  void sweep_page(uint64_t start);
  void warn(const std::string& text);

  QueueContext& queue_;
  Lanes& lanes_;
  WorkShare& work_;
  ScratchPages& pages_;

  IdIndex index_{pages_};
  std::optional<KeySource> source_;
  uint32_t window_ms_ = 0;
  std::vector<Position> unread_;  // by lane: where reading goes on
  bool complete_ = false;
  uint64_t newest_ms_ = 0, next_warning_ms_ = 0;

  std::vector<uint64_t> unswept_;  // page starts, the oldest last
  std::bitset<256> young_lanes_;   // This sweep has reached their windows.
  uint64_t owed_cells_ = 0;        // These need no budget, so sweeps keep pace with publishers.
  uint64_t swept_size_ = 0, next_sweep_ms_ = 0;
  LazyTimer timer_;
};

}  // namespace tarry
