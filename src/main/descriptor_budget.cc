#include "main/descriptor_budget.h"

#include <algorithm>

#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr size_t kDescriptorLimitMin = 256, kAmqpConnectionsMin = 16;
constexpr size_t kProcessReserve = 40, kWorkerReserve = 8;
constexpr size_t kPortsMax = 6, kAddressesInReserve = 2;
/// This covers the links to other nodes, the connections to etcd and the threads of both.
constexpr size_t kClusterReserve = 64;
constexpr size_t kOAuthReserve = 20;  // for its thread and its requests to the provider

/// A fraction of the limit, kept within bounds.
struct Share {
  size_t divisor, min, max;
  size_t of(size_t limit) const { return std::clamp(limit / divisor, min, max); }
};
constexpr Share kDatabaseShare{32, 48, 272}, kSegmentShare{32, 16, 4096};
constexpr Share kHttpShare{32, 16, 1024}, kMetricsShare{128, 4, 1024};
constexpr Share kGreetingShare{64, 8, 192};

DescriptorBudget shares_without_amqp(const DescriptorDemand& demand) {
  DescriptorBudget budget;
  const size_t affordable = demand.limit / 4 / kWorkerReserve;
  budget.workers = demand.workers != 0 ? demand.workers
                                       : std::max<size_t>(1, std::min(demand.cores, affordable));
  budget.reserve = kProcessReserve + kWorkerReserve * budget.workers;
  if (demand.addresses > kAddressesInReserve)
    budget.reserve += kPortsMax * (demand.addresses - kAddressesInReserve);
  if (demand.oauth) budget.reserve += kOAuthReserve;
  budget.database_files = kDatabaseShare.of(demand.limit);
  budget.segment_files = kSegmentShare.of(demand.limit);
  if (demand.http) budget.http_connections = kHttpShare.of(demand.limit);
  if (demand.metrics) budget.metrics_connections = kMetricsShare.of(demand.limit);
  if (demand.cluster) {
    budget.reserve += kClusterReserve;
    budget.cluster_greetings = kGreetingShare.of(demand.limit);
  }
  if (demand.tunnels) budget.tunnels = budget.http_connections / 2;
  return budget;
}

/// Returns how many descriptors one AMQP connection can take on a leader.
size_t amqp_connection_cost(const DescriptorDemand& demand) { return demand.tunnels ? 3 : 1; }

bool limit_suffices(const DescriptorDemand& demand) {
  return demand.limit >= kDescriptorLimitMin &&
         shares_without_amqp(demand).total() + kAmqpConnectionsMin * amqp_connection_cost(demand) <=
             demand.limit;
}

}  // namespace

Result<DescriptorBudget, std::string> split_descriptors(const DescriptorDemand& demand) {
  if (!limit_suffices(demand)) {
    DescriptorDemand enough = demand;
    while (!limit_suffices(enough)) ++enough.limit;
    return "the limit of open files is " + std::to_string(demand.limit) + ", but at least " +
           std::to_string(enough.limit) + " are needed: raise it (ulimit -n, LimitNOFILE)" +
           (enough.limit > kDescriptorLimitMin ? " or set fewer workers" : "");
  }
  DescriptorBudget budget = shares_without_amqp(demand);
  const auto grow = [&](size_t& share, size_t max) {
    share = std::min(max, share + (demand.limit - budget.total()));
  };
  const size_t left = demand.limit - budget.total();
  const size_t wanted = demand.connections_max != 0 ? demand.connections_max : demand.limit;
  budget.amqp_connections = std::min(wanted, left / amqp_connection_cost(demand));
  if (demand.tunnels) budget.tunnels += budget.amqp_connections;
  if (demand.cluster) budget.passed_amqp_connections = std::min(wanted, left / 2);
  // The other shares only grow into what neither a leader nor a follower needs for its clients.
  const size_t for_follower = 2 * budget.passed_amqp_connections;
  const size_t for_leader = budget.amqp_connections * amqp_connection_cost(demand);
  if (for_follower > for_leader) budget.reserve += for_follower - for_leader;
  grow(budget.segment_files, kSegmentShare.max);
  grow(budget.database_files, kDatabaseShare.max);
  if (demand.http) grow(budget.http_connections, kHttpShare.max);
  if (demand.metrics) grow(budget.metrics_connections, kMetricsShare.max);
  return budget;
}

void log_descriptor_budget(const DescriptorDemand& demand, const DescriptorBudget& budget) {
  const auto log = log_for("main");
  log->info(
      "the limit of {} open files allows {} AMQP connections{}, {} HTTP connections, {} metrics "
      "connections, {} segment files and {} database files; {} are reserved",
      demand.limit, budget.amqp_connections,
      budget.amqp_connections == demand.connections_max ? " (all that connections_max asks for)"
                                                        : "",
      budget.http_connections, budget.metrics_connections, budget.segment_files,
      budget.database_files, budget.reserve);
  if (budget.amqp_connections < demand.connections_max) {
    log->warn("connections_max is lowered from {} to {} because the limit of open files is {}",
              demand.connections_max, budget.amqp_connections, demand.limit);
  }
  if (demand.workers == 0 && budget.workers < demand.cores) {
    log->warn("only {} workers run on {} cores because the limit of open files is {}",
              budget.workers, demand.cores, demand.limit);
  }
}

}  // namespace tarry
