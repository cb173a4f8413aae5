#pragma once

#include <array>
#include <cstdint>
#include <string>
#include <vector>

#include "sim/days/plan.h"

namespace tarry::sim::days {

/// How well the chat has told of the planted trouble. The first day of each queue does not count.
struct Score {
  struct OfFault {
    uint64_t planted = 0, in_time = 0, while_it_lasted = 0, messages = 0;
    std::vector<uint64_t> delays_ms{};  // from the first job that it hit
  };
  std::array<OfFault, std::size(kFaultNames)> faults{};
  uint64_t queue_days = 0, false_alarms = 0;
  /// The announced outages that have a cause, and those whose incident is right about each part.
  uint64_t outages = 0, right_causes = 0, right_beginnings = 0, right_deaths = 0;
  /// The looks at the overview, and those that found a queue in another colour than the timeline.
  uint64_t looks = 0, disagreements = 0;
  std::vector<std::string> findings{};  // one line for each miss, false alarm and wrong part

  OfFault total() const;
  std::string text() const;
};

/// Plays the days of a broker through the real survey and the real incidents, and adds to `score`.
void play_days(uint64_t seed, uint64_t queues, uint64_t days, Score& score);

}  // namespace tarry::sim::days
