#include "tarrymq/http/management_server.h"

#include "http/api/api.h"
#include "http/server/transport.h"

namespace tarry {
namespace {

/// Nothing but figures, to anyone.
class MetricsApi final : public http::Api {
 public:
  MetricsApi(monitor::Monitor& monitor, const HttpSettings& settings)
      : context_(monitor, settings), scrapes_(settings.listings_max) {
    http::add_metrics_routes(router_, context_, http::Access::anyone);
  }
  void admit(http::Request& head, Admitted done) override {
    const auto match = router_.match(head.method, head.segments);
    if (match.allow.empty()) return done(http::Response::not_found(), {});
    if (match.route != nullptr) return done(std::nullopt, {});
    done(http::Response::error(405, "method_not_allowed", "allowed methods: " + match.allow), {});
  }
  void serve(std::shared_ptr<http::Request> request, http::Responder responder) override {
    const http::Route* route = router_.match(request->method, request->segments).route;
    if (route->work == http::Work::survey) return route->handler(request, responder);
    scrapes_.ask(responder, [=](const auto&) { route->handler(request, responder); });
  }

 private:
  http::Context context_;
  http::Router router_;
  http::Places scrapes_;
};

}  // namespace

struct ManagementServer::Impl {
  std::unique_ptr<http::Api> api;
  std::unique_ptr<http::Transport> transport;  // calls the api: ends before it
  http::ManagementApi* with_workers = nullptr;  // `api`, unless it serves only metrics
};

ManagementServer::ManagementServer(std::unique_ptr<Impl> impl) : impl_(std::move(impl)) {}
ManagementServer::~ManagementServer() { stop(); }

Result<std::unique_ptr<ManagementServer>, std::string> ManagementServer::start(
    HttpSettings settings, monitor::Monitor& monitor) {
  auto api = std::make_unique<http::ManagementApi>(monitor, settings);
  auto transport = http::Transport::start(settings, *api);
  if (!transport) return transport.error();
  http::ManagementApi* const whole = api.get();
  auto impl = std::make_unique<Impl>(Impl{std::move(api), std::move(*transport), whole});
  return std::unique_ptr<ManagementServer>(new ManagementServer(std::move(impl)));
}

Result<std::unique_ptr<ManagementServer>, std::string> ManagementServer::start_metrics(
    HttpSettings settings, monitor::Monitor& monitor) {
  auto api = std::make_unique<MetricsApi>(monitor, settings);
  auto transport = http::Transport::start(settings, *api);
  if (!transport) return transport.error();
  auto impl = std::make_unique<Impl>(Impl{std::move(api), std::move(*transport)});
  return std::unique_ptr<ManagementServer>(new ManagementServer(std::move(impl)));
}

uint16_t ManagementServer::port() const { return impl_->transport->port(); }
uint16_t ManagementServer::tls_port() const { return impl_->transport->tls_port(); }

void ManagementServer::adopt(PassedClient client) { impl_->transport->adopt(std::move(client)); }

void ManagementServer::abort_clients_of(const std::string& node) {
  impl_->transport->abort_clients_of(node);
}

void ManagementServer::stop() {
  impl_->transport->stop();
  if (impl_->with_workers != nullptr) impl_->with_workers->stop_workers();
}

}  // namespace tarry
