#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <vector>

#include "tarrymq/runtime/clock.h"
#include "tarrymq/runtime/ids.h"
#include "tarrymq/runtime/task.h"
#include "tarrymq/runtime/timer_wheel.h"

namespace tarry {

class Poller;

/// The order in which a turn ends. Each stage runs everything that was scheduled for it; a hook may
/// schedule itself or others for any stage again, which runs in this turn too (up to a bound, then
/// in the next).
enum class TurnStage : uint8_t {
  queues,       // queue actors deliver and gather confirms
  connections,  // outbound batches leave, one send a connection
  storage,      // chunks and events are handed to the barrier
};
inline constexpr size_t kTurnStages = 3;

/// To be called once at the end of the turn. Leaves its shard when destroyed, and may outlive it.
class TurnHook {
 public:
  virtual ~TurnHook();
  virtual void on_turn_end() = 0;
  /// Takes back the call, if one is scheduled.
  void leave_turn();

 private:
  friend class Shard;
  class Shard* scheduled_on_ = nullptr;
  TurnStage stage_{};
  uint32_t place_ = 0;  // in the list of its stage
};

/// An event loop with a clock reading, a timer wheel and a mailbox. One thread at a time owns its
/// state: the one in run(), or another shard's thread that borrows a turn while the first waits.
/// Other threads post a Task, and what one shard posts to another arrives in order. The README of
/// the runtime module describes a turn.
class Shard {
 public:
  Shard(ShardId id, const Clock& clock);
  ~Shard();
  Shard(const Shard&) = delete;
  Shard& operator=(const Shard&) = delete;

  ShardId id() const { return id_; }
  /// The shard whose turn the calling thread is running, or null.
  static Shard* current();

  // -- Any thread

  /// Runs `task` on this shard. From another shard's thread it leaves at the end of that shard's
  /// turn (batched); from the own thread it runs later in this turn or in the next; from elsewhere
  /// it is on its way at once.
  void post(Task task);
  /// Runs turns until stop(). Calls from the thread that is to be the shard.
  void run();
  /// run() returns after the present turn. Mail that comes later is kept but not run.
  void stop();
  /// Returns the CPU time of the thread in run(), or 0 if there is none.
  int64_t cpu_ns() const;
  /// Returns true if the shard is waiting, and has handled all of its mail and socket input. It may
  /// also return false then. The calling thread must not be in a turn of this shard.
  bool is_at_rest();

  // -- Only within a turn of this shard

  Poller& poller();
  TimerWheel& timers() { return timers_; }
  /// Time as last read: since the wait for readiness ended, or by refresh_now().
  WallTime now() {
    if (time_is_stale_) [[unlikely]]
      refresh_now();
    return now_;
  }
  SteadyTime steady_now() {
    if (time_is_stale_) [[unlikely]]
      refresh_now();
    return steady_now_;
  }
  const Clock& clock() const { return clock_; }
  /// Reads the clock. To be called after each socket read, so that no delay starts before its
  /// rejection was sent.
  void refresh_now();
  void at_turn_end(TurnStage stage, TurnHook& hook);
  /// Returns a number that differs from turn to turn.
  uint64_t turn_number() const { return turn_number_; }

  /// Appends a piece of long work to the shard's line. Each turn runs tasks from the line until
  /// they have spent a Slice. The line then waits until other shards have run the mail of that
  /// turn, so slices do not pile up there. A task that is still in line at a stop does not run.
  void post_slice(Task task);
  /// Counts work that this turn has done, in the steps of runtime/slices.h.
  void spend(int64_t steps) { steps_ += steps; }
  /// Returns true if long work may start at once, and false if it should join the line.
  bool has_room() const;
  /// How many more sockets this turn may handle.
  int handlers_left() const;
  void note_handler() { ++handlers_; }
  /// Says that a socket's handler has put its work off, so the turn may run one more handler.
  void note_postponed() { ++postponed_; }

  /// For tests: one turn that does not wait. Returns true if anything was done.
  bool run_turn_for_test();

 private:
  friend class TurnHook;
  struct Wakeup;

  bool take_mail();
  bool run_slices();
  bool end_turn();
  void ask_for_receipts();
  void flush_outboxes();
  void deliver(std::vector<Task>& batch);  // from any thread
  bool turn(bool may_wait);
  void drop_hook(TurnHook& hook);

  const ShardId id_;
  const Clock& clock_;
  WallTime now_;
  SteadyTime steady_now_;
  bool time_is_stale_ = false;  // the turn waited, and nobody has read the clock since
  TimerWheel timers_;
  std::vector<TurnHook*> hooks_[kTurnStages];
  std::vector<TurnHook*> running_hooks_;
  struct Outbox {
    Shard* to;
    std::vector<Task> tasks;
  };
  std::vector<Outbox> outboxes_;
  std::vector<Task> local_mail_;
  std::vector<Task> mail_;
  std::unique_ptr<Wakeup> wakeup_;
  uint64_t turn_number_ = 1;
  int64_t steps_ = 0;  // in this turn
  int handlers_ = 0, postponed_ = 0;  // in this turn
  bool stopping_ = false;
};

// Waking a thread takes longer than a small turn does. The next two save wake-ups between the
// shards and the threads that work for them.

/// Runs `task` when the calling shard's thread is about to wait, or after a few more turns, so that
/// one wake-up of another thread covers all that a request gives it. With a SpareThread it runs at
/// that one's end, and on other threads at once. The task must not touch the state of a shard.
void when_shard_rests(Task task);

/// While it exists, the thread's mail does not wake the first waiting shard that it goes to. The
/// destructor borrows that shard's turn, or wakes it after all. The thread must hold no lock then,
/// and must not be needed for any turn to end. It has no effect on a shard's own thread.
class SpareThread {
 public:
  /// A thread whose own work is urgent stops borrowing after shorter turns.
  enum class Urgency : uint8_t { low, high };

  explicit SpareThread(Urgency urgency = Urgency::low);
  ~SpareThread();
  SpareThread(const SpareThread&) = delete;
  SpareThread& operator=(const SpareThread&) = delete;

 private:
  friend class Shard;
  const int64_t turns_ns_max_;
  const Shard* recipient_ = nullptr;
  Task visit_;
};

/// For tests in which several shards share one thread: runs `work` as if on `shard`'s thread
/// (Shard::current()), without a turn around it. Not from inside of another shard's work.
void run_as_shard(Shard& shard, const std::function<void()>& work);

/// Aborts when a shard-owned object is touched from another thread. A member of each such class.
class ShardAffine {
 public:
  explicit ShardAffine(const Shard& owner) : owner_(&owner) {}
  const Shard& owner() const { return *owner_; }
  void check() const;

 private:
  const Shard* owner_;
};

}  // namespace tarry
