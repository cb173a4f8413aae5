#include "main/standby_ports.h"

#include <unistd.h>

#include "main/part_settings.h"

namespace tarry {

std::string StandbyPorts::open(const Settings& settings, OAuth& oauth,
                               const DescriptorBudget& budget, ClusterControl& control,
                               ClientFrontOptions front) {
  if (settings.https_port != 0) {
    auto context = TlsContext::open(tls_settings(settings), false);
    if (!context) return "bad setting " + context.error();
    https_tls_ = std::move(*context);
  }
  HttpSettings http;
  http.binds = settings.bind_addresses;
  http.oauth = &oauth;
  http.path_prefix = settings.http_path_prefix;
  http.tls = https_tls_.get();
  if (settings.http_port == 0) http.hsts_s = static_cast<uint32_t>(settings.https_hsts_s);
  http.connections_max =
      static_cast<uint32_t>(std::max(budget.http_connections / 2, budget.metrics_connections));
  set_cluster_access(http, settings, control);
  std::optional<uint16_t> metrics_port;
  if (settings.metrics_port != 0) metrics_port = static_cast<uint16_t>(settings.metrics_port);
  auto server = StandbyServer::start(http, metrics_port);
  if (!server) return server.error();
  server_ = std::move(*server);

  front.addresses = settings.bind_addresses;
  for (auto [which, port] : {std::pair{ClientPort::amqp, settings.amqp_port},
                             {ClientPort::amqps, settings.amqps_port},
                             {ClientPort::http, settings.http_port},
                             {ClientPort::https, settings.https_port}}) {
    if (port != 0) front.ports[which] = static_cast<uint16_t>(port);
  }
  front.amqp_proxy_sources = settings.proxy_protocol_trusted_sources;
  front.http_proxy_sources = settings.http_proxy_protocol_trusted_sources;
  front.handshake_timeout_ms = static_cast<int64_t>(settings.handshake_timeout_ms);
  front.amqp_connections_max = budget.passed_amqp_connections;
  front.http_connections_max = budget.http_connections / 2;
  front.on_overdue_http = [this](PassedClient client) { serve_overdue(std::move(client)); };
  auto opened = ClientFront::open(std::move(front));
  if (!opened) return opened.error();
  std::lock_guard lock(front_mutex_);
  front_ = std::move(*opened);
  return "";
}

void StandbyPorts::serve_overdue(PassedClient client) {
  std::lock_guard lock(server_mutex_);
  if (server_)
    server_->adopt(std::move(client));
  else
    ::close(client.socket);
}

void StandbyPorts::route(const std::string& address) {
  std::lock_guard lock(front_mutex_);
  if (front_) front_->set_leader(address.empty() ? std::nullopt : std::optional(address));
}

void StandbyPorts::reload(const Settings& settings) {
  if (https_tls_ && server_) reload_certificates(*https_tls_, "HTTPS", settings);
}

void StandbyPorts::end_server() {
  std::unique_ptr<StandbyServer> server;  // It is destroyed without the lock.
  std::lock_guard lock(server_mutex_);
  server = std::move(server_);
}

void StandbyPorts::stop_listening() {
  end_server();
  front_->stop_listening();
}

void StandbyPorts::release_clients(std::function<void(PassedClient)> take) {
  front_->release_clients(std::move(take));
}

void StandbyPorts::close() {
  end_server();
  std::unique_ptr<ClientFront> front;  // It is destroyed without the lock.
  std::lock_guard lock(front_mutex_);
  front = std::move(front_);
}

}  // namespace tarry
