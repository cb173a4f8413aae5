#include "settings/addresses.h"

#include <algorithm>
#include <boost/asio/ip/address.hpp>
#include <cctype>

#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry {
namespace {

std::optional<boost::asio::ip::address> numeric_host(const std::string& host) {
  boost::system::error_code error;
  const auto address = boost::asio::ip::make_address(host, error);
  return error ? std::nullopt : std::optional(address);
}

}  // namespace

SettingError setting_error(std::string_view name, std::string_view value, std::string_view why) {
  return {printable("bad setting " + std::string(name) + " = \"" + std::string(value) +
                    "\": " + std::string(why))};
}

bool is_plain_name(std::string_view name) {
  const auto allowed = [](unsigned char c) {
    return std::isalnum(c) != 0 || c == '.' || c == '-' || c == '_';
  };
  return !name.empty() && std::isalnum(static_cast<unsigned char>(name.front())) != 0 &&
         std::all_of(name.begin(), name.end(), allowed);
}

bool is_wildcard_host(const std::string& host) {
  const auto address = numeric_host(host);
  return address && address->is_unspecified();
}

bool is_loopback_host(const std::string& host) {
  const auto address = numeric_host(host);
  return address ? address->is_loopback() : host == "localhost";
}

std::optional<HostPort> parse_host_and_port(std::string_view text, HostPort parsed) {
  text = without_white_space(text);
  if (text.empty()) return parsed;
  std::string_view host = text;
  std::optional<std::string_view> port;
  const size_t colon = text.rfind(':');
  if (text.find_first_not_of("0123456789") == std::string_view::npos) {
    host = {};
    port = text;
  } else if (colon != std::string_view::npos &&
             (colon == text.find(':') || text[colon - 1] == ']')) {
    host = text.substr(0, colon);
    port = text.substr(colon + 1);
  }
  if (host.size() > 2 && host.front() == '[' && host.back() == ']')
    host = host.substr(1, host.size() - 2);
  if (!host.empty()) {
    parsed.host = host;
    if (!is_plain_name(host) && !numeric_host(parsed.host)) return std::nullopt;
  }
  if (port) {
    parsed.port = whole_number<uint16_t>(*port).value_or(0);
    if (parsed.port == 0) return std::nullopt;
  }
  return parsed;
}

Result<std::vector<std::string>, SettingError> parse_bind(const Settings& settings) {
  const std::vector<std::string_view> items = items_of(settings.bind, ",");
  std::vector<std::string> hosts;
  for (const std::string_view item : items) {
    const auto parsed = parse_host_and_port(item, {});
    if (parsed && parsed->port == 0)
      hosts.push_back(in_lower_case(parsed->host) == "localhost" ? "localhost" : parsed->host);
  }
  if (!hosts.empty() && hosts.size() == items.size()) return hosts;
  return setting_error("bind", settings.bind,
                       "must be a comma-separated list of addresses and host names without ports, "
                       "such as localhost,10.0.0.1; :: means every address");
}

Result<Settings, SettingError> look_up_bind(Settings settings) {
  const auto hosts = parse_bind(settings);
  if (!hosts) return hosts.error();
  auto addresses = addresses_to_listen_on(*hosts);
  if (!addresses) return setting_error("bind", settings.bind, addresses.error());
  settings.bind_addresses = std::move(*addresses);
  return settings;
}

}  // namespace tarry
