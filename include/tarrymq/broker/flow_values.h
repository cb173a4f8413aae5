#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/amqp/field_table.h"
#include "tarrymq/queue/flow.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/result.h"

// Flow settings as users give them (flow-spec 1 and 2).
namespace tarry {

/// The flow settings of one source, by their names. FlowKey::set() has checked each value.
using FlowValues = FieldTable;

/// A setting with its name in JSON and in stored definitions, and its queue argument.
struct FlowKey {
  enum class Type : uint8_t { group_by, order, integer, rate, boolean };
  const char* name;
  const char* argument;
  Type type;
  void (*store)(const FieldValue& checked, FlowSettings& out);
  const char* needs = nullptr;  // the name of an earlier setting, without which it has no effect
  int64_t max = INT64_MAX;

  /// A rate that is given as an integer becomes a text. The error says what the value was and what
  /// is allowed.
  Result<void, std::string> set(FlowValues& out, const FieldValue& given) const;
};
std::span<const FlowKey> flow_keys();
/// Returns null if no setting has this name.
const FlowKey* find_flow_key(std::string_view name);
/// Lists the names for an error text.
std::string flow_key_names();

/// A setting that lacks a prerequisite (flow-spec 2). The reason continues its name to a sentence.
struct SkippedSetting {
  const FlowKey* key;
  std::string reason;
};
/// Removes the settings that have no effect on such a queue, and turns `strict` into `keep` if it
/// has no retries. The reasons name other settings by their `naming`.
std::vector<SkippedSetting> drop_skipped(FlowValues& values, bool has_retries, bool has_priorities,
                                         const char* FlowKey::*naming = &FlowKey::name);
FlowSettings flow_settings_of(const FlowValues& values);

}  // namespace tarry
