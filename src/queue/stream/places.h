#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "queue/stream/contents.h"
#include "tarrymq/runtime/process_memory.h"

namespace tarry {

/// The upper half of a token names its Copier. It is 0 for a move that a start has found.
inline bool is_adopted(uint64_t token) { return token >> 32 == 0; }

/// A StreamPlace, with what the stream knows about it while it runs.
struct KeptPlace : StreamPlace {
  struct OpenMove {
    uint64_t offset, token;
  };
  /// The targets of these copies remember them, and so refuse a second one, until a stored place is
  /// behind them.
  std::vector<OpenMove> moves{};
  std::vector<ConsumerId> consumers{};  // of a named reader. Only the first one reads.
  ConsumerId leaver{};                  // It has left, but may still acknowledge.
  std::string queue_name{};             // of a feed
  bool durable = true;                  // The place of a transient queue is not stored.
  bool changed = false;
  MemoryClaim claim{process_memory.definitions, 2 << 10};

  /// Returns the lane of its copies' origins. It tells them from those of other places, and from
  /// those before an operator moved a feed.
  uint8_t lane() const;
  /// Returns how many messages a reader or a feed has lost to retention.
  uint64_t missed() const;
  /// Returns how many messages from the place on have arrived already, also before a restart.
  uint64_t copied_ahead() const;
  /// Returns "reader 'r'" or "queue 'q'".
  std::string label() const;
};

/// Keeps the places of a stream's named readers, feeds and replay, and stores them in the
/// definitions. It also stores the end of the stream, so that a start notices if the log has lost
/// it.
class StreamPlaces {
 public:
  using Kind = StreamPlace::Kind;
  using Map = std::map<std::pair<Kind, std::string>, KeptPlace>;

  StreamPlaces(QueueContext& queue, StreamContents& contents)
      : queue_(queue), contents_(contents) {}

  /// Call this when the log is open. It decides which offset comes next.
  void recover(std::vector<StreamPlace> stored);
  Map& all() { return places_; }
  KeptPlace* find(Kind kind, const std::string& name);
  /// Returns the refusal if there is no room for another place.
  std::optional<PeerError> check_room() const;
  KeptPlace& add(Kind kind, const std::string& name, uint64_t offset);
  void move(KeptPlace& place, uint64_t offset);
  /// Moves a reader or a feed for an operator. That gives it a new lane, and clears missed().
  void reset(KeptPlace& place, uint64_t offset);
  void note_missed(KeptPlace& place, uint64_t messages);
  void erase(KeptPlace& place);

  /// Notes a copy that its targets have. Without a place, the next store() closes the move.
  void note_move(KeptPlace* place, uint64_t offset, uint64_t token);
  /// Makes the next store() close all moves of the place.
  void give_up_moves(KeptPlace& place);
  /// Returns false while so many moves are open that no more should begin. A turn then follows.
  bool has_room_for_moves() const;

  /// Stores what has changed. `then` runs when that is durable, unless the stream is destroyed.
  void store(Task then = {});
  /// Sets the timer that stores changes by itself.
  void end_turn();
  /// Also stores the end, if that has moved.
  void store_for_stop();
  /// Erases all places, because the stream has ended.
  void end();
  /// Closes the moves of copies that have arrived since end().
  void close_late_moves() {
    if (!closing_.empty()) store();
  }
  void close() { timer_.cancel(); }

 private:
  void note_change(KeptPlace& place);

  QueueContext& queue_;
  StreamContents& contents_;
  Map places_;
  std::vector<KeptPlace*> changed_;
  std::vector<StreamPlace> erased_;
  std::vector<uint64_t> closing_;  // the tokens of moves without a place
  size_t open_moves_ = 0, stores_under_way_ = 0;
  uint64_t end_ = 0, stored_end_ = 0;
  uint64_t stored_ms_ = 0;
  LazyTimer timer_;
};

}  // namespace tarry
