#include <algorithm>
#include <cmath>
#include <cstdlib>
#include <optional>

#include "settings/addresses.h"
#include "settings/convert_state.h"
#include "settings/foreign_keys.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/settings/foreign_config.h"

namespace tarry {
namespace {

/// kB, MB and GB are powers of 1000, and the other units powers of 1024. A text that is no size
/// stays as it is.
std::string size_in_bytes(const std::string& text) {
  char* end = nullptr;
  const double number = std::strtod(text.c_str(), &end);
  const std::string unit(without_white_space(end));
  const size_t power = unit.empty() ? unit.npos : std::string_view("kmgt").find(unit.front());
  if (end == text.c_str() || power == unit.npos) return text;
  const std::string rest = unit.substr(1);
  const double bytes = number * std::pow(rest == "b" ? 1000 : 1024, power + 1);
  const bool known = rest.empty() || rest == "b" || rest == "i" || rest == "ib";
  return known && bytes >= 0 && bytes < 1e18 ? std::to_string(std::llround(bytes)) : text;
}

bool means_true(const std::string& value) {
  const std::string word = in_lower_case(value);
  return word == "true" || word == "yes" || word == "y" || word == "on" || word == "1";
}

/// Returns the other brokers' value as our setting spells it.
std::string own_spelling(const SettingRow& row, const std::string& value) {
  static const std::map<std::string, std::string> kWords{
      {"log_level=notice", "info"},      {"log_level=warn", "warning"},
      {"log_level=critical", "error"},   {"log_level=alert", "error"},
      {"log_level=emergency", "error"},  {"log_level=fatal", "error"},
      {"log_level=none", "off"},         {"log_format=plaintext", "text"},
      {"connections_max=infinity", "0"}, {"channel_max=0", "65535"}};
  const std::string word = in_lower_case(value);
  const auto known = kWords.find(std::string(row.name) + "=" + word);
  if (known != kWords.end()) return known->second;
  // RabbitMQ also takes the name of a type's module, such as rabbit_quorum_queue.
  if (row.name == "default_queue_type" && word.starts_with("rabbit_") && word.size() > 13 &&
      word.ends_with("_queue"))
    return word.substr(7, word.size() - 13);
  if (row.unit == "bytes") return size_in_bytes(word);
  if (row.unit == "port" && value.starts_with('-')) return "0";
  if (row.name == "durability") return means_true(value) ? "fsync" : "os";
  if (std::holds_alternative<bool Settings::*>(row.field))
    return means_true(value) ? "true" : "false";
  return row.choices.empty() ? value : word;
}

/// Each step takes the keys that it understands out of the file. Those that stay have no equal.
class Conversion : ConversionState {
 public:
  explicit Conversion(ForeignFile file) { file_ = std::move(file); }

  ConvertedConfig run() {
    const bool is_rabbitmq = file_.format == ForeignFile::Format::rabbitmq;
    if (is_rabbitmq) convert_log_file(), convert_http_ports();
    for (const auto& [key, name] : kRenamedKeys) {
      if (const auto value = take(key)) set(name, *value, key);
    }
    for (const auto& [key, usual] : kKeysAsOurDefaults) {
      if (has(key, usual)) take(key);
    }
    convert_listeners(is_rabbitmq);
    if (is_rabbitmq) convert_tls(), convert_certificate_login(), convert_loopback_users();
    settle_tls_ports(is_rabbitmq);
    convert_oauth(*this);
    keep_default_password_local();
    name_the_rest();
    return {render(), remarks_};
  }

 private:
  /// The log has one destination, and RabbitMQ's default directory is not ours to write to.
  void convert_log_file() {
    if (has("log.console", "true") || has("log.file", "false")) return;
    const auto file = file_.values.find("log.file");
    if (file == file_.values.end()) return;
    const bool is_absolute = file->second.starts_with('/');
    if (!is_absolute && !file_.values.contains("log.dir")) return;
    const std::string directory = is_absolute ? "" : take("log.dir").value_or("") + "/";
    set("log_file", directory + take("log.file").value_or(""), "log.file");
    if (has("log.console", "false")) take("log.console");
  }

