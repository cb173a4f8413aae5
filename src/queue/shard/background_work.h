#pragma once

#include <array>
#include <cstdint>
#include <deque>
#include <memory>

#include "queue/shard/next_turn.h"
#include "queue/shard/publish_gate.h"

namespace tarry {

class Store;

/// Limits the work that the queues of one shard do without a client's request, and shares it among
/// them. docs/internals/scheduling.md describes the rules. Only its own shard may use it.
class BackgroundWork final : public TurnHook {
 public:
  /// Each kind has its own budget, so that retries do not wait for the disk behind dead letters.
  enum Kind : uint8_t {
    kSteps,    // work within a queue, such as expiring a message
    kLetters,  // messages that move to other queues
  };

  /// Stands for one queue. It must live as long as the queue's turn hook.
  struct Member {
    const std::weak_ptr<TurnHook>& turn;
    std::array<bool, 2> in_line{};  // by Kind
  };

  BackgroundWork(Shard& shard, Store& store, PublishGate& gate);

  /// Returns true if the queue may work now. Otherwise the queue joins the line, and its
  /// on_turn_end() is called when it is first and there is room.
  bool admit(Kind kind, Member& queue);
  void join_line(Kind kind, Member& queue);
  bool serves(const Member& queue) const { return served_ == &queue; }
  size_t waiting(Kind kind) const { return lines_[kind].size(); }
  /// Charges this turn for `count` messages that have `bytes` in total.
  void spend(Kind kind, uint64_t count, uint64_t bytes);

  // QueueShard documents these two.
  uint64_t begin_letter(QueueId source, uint64_t bytes, uint64_t copies);
  void end_letter(uint64_t weight);
  bool window_full() const;

  void on_turn_end() override;

 private:
  /// Queues that still have work after they were served wait in `busy`, and the others in `fresh`.
  /// The lists alternate, so a queue with little to do does not wait for all busy ones.
  struct Line {
    struct Place {
      std::weak_ptr<TurnHook> turn;
      Member* queue;  // valid while `turn` can be locked
    };
    std::deque<Place> fresh, busy;
    bool fresh_is_next = true;
    uint64_t spent = 0;  // in this turn
    size_t size() const { return fresh.size() + busy.size(); }
  };
  bool has_room(Kind kind) const;
  void begin_turn();
  void serve(Kind kind);

  Shard& shard_;
  Store& store_;
  PublishGate& gate_;
  const uint64_t window_bytes_;

  std::array<Line, 2> lines_;
  const Member* served_ = nullptr;
  uint64_t flying_bytes_ = 0;
  QueueId last_source_;
  PublishShare on_slow_disk_;  // what was sent since the disk last had room
  NextTurn next_turn_;
  Timer poll_timer_;
};

}  // namespace tarry
