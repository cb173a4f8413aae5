#include "cluster/etcd/etcd_endpoint.h"

#include <algorithm>

#include "tarrymq/io/texts.h"
#include "tarrymq/runtime/lower_case.h"

namespace tarry::transport {
namespace {

constexpr uint16_t kEtcdClientPort = 2379;

Result<EtcdEndpoint, std::string> parse_etcd_url(std::string_view url, bool https) {
  // This message does not quote the URL, because it would show the password.
  if (url.find('@') != std::string_view::npos)
    return std::string("a URL must not contain a user; use etcd_user and etcd_password_file");
  const std::string quoted = "\"" + peer_text(url) + "\"";
  if (const size_t colon = url.find("://"); colon != std::string_view::npos) {
    const std::string scheme = in_lower_case(url.substr(0, colon));
    if (scheme != "http" && scheme != "https")
      return quoted + " must begin with http:// or https://";
    https = scheme == "https";
    url.remove_prefix(colon + 3);
  }
  while (url.ends_with('/')) url.remove_suffix(1);
  if (url.find('/') != std::string_view::npos) return quoted + " must not have a path";
  const auto where = HostPort::parse(url, kEtcdClientPort);
  if (!where || where->port == 0)
    return quoted + " is not a URL such as http://10.0.0.1:2379 or https://[::1]:2379";
  return EtcdEndpoint{https, *where};
}

}  // namespace

Result<std::vector<EtcdEndpoint>, std::string> parse_etcd_endpoints(std::string_view text,
                                                                    bool https_by_default) {
  constexpr std::string_view kBetweenUrls = ", \t\r\n";
  std::vector<EtcdEndpoint> endpoints;
  for (size_t begin = text.find_first_not_of(kBetweenUrls); begin != std::string_view::npos;) {
    const size_t end = std::min(text.find_first_of(kBetweenUrls, begin), text.size());
    auto endpoint = parse_etcd_url(text.substr(begin, end - begin), https_by_default);
    if (!endpoint) return "etcd_endpoints: " + endpoint.error();
    if (std::find(endpoints.begin(), endpoints.end(), *endpoint) == endpoints.end())
      endpoints.push_back(std::move(*endpoint));
    begin = text.find_first_not_of(kBetweenUrls, end);
  }
  if (endpoints.empty()) return std::string("etcd_endpoints has no URL");
  return {kAsValue, std::move(endpoints)};
}

}  // namespace tarry::transport
