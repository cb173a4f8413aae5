#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "sim/sim_random.h"

// What happens in one queue of the simulated days (docs/internals/simulation.md).
namespace tarry::sim::days {

inline constexpr uint64_t kSecond = 1000, kMinute = 60 * kSecond, kHour = 60 * kMinute,
                          kDay = 24 * kHour;
inline constexpr uint64_t kBegin = 20'000 * kDay;

enum class Style : uint8_t { steady, batches, long_jobs, cron, quiet };
inline constexpr const char* kStyleNames[] = {"steady", "batches", "long jobs", "cron", "quiet"};

enum class Fault : uint8_t {
  outage,
  hang,
  crash_loop,
  requeue_loop,
  behind,
  away,
  discard,
  unroutable
};
inline constexpr const char* kFaultNames[] = {"outage", "hang", "crash loop", "requeue loop",
                                              "behind", "away", "discard",    "unroutable"};

struct Trouble {
  Fault fault = Fault::outage;
  uint64_t from_ms = 0, length_ms = 0;
  uint64_t percent = 100;  // of the jobs or workers that it hits, or of the speed that is left
  /// If this is set, it begins so long after the trouble before it has ended.
  uint64_t after_ms = 0;
  std::string cause{};
};

struct Plan {
  Style style = Style::steady;
  double jobs_per_s = 0;  // on average; it swings by half in the course of a day
  uint64_t job_ms = 0, workers = 1, prefetch = 1;
  uint64_t cron_ms = 0;  // The workers start this often, and leave when the queue is empty.
  uint64_t batch_jobs = 0, batch_every_ms = 0, deploys_a_day = 0;
  /// In ten thousand: attempts that fail by chance, inputs that are given up at once, and jobs that
  /// fail until they reach the limit.
  uint64_t flaky = 0, bad_inputs = 0, poison = 0;
  std::vector<uint64_t> delays_ms{};  // Without any, a failed job comes back at once.
  bool has_breaker = false, has_dead_letter_queue = false;
  std::vector<Trouble> troubles{};  // in order, and none on the first day
};

Plan draw_plan(Random& random, uint64_t days);
std::string plan_text(const Plan& plan);

}  // namespace tarry::sim::days
