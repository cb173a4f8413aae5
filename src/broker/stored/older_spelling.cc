#include "broker/stored/older_spelling.h"

#include <algorithm>

#include "broker/vhost/declare.h"
#include "broker/vhost/retry_arguments.h"
#include "tarrymq/queue/setting_table.h"

namespace tarry {
namespace older_spelling {

// Every release stores and ignores an argument that it does not know.
constexpr const char* kNoLimitMark = "x-tarry-no-delivery-limit";
constexpr const char* kIdleType = "x-tarry-retry-type";
constexpr const char* kLimit = "x-delivery-limit";

void rename(FieldTable& arguments, std::string_view from, std::string_view to) {
  for (auto& [name, value] : arguments.entries) {
    if (name == from) name = to;
  }
}

}  // namespace older_spelling

void spell_for_older_releases(FieldTable& arguments) {
  using namespace older_spelling;
  if (has_retry_type_alone(arguments)) {
    arguments.erase(kIdleType);
    return rename(arguments, kRetryTypeArgument, kIdleType);
  }
  FieldValue* limit = arguments.find(kLimit);
  if (!limit || limit->integer() != -1) return;
  const RetryOverride declared = retry_override_of(arguments, &SettingKey::argument);
  if (!declared.has_first_delay() || declared.disables()) return;
  *limit = FieldValue::int64(INT64_MAX);
  arguments.set(kNoLimitMark, FieldValue::boolean(true));
}

void spell_as_declared(FieldTable& arguments) {
  using namespace older_spelling;
  FieldValue* limit = arguments.find(kNoLimitMark) ? arguments.find(kLimit) : nullptr;
  if (limit && limit->integer() == INT64_MAX) {
    *limit = FieldValue::int64(-1);
    arguments.erase(kNoLimitMark);
  }
  if (!arguments.find(kIdleType) || arguments.find(kRetryTypeArgument) ||
      queue_type_of(arguments) == QueueType::stream)
    return;
  const auto is_valid = [](const auto& entry) {
    const std::string* text = entry.second.text();
    return entry.first != kIdleType ||
           (text && std::ranges::count(setting_table::kTypes, *text) > 0);
  };
  if (std::ranges::all_of(arguments.entries, is_valid))
    rename(arguments, kIdleType, kRetryTypeArgument);
}

}  // namespace tarry
