#pragma once

#include <string>

#include "ctl/command.h"

// Puts the answer of GET /api/cluster into words. `member` is one of the members in `status`.
namespace ctl {

inline constexpr const char* kSingleNodeText =
    "this broker runs as a single node, because etcd_endpoints is not set";

/// A node stays in the in-sync set for a while after it has failed, so this also requires that it
/// is running and, as far as the status tells, connected to the leader.
bool is_in_sync(const Json& status, const Json& member);
/// Returns words such as "in sync", "down" or "copying, 1.0 GB of 4.0 GB".
std::string member_state(const Json& status, const Json& member);
void print_cluster_status(const Session& session, const Json& status);

}  // namespace ctl
