#pragma once

#include <algorithm>
#include <array>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/amqp/field_table.h"

namespace tarry {

/// The name of the setting that says that a queue has what `protect` gives.
inline constexpr const char* kProtection = "protection";

/// A value that one source gives to one setting of a queue.
struct QueueSetting {
  enum class Source : uint8_t {
    override_,
    arguments,
    operator_policy,
    policy,
    rule,
    broker,
    default_
  };

  std::string_view name;  // that of a retry or flow setting, or the key of a policy; a constant
  FieldValue value;
  Source source = Source::default_;
  std::string source_name{};  // of the policy or the rule
  bool is_of_rule = false;    // It comes from a rule, or from the retry keys of a policy.
  bool is_beaten = false;     // Another source decides the setting.
  std::string skipped{};  // Why it has no effect otherwise. It continues the name to a sentence.

  bool is_in_effect() const { return !is_beaten && skipped.empty(); }
  std::string_view source_word() const {
    constexpr std::array kWords = {"override", "declared", "operator_policy", "policy",
                                   "rule",     "broker",   "default"};
    return kWords.at(static_cast<size_t>(source));
  }
};

/// Returns the value that the queue has for this setting, or null.
inline const QueueSetting* find_in_effect(const std::vector<QueueSetting>& all,
                                          std::string_view name) {
  const auto found = std::ranges::find_if(
      all, [name](const QueueSetting& one) { return one.name == name && one.is_in_effect(); });
  return found == all.end() ? nullptr : &*found;
}

}  // namespace tarry
