#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/broker/management.h"

namespace tarry::http {

/// A set of the groups below. A metric belongs to several groups, and a scrape selects some.
using MetricGroups = uint32_t;

namespace metric_group {

inline constexpr MetricGroups kAggregated = 1U << 0;  // /metrics
inline constexpr MetricGroups kPerObject = 1U << 1;   // /metrics/per-object
inline constexpr MetricGroups kWholeBroker = kAggregated | kPerObject;

// The families of /metrics/detailed.
inline constexpr MetricGroups kChurn = 1U << 2;
inline constexpr MetricGroups kNodeUse = 1U << 3;
inline constexpr MetricGroups kNodeLimits = 1U << 4;
inline constexpr MetricGroups kNodeDisk = 1U << 5;
inline constexpr MetricGroups kLogins = 1U << 6;
inline constexpr MetricGroups kLoginSources = 1U << 7;
inline constexpr MetricGroups kQueueState = 1U << 8;
inline constexpr MetricGroups kQueueDeliveries = 1U << 9;
inline constexpr MetricGroups kQueueExchange = 1U << 10;
inline constexpr MetricGroups kChannelQueueExchange = 1U << 11;
inline constexpr MetricGroups kConnectionBytes = 1U << 12;
inline constexpr MetricGroups kConnectionPackets = 1U << 13;
inline constexpr MetricGroups kChannelState = 1U << 14;
inline constexpr MetricGroups kChannelPublishes = 1U << 15;
inline constexpr MetricGroups kChannelDeliveries = 1U << 16;
inline constexpr MetricGroups kExchangeTraffic = 1U << 17;
inline constexpr MetricGroups kExchangeInOut = 1U << 18;
inline constexpr MetricGroups kExchangeBindings = 1U << 19;
inline constexpr MetricGroups kExchangeNames = 1U << 20;
inline constexpr MetricGroups kVhostStatus = 1U << 21;
inline constexpr MetricGroups kLinks = 1U << 22;

/// A value of the parameter `family`, and what it selects.
struct Family {
  std::string_view name;
  MetricGroups groups;
};

/// The names are RabbitMQ's. Some select more than they do there, because scrapers rely on that.
inline constexpr auto kFamilies = std::to_array<Family>({
    {"connection_churn_metrics", kChurn},
    {"node_coarse_metrics", kNodeUse},
    {"node_metrics", kNodeLimits},
    {"node_persister_metrics", kNodeDisk},
    {"auth_attempt_metrics", kLogins},
    {"auth_attempt_detailed_metrics", kLoginSources},
    {"queue_coarse_metrics", kQueueState},
    {"queue_consumer_count", kQueueState},
    {"queue_metrics", kQueueState},
    {"queue_delivery_metrics", kQueueDeliveries},
    {"queue_exchange_metrics", kQueueExchange},
    {"channel_queue_exchange_metrics", kChannelQueueExchange},
    {"connection_coarse_metrics", kConnectionBytes},
    {"connection_metrics", kConnectionBytes | kConnectionPackets},
    {"channel_metrics", kChannelState},
    {"channel_exchange_metrics", kChannelPublishes | kExchangeInOut},
    {"channel_queue_metrics", kChannelDeliveries},
    {"exchange_metrics", kExchangeTraffic | kExchangeInOut},
    {"exchange_bindings", kExchangeBindings},
    {"exchange_names", kExchangeNames},
    {"vhost_status", kVhostStatus},
    {"link_metrics", kLinks},  // our own
});

}  // namespace metric_group

/// What one scrape asks for.
struct MetricSelection {
  MetricGroups groups = 0;
  std::set<std::string> vhosts{};  // An empty set selects all vhosts.
  std::optional<std::set<std::string, std::less<>>> queue_names{};  // if only some are selected

  bool wants(MetricGroups any) const { return (groups & any) != 0; }
  /// Returns one scope for each selected vhost, or one for all.
  std::vector<Scope> scopes() const {
    if (vhosts.empty()) return {Scope{}};
    std::vector<Scope> out;
    for (const std::string& vhost : vhosts) {
      if (!vhost.empty()) out.push_back({vhost});
    }
    return out;
  }
  bool detailed() const { return !wants(metric_group::kWholeBroker); }

  /// Return the beginnings of our names and of RabbitMQ's.
  std::string own_prefix() const { return detailed() ? "tarrymq_detailed_" : "tarrymq_"; }
  std::string rabbitmq_prefix() const { return detailed() ? "rabbitmq_detailed_" : "rabbitmq_"; }
};

inline double as_double(uint64_t value) { return static_cast<double>(value); }

}  // namespace tarry::http