  /// RabbitMQ serves no plain HTTP if only a port with TLS is given.
  void convert_http_ports() {
    if (has("management.listener.ssl", "true")) {
      take("management.listener.ssl");
      file_.values.emplace("management.ssl.port",
                           take("management.listener.port").value_or("15671"));
    }
    if (file_.values.contains("management.ssl.port") &&
        !file_.values.contains("management.listener.port"))
      file_.values.emplace("management.tcp.port", "0");
  }

  /// Takes the port of one kind of RabbitMQ's AMQP listeners, and returns their hosts by key.
  Keys convert_amqp_listener(const std::string& kind, std::string_view name) {
    Keys hosts;
    for (auto [key, value] : take_all(kind)) {
      if (value == "none") {
        set(name, "0", key);
        continue;
      }
      // RabbitMQ's "::1:5672" has no brackets.
      if (const size_t colon = value.rfind(':'); colon != value.find(':') && value[0] != '[')
        value = "[" + value.insert(colon, "]");
      const auto address = parse_host_and_port(value, {"::"});
      const bool is_known = address && address->port != 0;
      if (is_known) set(name, std::to_string(address->port), key);
      hosts[key] = is_known ? address->host : "";
    }
    return hosts;
  }

  Keys take_host(const std::string& key, const char* fallback) {
    const auto value = take(key);
    if (!value && fallback == nullptr) return {};
    const auto address = parse_host_and_port(value ? *value : fallback, {});
    return {{key, address && address->port == 0 ? address->host : ""}};
  }

  /// Whether a listener accepts clients at this host.
  static bool covers(const Keys& listener, const std::string& host) {
    return listener.empty() || std::ranges::any_of(listener, [&](const auto& entry) {
             return entry.second == host || is_wildcard_host(entry.second);
           });
  }

  /// All our listeners share `bind`, so it gets the hosts that all of theirs have in common. Then
  /// nothing is open that was closed. A host that cannot be read is "".
  void convert_listeners(bool is_rabbitmq) {
    std::vector<Keys> listeners;
    if (is_rabbitmq) {
      listeners = {convert_amqp_listener("listeners.tcp", "amqp_port"),
                   convert_amqp_listener("listeners.ssl", "amqps_port")};
      if (listeners[0].empty() && !is_set("amqp_port")) listeners[0]["listeners.tcp"] = "::";
      for (const char* key : {"management.tcp.ip", "management.ssl.ip", "management.listener.ip"})
        listeners.push_back(take_host(key, nullptr));
    } else {
      listeners = {take_host("amqp.bind", "127.0.0.1"), take_host("mgmt.bind", "127.0.0.1")};
    }
    Keys all;
    for (const Keys& listener : listeners) all.insert(listener.begin(), listener.end());
    std::vector<std::string> hosts;
    std::string bind, keys;
    for (const auto& entry : all) {
      const auto& host = entry.second;
      const auto has_host = [&](const Keys& listener) { return covers(listener, host); };
      if (host.empty() || !std::ranges::all_of(listeners, has_host) ||
          std::ranges::count(hosts, host) > 0)
        continue;
      hosts.push_back(host);
      add_listed(bind, host, ",");
      add_listed(keys, entry.first, " ");
    }
    if (hosts.empty()) hosts = {bind = "127.0.0.1"};
    set("bind", bind, keys.empty() ? "no common address" : keys);
    for (const auto& [key, host] : all) {
      if (std::ranges::count(hosts, host) > 0) continue;
      remark(key,
             (host.empty() ? "its address cannot be read" : "it no longer listens on " + host) +
                 "; all listeners share bind, which is " + bind);
    }
    const Keys metrics = is_rabbitmq ? take_host("prometheus.tcp.ip", nullptr)
                                     : take_host("main.metrics_http_bind", "127.0.0.1");
    const bool wants_login = has("prometheus.authentication.enabled", "true");
    if (!wants_login &&
        std::ranges::all_of(hosts, [&](const auto& host) { return covers(metrics, host); }))
      return;
    if (const auto port = settings_.extract("metrics_port")) {
      remark(port.mapped().key,
             "not converted, because metrics_port would be open without a login on " + bind +
                 "; http_port serves the metrics with a login");
    }
  }

