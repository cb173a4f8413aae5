#pragma once

#include <optional>

#include "ctl/move/survey.h"

namespace ctl {

/// Remembers on which broker each queue has been read. A reader is a consumer, or a program that
/// polls, which shows only in the counters.
class Readers {
 public:
  /// A reader counts as present for `pause` after its last sign.
  explicit Readers(std::chrono::milliseconds pause) : pause_(pause) {}
  void note(const Survey& there, const Queues& here);
  /// The move has fetched a message there itself, or found none, which the counters will show.
  void note_own_get(const QueuePlace& place, bool was_empty);

  bool are_there(const QueuePlace& place) const { return is_recent(of(place).there.read_at); }
  bool are_here(const QueuePlace& place) const { return is_recent(of(place).here.read_at); }
  bool were_there(const QueuePlace& place) const { return of(place).there.read_at.has_value(); }
  bool were_here(const QueuePlace& place) const { return of(place).here.read_at.has_value(); }
  /// Returns whether the last reader was here, and none is left there.
  bool have_switched(const QueuePlace& place) const;
  /// Returns whether a program has worked on the queue. A look at a message does not count.
  bool have_worked(const QueuePlace& place) const { return of(place).is_worked_on; }
  /// Returns whether nobody works on the queue, and its expired messages go to an exchange.
  bool may_be_wait_queue(const Json& queue) const;

 private:
  using Time = std::optional<MoveClock::time_point>;
  struct Side {
    std::map<std::string, uint64_t> counts, own;  // `own` is what the move has yet to see there
    Time read_at;
  };
  struct History {
    Side there, here;
    bool was_got_there = false, is_worked_on = false;
  };
  const History& of(const QueuePlace& place) const;
  bool is_recent(Time time) const { return time && now_ - *time < pause_; }
  bool has_grown(Side& side, const Json& queue, const char* counter) const;

  const std::chrono::milliseconds pause_;
  std::map<QueuePlace, History> histories_;
  Time began_at_;
  MoveClock::time_point now_;
};

}  // namespace ctl
