#pragma once

#include <exception>
#include <memory>
#include <string>

#include "main/descriptor_budget.h"
#include "main/memory_budget.h"
#include "tarrymq/broker/broker.h"
#include "tarrymq/http/management_server.h"
#include "tarrymq/io/tls.h"
#include "tarrymq/monitor/monitor.h"
#include "tarrymq/oauth/oauth.h"
#include "tarrymq/settings/settings.h"
#include "tarrymq/storage/store.h"

// Translates the settings for the parts that both a broker and a follower have.

namespace tarry {

/// The next leader waits while this one closes its clients, so they get only this long.
inline constexpr uint32_t kLeaderGoodbyeMs = 200;

/// Returns "amqp 127.0.0.1:5672, http 127.0.0.1:15672, " for the ports that are turned on.
std::string client_ports_text(const Settings& settings);

TlsSettings tls_settings(const Settings& settings);
/// The certificates of the client ports. Each is null if its port is turned off.
struct ClientPortTls {
  std::unique_ptr<TlsContext> amqps, https;
};
/// Reads their files. The error is a line for the operator.
Result<ClientPortTls, std::string> open_client_port_tls(const Settings& settings);
/// Returns `settings` with those of `other` that begin with tls_.
Settings with_tls_of(Settings settings, const Settings& other);

OAuthSettings oauth_settings(const Settings& settings);

/// Reads the limit of open files. The error is a line for the operator.
Result<DescriptorDemand, std::string> descriptor_demand(const Settings& settings,
                                                        const MemoryBudget& memory);

StoreOptions store_options(const Settings& settings, const MemoryBudget& memory,
                           const DescriptorBudget& descriptors);
/// The data directory must exist.
TrashBounds trash_bounds(const Settings& settings);

/// `cluster` is null on a single node.
monitor::MonitorSettings monitor_settings(const Settings& settings, ClusterControl* cluster);
/// Lets an HTTP server show and command the cluster.
void set_cluster_access(HttpSettings& http, const Settings& settings, ClusterControl& control);

/// Asio and std::thread throw when the system refuses them a descriptor or a thread. Returns the
/// error line for that.
std::string refused_by_system(const std::exception& thrown);

/// Reads the certificates of a listener again after SIGHUP, and logs the outcome.
void reload_certificates(TlsContext& context, const char* listener, const Settings& settings);

}  // namespace tarry
