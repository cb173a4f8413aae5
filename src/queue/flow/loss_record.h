#pragma once

#include <cstdint>

namespace tarry {

inline constexpr uint64_t kIsolationMs = 5000;

/// What the losses in a row of one message say about it (flow-spec 26). It fits into one word, and
/// messages that were lost together have the same.
struct LossRecord {
  static constexpr uint64_t kCrashPoints = 8, kSuspectPoints = 3, kPrimePoints = 19;
  static constexpr uint64_t kQuickStopsMax = 3, kOutlastedMax = 2;

  uint64_t points : 5 = 0;
  uint64_t doublings : 5 = 0;   // of its trial
  uint64_t quick_stops : 2 = 0;    // in a row, while it was alone in its round
  uint64_t outlasted : 2 = 0;      // how often it was lost during the trial after its own
  uint64_t is_implicated : 1 = 0;  // The blame of another message does not clear it.
  uint64_t verdicts : 16 = 0;   // how often the queue had blamed a message when this one went out
  uint64_t consumers : 33 = 0;  // that had subscribed by the latest loss that added points

  bool is_suspect() const { return points >= kSuspectPoints; }
  bool is_prime() const { return points == kPrimePoints; }
  /// Returns true if it keeps another message on its connection from being blamed.
  bool is_rival() const { return is_prime() && outlasted < kOutlastedMax; }
  uint64_t trial_ms() const { return kIsolationMs << doublings; }
  /// It was lost after at most this time, so its trial has to be twice as long.
  void note_time(uint64_t ms) {
    while (trial_ms() < 2 * ms && doublings < 31) ++doublings;
  }
};

}  // namespace tarry
