#pragma once

// What a change of policies or rules does to queues.

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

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

/// Where a message goes that a queue gives up.
struct MessageFate {
  enum Kind : uint8_t { lost, trash, dead_letter } kind = lost;
  std::string target{};  // of a dead letter, such as "queue 'failed'"
  friend auto operator<=>(const MessageFate&, const MessageFate&) = default;
};

/// Messages that a queue holds now, and that its new settings remove.
struct Departure {
  /// `count` is exact for a length, an estimate for a size, and the most for the other two.
  enum class Cause : uint8_t { length, size, retention, expiry } cause = Cause::length;
  uint64_t count = 0, held = 0, lost = 0, expires_ms = 0;
  std::string vhost{}, queue{};
  MessageFate fate{};
};

/// Settings by which queues can lose messages from then on.
struct LaterRisk {
  std::string vhost, changes{};
  std::optional<MessageFate> fate{};  // if a TTL or a length limit is among them
  friend auto operator<=>(const LaterRisk&, const LaterRisk&) = default;
};

/// Counts the messages that a change has really removed.
class RemovalCount {
 public:
  virtual ~RemovalCount() = default;
  /// Call this once, when the change is in force. `done` runs on a shard, within a few seconds.
  virtual void then(std::function<void(uint64_t)> done) = 0;
};

struct MessageRisks {
  static constexpr size_t kShownMax = 10;
  uint64_t queues = 0, messages = 0, lost = 0;  // of all departures
  uint64_t digest = 0;                          // It changes with their queues and targets.
  std::vector<Departure> largest;
  std::map<LaterRisk, NamedQueues> later;
  uint64_t more_at_risk = 0;               // queues that `later` has no room for
  std::shared_ptr<RemovalCount> removals;  // null if there is no departure
};

struct SettingsPreview {
  static constexpr size_t kChangesMax = 1000;
  std::map<std::string, SettingChange> changes;  // in the order of the settings' names
  bool is_cut = false;                           // There are more.
  SettingLosses losses;
  /// The queues on which a policy's retry keys have no effect, by the sentence that says why.
  std::map<std::string, NamedQueues> skipped;
  /// The queues that a policy matches or leaves, by the policies that they have before and after.
  std::map<std::pair<std::string, std::string>, NamedQueues> choices;
  MessageRisks risks;
};

}  // namespace tarry
