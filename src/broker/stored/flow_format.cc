#include "broker/stored/flow_format.h"

#include <algorithm>

#include "broker/policy/queue_arguments.h"
#include "broker/stored/formats.h"
#include "tarrymq/queue/setting_table.h"

namespace tarry {

Result<void, PeerError> check_flow_format(const Core& core) {
  return check_format(core, kFlowFormat, "flow settings, pauses and lists of delays");
}

bool needs_flow_format(std::string_view argument) {
  return argument == kRetryDelaysArgument ||
         find_setting(kFlowRows, argument, &SettingKey::argument);
}

bool needs_flow_format(const FieldTable& arguments) {
  return std::ranges::any_of(arguments.entries,
                             [](const auto& entry) { return needs_flow_format(entry.first); });
}

FieldTable heeded_arguments(const QueueEntry& entry) {
  FieldTable heeded = entry.arguments;
  std::erase_if(heeded.entries, [&entry](const auto& given) {
    return (entry.ignores_flow_arguments && needs_flow_format(given.first)) ||
           (entry.ignores_stream_source && given.first == kStreamSource);
  });
  return heeded;
}

}  // namespace tarry
