#pragma once

#include <optional>

#include "http/api/routes.h"

// The answers of all health checks, and what they check in a cluster.
namespace tarry::http {

Response healthy();
/// Returns 503 with the reason added to `details`.
Response unhealthy(Json details, std::string_view reason);

/// Returns the answer of a failed check if the broker leads a cluster that cannot confirm messages.
std::optional<Response> cannot_confirm(const Context& context);
/// Answers the check of local alarms if the request is about a follower.
std::optional<Response> follower_alarms(const Context& context, const Request& request);
/// Answers RabbitMQ 3's check of a node if `name` is a follower, or no member of the cluster.
std::optional<Response> named_follower_health(const Context& context, const std::string& name);
/// Adds the checks that can fail only in a cluster.
void add_cluster_health_routes(Router& router, Context& context);

}  // namespace tarry::http
