#pragma once

#include <string>
#include <string_view>

#include "http/server/message.h"
#include "tarrymq/runtime/cluster_control.h"

// How the API shows the status of a cluster.
namespace tarry::http {

/// Returns a member's name in the form that RabbitMQ's tools expect, such as "tarrymq@a" for "a".
std::string api_node_name(std::string_view member);
/// Returns the member's own name for "a", "tarrymq@a" or "rabbit@a".
std::string member_name(std::string_view name);
/// Takes any name that member_name() takes. The result points into `status`, or is null.
const ClusterMember* find_member(const ClusterStatus& status, std::string_view name);
/// Returns the API names of all members, or only of those that are running.
Json member_names_json(const ClusterStatus& status, bool only_running);
const char* role_name(NodeRole role);

Json cluster_json(const ClusterStatus& status);

}  // namespace tarry::http
