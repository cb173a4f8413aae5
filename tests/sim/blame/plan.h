#pragma once

#include <bitset>
#include <cstdint>
#include <string>
#include <vector>

namespace tarry::sim::blame {

enum Culprit : uint8_t { bad_job, killer, groups_down, broken_worker, outage, partial, kCulprits };
inline constexpr const char* kCulpritNames[] = {"bad job",       "killer", "groups down",
                                                "broken worker", "outage", "partial outage"};

enum class Style : uint8_t { serial, concurrent, batching, polling, short_lived };
inline constexpr const char* kStyleNames[] = {"serial", "concurrent", "batching", "polling",
                                              "short-lived"};

struct WorkerPlan {
  Style style = Style::serial;
  std::string host{}, name{};
  uint64_t prefetch = 1, slots = 1;
  uint64_t batch = 1, batch_ms = 0;  // It acknowledges after so many jobs, or after this time.
  uint64_t poll_ms = 0;              // It subscribes if this is 0.
  uint64_t lifetime = UINT64_MAX;    // the jobs of one connection
  uint64_t start_ms = 0, restart_ms = 0;
  bool closes_channel = false;  // before it closes its connection
  bool is_broken = false;
};

struct Job {
  enum class Fate : uint8_t { healthy, fails, kills, is_down };
  uint64_t arrival_ms = 0, length_ms = 0, group = 0;
  Fate fate = Fate::healthy;
  bool is_guilty() const { return fate == Fate::fails || fate == Fate::kills; }
};

/// Something that happens in ordinary operation, and is nobody's failure.
struct Incident {
  enum class Kind : uint8_t { look, deployment, kill };
  Kind kind;
  uint64_t at_ms;
  uint64_t number;  // the messages of a look, or else the worker
};

/// A scene. Its times count from its beginning.
struct Plan {
  explicit Plan(uint64_t seed);
  bool has(Culprit culprit) const { return culprits[culprit]; }
  bool is_in_outage(uint64_t ms) const { return ms >= outage_from_ms && ms < outage_until_ms; }
  std::string text() const;

  uint64_t seed;
  std::bitset<kCulprits> culprits;
  std::vector<WorkerPlan> workers;  // A broken one is the last.
  std::vector<Job> jobs;            // in the order of their arrival
  std::vector<Incident> incidents;
  uint64_t limit = 0;    // 0 stands for the default of protect.
  std::string grouping;  // breaker_by, group_by or ""
  uint64_t groups = 1, down_groups = 0, backlog = 0, burst = 1;
  uint64_t length_ms = 0, duration_ms = 0;  // the usual job, and about all healthy work
  uint64_t outage_from_ms = 0, outage_until_ms = 0, outage_percent = 100;
  uint64_t call_fails_ms = 0, job_fails_ms = 0, worker_fails_ms = 0;  // how long a failure takes
  bool killer_exits = false, broken_crashes = false;
};

}  // namespace tarry::sim::blame
