#pragma once

#include <functional>
#include <memory>
#include <vector>

#include "storage/log/log_bodies.h"
#include "storage/log/log_readings.h"
#include "storage/log/log_window.h"
#include "storage/log/store_shard_impl.h"
#include "storage/segment/open_moves.h"
#include "tarrymq/runtime/lazy_container.h"

namespace tarry {

/// What the parts of a log share: its segments, its counts, and its places in the shard's lists. No
/// part calls the log. It asks the shard for a hand-over, a sweep or a tick instead.
class LogContext {
 public:
  LogContext(StoreShard::Impl& home, const MessageLog::Options& o, uint64_t& count, uint64_t& bytes)
      : options{o.durable, o.small_segments, o.label, o.vhost},
        place(o.directory, o.queue_id, o.lane),
        shard(home),
        fresh_count(count),
        fresh_bytes(bytes) {}

  StoreContext& store() const { return shard.context(); }
  bool writes_events() const { return options.durable; }
  void list_dirty(bool owes) { shard.list_dirty(*this, owes); }
  void list_sweep() { shard.list_sweep(*this); }
  void list_lazy() { shard.list_lazy(*this); }
  void wake() const {
    if (waker) waker();
  }

  Segment* new_segment(uint32_t number, uint64_t incarnation, bool body_files);
  Segment* find(uint32_t number) const;
  /// Returns the first segment with at least this number, even if only the window keeps it.
  Segment* first_stored_from(uint32_t number) const;
  void set_window(uint32_t window_ms);
  bool is_young(const Segment& segment) const { return window && window->is_young(segment); }
  Position end_position() const;
  LogBodies& make_bodies();
  uint64_t disk_bytes() const;
  uint64_t held_bytes() const;

  /// The segment has something to hand over. With `owes`, somebody may wait for it.
  void touch(Segment& segment, bool owes);
  /// Forgets the records in memory. settle() also stores that.
  void gone(Segment& segment, OrdinalRun run);
  void settle(const Run& run);
  /// Returns false if nothing has to be written. Nobody waits for a note to become durable.
  bool put_note(Segment& segment, uint32_t ordinal, DeliveryNote note);
  void note_change(Segment& segment, OrdinalRun run) {
    ++segment.revision;
    if (changes) [[unlikely]]
      changes->push_back({{segment.number, run.first, 0}, run.count});
  }
  void report_damage(const Segment& segment, uint32_t offset, uint32_t records);

  /// The rest of MessageLog::Options is in `place`, or serves only the recovery.
  const struct {
    bool durable, small_segments;
    std::function<std::string()> label;
    std::string_view vhost;
  } options;
  const LogPlace place;
  StoreShard::Impl& shard;
  uint64_t& fresh_count;
  uint64_t& fresh_bytes;
  std::vector<std::unique_ptr<Segment>> segments;  // ascending numbers; the last may be open
  std::vector<Segment*> dirty_segments;
  LazyContainer<OpenMoves> open_moves;
  LogReadings readings{*this};
  std::unique_ptr<LogBodies> bodies;  // null until the first large message
  std::unique_ptr<LogWindow> window;  // null until it has had one
  std::vector<Run>* changes = nullptr;  // the owner's list, if it has asked for them
  LogListPlace listed_dirty, listed_spillable, listed_sweep, listed_lazy, listed_open;
  bool urgent = false;  // what is unhanded goes at this turn's end
  bool active = false;  // a record was taken or settled since the last tick
  bool waits_for_long_read = false;
  /// Only a StreamLog sets it, to the size that it expects of its next segment.
  uint32_t stream_segment_bytes = 0;
  uint64_t damaged = 0;
  std::function<void()> waker;
};

}  // namespace tarry
