#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/io/listening.h"
#include "tarrymq/settings/settings.h"

namespace tarry {

SettingError setting_error(std::string_view name, std::string_view value, std::string_view why);

struct HostAndPort {
  std::string host;  // without brackets
  uint16_t port = 0;

  std::string text() const { return host_and_port(host, port); }
};

/// Parses "host:port", "[v6]:port", a host alone, ":port" or "port". A missing part keeps the value
/// that it has in `parsed`.
std::optional<HostAndPort> parse_host_and_port(std::string_view text, HostAndPort parsed);

bool is_plain_name(std::string_view name);
bool is_wildcard_host(const std::string& host);
bool is_loopback_host(const std::string& host);

/// Returns the hosts in the setting `bind`, of which there is at least one.
Result<std::vector<std::string>, SettingError> parse_bind(const Settings& settings);

}  // namespace tarry
