#pragma once

#include <array>
#include <nlohmann/json_fwd.hpp>

#include "tarrymq/broker/management.h"
#include "tarrymq/broker/schedule.h"

namespace tarry {

struct ScheduleInfo {
  std::shared_ptr<const ScheduleSpec> spec;
  ScheduleState state;
  std::optional<uint64_t> next_ms;
  std::string problem;  // why it cannot publish now, or ""
};

struct ScheduleRequest {
  ScheduleSpec spec;
  std::string owner;
  bool imported = false;  // It is kept even if it cannot publish now.
  bool held = false;      // It starts paused if it is new.
  std::optional<bool> paused{};  // Without it, a user's pause stays as it is.
  bool is_dry_run = false;       // It is only checked.
};

/// The message of a run that a user has asked for.
struct ScheduleRun {
  std::string message_id;
  bool routed = false;
};

class JsonReader;

/// Reads and checks all but the vhost, the name and the owner.
ScheduleRequest read_schedule(JsonReader& in);
/// Writes the same fields, but for the pause. The content is the payload and the properties.
nlohmann::json to_json(const ScheduleSpec& spec, bool with_content);

class ScheduleOperations {
 public:
  using TurnCounts = std::array<uint64_t, std::size(kTurnResults)>;

  virtual ~ScheduleOperations() = default;
  /// To foresee problems, it tries the routes of `tries_max` schedules, which the vhosts share, and
  /// of those whose last turn has failed. That costs about as much as a publish.
  virtual std::vector<ScheduleInfo> list(const Scope& scope, size_t tries_max) = 0;
  virtual std::optional<ScheduleInfo> find(const std::string& vhost, const std::string& name) = 0;
  virtual void put(ScheduleRequest request, Answer<bool> answer) = 0;
  virtual void remove(std::string vhost, std::string name, Answer<void> answer) = 0;
  virtual void set_paused(std::string vhost, std::string name, bool paused,
                          Answer<void> answer) = 0;
  /// Publishes the message once, even during a pause. That is no turn, and changes no progress.
  virtual void run(std::string vhost, std::string name, Answer<ScheduleRun> answer) = 0;
  /// Counts the turns since the start by their result.
  virtual TurnCounts turn_counts() = 0;
};

}  // namespace tarry
