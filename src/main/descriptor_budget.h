#pragma once

#include <cstddef>
#include <string>

#include "tarrymq/runtime/result.h"

namespace tarry {

/// What the machine and the settings ask for.
struct DescriptorDemand {
  size_t limit = 0;  // RLIMIT_NOFILE
  size_t cores = 1;
  size_t workers = 0;          // the setting; 0 means one for each core
  size_t connections_max = 0;  // the setting; 0 means as many as fit
  bool http = true, metrics = false;
  bool cluster = false, tunnels = false;  // With cluster_tls, passed clients come through tunnels.
  size_t addresses = 1;                   // Each port has a listening socket for each.
  bool oauth = false;
};

/// How many file descriptors each part of the process may hold at once. The shares never add up to
/// more than the limit.
struct DescriptorBudget {
  size_t workers = 0;  // not a share: the number of workers that the reserve covers
  size_t reserve = 0, database_files = 0, segment_files = 0;
  size_t http_connections = 0, metrics_connections = 0, amqp_connections = 0;
  size_t cluster_greetings = 0;  // connections to the cluster port that have not proved the secret
  size_t tunnels = 0;            // Each takes two descriptors.
  /// It is not a share. A follower passes so many clients on, with two descriptors for each, in
  /// place of the AMQP connections and tunnels of a leader.
  size_t passed_amqp_connections = 0;

  size_t total() const {
    return reserve + database_files + segment_files + http_connections + metrics_connections +
           amqp_connections + cluster_greetings + 2 * tunnels;
  }
};

/// Splits the limit by the rule in docs/internals/budgets.md. If the limit is too small, the error
/// names the smallest one that works.
Result<DescriptorBudget, std::string> split_descriptors(const DescriptorDemand& demand);

/// Logs the shares, and warns where the demand was cut.
void log_descriptor_budget(const DescriptorDemand& demand, const DescriptorBudget& budget);

}  // namespace tarry
