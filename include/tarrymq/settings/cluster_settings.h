#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "tarrymq/runtime/result.h"
#include "tarrymq/settings/settings.h"

namespace tarry {

/// The content of the files that a node reads at its start and on SIGHUP.
struct ClusterSecrets {
  std::vector<std::string> cluster;  // The node shows the first one, and accepts each.
  std::string etcd_password;         // "" without etcd_user
};

/// The settings of a cluster's node that need parsing, a default or a file. The numbers,
/// cluster_name, cluster_tls, etcd_user and etcd's PEM files can be used as they are in Settings.
struct ClusterSettings {
  std::string node;
  std::vector<std::string> bind_addresses;  // numeric, without brackets
  uint16_t bind_port = 0;
  std::string advertise;                    // "host:port", with an IPv6 address in brackets
  std::vector<std::string> etcd_endpoints;  // each "http://host:port" or "https://host:port"
  ClusterSecrets secrets;
};

/// Returns the rows for etcd and the cluster. cluster_settings_fault() checks their values.
std::vector<SettingRow> cluster_setting_rows();

inline bool has_cluster(const Settings& settings) { return !settings.etcd_endpoints.empty(); }

/// Reads the files that the settings name, and may ask the system for its name and addresses.
/// `settings` come from resolve_settings() and have a cluster. It logs a warning for each value
/// that is allowed but probably a mistake.
Result<ClusterSettings, SettingError> read_cluster_settings(const Settings& settings);
Result<ClusterSecrets, SettingError> read_cluster_secrets(const Settings& settings);

/// Returns the error line for the first cluster setting that is malformed or contradicts another
/// setting, or "". It reads no file. resolve_settings() calls it.
std::string cluster_settings_fault(const Settings& settings);

}  // namespace tarry
