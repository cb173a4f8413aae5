#include "links/routes.h"

#include <algorithm>
#include <array>

namespace tarry::links {
namespace {

constexpr int kDown = 2, kUseless = 4;

/// The lowest is the best. A receiver that can be reached directly never gets a request through the
/// spare proxy, which may not reach it, or may have an address that the receiver does not accept.
int rank_of(const Routes::Route& route, const Routes::Tried& tried) {
  if (std::ranges::count(tried, &route) > 0 || (route.spare_of && route.spare_of->reached))
    return kUseless;
  return (route.down ? kDown : 0) + (route.spare_of ? 1 : 0);
}

/// Returns why a host may not be reached, as far as that is known without a lookup.
std::string refusal_of(const HostPort& where, const Connector::AddressCheck& check) {
  const auto numeric = resolve(where, true);
  return numeric ? check(numeric->front()) : "";
}

/// Reports whether a server is allowed whatever its name leads to, such as this machine or a
/// reserved address that no list has.
bool allows_any_address(const DialTarget& server) {
  return std::ranges::all_of(std::array{"127.0.0.1", "240.0.0.1"}, [&server](const char* address) {
    return refusal_of({address, server.where.port}, server.check).empty();
  });
}

HttpProxy proxy_for(const Run& run, const DialTarget& server, const LinkUri& proxy, bool trusted) {
  const AllowedHosts* hosts = &run.shared.options.hosts;
  return {proxy.where,
          [hosts, host = proxy.where.host, trusted](const SocketAddress& address) {
            return hosts->refusal(host, address, trusted);
          },
          proxy_login(proxy), allows_any_address(server)};
}

}  // namespace

Routes::Routes(Run& run) : run_(run) {
  std::string fault;
  for (const LinkUri& url : run.definition.target.uris) {
    if (std::string why = add(url); !why.empty()) fault = "target " + url.shown + ": " + why;
  }
  if (routes_.empty())
    run.fail(fault);
  else if (!fault.empty())
    run.note(fault);
}

/// Returns "" or why the URL cannot be used.
std::string Routes::add(const LinkUri& url) {
  auto server = run_.dial_target(url);
  if (!server) return server.error();
  std::string why = run_.shared.options.hosts.refusal(url.where);
  if (why.empty()) why = refusal_of(url.where, server->check);
  if (!why.empty()) return why;
  if (const auto& proxy = run_.definition.proxy) {
    server->proxy = proxy_for(run_, *server, *proxy, run_.trusted);
    why = refusal_of(proxy->where, server->proxy->check);
    if (!why.empty()) return "the proxy: " + why;
  }
  routes_.push_back({&url, *server});
  const std::string variable = proxy_in_variables(url.where, url.tls);
  if (server->proxy || variable.empty()) return {};
  const auto spare = parse_proxy(variable);
  if (!spare) {
    run_.note(std::string(url.tls ? "https" : "http") + "_proxy is not used: " + spare.error());
    return {};
  }
  // The operator has chosen this proxy, so it may be on this machine.
  server->proxy = proxy_for(run_, *server, *spare, true);
  server->check = [check = server->check](const SocketAddress& address) {
    const std::string refusal = check(address);
    return refusal.empty() && is_private(address) ? "a private address needs dest-http-proxy"
                                                  : refusal;
  };
  routes_.push_back({&url, std::move(*server), &routes_.back()});
  return {};
}

int Routes::best_rank(const Tried& tried) const {
  int best = kUseless;
  for (const Route& route : routes_) best = std::min(best, rank_of(route, tried));
  return best;
}

Routes::Route* Routes::choose(const Tried& tried) {
  const int best = best_rank(tried);
  while (best != kUseless) {
    Route& route = routes_[next_++ % routes_.size()];
    if (rank_of(route, tried) == best) return &route;
  }
  return nullptr;
}

bool Routes::has_any(const Tried& tried) const { return best_rank(tried) != kUseless; }

bool Routes::is_good(const Route& route, const Tried& tried) const {
  return rank_of(route, tried) == best_rank(tried);
}

bool Routes::has_other(const Route& route, const Tried& tried) const {
  return std::ranges::any_of(routes_, [&](const Route& other) {
    return &other != &route && rank_of(other, tried) < kDown;
  });
}

/// The order is that of the definition, so that equal failures have the same text.
std::string Routes::failure(const Tried& tried) const {
  if (tried.size() == 1) return tried.front()->error;
  std::string all;
  for (const Route& route : routes_) {
    if (std::ranges::count(tried, &route) == 0) continue;
    all += all.empty() ? "" : "; ";
    all += (route.spare_of ? "with the broker's proxy" : route.url->shown) + ": " + route.error;
  }
  return all;
}

void Routes::probe(int64_t now_ms, int64_t used_ms) {
  constexpr int64_t kPauseMs = 1000, kLongestProbeMs = 30'000;
  // If all are down, the requests themselves try them.
  const bool needed = now_ms < used_ms + kPauseMs && best_rank({}) < kDown;
  for (Route& route : routes_) {
    if (route.probe && now_ms < route.probe_ms + kLongestProbeMs) continue;
    route.probe.reset();
    route.probe_place.reset();
    if (!needed || !route.down || route.spare_of || now_ms < route.probe_ms + kPauseMs) continue;
    route.probe_place = run_.take_socket();
    if (!route.probe_place) continue;
    route.probe_ms = now_ms;
    const auto done = [&route](const Result<SocketStream, std::string>& stream) {
      if (stream) route.reached = true;
      if (stream) route.down = false;
      route.probe_ms = monotonic_ms();
      route.probe_place.reset();
      route.probe.reset();
    };
    route.probe = std::make_unique<Dialer>(run_.shared.loop, route.server, done);
  }
}

}  // namespace tarry::links
