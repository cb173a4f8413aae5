#pragma once

#include <functional>
#include <string>
#include <string_view>

#include "http/api/changes.h"
#include "http/server/local_names.h"
#include "http/server/message.h"
#include "http/server/places.h"
#include "http/server/router.h"
#include "http/server/worker_pool.h"
#include "tarrymq/broker/management.h"
#include "tarrymq/broker/process_operations.h"
#include "tarrymq/monitor/monitor.h"

namespace tarry {
class ClusterControl;
class LeadCheck;
class OAuth;
struct HttpSettings;
}  // namespace tarry

namespace tarry::http {

using namespace monitor;  // The API shows most of what that module has.

class SecretLogin;

/// What every controller has at hand. The server's thread and the workers share it.
struct Context {
  Context(Monitor& of_broker, const HttpSettings& settings);
  bool takes_tokens() const;

  Management& broker;
  Monitor& monitor;
  std::string node;  // the name of this node in the API, such as "tarrymq@localhost"
  ProcessOperations* process = nullptr;  // null: there is none around the broker
  ClusterControl* cluster = nullptr;     // null on a single node
  OAuth* oauth = nullptr;                // may be null
};

/// The management API: the table of routes, and who may pass.
class ManagementApi final : public Api {
 public:
  ManagementApi(Monitor& monitor, const HttpSettings& settings);
  ~ManagementApi() override;
  void admit(Request& head, Admitted done) override;
  void serve(std::shared_ptr<Request> request, Responder responder) override;
  /// Waits for the work that is running, and drops the rest.
  void stop_workers();
  const std::vector<Route>& routes() const { return router_.routes(); }

 private:
  Places* places_for(Work work);
  /// Counts a change until it is answered. It returns false if too many are waiting.
  bool count_change(Request& request);

  Context context_;
  const LocalNames local_names_;
  Router router_;
  std::unique_ptr<SecretLogin> secret_login_;  // null on a single node
  Places lists_, scrapes_, gets_, searches_, exports_{1};
  const size_t connections_max_;
  LeadCheck* const lead_check_;                                     // null on a single node
  const std::shared_ptr<char> changes_ = std::make_shared<char>();  // Each holds a reference.
  Changes served_{context_, router_, change_worker_};
  // The workers use the members above, so they end first.
  WorkerPool change_worker_{1, WorkerPool::Help::of_server};  // It waits for nobody's listing.
  WorkerPool listing_workers_{2, WorkerPool::Help::of_server};
  WorkerPool bulk_worker_{1, WorkerPool::Help::none};
};

/// Gives `then` the answer of GET /api/attention.
void with_attention(Context& context, const Request& request, const Responder& responder,
                    std::function<void(const Json&)> then);
/// Lets the monitor go on where a request is served.
inline Later later_of(const Responder& responder) {
  return [responder](std::function<void()> work) { responder.go_on_later(std::move(work)); };
}

/// Reports whether the body of a get asks only to look at the messages.
bool get_only_looks(const Request& request);
/// Tells whether /api/nodes lists a node with exactly this name.
bool is_known_node(const Context& context, const std::string& name);
/// Returns the id of the session in the request's cookie, or "" if there is none that counts.
std::string page_session_of(const Context& context, const Request& head);
/// Tells whether add_cluster_routes() has added this route.
bool is_cluster_route(const Route& route);

// One controller a resource; each adds its routes. `context` outlives the router.
void add_overview_routes(Router& router, Context& context);
void add_attention_routes(Router& router, Context& context);
void add_alert_routes(Router& router, Context& context);
void add_node_routes(Router& router, Context& context);
void add_health_routes(Router& router, Context& context);
void add_vhost_routes(Router& router, Context& context);
void add_exchange_routes(Router& router, Context& context);
void add_queue_routes(Router& router, Context& context);
void add_message_routes(Router& router, Context& context);
void add_delayed_routes(Router& router, Context& context);
void add_redrive_routes(Router& router, Context& context);
void add_stream_routes(Router& router, Context& context);
void add_failure_routes(Router& router, Context& context);
void add_import_routes(Router& router, Context& context);
void add_search_routes(Router& router, Context& context);
void add_retry_routes(Router& router, Context& context);
void add_flow_routes(Router& router, Context& context);
void add_retry_rule_routes(Router& router, Context& context);
void add_protect_route(Router& router, Context& context);
void add_binding_routes(Router& router, Context& context);
void add_connection_routes(Router& router, Context& context);
void add_consumer_routes(Router& router, Context& context);
void add_definition_routes(Router& router, Context& context);
void add_policy_routes(Router& router, Context& context);
void add_parameter_routes(Router& router, Context& context);
void add_link_routes(Router& router, Context& context);
void add_schedule_routes(Router& router, Context& context);
void add_user_routes(Router& router, Context& context);
void add_login_attempt_routes(Router& router, Context& context);
void add_oauth_check_route(Router& router, Context& context);
void add_permission_routes(Router& router, Context& context);
void add_limit_routes(Router& router, Context& context);
void add_timeline_routes(Router& router, Context& context);
void add_log_routes(Router& router, Context& context);
void add_metrics_routes(Router& router, Context& context, Access access);
void add_process_routes(Router& router, Context& context);
void add_compat_routes(Router& router, Context& context);
void add_openapi_routes(Router& router, Context& context);
void add_page_routes(Router& router, Context& context);
void add_page_login_routes(Router& router, Context& context, const HttpSettings& settings);
/// Adds /api/cluster and the routes below it, which need no broker. `cluster` is null on a single
/// node, and outlives the router otherwise.
void add_cluster_routes(Router& router, ClusterControl* cluster);

}  // namespace tarry::http
