// Routes that RabbitMQ's tools call and that have trivial answers here.
#include "http/api/common.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/queues.h"

namespace tarry::http {
namespace {

/// Features that clients and providers look for before they use something.
constexpr const char* kFeatures[] = {"classic_mirrored_queue_version",
                                     "classic_queue_type_delivery_support",
                                     "direct_exchange_routing_v2",
                                     "drop_unroutable_metric",
                                     "empty_basic_get_metric",
                                     "feature_flags_v2",
                                     "implicit_default_bindings",
                                     "listener_records_in_ets",
                                     "maintenance_mode_status",
                                     "message_containers",
                                     "quorum_queue",
                                     "stream_queue",
                                     "user_limits",
                                     "virtual_host_metadata",
                                     "tracking_records_in_ets"};

Response feature_flags(Context&, const Request&) {
  Json out = Json::array();
  for (const char* name : kFeatures) {
    out.push_back(Json{{"name", name},
                       {"state", "enabled"},
                       {"stability", "required"},
                       {"desc", ""},
                       {"doc_url", ""},
                       {"provided_by", "tarrymq"}});
  }
  return Response::json(out);
}

Response queue_action(Context& context, const Request& request) {
  BodyReader reader(request);
  const std::string action = reader.required_text("action");
  if (auto refusal = reader.refusal()) return std::move(*refusal);
  if (!context.broker.queues->find(request.capture(0), request.capture(1)))
    return Response::not_found();
  if (action == "sync" || action == "cancel_sync")
    return Response::no_content();  // no mirrors, nothing to do
  return Response::bad_request("unknown action '" + action + "': expected sync or cancel_sync");
}

Response empty_list(Context&, const Request&) { return Response::json(Json::array()); }

Response do_nothing(Context&, const Request&) { return Response::no_content(); }

Response get_version(Context& context, const Request&) {
  return Response::json(Json(context.broker.node->status().version));
}

Response enable_feature(Context&, const Request& request) {
  if (std::ranges::count(kFeatures, request.capture(0)) > 0) return Response::no_content();
  return Response::bad_request("unknown feature flag '" + request.capture(0) + "'");
}

}  // namespace

void add_compat_routes(Router& router, Context& context) {
  const Routes add{router, context, "Broker"}, queues{router, context, "Queues"};
  add(kGet, "/api/version", get_version, "Returns the version as a string").needs(Access::anyone);
  add(kGet, "/api/feature-flags", feature_flags, "Lists the feature flags that clients look for");
  add(kPut, "/api/feature-flags/{name}/enable", enable_feature, "Does nothing; all are enabled")
      .needs(Access::administrator)
      .unaudited();
  add(kGet, "/api/extensions", empty_list, "Returns an empty list, because there are none")
      .also("/api/deprecated-features")
      .also("/api/deprecated-features/used");
  add(kPost, "/api/rebalance/queues", do_nothing, "Does nothing; one node serves all queues")
      .needs(Access::administrator)
      .unaudited();
  queues(kPost, "/api/queues/{vhost}/{name}/actions", queue_action, "Ignores sync and cancel_sync")
      .needs(Access::administrator)
      .body({{"action", Field::text, kRequired}})
      .unaudited();
}

}  // namespace tarry::http
