// What the commands for a queue's retries, its flow settings and retry rules have in common.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "ctl/command.h"

namespace ctl {

constexpr const char* kRetryGroup = "Retries";

/// Holds the retry settings that were given as options. The broker checks their ranges.
struct RetryOptions {
  std::optional<int64_t> min, multiplier, max, limit, jitter, max_age;
  std::optional<std::string> delays, type;

  void add_to(CLI::App& command);
  /// Returns an object with the given settings under their keys in the HTTP API.
  Json given() const;
};

/// A rule or an override keeps its dead-letter queue unless one of these options is given.
struct DeadLetterOptions {
  std::string queue;
  bool none = false;

  void add_to(CLI::App& command);
  /// Adds the key to `body`. `present` is the dead-letter queue so far, or "".
  void put(Json& body, const std::string& present) const;
};

// These options put their values into `body`, which must outlive the command. The broker checks
// them.

/// Adds an option whose value is a number if it looks like one, and otherwise a text.
void add_value_option(CLI::App& command, const std::string& name, Json& body, const char* key,
                      const char* help);
/// Adds a flag that can also be given as --name=false.
void add_switch_option(CLI::App& command, const std::string& name, Json& body, const char* key,
                       const char* help);
/// Adds an option for each flow setting.
void add_flow_options(CLI::App& command, Json& body);
/// Returns the keys of the flow settings in the HTTP API.
std::vector<std::string> flow_keys();

/// Returns the retry and flow settings in an object as text such as "limit=5 min=500", or "none".
std::string settings_text(const Json& settings);
/// Returns the retry and flow settings that `before` has and `after` lacks.
Json removed_settings(const Json& before, const Json& after);
/// Asks the broker for the schedule that these retry settings give.
Json preview_schedule(Session& session, const Json& settings);
/// Prints the delays in an answer that has the fields schedule, total_ms and deliveries_max.
void print_schedule(const Json& answer);

}  // namespace ctl
