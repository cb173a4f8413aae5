#include "broker/stored/flow_format.h"

#include <algorithm>

#include "broker/policy/queue_arguments.h"
#include "tarrymq/queue/setting_table.h"

namespace tarry {
namespace {

bool is_id_setting(const SettingKey* key) {
  return key && key >= find_setting(kFlowRows, "job_id_by") &&
         key <= find_setting(kFlowRows, "job_window");
}

bool is_job_setting(const SettingKey* key) {
  return key && key >= find_setting(kFlowRows, "job_due_by") &&
         key < find_setting(kFlowRows, "job_id_by");
}

bool has_job_settings(const FieldTable& table, const char* SettingKey::*naming) {
  return std::ranges::any_of(table.entries, [naming](const auto& given) {
    const SettingKey* key = find_setting(kFlowRows, given.first, naming);
    const std::string* text = given.second.text();
    if (key != find_setting(kFlowRows, "group_by") || !text) return is_job_setting(key);
    return *text == "type" || *text == "message-id" || text->starts_with("json:") ||
           key->values.words_in(*text).size() > 1;
  });
}

bool is_job_argument(std::string_view argument) {
  return is_job_setting(find_setting(kFlowRows, argument, &SettingKey::argument));
}

bool is_id_argument(std::string_view argument) {
  return is_id_setting(find_setting(kFlowRows, argument, &SettingKey::argument));
}

bool is_flow_argument(std::string_view argument) {
  const SettingKey* key = find_setting(kFlowRows, argument, &SettingKey::argument);
  return argument == kRetryDelaysArgument || (key && !is_job_setting(key) && !is_id_setting(key));
}

}  // namespace

bool needs_id_format(const FlowValues& values) {
  const GroupBy by = flow_settings_of(values).group_by.value_or(GroupBy());
  return std::ranges::count(by, KeySource::Kind::message_id, &KeySource::kind) > 0 ||
         std::ranges::any_of(values.entries, [](const auto& given) {
           return is_id_setting(find_setting(kFlowRows, given.first));
         });
}

bool needs_job_format(const FlowValues& values) {
  return has_job_settings(values, &SettingKey::name);
}

bool arguments_need_job_format(const FieldTable& arguments) {
  return has_job_settings(arguments, &SettingKey::argument);
}

bool has_id_arguments(const FieldTable& arguments) {
  return std::ranges::any_of(arguments.entries,
                             [](const auto& entry) { return is_id_argument(entry.first); });
}

bool needs_flow_format(const FieldTable& arguments) {
  return std::ranges::any_of(arguments.entries,
                             [](const auto& entry) { return is_flow_argument(entry.first); });
}

bool ignores_argument(const QueueEntry& entry, std::string_view argument) {
  return (entry.ignores_flow_arguments && is_flow_argument(argument)) ||
         (entry.has_older_arguments && is_job_argument(argument)) ||
         (entry.ignores_id_arguments && is_id_argument(argument)) ||
         (entry.ignores_stream_source && argument == kStreamSource);
}

FieldTable heeded_arguments(const QueueEntry& entry) {
  FieldTable heeded = entry.arguments;
  std::erase_if(heeded.entries,
                [&entry](const auto& given) { return ignores_argument(entry, given.first); });
  return heeded;
}

}  // namespace tarry
