#include "tarrymq/monitor/monitor.h"

#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/parameters.h"
#include "tarrymq/runtime/cluster_control.h"

namespace tarry::monitor {

uint64_t present_ms(Monitor& monitor) {
  return monitor.broker.node->time_of_day().from_broker_ms(monitor.broker.node->now().ceil_ms());
}

std::string default_cluster_name(const Monitor& monitor, const OverviewInfo& info) {
  return monitor.settings.cluster == nullptr ? info.cluster_name
                                             : monitor.settings.cluster->status().cluster;
}

std::string cluster_name(Monitor& monitor, const OverviewInfo& info) {
  if (const auto parameter = monitor.broker.parameters->find("", "", kClusterNameParameter)) {
    const auto value = Json::parse(parameter->value_json, nullptr, false);
    if (value.is_string()) return value.get<std::string>();
  }
  return default_cluster_name(monitor, info);
}

std::string counted(uint64_t count, const char* one, const char* many) {
  std::string digits = std::to_string(count);
  for (size_t at = digits.size(); at > 3;) digits.insert(at -= 3, ",");
  return digits + " " + (count == 1 ? one : many);
}

AlertSettings alert_settings(Monitor& monitor, const char* component, const std::string& vhost,
                             const std::string& name) {
  const auto stored = monitor.broker.parameters->find(component, vhost, name);
  if (!stored) return {};
  const auto settings = AlertSettings::from_json_text(stored->value_json);
  return settings ? *settings : AlertSettings{};
}

void apply_mute(Monitor& monitor, const char* component, const std::string& name,
                Concern& concern) {
  if (!concern.needs_action) return;
  concern.is_muted =
      alert_settings(monitor, component, concern.vhost, name).is_muted_at(present_ms(monitor));
  concern.needs_action = !concern.is_muted;
}

}  // namespace tarry::monitor
