#pragma once

// What a change of policies or rules does to queues.

#include <map>
#include <optional>
#include <set>
#include <string>

#include "tarrymq/broker/queue_setting.h"

namespace tarry {

/// Counts queues, and keeps the names that sort first.
struct NamedQueues {
  static constexpr size_t kNamesMax = 100;
  uint64_t count = 0;
  std::set<std::string> names{};

  void add(const std::string& name) {
    ++count;
    names.insert(name);
    if (names.size() > kNamesMax) names.erase(std::prev(names.end()));
  }
};

/// The retry and flow settings that a queue has. The word `retries` stands for its schedule.
using SettingNames = std::set<std::string>;
/// Returns those that are gone, with commas.
std::string lost_settings(const SettingNames& before, const SettingNames& after);
/// The queues that a change takes settings from, by the text of lost_settings().
using SettingLosses = std::map<std::string, NamedQueues>;

/// One setting that changes in the same way for some queues. At least one side has a value.
struct SettingChange {
  std::optional<QueueSetting> before, after;
  NamedQueues queues;
};

struct SettingsPreview {
  static constexpr size_t kChangesMax = 1000;
  std::map<std::string, SettingChange> changes;  // in the order of the settings' names
  bool is_cut = false;                           // There are more.
  SettingLosses losses;
  /// The queues on which a policy's retry keys have no effect, by the sentence that says why.
  std::map<std::string, NamedQueues> skipped;
};

}  // namespace tarry
