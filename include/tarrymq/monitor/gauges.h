#pragma once

#include <array>
#include <cstddef>
#include <cstdint>

// The two kinds of measure by which a queue is judged: how long something takes, and how often
// something goes wrong. Each learns what is usual. Times are broker time.
namespace tarry::monitor {

/// The highest value that a measure usually reaches. That is its peak in the last eight days of
/// work, but a peak that has raised an alarm counts only once there have been three of them.
struct Usual {
  static constexpr uint8_t kDays = 8;

  void note_calm(double peak);
  void note_alarm(double peak);
  /// Call this at the first work of each day.
  void begin_day();
  /// Returns 0 if nothing has been noted. It leaves out the calm peaks of the last `skipped_days`.
  double value(size_t skipped_days = 0) const;

  // The peaks are logarithms, so that a queue takes little memory. 0 stands for none.
  std::array<uint16_t, kDays> calm{};  // today first
  std::array<uint16_t, 3> alarms{};
  std::array<uint8_t, 3> alarm_ages{};  // in days
};

/// One look at a queue.
struct Moment {
  uint64_t now_ms = 0;
  uint64_t before_ms = 0;         // the look before it
  uint64_t first_day_end_ms = 0;  // What begins before this is how the queue works.
  uint64_t patience_ms = 0;       // No shorter wait needs action.

  /// The finest time that matters for a wait, which is a minute by default.
  uint64_t step_ms() const { return patience_ms / 5; }
};

/// A duration that rises and falls in stretches, such as the age of the oldest ready message. It
/// learns the peak of a stretch at its end, so that a growing wait cannot raise its own limit.
struct WaitGauge {
  struct Reading {
    uint64_t ms = 0;
    bool is_alarming = false;
    bool is_explained = false;  // It follows from other trouble, and so never becomes usual.
    uint64_t learns_ms_max = UINT64_MAX;
  };
  void observe(const Moment& moment, const Reading& reading);
  uint64_t usual_ms() const { return static_cast<uint64_t>(usual.value()); }

  Usual usual;
  uint64_t began_ms = 0, peak_ms = 0;  // of the present stretch
  bool was_alarming = false, was_explained = false;
};

/// The share of bad outcomes among all. It is *raised* once there have been ten more bad ones than
/// a tolerated share explains, which is the square root of the usual share. So chance does not
/// raise it, however busy or quiet the queue is (a CUSUM test).
struct ShareGauge {
  static constexpr double kExcess = 10;
  struct Rule {
    double tolerated_min = 0, tolerated_max = 1;
    bool learns_surges = true;  // Without it, only an alarm that goes on for days becomes usual.
  };
  void observe(const Moment& moment, const Rule& rule, uint64_t more_bad, uint64_t more_good);
  /// Raises it for a reason that its own counts do not show.
  void raise(const Moment& moment);
  void reset();

  Usual usual;
  /// The bad outcomes that are not tolerated. While it is raised, good ones use this up.
  double level = 0;
  uint64_t since_ms = 0, last_ms = 0;  // when the level left 0, and the last bad outcome
  uint64_t bad = 0, good = 0;          // since then
  bool is_raised = false;
  // The outcomes from which the next share is learnt.
  uint64_t block_began_ms = 0, block_bad = 0, block_all = 0;
  bool block_was_raised = false;
  bool block_was_explained = false;  // It follows from other trouble, and so never becomes usual.
};

}  // namespace tarry::monitor
