#pragma once

#include <cstdint>
#include <iomanip>
#include <iostream>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/runtime/clock.h"

namespace tarry::sim {

struct Outcome {
  std::vector<std::string> faults;
  uint64_t trace_hash = 0;  // The same seed gives the same.
  uint64_t steps = 0;
  std::map<std::string_view, uint64_t> counts;  // They show which situations the run has reached.
};

/// Collects what happens in a run.
class Report {
 public:
  Report(const Clock& clock, bool verbose)
      : clock_(clock), began_ms_(clock.wall_now().floor_ms()), verbose_(verbose) {}

  bool verbose() const { return verbose_; }
  void trace(const std::string& line) {
    for (const char c : line)
      outcome.trace_hash = (outcome.trace_hash ^ static_cast<unsigned char>(c)) * 0x100000001b3ULL;
    if (!verbose_) return;
    std::cout << std::setw(5) << outcome.steps << std::setw(8)
              << clock_.wall_now().floor_ms() - began_ms_ << " ms  " << line << '\n';
  }
  void fault(std::string text) {
    trace("FAULT: " + text);
    outcome.faults.push_back(std::move(text));
  }
  /// `what` is a literal.
  void count(std::string_view what, uint64_t times = 1) { outcome.counts[what] += times; }

  Outcome outcome;

 private:
  const Clock& clock_;
  const uint64_t began_ms_;
  const bool verbose_;
};

}  // namespace tarry::sim
