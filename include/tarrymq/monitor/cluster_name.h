#pragma once

#include <nlohmann/json.hpp>
#include <string>

#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/parameters.h"
#include "tarrymq/monitor/monitor.h"
#include "tarrymq/runtime/cluster_control.h"

namespace tarry::monitor {

/// The global parameter in which PUT /api/cluster-name keeps the name, as RabbitMQ does.
inline constexpr const char* kClusterNameParameter = "cluster_name";

/// It stays the same when another node takes the lead.
inline std::string default_cluster_name(const Monitor& monitor, const OverviewInfo& info) {
  return monitor.settings.cluster == nullptr ? info.cluster_name
                                             : monitor.settings.cluster->status().cluster;
}

/// Returns the name that an operator has given the cluster, or else the default name.
inline std::string cluster_name(Monitor& monitor, const OverviewInfo& info) {
  if (const auto parameter = monitor.broker.parameters->find("", "", kClusterNameParameter)) {
    const auto value = nlohmann::json::parse(parameter->value_json, nullptr, false);
    if (value.is_string()) return value.get<std::string>();
  }
  return default_cluster_name(monitor, info);
}

}  // namespace tarry::monitor
