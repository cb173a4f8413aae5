#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "queue/core/work_share.h"
#include "queue/flow/group_index.h"
#include "queue/flow/group_turns.h"

namespace tarry {

class FileFields;

/// Keeps the GroupIndex in step with the lanes, which stay the only truth about each message. It
/// sorts new records into their groups (flow-spec 42), follows the changes that the logs report,
/// and finds the message that GroupTurns names. Flow catches the ScratchPages::Lost of any call.
class Groups {
 public:
  Groups(QueueContext& queue, Lanes& lanes, WorkShare& work, const Breaker& queue_breaker);

  GroupTurns& turns() { return turns_; }
  const GroupTurns& turns() const { return turns_; }
  uint64_t member_count() const { return member_count_; }
  /// Returns true if the latest sort() has reached the end of every log.
  bool all_sorted() const { return all_sorted_; }
  bool deliveries_counted() const { return deliveries_counted_; }
  /// Returns true while the disk keeps the index from growing, or a key from being read.
  bool stalled() const { return stalled_; }
  /// Limits and order hold only when the deliveries from before the index have been counted.
  bool may_deliver() const { return deliveries_counted_ && turns_.has_turn(); }

  /// Returns nothing if the message has not been sorted yet.
  std::optional<std::string> key_of(uint64_t message);

  /// Each of these does a bounded part, and asks for a turn if there is more.
  void sort();
  Fetch next(Want want, Pick& pick);
  void note_handed_out(Ref ref, uint64_t message);
  /// This is for a message that was chosen without the index, which may not know it yet.
  void note_handed_out(uint64_t message) {
    if (const Ref ref = index_.find_member(message)) note_handed_out(ref, message);
    pages_.trim();
  }
  /// Works like next() if that would find a new, fresh message of this lane, and returns its
  /// member. Otherwise it returns 0.
  Ref next_fresh(Lane& lane, Head& head);
  /// Call this for the records that a log reports as changed.
  void follow(Lane& lane, std::span<const Run> runs);
  void advance_cursor(Lane& lane);
  /// Takes up to `most` ready messages of a group for `end`, and returns how many it has found.
  uint64_t take_ready(std::string_view key, uint64_t most,
                      const std::function<void(Lane&, const Run&)>& end);

 private:
  bool sort_lane(Lane& lane);
  bool has_read_file(const Lane& lane, const Fetched& fetched);
  void add(Lane& lane, const Fetched& fetched);
  Ref group_of(const RecordView& record);
  void follow(Lane& lane, const Run& run);
  void prefetch_members(const Lane& lane, std::span<const Run> runs);
  void prefetch_turns(const Lane& lane, Ref group);
  void update(Lane& lane, const Position& position, Ref ref);
  uint16_t rank_of(const Lane& lane, const Position& position, const Member& member,
                   bool returned) const;
  void remove(Ref ref);
  Position position_of_member(Ref ref);

  QueueContext& queue_;
  Lanes& lanes_;
  WorkShare& work_;
  ScratchPages& pages_;

  GroupIndex index_{pages_};
  GroupTurns turns_;
  std::vector<Position> sorted_;  // by lane: where sorting goes on
  uint64_t member_count_ = 0;
  bool was_at_cursor_ = false;  // the latest message of next_fresh()
  Ticket unsorted_ends_;  // covers the ends of messages whose groups are not known
  bool deliveries_counted_ = false, all_sorted_ = false, stalled_ = false;
  std::shared_ptr<FileFields> file_fields_;  // of the record at which sorting has paused
};

}  // namespace tarry
