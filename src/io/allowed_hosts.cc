#include "tarrymq/io/allowed_hosts.h"

#include <algorithm>

#include "tarrymq/io/networks.h"
#include "tarrymq/io/uri.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

using Ip = boost::asio::ip::address;

/// After the link-local networks come the metadata services of Alibaba, Azure, Oracle, AWS and
/// Google that are outside them.
constexpr std::string_view kNeverAllowed =
    "169.254.0.0/16,fe80::/10,100.100.100.200,168.63.129.16,192.0.0.192,fd00:c1::a9fe:a9fe,"
    "fd00:ec2::/32,fd20:ce::254";
constexpr std::string_view kThisMachine = "127.0.0.0/8,0.0.0.0/8,::/127";

/// Returns the IPv4 address to which a gateway would translate `ip`, or else `ip`.
Ip translated(const Ip& ip) {
  static const Networks at_end = *Networks::parse("::/96,::ffff:0:0:0/96,64:ff9b::/32");
  static const Networks six_to_four = *Networks::parse("2002::/16");
  if (!at_end.contains(ip) && !six_to_four.contains(ip)) return ip;
  const auto bytes = ip.to_v6().to_bytes();
  const size_t at = at_end.contains(ip) ? 12 : 2;
  return boost::asio::ip::address_v4({bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]});
}

std::string plain_name(std::string_view host) {
  return in_lower_case(host.ends_with('.') ? host.substr(0, host.size() - 1) : host);
}

std::optional<HostPort> server_of(std::string_view url) {
  UriForm form = kUrlForm;
  form.usual_scheme = "http";
  const auto parsed = Uri::parse(url, form);
  return parsed ? std::optional(parsed->where) : std::nullopt;
}

bool is_web_port(uint16_t port) { return port == 80 || port == 443; }

}  // namespace

Result<AllowedHosts, std::string> AllowedHosts::parse(std::string_view text) {
  AllowedHosts hosts;
  std::string networks;
  for (const std::string_view part : items_of(text, ", \t\r\n")) {
    if (part.find_first_of(":/") != std::string_view::npos ||
        part.find_first_not_of("0123456789.") == std::string_view::npos)
      add_listed(networks, part, ",");
    else if (part == "*" || HostPort::parse(part.substr(part.starts_with("*.") ? 2 : 0), 0))
      hosts.names_.push_back(plain_name(part));
    else
      return "'" + std::string(part) + "' is not a host name";
  }
  auto parsed = Networks::parse(networks);
  if (!parsed) return parsed.error();
  if (!parsed->empty()) hosts.networks_ = std::make_shared<const Networks>(std::move(*parsed));
  return hosts;
}

void AllowedHosts::keep_from_etcd(std::vector<std::string> endpoints,
                                  std::function<std::vector<std::string>()> members) {
  for (const std::string& url : std::vector(endpoints)) {
    const auto server = server_of(url);
    if (!server || !is_web_port(server->port)) continue;
    const auto found = resolve(*server, false);
    for (const SocketAddress& address : found ? *found : std::vector<SocketAddress>())
      endpoints.push_back(HostPort{ip_of(address).to_string(), server->port}.text());
  }
  etcd_urls_ = [endpoints = std::move(endpoints), members = std::move(members)] {
    std::vector<std::string> urls = members();
    urls.insert(urls.end(), endpoints.begin(), endpoints.end());
    return urls;
  };
}

/// A member has more addresses than its URLs tell, and a new one whenever its pod starts again. Its
/// ports are therefore closed on every host, unless they are those of the web.
std::string AllowedHosts::refusal(const HostPort& where) const {
  constexpr uint16_t kClientPort = 2379, kPeerPort = 2380;
  const auto leads_there = [&where](const std::string& url) {
    const auto server = server_of(url);
    return server && server->port == where.port &&
           (!is_web_port(where.port) || plain_name(server->host) == plain_name(where.host));
  };
  if (!etcd_urls_ || (where.port != kClientPort && where.port != kPeerPort &&
                      std::ranges::none_of(etcd_urls_(), leads_there)))
    return {};
  return where.text() + " may be the cluster's etcd, which is never allowed";
}

std::string AllowedHosts::refusal(const std::string& host, const SocketAddress& address,
                                  bool trusted) const {
  static const Networks never = *Networks::parse(kNeverAllowed);
  static const Networks here = *Networks::parse(kThisMachine);
  const Ip ip = ip_of(address);
  const std::string shown = ip.to_string();
  if (never.contains(ip) || never.contains(translated(ip)))
    return shown + " is a link-local or metadata address, which is never allowed";
  for (const std::string& name : {host, shown}) {
    if (std::string why = refusal({name, address.port()}); !why.empty()) return why;
  }
  if (names_.empty() && !networks_) {
    if (trusted || !here.contains(ip)) return {};
    return shown +
           " is allowed only for an administrator's links, unless link_allowed_hosts has it";
  }
  const auto fits = [name = plain_name(host)](std::string_view allowed) {
    return allowed.starts_with('*') ? name.ends_with(allowed.substr(1)) : name == allowed;
  };
  if ((networks_ && networks_->contains(ip)) || std::ranges::any_of(names_, fits)) return {};
  return shown + " is not allowed by link_allowed_hosts";
}

}  // namespace tarry
