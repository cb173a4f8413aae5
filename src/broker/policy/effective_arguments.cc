#include "broker/policy/effective_arguments.h"

#include <algorithm>

#include "broker/vhost/declare.h"
#include "tarrymq/queue/setting_table.h"

namespace tarry {
namespace argument_effects {

bool is_heeded(const QueueArgument& row, const QueueEntry& entry) {
  if (row.name.starts_with("x-cache-") || row.name == "x-deduplication-header")
    return entry.identity().deduplication != nullptr;
  if (row.has(QueueArgument::kFeed) && !entry.stream_source()) return false;
  return has_effect_on_queue(row, entry.identity().type);
}

bool is_replaced_by_policy(const QueueArgument& row, const FieldValue& value,
                           const QueueEntry& entry) {
  const FieldValue* other = entry.definition.find(row.key());
  if (!other) return false;
  if (entry.identity().type == QueueType::stream) return true;
  // The cast makes -1 the highest limit.
  return value.is_integer() && other->is_integer() &&
         static_cast<uint64_t>(*other->integer()) < static_cast<uint64_t>(*value.integer());
}

bool is_replaced_by_override(const QueueArgument& row, const QueueEntry& entry, bool has_retries) {
  if (!row.has(QueueArgument::kSetting)) return false;
  const SettingKey* key = find_setting(kRetryRows, row.name, &SettingKey::argument);
  if (!key) return entry.flow().changes.find(setting_of_argument(row.name)->name) != nullptr;
  const std::string_view name = key->name;
  if (!has_retries) return name != "limit";
  const RetryOverride& changes = *entry.retry_override;
  if (changes.empty()) return false;
  if (name == "min" || name == "delays") return changes.has_first_delay();
  return (name == "multiplier" && changes.delays) || retry_values_of(changes).find(name);
}

}  // namespace argument_effects

std::vector<std::string_view> effective_arguments(const QueueEntry& entry,
                                                  const QueueSettings& effective) {
  using namespace argument_effects;
  std::vector<std::string_view> names;
  const auto rows = queue_arguments();
  for (const auto& [name, value] : entry.arguments.entries) {
    const auto row = std::ranges::find(rows, name, &QueueArgument::name);
    if (row != rows.end() && is_heeded(*row, entry) && !is_replaced_by_policy(*row, value, entry) &&
        !is_replaced_by_override(*row, entry, effective.retry_enabled))
      names.push_back(row->name);
  }
  return names;
}

}  // namespace tarry
