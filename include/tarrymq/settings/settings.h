#pragma once

#include <array>
#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "tarrymq/runtime/result.h"

namespace tarry {

/// What an operator can set, checked and complete. Made by resolve_settings(); immutable afterwards
/// but for what the table marks as reloadable. The texts, units, defaults and bounds are in
/// setting_rows().
struct Settings {
  std::string data_dir, bind, log_level, log_levels, log_format, log_file, durability, default_user,
      default_password, default_password_file;
  std::string load_definitions, proxy_protocol_trusted_sources, http_proxy_protocol_trusted_sources;
  std::string tls_cert, tls_key, tls_ca, tls_sni_dir, tls_min_version, tls_ciphers,
      tls_ciphersuites, tls_verify, tls_user_from;
  uint64_t amqp_port, amqps_port, http_port, https_port, metrics_port, workers;
  uint64_t connections_max, frame_max, channel_max, heartbeat_s, max_message_bytes,
      handshake_timeout_ms;
  uint64_t outbound_high_bytes, tail_memory_bytes, memory_limit_bytes, disk_free_min_bytes;
  uint64_t trash_max_bytes, trash_max_disk_percent, trash_max_age_ms, stuck_after_ms;
  uint64_t goodbye_timeout_ms, shutdown_timeout_ms, login_failure_delay_ms,
      login_failures_per_minute, https_hsts_s;
  uint64_t large_message_bytes, audit_entries_max;
  uint64_t incidents_max, incident_quiet_ms;
  std::string incident_exchange, incident_vhost;
  std::string default_vhost, loopback_users, http_allowed_hosts, link_allowed_hosts;
  bool default_user_loopback_only, store_every_job, trash_keeps_discarded;
  std::string default_queue_type, http_path_prefix;
  uint64_t consumer_timeout_ms;
  bool relaxed_quorum_redeclaration;
  std::string auth_backends, oauth_issuer, oauth_resource_server_id, oauth_audience,
      oauth_username_claims, oauth_scope_prefix, oauth_additional_scopes_keys, oauth_aliases,
      oauth_algorithms, oauth_jwks_uri, oauth_key_files, oauth_ca, oauth_client_id,
      oauth_client_secret, oauth_client_secret_file, oauth_pages_url, oauth_pages_scopes,
      oauth_service_subjects;
  uint64_t oauth_clock_skew_s;
  bool oauth_verify_aud, oauth_pages_passwords;
  // cluster_settings.h parses these and fills in their defaults.
  std::string cluster_name, cluster_node, cluster_bind, cluster_advertise, cluster_secret_file;
  std::string etcd_endpoints, etcd_user, etcd_password_file;
  std::string etcd_ca_file, etcd_cert_file, etcd_key_file;
  uint64_t cluster_min_in_sync, cluster_lease_seconds, cluster_follower_timeout_ms,
      cluster_copy_rate;
  bool cluster_tls, cluster_preferred_leader;
  bool accept_journal_loss = false;  // It is only a flag, so that no file makes it permanent.
  bool gives_default_password = false;      // It does not merely have its default.
  std::vector<std::string> bind_addresses;  // numeric; look_up_bind() sets them
};

/// Returns the names and values of the settings for the ports of clients. 0 is no port.
inline std::array<std::pair<std::string_view, uint64_t>, 5> client_ports(const Settings& s) {
  return {{{"amqp_port", s.amqp_port},
           {"amqps_port", s.amqps_port},
           {"http_port", s.http_port},
           {"https_port", s.https_port},
           {"metrics_port", s.metrics_port}}};
}

/// The declaration of one setting; all else (flags, TOML keys, environment names, `--help`, the
/// check of config/tarrymq.toml) is derived from it.
struct SettingRow {
  std::string_view
      name;  // as in the file; `--data-dir` as a flag, `TARRYMQ_DATA_DIR` in the environment
  std::string_view unit;  // "" where there is none
  std::string_view text;  // one sentence or two
  std::variant<uint64_t Settings::*, std::string Settings::*, bool Settings::*> field;
  std::string_view default_text;
  uint64_t min = 0, max = 0;      // of numbers, both allowed
  std::string_view choices = "";  // of words: "a|b|c"; "" means any text
  bool needs_restart = true;      // false: SIGHUP is enough
  bool may_be_empty = false;      // of free texts
  bool is_list = false;           // Commas separate its items, and the file may give an array.
};
std::span<const SettingRow> setting_rows();
/// Returns null if there is no such setting.
const SettingRow* find_setting_row(std::string_view name);
/// Returns the setting that an unknown key, flag or variable probably means, or null. `word` is
/// without the prefix of a flag or variable.
const SettingRow* nearest_setting_row(std::string_view word);
bool setting_allows(const SettingRow& row, std::string_view value);
/// Returns the line of a settings file for a printable value.
std::string setting_line(const SettingRow& row, std::string_view value);
/// Returns the items of a setting that is a list.
std::vector<std::string> setting_items(std::string_view list);
/// `data_dir` -> `data-dir` and `TARRYMQ_DATA_DIR`.
std::string setting_flag(const SettingRow& row);
std::string setting_environment_name(const SettingRow& row);
/// "whole number 0..65535", "one of fsync, os": for error texts, help and the file.
std::string setting_allowed(const SettingRow& row);

/// One line that names the setting, its value, what is allowed and where it came from.
struct SettingError {
  std::string line;
};

/// Names (as in SettingRow::name) and texts from one source.
struct SettingLayer {
  std::string source;  // for the error line: "the command line", "tarrymq.toml"
  std::vector<std::pair<std::string, std::string>> values;
};

/// Defaults, then each layer over those before it: file, environment, flags. Errors: an unknown
/// name (with the nearest known one), a bad value, two listeners on one port, a listener with TLS
/// without a certificate, cluster settings that are incomplete or contradict each other.
Result<Settings, SettingError> resolve_settings(std::span<const SettingLayer> layers);

/// Sets `bind_addresses`, which may take seconds. A process does it once, so that a node that is
/// elected does not depend on a name server.
Result<Settings, SettingError> look_up_bind(Settings settings);

/// Replaces `default_password` if there is a `default_password_file`. Only a start does it, so that
/// a reload does not depend on the file.
Result<Settings, SettingError> read_default_password(Settings settings);

/// Names of those that differ and are read at the start alone, for who asks for a reload.
std::vector<std::string_view> changed_until_restart(const Settings& running, const Settings& read);

/// The layer of a TOML text: top-level keys, and [oauth.aliases]. `source` is its file name.
/// Errors: not TOML (with line and column), a key whose value is neither number, word nor text.
Result<SettingLayer, SettingError> read_settings_toml(std::string_view toml, std::string source);
/// The same from a file. Errors: also when it can't be read.
Result<SettingLayer, SettingError> read_settings_file(const std::string& path);
/// The commented file with every setting at its default: config/tarrymq.toml is this text (a test
/// compares them).
std::string render_settings_toml();
/// The settings among the TARRYMQ_* of `environment` (as in `environ`, null-terminated). Other
/// TARRYMQ_ names go to `unknown`, which are to be warned of. It leaves out the variables that
/// container platforms make up for a linked service.
SettingLayer read_settings_environment(const char* const* environment,
                                       std::vector<std::string>& unknown);
/// Returns the layer of RABBITMQ_DEFAULT_USER, _PASS and _VHOST, which lies below all `others`.
/// With the suffix _FILE, each names a file with the value. It adds a line to `warnings` for those
/// that are overridden, and for RabbitMQ's other variables.
Result<SettingLayer, SettingError> read_rabbitmq_environment(const char* const* environment,
                                                             std::span<const SettingLayer> others,
                                                             std::vector<std::string>& warnings);

}  // namespace tarry
