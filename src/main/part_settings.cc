#include "main/part_settings.h"

#include <sys/resource.h>

#include "tarrymq/io/listening.h"
#include "tarrymq/runtime/disk_space.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/settings/cluster_settings.h"

namespace tarry {

std::string client_ports_text(const Settings& settings) {
  const std::vector<std::string>& addresses = settings.bind_addresses;
  std::string text;
  for (auto [name, port] : client_ports(settings)) {
    const std::string_view protocol = name.substr(0, name.find('_'));
    if (port != 0) text += fmt::format("{} {}, ", protocol, host_and_port(addresses.front(), port));
  }
  for (size_t i = 1; i < addresses.size(); ++i) text += "also on " + addresses[i] + ", ";
  return text;
}

TlsSettings tls_settings(const Settings& settings) {
  TlsSettings tls;
  tls.cert = settings.tls_cert;
  tls.key = settings.tls_key;
  tls.ca = settings.tls_ca;
  tls.sni_dir = settings.tls_sni_dir;
  tls.min_version = settings.tls_min_version;
  tls.ciphers = settings.tls_ciphers;
  tls.ciphersuites = settings.tls_ciphersuites;
  tls.verify = settings.tls_verify;
  tls.user_from = settings.tls_user_from;
  return tls;
}

Result<ClientPortTls, std::string> open_client_port_tls(const Settings& settings) {
  ClientPortTls tls;
  for (const bool amqps : {true, false}) {
    if ((amqps ? settings.amqps_port : settings.https_port) == 0) continue;
    auto context = TlsContext::open(tls_settings(settings), amqps);
    if (!context) return "bad setting " + context.error();
    (amqps ? tls.amqps : tls.https) = std::move(*context);
  }
  return tls;
}

Settings with_tls_of(Settings settings, const Settings& other) {
  for (const auto field :
       {&Settings::tls_cert, &Settings::tls_key, &Settings::tls_ca, &Settings::tls_sni_dir,
        &Settings::tls_min_version, &Settings::tls_ciphers, &Settings::tls_ciphersuites,
        &Settings::tls_verify, &Settings::tls_user_from}) {
    settings.*field = other.*field;
  }
  return settings;
}

OAuthSettings oauth_settings(const Settings& settings) {
  OAuthSettings oauth;
  oauth.backends = setting_items(settings.auth_backends);
  oauth.issuer = settings.oauth_issuer;
  oauth.jwks_uri = settings.oauth_jwks_uri;
  oauth.ca = settings.oauth_ca;
  oauth.resource_server_id = settings.oauth_resource_server_id;
  oauth.audience = settings.oauth_audience;
  oauth.scope_prefix = settings.oauth_scope_prefix;
  oauth.aliases = settings.oauth_aliases;
  oauth.verify_aud = settings.oauth_verify_aud;
  oauth.pages_passwords = settings.oauth_pages_passwords;
  oauth.clock_skew_s = settings.oauth_clock_skew_s;
  oauth.client_id = settings.oauth_client_id;
  oauth.client_secret = settings.oauth_client_secret;
  oauth.client_secret_file = settings.oauth_client_secret_file;
  oauth.key_files = setting_items(settings.oauth_key_files);
  oauth.algorithms = setting_items(settings.oauth_algorithms);
  oauth.username_claims = setting_items(settings.oauth_username_claims);
  oauth.additional_scopes_keys = setting_items(settings.oauth_additional_scopes_keys);
  oauth.service_subjects = setting_items(settings.oauth_service_subjects);
  oauth.pages_url = setting_items(settings.oauth_pages_url);
  oauth.pages_scopes = setting_items(settings.oauth_pages_scopes);
  return oauth;
}

Result<DescriptorDemand, std::string> descriptor_demand(const Settings& settings,
                                                        const MemoryBudget& memory) {
  rlimit limit{};
  if (::getrlimit(RLIMIT_NOFILE, &limit) != 0)
    return std::string("cannot read the limit of open files");
  return DescriptorDemand{.limit = limit.rlim_cur,
                          .cores = memory.workers,
                          .workers = settings.workers,
                          .connections_max = settings.connections_max,
                          .http = settings.http_port != 0 || settings.https_port != 0,
                          .metrics = settings.metrics_port != 0,
                          .cluster = has_cluster(settings),
                          .tunnels = has_cluster(settings) && settings.cluster_tls,
                          .addresses = settings.bind_addresses.size(),
                          .oauth = !settings.oauth_issuer.empty()};
}

StoreOptions store_options(const Settings& settings, const MemoryBudget& memory,
                           const DescriptorBudget& descriptors) {
  StoreOptions options;
  options.data_dir = settings.data_dir;
  options.segment_files_max = descriptors.segment_files;
  options.database_files_max = descriptors.database_files;
  options.durability = settings.durability == "os" ? Durability::os : Durability::fsync;
  options.tail_memory_bytes = memory.tail_memory_bytes;
  options.parked_listed_max = static_cast<uint32_t>(memory.parked_listed_max);
  options.disk_free_min_bytes = settings.disk_free_min_bytes;
  options.record_memory_bytes = memory.record_bytes;
  options.accept_journal_loss = settings.accept_journal_loss;
  return options;
}

TrashBounds trash_bounds(const Settings& settings) {
  struct statvfs disk {};
  const uint64_t disk_bytes = ::statvfs(settings.data_dir.c_str(), &disk) == 0
                                  ? disk_space_of(disk).total_bytes
                                  : kUnlimitedDiskBytes;
  return {std::min(settings.trash_max_bytes, disk_bytes / 100 * settings.trash_max_disk_percent),
          settings.trash_max_age_ms, settings.trash_keeps_discarded};
}

monitor::MonitorSettings monitor_settings(const Settings& settings, ClusterControl* cluster) {
  return {.stuck_after_ms = settings.stuck_after_ms,
          .incidents_max = settings.incidents_max,
          .incident_quiet_ms = settings.incident_quiet_ms,
          .incident_exchange = settings.incident_exchange,
          .incident_vhost =
              settings.incident_vhost.empty() ? settings.default_vhost : settings.incident_vhost,
          .cluster = cluster};
}

void set_cluster_access(HttpSettings& http, const Settings& settings, ClusterControl& control) {
  http.cluster = &control;
  http.login_failure_delay_ms = static_cast<uint32_t>(settings.login_failure_delay_ms);
  http.login_failures_per_minute = static_cast<uint32_t>(settings.login_failures_per_minute);
  http.stop_patience_ms = kLeaderGoodbyeMs;
}

std::string refused_by_system(const std::exception& thrown) {
  return std::string("cannot start: ") + thrown.what() +
         "; check the limits on open files, threads and memory";
}

void reload_certificates(TlsContext& context, const char* listener, const Settings& settings) {
  if (auto read = context.reload(tls_settings(settings)); !read) {
    log_for("main")->error("SIGHUP: {} keeps its current certificates: {}", listener, read.error());
  } else {
    log_for("main")->info("SIGHUP: {} reloaded its certificates; they apply to new connections",
                          listener);
  }
}

}  // namespace tarry