  /// A restriction stays unless its value is the one that lifts it.
  bool restricts(const std::string& key, const std::string& value, std::string_view on,
                 std::string_view off) {
    if (value != on && value != off)
      remark(key, "its value cannot be read, and counts as " + std::string(on));
    return value != off;
  }

  void convert_tls() {
    const std::string verify = "ssl_options.verify", must = "ssl_options.fail_if_no_peer_cert";
    const bool required = restricts(must, take(must).value_or("false"), "true", "false");
    if (restricts(verify, take(verify).value_or("verify_none"), "verify_peer", "verify_none"))
      set("tls_verify", required ? "required" : "peer", verify);
    if (is_set("amqp_port") && settings_["amqp_port"].text == "0" && !is_set("http_port"))
      remark("listeners.tcp", "HTTP without TLS is still on; set http_port = 0 to turn it off");
    const Keys versions = take_all("ssl_options.versions");
    for (const auto& [key, version] : versions) {
      if (version != "tlsv1.2" && version != "tlsv1.3")
        remark(key, "TLS before 1.2 is not supported");
    }
    const auto is_newest = [](const auto& entry) { return entry.second == "tlsv1.3"; };
    if (!versions.empty())
      set("tls_min_version", std::ranges::all_of(versions, is_newest) ? "1.3" : "1.2",
          "ssl_options.versions");
    std::string ciphers, suites;
    for (const auto& [key, cipher] : take_all("ssl_options.ciphers"))
      add_listed(cipher.starts_with("TLS_") ? suites : ciphers, cipher, ":");
    if (!ciphers.empty()) set("tls_ciphers", ciphers, "ssl_options.ciphers");
    if (!suites.empty()) set("tls_ciphersuites", suites, "ssl_options.ciphers");
  }

  void convert_certificate_login() {
    const Keys mechanisms = take_all("auth_mechanisms");
    bool has_password = mechanisms.empty();
    for (const auto& [key, mechanism] : mechanisms) {
      if (mechanism == "PLAIN" || mechanism == "AMQPLAIN") {
        has_password = true;
      } else if (mechanism != "EXTERNAL") {
        remark(key, "the mechanisms are PLAIN, AMQPLAIN and EXTERNAL");
      } else if (const auto from = take("ssl_cert_login_from"); is_set("tls_verify") && from) {
        const bool is_san = from != "common_name" && from != "distinguished_name";
        set("tls_user_from", is_san ? take("ssl_cert_login_san_type").value_or("dns") : *from,
            "ssl_cert_login_from");
      } else {
        remark(key, "set tls_verify and tls_user_from to use EXTERNAL");
      }
    }
    if (!has_password)
      remark("auth_mechanisms",
             "logins by password cannot be turned off; clear the users' passwords");
  }

  /// RabbitMQ restricts guest unless the file says otherwise, and no other default user.
  void convert_loopback_users() {
    Keys users = take_all("loopback_users");
    if (users.erase("loopback_users") == 0) users.emplace("loopback_users.guest", "true");
    std::string names;
    bool has_default = false;
    const std::string user = is_set("default_user") ? settings_["default_user"].text : "guest";
    for (const auto& [key, value] : users) {
      const std::string name = key.substr(key.find('.') + 1);
      if (!restricts(key, value, "true", "false")) continue;
      has_default = has_default || name == user;
      add_listed(names, name, ",");
    }
    if (!has_default) set("default_user_loopback_only", "false", "loopback_users");
    if (!names.empty() && !(has_default && names == "guest"))
      set("loopback_users", names, "loopback_users");
  }

  /// Without a converted password, the default user has the password guest.
  void keep_default_password_local() {
    const auto is_about_password = [](const std::string& text) {
      return text.starts_with("default_pass:");
    };
    const bool lost = std::ranges::any_of(remarks_, is_about_password) ||
                      file_.values.contains("main.default_password") ||
                      file_.values.contains("main.default_password_hash");
    const auto open = settings_.find("default_user_loopback_only");
    if (open == settings_.end() || open->second.text == "true") return;
    if (is_set("load_definitions")) {
      remark(settings_["load_definitions"].key,
             "the default user is created all the same, as an administrator");
    }
    if (is_set("default_password")) return;
    if (!lost) {
      return remark(open->second.key,
                    "the default user can log in from other machines once you set "
                    "default_password");
    }
    remark(open->second.key, "set default_user_loopback_only = false once default_password is set");
    settings_.erase(open);
  }

