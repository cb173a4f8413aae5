// What the commands for a queue's retries and those for retry rules have in common.
#pragma once

#include <optional>
#include <string>

#include "ctl/command.h"

namespace ctl {

constexpr const char* kRetryGroup = "Retries";

/// Holds the retry settings that were given as options. The broker checks their ranges.
struct RetryOptions {
  std::optional<int64_t> min, multiplier, max, limit, jitter, max_age;
  std::optional<std::string> delays;

  void add_to(CLI::App& command);
  /// Returns an object with the given settings under their keys in the HTTP API.
  Json given() const;
};

/// Returns the settings in an object as text such as "limit=5 min=500", or "none".
std::string settings_text(const Json& settings);
/// Prints the delays in an answer that has the fields schedule, total_ms and deliveries_max.
void print_schedule(const Json& answer);

}  // namespace ctl
