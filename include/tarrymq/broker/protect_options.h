#pragma once

// The values that `protect` chooses, for its command and for the key of a policy (flow-spec 4).

#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/amqp/field_table.h"
#include "tarrymq/runtime/result.h"

namespace tarry {

/// Some of the reasons for which a rule leaves a queue out.
inline constexpr const char* kRulesOwnTarget = "the rule's dead-letter queue";
inline constexpr const char* kExceptedQueue = "in the rule's list except";
inline constexpr const char* kStreamQueue = "a stream";

struct RetryRuleInfo;

/// A new protection begins with these settings.
const FieldTable& protect_defaults();
std::vector<std::string_view> framework_names();
/// Lays `upper` over retry and flow settings. A list of delays and a formula replace each other.
void lay_values_over(FieldTable& values, const FieldTable& upper);

/// Each error is a sentence that begins with the name of the option.
struct ProtectOptions {
  FieldTable given{};              // retry and flow settings by their names
  std::string_view framework{};    // one of framework_names(), or ""
  FieldTable suggested{};          // Its values only fill gaps.
  std::vector<std::string> off{};  // the settings to remove, and perhaps "except"

  Result<void, std::string> set_framework(std::string_view spelling);
  /// Call this when `given` is complete.
  Result<void, std::string> turn_off(std::string word);
  /// Changes `values` by the options, and makes them the settings of the rule.
  Result<void, std::string> apply(FieldTable values, RetryRuleInfo& rule) const;
};

}  // namespace tarry
