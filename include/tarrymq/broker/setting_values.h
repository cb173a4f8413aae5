#pragma once

#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/amqp/deduplication.h"
#include "tarrymq/amqp/field_table.h"
#include "tarrymq/queue/flow.h"
#include "tarrymq/retry/retry_override.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/result.h"

// Reads the values of the settings in queue/setting_table.h, and moves them to and from their
// structs (flow-spec 1 and 2).
namespace tarry {

struct QueueIdentity;
struct SettingKey;

/// The flow settings of one source, by their names. read_setting() has checked each value.
using FlowValues = FieldTable;

/// Returns the value in its stored form. The error says what it was and what is allowed.
Result<FieldValue, std::string> read_setting(const SettingKey& key, const FieldValue& given);
/// Reads the entries that one of `keys` calls by its `naming`, and ignores all others. The result
/// has the settings by their names.
Result<FieldTable, ArgumentComplaint> read_settings(std::span<const SettingKey> keys,
                                                    const FieldTable& given,
                                                    const char* SettingKey::*naming);

/// Returns the retry or flow setting of a queue argument, or null.
const SettingKey* setting_of_argument(std::string_view argument);
/// Turns a value of this queue argument into its stored form, such as "30s" into
/// 30000. Returns false if it was one already, or is not valid.
bool respell_argument(std::string_view argument, FieldValue& value);
bool respell_arguments(FieldTable& arguments);
/// Returns true if the argument is a retry or flow setting, and both values mean the same for it.
bool is_same_setting(std::string_view argument, FieldValue a, FieldValue b);

/// Returns what is set, by name and in the stored form.
FieldTable retry_values_of(const RetryOverride& settings);
/// These take values in the stored form and check no range. They skip what they cannot read.
RetryOverride retry_override_of(const FieldTable& values);
RetryOverride retry_override_of(const FieldTable& values, const char* SettingKey::*naming);
FlowSettings flow_settings_of(const FlowValues& values);

/// Returns `settings` with each unset value taken from `fallback`, except the dead-letter queue.
/// The first of the two that has a minimum or a list of delays decides between them (flow-spec 31).
RetryOverride with_fallback(RetryOverride settings, RetryOverride fallback);

/// A setting that lacks a prerequisite (flow-spec 2). The reason continues its name to a sentence.
struct SkippedSetting {
  const SettingKey* key;
  std::string reason;
};
/// Says whether there is an order, a limit or a rate for groups.
bool asks_for_groups(const FlowValues& values);
/// Removes the settings that have no effect on such a queue. It turns `strict` into `keep` if that
/// has no retries, and `breaker_by` into a missing `group_by` if the values ask for groups. The
/// reasons name other settings by their `naming`.
std::vector<SkippedSetting> drop_skipped(FlowValues& values, bool has_retries,
                                         const QueueIdentity& queue,
                                         const char* SettingKey::*naming);

}  // namespace tarry
