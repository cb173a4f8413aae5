#pragma once

#include <functional>
#include <mutex>
#include <string>

#include "tarrymq/broker/alert_settings.h"
#include "tarrymq/broker/management.h"
#include "tarrymq/broker/management/failures.h"
#include "tarrymq/monitor/history.h"
#include "tarrymq/monitor/incident_book.h"
#include "tarrymq/monitor/watch_book.h"

namespace tarry {
class ClusterControl;
}

namespace tarry::monitor {

/// Those with the names of the daemon's settings mean the same.
struct MonitorSettings {
  uint64_t stuck_after_ms = 300'000, incidents_max = 2000, incident_quiet_ms = 300'000;
  std::string incident_exchange{}, incident_vhost{};
  uint32_t sample_interval_ms = 5'000;  // between two points of rates and charts
  ClusterControl* cluster = nullptr;    // It is null on a single node, and outlives the monitor.
};

/// What is known of a broker's past. The Recorder writes it, and any thread may read it.
struct Monitor {
  Management& broker;
  const MonitorSettings settings{};
  HistoryBook history{};
  WatchBook watches{};
  IncidentBook incidents{settings.incidents_max, settings.incident_quiet_ms};
  /// Tells the recorder, if there is one. A copy may outlive the monitor.
  std::function<void(const std::string&)> vhost_deleted{};
  ErasureHelp erasure_help{};          // The recorder gives it, and the same holds.
  std::mutex notification_mutex{};     // guards what follows
  std::string notification_problem{};  // why incidents cannot be published, or ""
};

/// The global parameter in which PUT /api/cluster-name keeps the name, as RabbitMQ does.
inline constexpr const char* kClusterNameParameter = "cluster_name";

/// Returns the time of day in milliseconds.
uint64_t present_ms(Monitor& monitor);
/// It stays the same when another node takes the lead.
std::string default_cluster_name(const Monitor& monitor, const OverviewInfo& info);
/// Returns the name that an operator has given the cluster, or else the default name.
std::string cluster_name(Monitor& monitor, const OverviewInfo& info);
/// `component` is kQueueAlerts or kExchangeAlerts.
AlertSettings alert_settings(Monitor& monitor, const char* component, const std::string& vhost,
                             const std::string& name);
/// Turns a concern that needs action into a notice if a user has muted its queue or exchange.
void apply_mute(Monitor& monitor, const char* component, const std::string& name, Concern& concern);

}  // namespace tarry::monitor
