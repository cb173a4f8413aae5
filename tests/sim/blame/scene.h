#pragma once

#include <bitset>

#include "sim/blame/plan.h"

namespace tarry::sim::blame {

enum Party : uint8_t { job, group, worker, service, healthy_worker, kParties };
inline constexpr const char* kPartyNames[] = {"job", "group", "worker", "service",
                                              "healthy worker"};
using Parties = std::bitset<kParties>;

struct Outcome {
  uint64_t healthy_deaths = 0;
  uint64_t lost_attempts = 0;  // of healthy jobs
  uint64_t survivors = 0;      // guilty jobs that have not reached a small limit
  uint64_t done_ms = 0;        // when the last healthy job was acknowledged
  uint64_t longest_wait_ms = 0, done_in_outage = 0;
  Parties visible;      // Their harm has lasted long enough to be named.
  Parties named;        // by any survey
  Parties named_twice;  // by two surveys in a row
};

/// The control is the scene with its culprits removed by hand. For a partial outage it is the scene
/// without a breaker, and for a scene without a culprit it is that without `protect`.
enum class Take : uint8_t { real, control };

Outcome play(const Plan& plan, Take take, bool verbose);

}  // namespace tarry::sim::blame
