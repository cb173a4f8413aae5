#pragma once

#include "http/server/router.h"
#include "tarrymq/runtime/cluster_control.h"

namespace tarry::http {

/// Adds /api/cluster and the routes below it, which need no broker. `cluster` is null on a single
/// node, and outlives the router otherwise.
void add_cluster_routes(Router& router, ClusterControl* cluster);
/// Tells whether add_cluster_routes() has added this route.
bool is_cluster_route(const Route& route);

}  // namespace tarry::http
