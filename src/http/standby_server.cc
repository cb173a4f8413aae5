#include "tarrymq/http/standby_server.h"

#include "http/api/secret_login.h"
#include "http/json/cluster_view.h"
#include "http/metrics/metrics.h"
#include "http/metrics/metrics_series.h"
#include "http/server/transport.h"
#include "tarrymq/runtime/version.h"

namespace tarry {
namespace {

/// Serves the routes that need no broker.
class StandbyApi final : public http::Api {
 public:
  enum class Port : uint8_t { management, metrics };

  StandbyApi(const HttpSettings& settings, Port port)
      : cluster_(*settings.cluster), port_(port), login_(settings) {
    if (port == Port::management) http::add_cluster_routes(router_, settings.cluster);
    const auto own = [this](const auto&, const http::Responder& to) { to.send(metrics()); };
    router_.add(http::Method::get, "/metrics", http::Access::monitoring, own)
        .also("/metrics/per-object");
    // A scraper has all nodes as its targets, and a follower has none of these families.
    router_.add(http::Method::get, "/metrics/detailed", http::Access::monitoring,
                [](const auto&, const auto& to) { to.send(http::metrics_response("")); });
  }

  void admit(http::Request& head, Admitted done) override {
    auto match = router_.match(head.method, head.segments);
    const bool open = port_ == Port::metrics;
    if (!open && (match.allow.empty() || !login_.is_meant(head))) return done(unavailable(), {});
    if (match.allow.empty()) return done(http::Response::not_found(), {});
    if (match.route == nullptr) {
      return done(
          http::Response::error(405, "method_not_allowed", "allowed methods: " + match.allow), {});
    }
    head.captures = std::move(match.captures);
    if (open) return done(std::nullopt, {});
    login_.admit(head, done);
  }

  void serve(std::shared_ptr<http::Request> request, http::Responder responder) override {
    const http::Route* route = router_.match(request->method, request->segments).route;
    route->handler(std::move(request), std::move(responder));
  }

 private:
  http::Response metrics() const {
    const ClusterStatus status = cluster_.status();
    http::MetricsText out;
    http::put_own_identity(out, kVersion, http::api_node_name(status.node), status.cluster);
    http::put_cluster_metrics(out, status);
    return http::metrics_response(out.text());
  }

  /// It has the fields of both an error and a failed health check.
  http::Response unavailable() const {
    const std::string why = why_not_confirming(cluster_.status());
    http::Response response = http::Response::json(
        http::Json{{"error", "no_leader"},
                   {"status", "failed"},
                   {"reason", why.empty() ? "This node is just taking the lead." : why}},
        503);
    response.headers.emplace_back("Retry-After", "1");
    return response;
  }

  const ClusterControl& cluster_;
  const Port port_;
  http::SecretLogin login_;
  http::Router router_;
};

}  // namespace

struct StandbyServer::Impl {
  explicit Impl(const HttpSettings& settings)
      : management_api(settings, StandbyApi::Port::management),
        metrics_api(settings, StandbyApi::Port::metrics) {}

  StandbyApi management_api, metrics_api;
  std::unique_ptr<http::Transport> management, metrics;  // They call the APIs, so they end first.
};

StandbyServer::StandbyServer(std::unique_ptr<Impl> impl) : impl_(std::move(impl)) {}
StandbyServer::~StandbyServer() = default;

Result<std::unique_ptr<StandbyServer>, std::string> StandbyServer::start(
    const HttpSettings& settings, std::optional<uint16_t> metrics_port) {
  auto impl = std::make_unique<Impl>(settings);
  HttpSettings brief = settings;
  brief.stop_patience_ms = 50;
  brief.body_bytes_max = 64 << 10;
  if (metrics_port) {
    HttpSettings open = brief;
    open.plain = true;
    open.port = *metrics_port;
    open.port_setting = "metrics_port";
    open.path_prefix.clear();
    open.tls = nullptr;
    open.proxy_sources = nullptr;
    auto metrics = http::Transport::start(open, impl->metrics_api);
    if (!metrics) return metrics.error();
    impl->metrics = std::move(*metrics);
  }
  brief.keep_alive = false;  // The client's next request must reach the leader once there is one.
  impl->management = http::Transport::start_without_listeners(brief, impl->management_api);
  return std::unique_ptr<StandbyServer>(new StandbyServer(std::move(impl)));
}

void StandbyServer::adopt(PassedClient client) { impl_->management->adopt(std::move(client)); }

uint16_t StandbyServer::metrics_port() const { return impl_->metrics ? impl_->metrics->port() : 0; }

}  // namespace tarry
