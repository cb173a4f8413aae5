#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/io/listening.h"
#include "tarrymq/io/socket_address.h"
#include "tarrymq/settings/settings.h"

namespace tarry {

SettingError setting_error(std::string_view name, std::string_view value, std::string_view why);

/// Parses "host:port", "[v6]:port", a host alone, ":port" or "port". A missing part keeps the value
/// that it has in `parsed`.
std::optional<HostPort> parse_host_and_port(std::string_view text, HostPort parsed);

bool is_plain_name(std::string_view name);
bool is_wildcard_host(const std::string& host);
bool is_loopback_host(const std::string& host);

/// Returns the hosts in the setting `bind`, of which there is at least one.
Result<std::vector<std::string>, SettingError> parse_bind(const Settings& settings);

}  // namespace tarry
