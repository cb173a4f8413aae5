#include "tarrymq/settings/settings.h"

#include <absl/strings/ascii.h>

#include <algorithm>

#include "settings/addresses.h"
#include "tarrymq/io/allowed_hosts.h"
#include "tarrymq/io/networks.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/edit_distance.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/secret_file.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/utf8.h"
#include "tarrymq/runtime/whole_number.h"
#include "tarrymq/settings/cluster_settings.h"
#include "tarrymq/settings/foreign_config.h"

namespace tarry {
namespace {

constexpr std::string_view kEnvironmentPrefix = "TARRYMQ_";

/// Returns 0 unless the setting is a duration.
uint64_t unit_ms_of_setting(const SettingRow& row) {
  return row.unit == "s" ? 1000 : row.unit == "ms" ? 1 : 0;
}

bool apply(const SettingRow& row, std::string_view value, Settings& settings) {
  if (auto* number = std::get_if<uint64_t Settings::*>(&row.field)) {
    auto parsed = whole_number<uint64_t>(value);
    if (!parsed) {
      const uint64_t unit_ms = unit_ms_of_setting(row);
      const auto ms = parse_duration_ms(value, {0, 0, kAgeMsMax});
      if (unit_ms == 0 || !ms || *ms % unit_ms != 0) return false;
      parsed = *ms / unit_ms;
    }
    if (*parsed < row.min || *parsed > row.max) return false;
    settings.*(*number) = *parsed;
    return true;
  }
  if (auto* flag = std::get_if<bool Settings::*>(&row.field)) {
    settings.*(*flag) = value == "true";
    return value == "true" || value == "false";
  }
  if (!row.choices.empty()) {
    auto words = items_of(row.choices, "|");
    if (std::find(words.begin(), words.end(), value) == words.end()) return false;
  } else if (value.empty() && !row.may_be_empty) {
    return false;
  }
  settings.*(std::get<std::string Settings::*>(row.field)) = value;
  return true;
}

std::string bad_value(const SettingRow& row, std::string_view value, std::string_view source) {
  return "bad setting " + std::string(row.name) + " = \"" + printable(value) + "\" (from " +
         std::string(source) + "): must be " + setting_allowed(row) +
         (unit_ms_of_setting(row) == 0
              ? ""
              : " (" + std::string(row.unit) + "), or as much with a unit, such as 30s");
}

std::string unknown_name(std::string_view name, std::string_view source) {
  const SettingRow* nearest = nearest_setting_row(name);
  return "unknown setting " + std::string(name) + " (from " + std::string(source) + "): " +
         (nearest == nullptr ? "tarrymq --print-config lists all settings"
                             : "did you mean " + std::string(nearest->name) + "?");
}

std::string clashing_ports(const Settings& s) {
  const auto ports = client_ports(s);
  for (size_t i = 0; i < ports.size(); ++i) {
    for (size_t j = i + 1; j < ports.size(); ++j) {
      const auto [name, number] = ports[j];
      if (number == 0 || number != ports[i].second) continue;
      return fmt::format("bad setting {} = \"{}\": must differ from {}", name, number,
                         ports[i].first);
    }
  }
  return {};
}

std::string networks_fault(const char* name, const std::string& value) {
  const auto networks = Networks::parse(value);
  if (networks) return {};
  return "bad setting " + std::string(name) + " = \"" + value + "\": " + networks.error() +
         "; expected a comma-separated list of addresses and networks, such as 10.0.0.0/8";
}

/// What is wrong with settings that are right one by one.
std::string wrong_together(const Settings& s) {
  if (auto line = clashing_ports(s); !line.empty()) return line;
  for (const auto& [name, value] :
       {std::pair{"default_vhost", s.default_vhost}, {"default_user", s.default_user}}) {
    if (!is_utf8(value)) return setting_error(name, value, "must be UTF-8").line;
  }
  if (s.default_user.empty() && s.load_definitions.empty())
    return setting_error("default_user", "", "must not be empty without load_definitions").line;
  if (s.default_vhost.size() > 255)
    return setting_error("default_vhost", s.default_vhost, "must have at most 255 bytes").line;
  if (auto line = cluster_settings_fault(s); !line.empty()) return line;
  const char* listener = s.amqps_port != 0   ? "amqps_port"
                         : s.https_port != 0 ? "https_port"
                                             : nullptr;
  if (listener != nullptr && (s.tls_cert.empty() || s.tls_key.empty())) {
    return "bad setting " + std::string(s.tls_cert.empty() ? "tls_cert" : "tls_key") +
           " = \"\": " + listener + " needs a certificate and its key (PEM files)";
  }
  if (s.amqps_port != 0 && s.tls_verify != "none" && s.tls_ca.empty()) {
    return "bad setting tls_ca = \"\": tls_verify = \"" + s.tls_verify +
           "\" needs a PEM file with the trusted CA certificates";
  }
  if (s.amqps_port != 0 && s.tls_verify == "none" && s.tls_user_from != "none") {
    return "bad setting tls_user_from = \"" + s.tls_user_from +
           "\": with tls_verify = \"none\" the broker does not ask clients for a certificate; set "
           "tls_verify to peer or required";
  }
  if (const auto hosts = AllowedHosts::parse(s.link_allowed_hosts); !hosts) {
    return "bad setting link_allowed_hosts = \"" + s.link_allowed_hosts + "\": " + hosts.error() +
           "; expected host names, addresses and networks without a scheme or a port";
  }
  const std::string error =
      networks_fault("proxy_protocol_trusted_sources", s.proxy_protocol_trusted_sources);
  return !error.empty() ? error
                        : networks_fault("http_proxy_protocol_trusted_sources",
                                         s.http_proxy_protocol_trusted_sources);
}

bool layer_sets(const SettingLayer& layer, std::string_view name) {
  return std::ranges::count(layer.values, name, &std::pair<std::string, std::string>::first) > 0;
}

/// A copy of config/tarrymq.toml has the password guest, but only for this machine.
bool repeats_default_login(const SettingLayer& layer) {
  const auto has = [&](const char* name, const char* value) {
    return std::ranges::count(layer.values, std::pair<std::string, std::string>(name, value)) > 0;
  };
  return has("default_password", "guest") && has("default_user_loopback_only", "true");
}

/// Kubernetes and Docker's links make up variables after the name of a service, which may be
/// tarrymq or tarrymq-metrics. `name` is in lower case.
bool is_link_variable(std::string name, std::string_view value) {
  name.insert(0, "_");
  const auto has = [&](std::string_view part) { return name.find(part) != std::string::npos; };
  if (has("_service_host") || has("_service_port") || has("_env_")) return true;
  if (name.ends_with("_name")) return value.starts_with('/');
  if (has("_port_")) return has("_tcp") || has("_udp") || has("_sctp");
  return name.ends_with("_port") && (value.starts_with("tcp://") || value.starts_with("udp://") ||
                                     value.starts_with("sctp://"));
}

}  // namespace

const SettingRow* find_setting_row(std::string_view name) {
  for (const auto& row : setting_rows()) {
    if (row.name == name) return &row;
  }
  return nullptr;
}

const SettingRow* nearest_setting_row(std::string_view word) {
  std::string name = in_lower_case(word);
  std::ranges::replace(name, '-', '_');
  if (const SettingRow* own = find_setting_row(own_name_of_foreign_key(name))) return own;
  const SettingRow* nearest = nullptr;
  size_t edits = std::max<size_t>(2, name.size() / 3) + 1;  // more than that is another word
  for (const SettingRow& row : setting_rows()) {
    // A name that is cut short is one mistake: default_passw is not default_user.
    const bool is_start = row.name.starts_with(name) && name.size() * 3 >= row.name.size() * 2;
    const size_t distance = is_start ? 1 : edit_distance(row.name, name);
    if (distance < edits) nearest = &row, edits = distance;
  }
  return nearest;
}

bool setting_allows(const SettingRow& row, std::string_view value) {
  Settings scratch{};
  return apply(row, value, scratch);
}

std::vector<std::string> setting_items(std::string_view list) {
  const std::vector<std::string_view> items = items_of(list, ",");
  return {items.begin(), items.end()};
}

std::string setting_flag(const SettingRow& row) {
  std::string flag(row.name);
  std::replace(flag.begin(), flag.end(), '_', '-');
  return flag;
}

std::string setting_environment_name(const SettingRow& row) {
  return absl::AsciiStrToUpper(std::string(kEnvironmentPrefix).append(row.name));
}

std::string setting_allowed(const SettingRow& row) {
  if (std::holds_alternative<uint64_t Settings::*>(row.field)) {
    return "a whole number " + std::to_string(row.min) + ".." + std::to_string(row.max);
  }
  if (std::holds_alternative<bool Settings::*>(row.field)) return "true or false";
  if (row.choices.empty()) return row.may_be_empty ? "any text" : "a text value that is not empty";
  std::string choices;
  for (const std::string_view word : items_of(row.choices, "|")) add_listed(choices, word);
  return "one of " + choices;
}

Result<Settings, SettingError> resolve_settings(std::span<const SettingLayer> layers) {
  Settings settings{};
  for (const auto& row : setting_rows()) {
    if (!apply(row, row.default_text, settings)) {
      return SettingError{bad_value(row, row.default_text, "the defaults")};
    }
  }
  for (const auto& layer : layers) {
    if (layer_sets(layer, "default_password")) {
      settings.default_password_file.clear();
      settings.gives_default_password = !repeats_default_login(layer);
    }
    for (const auto& [name, value] : layer.values) {
      const SettingRow* row = find_setting_row(name);
      if (!row) return SettingError{unknown_name(name, layer.source)};
      if (!apply(*row, value, settings)) return SettingError{bad_value(*row, value, layer.source)};
    }
  }
  if (auto line = wrong_together(settings); !line.empty()) return SettingError{line};
  return settings;
}

Result<Settings, SettingError> read_default_password(Settings settings) {
  const std::string& path = settings.default_password_file;
  if (path.empty()) return settings;
  const auto lines = read_secret_file(path, SecretLines::one);
  if (!lines) return setting_error("default_password_file", path, lines.error().cause);
  settings.default_password = lines->front();
  settings.gives_default_password = true;
  return settings;
}

SettingLayer read_settings_environment(const char* const* environment,
                                       std::vector<std::string>& unknown) {
  SettingLayer layer{"the environment", {}};
  for (; environment && *environment; ++environment) {
    std::string_view entry(*environment);
    if (!entry.starts_with(kEnvironmentPrefix)) continue;
    size_t equals = entry.find('=');
    if (equals == std::string_view::npos) continue;
    std::string name =
        in_lower_case(entry.substr(kEnvironmentPrefix.size(), equals - kEnvironmentPrefix.size()));
    if (is_link_variable(name, entry.substr(equals + 1))) {
      if (find_setting_row(name))
        log_for("main")->info("{} is ignored, because it names a linked service", entry);
    } else if (find_setting_row(name)) {
      layer.values.emplace_back(std::move(name), entry.substr(equals + 1));
    } else {
      unknown.emplace_back(entry.substr(0, equals));
    }
  }
  return layer;
}

Result<SettingLayer, SettingError> read_rabbitmq_environment(const char* const* environment,
                                                             std::span<const SettingLayer> others,
                                                             std::vector<std::string>& warnings) {
  constexpr std::string_view kPrefix = "RABBITMQ_";
  SettingLayer layer{"RabbitMQ's variables", {}};
  std::string ignored;
  for (; environment && *environment; ++environment) {
    const std::string_view entry(*environment);
    const size_t equals = entry.find('=');
    // RabbitMQ takes an empty variable as not set, and compose files rely on that.
    if (!entry.starts_with(kPrefix) || equals >= entry.size() - 1) continue;
    const std::string variable(entry.substr(0, equals)), value(entry.substr(equals + 1));
    const std::string key = in_lower_case(variable.substr(kPrefix.size()));
    const bool is_file = key.ends_with("_file");
    const std::string plain_key = is_file ? key.substr(0, key.rfind('_')) : key;
    const std::string_view name =
        key.starts_with("default_") ? own_name_of_foreign_key(plain_key) : "";
    if (name.empty()) {
      if (!is_link_variable(key, value)) add_listed(ignored, variable);
      continue;
    }
    if (is_file) {
      const auto lines = read_secret_file(value, SecretLines::one);
      if (!lines) return setting_error(variable, value, lines.error().cause);
      layer.values.emplace_back(name, lines->front());
    } else if (!layer_sets(layer, name)) {
      layer.values.emplace_back(name, value);
    }
    for (const SettingLayer& other : others) {
      if (!layer_sets(other, name)) continue;
      warnings.push_back(variable + " is ignored, because " + other.source + " sets " +
                         std::string(name));
    }
  }
  if (!ignored.empty()) {
    warnings.push_back(
        "of RabbitMQ's variables, the broker reads only RABBITMQ_DEFAULT_USER, _PASS and _VHOST; "
        "it ignores " +
        ignored);
  }
  return layer;
}

std::vector<std::string_view> changed_until_restart(const Settings& running, const Settings& read) {
  std::vector<std::string_view> names;
  for (const SettingRow& row : setting_rows()) {
    if (row.name == "default_password" && !running.default_password_file.empty()) continue;
    const bool differs =
        std::visit([&](auto field) { return running.*field != read.*field; }, row.field);
    if (differs && row.needs_restart) names.push_back(row.name);
  }
  return names;
}

}  // namespace tarry
