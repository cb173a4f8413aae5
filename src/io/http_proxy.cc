#include "tarrymq/io/http_proxy.h"

#include <netdb.h>

#include <array>
#include <cstdlib>

#include "tarrymq/io/networks.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

std::string variable(const char* name, const char* in_capitals) {
  const char* value = std::getenv(name);
  if (!value) value = std::getenv(in_capitals);
  return value ? value : "";
}

bool has_host(const Networks& networks, const std::string& host) {
  boost::system::error_code not_numeric;
  const auto address = boost::asio::ip::make_address(host, not_numeric);
  return !not_numeric && networks.contains(address);
}

/// An entry of no_proxy is a network, or a host that stands for its subdomains too.
bool exempts(std::string_view entry, const HostPort& server) {
  if (entry == "*") return true;
  entry.remove_prefix(std::min(entry.find_first_not_of("*."), entry.size()));
  if (const auto networks = Networks::parse(entry)) return has_host(*networks, server.host);
  const auto named = HostPort::parse(entry, server.port);
  return named && named->port == server.port &&
         in_lower_case("." + server.host).ends_with(in_lower_case("." + named->host));
}

}  // namespace

Result<LinkUri, std::string> parse_proxy(std::string_view text) {
  if (text.find("://") != text.npos &&
      !in_lower_case(without_white_space(text)).starts_with("http://"))
    return std::string("the address of a proxy must begin with http://, also for https receivers");
  auto proxy = LinkUri::parse(text, {"http", "http://user:password@proxy:3128", 80, 0, "http"});
  if (proxy && (proxy->path.size() > 1 || !proxy->query.empty()))
    return std::string("a proxy has no path; write / and ? in a password as %2F and %3F");
  return proxy;
}

std::string proxy_login(const Uri& proxy) {
  if (!proxy.user) return {};
  const std::string login = *proxy.user + ":" + proxy.password.value_or("");
  return "Proxy-Authorization: Basic " + base64_encode(login) + "\r\n";
}

std::string proxy_in_variables(const HostPort& server, bool tls) {
  const std::string exempt = variable("no_proxy", "NO_PROXY");
  for (const std::string_view entry : items_of(exempt, ", ")) {
    if (exempts(entry, server)) return {};
  }
  return tls ? variable("https_proxy", "HTTPS_PROXY") : variable("http_proxy", "HTTP_PROXY");
}

std::string numeric_host(const SocketAddress& address) {
  std::array<char, NI_MAXHOST> text{};
  (void)::getnameinfo(address.get(), address.size, text.data(), text.size(), nullptr, 0,
                      NI_NUMERICHOST);
  return text.data();
}

bool is_private(const SocketAddress& address) {
  static const Networks networks = *Networks::parse(
      "0.0.0.0/8,127.0.0.0/8,10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,100.64.0.0/10,::/127,fc00::/"
      "7");
  return has_host(networks, numeric_host(address));
}

}  // namespace tarry
