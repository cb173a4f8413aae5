#pragma once

#include <algorithm>
#include <cstdint>
#include <optional>

#include "tarrymq/queue/flow.h"

namespace tarry {

/// The breaker of a queue, a group or a worker (flow-spec 19 to 25). Its owner counts the streak
/// that opens it. Zeros are a closed breaker.
class Breaker {
 public:
  /// The best message that is ready for a probe. A fresh one has never been delivered.
  enum class Candidate : uint8_t { old, newcomer, fresh };

  Breaker() = default;
  bool is_open() const { return opened_ms_ != 0; }
  uint64_t opened_ms() const { return opened_ms_; }
  bool has_probe_out() const { return probe_out_; }
  uint32_t probes() const { return probes_; }
  /// Returns the length of the streak that opens it.
  uint32_t threshold(const FlowSettings& settings) const {
    return settings.breaker_failures + tolerance_;
  }
  void open(uint64_t now_ms) { opened_ms_ = since_ms_ = now_ms; }
  void close() { *this = Breaker(tolerance_); }
  /// A streak that ends in a success shows that such streaks are no outage here.
  void note_successes(const FlowSettings& settings, uint64_t streak, uint64_t count) {
    constexpr uint64_t kToleranceMax = 35, kStepMax = 4;
    if (streak + tolerance_ + opened_ms_ == 0) return;
    const uint64_t step = std::min<uint64_t>(settings.breaker_failures - 1, kStepMax);
    const uint64_t sum = tolerance_ + step * streak;
    *this = Breaker(static_cast<uint8_t>(std::min(sum - std::min(sum, count), kToleranceMax)));
  }
  /// Returns true while the returns under it are free.
  bool spares(const FlowSettings& settings, uint64_t now_ms) const {
    return is_open() && now_ms < opened_ms_ + settings.breaker_hold_max_ms;
  }

  /// The *newcomer* is the latest message that was new at its probe. It has failed least, so its
  /// first retries go ahead of the other old messages (flow-spec 22).
  std::optional<uint64_t> newcomer() const {
    return newcomer_turns_ > 0 ? std::optional(newcomer_) : std::nullopt;
  }

  uint64_t next_probe_ms(const FlowSettings& settings, Candidate best) const {
    constexpr uint64_t kFirstPauseMs = 100;
    const bool soon = best == Candidate::newcomer || (best == Candidate::fresh && probe_was_old_);
    const uint32_t doublings = soon ? 0 : std::min(probes_, 40u);
    const uint64_t pause_ms = probe_out_ ? UINT64_MAX : kFirstPauseMs << doublings;
    return since_ms_ + std::min(pause_ms, settings.breaker_probe_max_ms);
  }
  /// Returns 0 if it lets a delivery go now, and otherwise the time at which it does.
  uint64_t wait_until_ms(const FlowSettings& settings, uint64_t now_ms,
                         Candidate best = Candidate::old) const {
    const uint64_t next_ms = is_open() ? next_probe_ms(settings, best) : 0;
    return next_ms > now_ms ? next_ms : 0;
  }
  bool probes_newest() const { return probes_ % 2 == 0; }
  /// Without a new message, probes take turns among so many kinds of the others (flow-spec 23).
  size_t kind_to_probe(size_t kinds) const { return turn_ % kinds; }

  /// `is_old` is true if no new message could have gone instead.
  void note_delivery(uint64_t message, uint64_t now_ms, bool is_new, bool is_old) {
    const bool is_newcomer = newcomer() == message;
    // A closed one counts for the probes of its queue.
    if (is_old && !is_newcomer) ++turn_;
    if (!is_open()) return;
    probe_ = message;
    probe_out_ = true;
    since_ms_ = now_ms;
    ++probes_;
    if (is_newcomer) return void(--newcomer_turns_);
    probe_was_old_ = is_old;
    if (!is_new) return;
    newcomer_ = message;
    newcomer_turns_ = kNewcomerTurns;
  }
  /// Returns true if the message was the first probe.
  bool note_settled(uint64_t message, uint64_t now_ms) {
    if (!probe_out_ || message != probe_) return false;
    probe_out_ = false;
    since_ms_ = now_ms;
    return probes_ == 1;
  }

 private:
  static constexpr uint8_t kNewcomerTurns = 2;

  explicit Breaker(uint8_t tolerance) : tolerance_(tolerance) {}

  uint64_t opened_ms_ = 0;
  uint64_t since_ms_ = 0;  // when it opened, or when the latest probe was sent or settled
  uint64_t probe_ = 0;     // the message_id() of that probe
  uint64_t newcomer_ = 0;  // likewise
  uint32_t probes_ = 0;
  uint8_t turn_ = 0, newcomer_turns_ = 0, tolerance_ = 0;
  bool probe_out_ : 1 = false, probe_was_old_ : 1 = false;
};

}  // namespace tarry
