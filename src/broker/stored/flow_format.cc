#include "broker/stored/flow_format.h"

#include <algorithm>

#include "broker/stored/formats.h"

namespace tarry {

Result<void, PeerError> check_flow_format(const Core& core) {
  return check_format(core, kFlowFormat, "flow settings, pauses and lists of delays");
}

bool needs_flow_format(std::string_view argument) {
  return argument == kRetryDelaysArgument ||
         std::ranges::count(flow_keys(), argument, &FlowKey::argument) > 0;
}

bool needs_flow_format(const FieldTable& arguments) {
  return std::ranges::any_of(arguments.entries,
                             [](const auto& entry) { return needs_flow_format(entry.first); });
}

FieldTable without_flow_arguments(FieldTable arguments) {
  std::erase_if(arguments.entries,
                [](const auto& entry) { return needs_flow_format(entry.first); });
  return arguments;
}

FieldTable heeded_arguments(const QueueEntry& entry) {
  return entry.ignores_flow_arguments ? without_flow_arguments(entry.arguments) : entry.arguments;
}

}  // namespace tarry