  /// LavinMQ opens its ports with TLS exactly if it has a certificate, whose file may hold the key.
  void settle_tls_ports(bool is_rabbitmq) {
    if (is_set("tls_cert")) {
      settings_.try_emplace("tls_key", settings_["tls_cert"]);
      if (is_rabbitmq) return;
      settings_.try_emplace("amqps_port", Value{"5671", "LavinMQ's default"});
      settings_.try_emplace("https_port", Value{"15671", "LavinMQ's default"});
      return;
    }
    for (const char* name : {"amqps_port", "https_port"}) {
      if (const auto port = settings_.extract(name); port && port.mapped().text != "0")
        remark(port.mapped().key, "not converted, because there is no certificate for tls_cert");
    }
  }

  void name_the_rest() {
    for (const auto& entry : file_.values) {
      const auto* advice = std::ranges::find_if(kAdviceForKeys, [&](const ForeignKey& known) {
        return entry.first.starts_with(known.key);
      });
      remark(entry.first, advice == std::end(kAdviceForKeys)
                              ? "no equal"
                              : "no equal; " + std::string(advice->meaning));
    }
    for (const size_t number : file_.other_lines)
      remark("line " + std::to_string(number), "not converted, because it is not KEY = VALUE");
    SettingLayer layer{"the result", {}};
    for (const auto& [name, value] : settings_) layer.values.emplace_back(name, value.text);
    if (const auto checked = resolve_settings({&layer, 1}); !checked)
      remark("the broker will refuse the result", checked.error().line);
  }

  std::string render() const {
    std::string out = "# Settings for TarryMQ. Use this file with: tarrymq --config FILE\n";
    for (const SettingRow& row : setting_rows()) {
      const auto found = settings_.find(row.name);
      if (found == settings_.end()) continue;
      out +=
          "\n# from " + printable(found->second.key) + "\n" + setting_line(row, found->second.text);
    }
    if (!remarks_.empty()) out += "\n# These parts of the original file have no equal here:\n";
    for (const std::string& line : remarks_) out += "# " + line + "\n";
    return out;
  }
};

}  // namespace

void ConversionState::set(std::string_view name, const std::string& foreign_value,
                          std::string_view key) {
  const SettingRow& row = *find_setting_row(name);
  const std::string value = own_spelling(row, foreign_value), own(name);
  if (value.find("$(") != value.npos || value.starts_with("encrypted:") ||
      printable(value) != value) {
    return remark(key, "not converted, because the value is not plain text; set " + own + " or " +
                           setting_environment_name(row));
  }
  if (!setting_allows(row, value))
    return remark(key, "not converted, because " + own + " must be " + setting_allowed(row));
  const auto [at, is_new] = settings_.try_emplace(row.name, Value{value, std::string(key)});
  if (!is_new && at->second.text != value)
    remark(key, "not converted, because " + at->second.key + " has set " + own);
}

Result<ConvertedConfig, SettingError> convert_config(std::string_view text) {
  ForeignFile file = parse_foreign_file(text);
  if (file.format == ForeignFile::Format::erlang) {
    return SettingError{
        "it is in Erlang terms, like advanced.config, and only the format of rabbitmq.conf (KEY = "
        "VALUE) can be converted"};
  }
  if (file.other_lines.size() > file.values.size()) {
    return SettingError{"it is neither a rabbitmq.conf nor a lavinmq.ini: line " +
                        std::to_string(file.other_lines.front()) + " is not KEY = VALUE"};
  }
  if (file.values.contains("oauth.issuer")) file.format = ForeignFile::Format::lavinmq;
  return Conversion(std::move(file)).run();
}

std::string_view own_name_of_foreign_key(std::string_view key) {
  for (const auto& [known, name] : kRenamedKeys) {
    if (known == key) return name;
  }
  if (key == "loopback_users") return key;
  return key == "default_user_only_loopback" ? "default_user_loopback_only" : "";
}

}  // namespace tarry
