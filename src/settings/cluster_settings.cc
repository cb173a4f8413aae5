#include "tarrymq/settings/cluster_settings.h"

#include <unistd.h>

#include <algorithm>
#include <cctype>
#include <optional>

#include "settings/addresses.h"
#include "tarrymq/io/uri.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/secret_file.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

constexpr uint16_t kDefaultClusterPort = 25672, kDefaultEtcdPort = 2379;
constexpr size_t kClusterNameBytesMax = 128, kStrongSecretBytes = 16;
constexpr const char* kClusterNameRule =
    "must have at most 128 letters, digits, dots, hyphens and underscores, and begin with a letter "
    "or digit";

bool is_cluster_name(std::string_view name) {
  return is_plain_name(name) && name.size() <= kClusterNameBytesMax;
}

bool is_etcd_url(const Uri& url) {
  const std::string& host = url.where.host;
  const bool is_port = host.find_first_not_of("0123456789") == host.npos;
  return !is_port && url.path.size() <= 1 && url.query.empty();
}

Result<std::vector<Uri>, SettingError> parse_etcd_endpoints(const Settings& s) {
  const std::string& list = s.etcd_endpoints;
  if (list.find('@') != std::string::npos) {
    return setting_error("etcd_endpoints", "...",
                         "must not contain a login; use etcd_user and etcd_password_file");
  }
  constexpr const char* kExpected =
      "expected a comma-separated list of URLs, such as http://10.0.0.1:2379,http://10.0.0.2:2379";
  const bool tls = !s.etcd_ca_file.empty() || !s.etcd_cert_file.empty();
  const UriForm form{"http", "", kDefaultEtcdPort, kDefaultEtcdPort, tls ? "https" : "http"};
  std::vector<Uri> urls;
  for (const std::string_view part : items_of(list, ",")) {
    std::string text(part);
    for (size_t at; (at = text.find("// ")) != text.npos;)
      text.erase(at + 2, 1);  // a harmless slip
    const auto url = Uri::parse(text, form);
    if (!url || !is_etcd_url(*url)) {
      return setting_error(
          "etcd_endpoints", list,
          "'" + std::string(part) + "' is not the URL of an etcd member; " + kExpected);
    }
    urls.push_back(*url);
  }
  if (urls.empty()) return setting_error("etcd_endpoints", list, kExpected);
  return urls;
}

struct ClusterAddresses {
  std::vector<std::string> bind_hosts;
  uint16_t bind_port = 0;
  HostPort advertise;  // Its host is a wildcard if it must be the host name.
  std::vector<Uri> etcd;
};

Result<ClusterAddresses, SettingError> parse_cluster_addresses(const Settings& s) {
  constexpr const char* kExpected =
      "must be HOST:PORT with a port 1..65535, such as 10.0.0.1:25672 or [fd00::1]:25672";
  auto etcd = parse_etcd_endpoints(s);
  if (!etcd) return etcd.error();
  std::vector<std::string> hosts;
  uint16_t port = 0;
  for (const std::string_view item : items_of(s.cluster_bind, ",")) {
    const auto bind = parse_host_and_port(item, {"", port});
    if (!bind) return setting_error("cluster_bind", s.cluster_bind, kExpected);
    if (port != 0 && port != bind->port)
      return setting_error("cluster_bind", s.cluster_bind, "all addresses must have the same port");
    port = bind->port;
    if (!bind->host.empty()) hosts.push_back(bind->host);
  }
  if (port == 0) port = kDefaultClusterPort;
  const bool follows_bind = hosts.empty();
  if (follows_bind) {
    auto of_bind = parse_bind(s);
    if (!of_bind) return of_bind.error();
    hosts = std::move(*of_bind);
  }
  auto advertise = parse_host_and_port(s.cluster_advertise, {"", port});
  if (!advertise) return setting_error("cluster_advertise", s.cluster_advertise, kExpected);
  if (is_wildcard_host(advertise->host)) {
    return setting_error("cluster_advertise", s.cluster_advertise,
                         "must be an address at which the other nodes can reach this one");
  }
  if (advertise->host.empty()) {
    const auto reachable = std::ranges::find_if_not(hosts, is_loopback_host);
    advertise->host = reachable != hosts.end() ? *reachable : hosts.front();
    if (follows_bind && advertise->host == "localhost") advertise->host = "127.0.0.1";
  }
  return ClusterAddresses{hosts, port, *advertise, std::move(*etcd)};
}

/// A node that ran alone because one setting was forgotten would confirm without any copy.
std::optional<SettingError> unused_cluster_setting(const Settings& s) {
  const std::pair<const char*, bool> given[] = {
      {"cluster_secret_file", !s.cluster_secret_file.empty()},
      {"cluster_node", !s.cluster_node.empty()},
      {"cluster_bind", !s.cluster_bind.empty()},
      {"cluster_advertise", !s.cluster_advertise.empty()},
      {"cluster_tls", s.cluster_tls},
      {"cluster_preferred_leader", s.cluster_preferred_leader},
      {"etcd_user", !s.etcd_user.empty()},
      {"etcd_password_file", !s.etcd_password_file.empty()},
      {"etcd_ca_file", !s.etcd_ca_file.empty()},
      {"etcd_cert_file", !s.etcd_cert_file.empty()},
      {"etcd_key_file", !s.etcd_key_file.empty()}};
  std::string names;
  for (const auto& [name, is_given] : given) {
    if (is_given) add_listed(names, name);
  }
  if (names.empty()) return std::nullopt;
  return setting_error(
      "etcd_endpoints", "",
      "a cluster needs the URLs of etcd; to run a single node, remove these settings: " + names);
}

std::optional<SettingError> missing_cluster_setting(const Settings& s) {
  if (s.cluster_secret_file.empty()) {
    return setting_error(
        "cluster_secret_file", "",
        "a cluster needs a file with a secret that all nodes share; `openssl rand -hex 32` "
        "prints a good one");
  }
  if (s.etcd_user.empty() != s.etcd_password_file.empty()) {
    return setting_error(s.etcd_user.empty() ? "etcd_user" : "etcd_password_file", "",
                         "etcd_user and etcd_password_file must be set together");
  }
  if (s.etcd_cert_file.empty() != s.etcd_key_file.empty()) {
    return setting_error(s.etcd_cert_file.empty() ? "etcd_cert_file" : "etcd_key_file", "",
                         "etcd_cert_file and etcd_key_file must be set together");
  }
  if (s.cluster_tls && (s.tls_cert.empty() || s.tls_key.empty())) {
    return setting_error(s.tls_cert.empty() ? "tls_cert" : "tls_key", "",
                         "cluster_tls needs a certificate and its key (PEM files)");
  }
  return std::nullopt;
}

std::optional<SettingError> wrong_cluster_setting(const Settings& s) {
  if (!has_cluster(s)) return unused_cluster_setting(s);
  const auto addresses = parse_cluster_addresses(s);
  if (!addresses) return addresses.error();
  if (!is_cluster_name(s.cluster_name))
    return setting_error("cluster_name", s.cluster_name, kClusterNameRule);
  if (!s.cluster_node.empty() && !is_cluster_name(s.cluster_node))
    return setting_error("cluster_node", s.cluster_node, kClusterNameRule);
  for (const auto& [name, port] : client_ports(s)) {
    if (port != addresses->bind_port) continue;
    return setting_error("cluster_bind", host_and_port(addresses->bind_hosts.front(), port),
                         "its port must differ from " + std::string(name));
  }
  const auto has_tls = [](const Uri& url) { return url.tls; };
  for (const auto& [name, file] :
       {std::pair{"etcd_ca_file", s.etcd_ca_file}, {"etcd_cert_file", s.etcd_cert_file}}) {
    if (!file.empty() && std::ranges::none_of(addresses->etcd, has_tls))
      return setting_error(name, file, "no URL in etcd_endpoints begins with https://");
  }
  return missing_cluster_setting(s);
}

std::string own_host_name() {
  char name[256] = {};
  return ::gethostname(name, sizeof name - 1) == 0 ? name : "";
}

void warn_of_likely_mistakes(const ClusterSettings& read, const ClusterAddresses& addresses) {
  const auto is_local = [](const Uri& url) { return is_loopback_host(url.where.host); };
  if (std::ranges::all_of(addresses.etcd, is_local)) return;
  if (is_loopback_host(addresses.advertise.host)) {
    log_for("cluster")->warn(
        "this node advertises {}, which nodes on other machines cannot reach; set bind, "
        "cluster_bind or cluster_advertise",
        read.advertise);
  } else if (std::ranges::all_of(read.bind_addresses, is_loopback_host)) {
    // Debian gives a machine's own name 127.0.1.1.
    log_for("cluster")->warn(
        "this node advertises {}, but its cluster port listens on {}, which nodes on other "
        "machines cannot reach; set bind or cluster_bind",
        read.advertise, read.bind_addresses.front());
  }
}

}  // namespace

std::string cluster_settings_fault(const Settings& settings) {
  return wrong_cluster_setting(settings).value_or(SettingError{}).line;
}

Result<ClusterSecrets, SettingError> read_cluster_secrets(const Settings& s) {
  auto secrets = read_secret_file(s.cluster_secret_file, SecretLines::one_or_two);
  if (!secrets)
    return setting_error("cluster_secret_file", s.cluster_secret_file, secrets.error().cause);
  ClusterSecrets read{std::move(*secrets), ""};
  if (!s.etcd_password_file.empty()) {
    const auto password = read_secret_file(s.etcd_password_file, SecretLines::one);
    if (!password)
      return setting_error("etcd_password_file", s.etcd_password_file, password.error().cause);
    read.etcd_password = password->front();
  }
  const auto is_weak = [](const std::string& secret) { return secret.size() < kStrongSecretBytes; };
  if (std::ranges::any_of(read.cluster, is_weak)) {
    log_for("cluster")->warn(
        "the secret in cluster_secret_file has fewer than {} characters and could be guessed; "
        "`openssl rand -hex 32` prints a good one",
        kStrongSecretBytes);
  }
  return read;
}

Result<ClusterSettings, SettingError> read_cluster_settings(const Settings& settings) {
  auto addresses = parse_cluster_addresses(settings);
  if (!addresses) return addresses.error();
  ClusterSettings read;
  read.node = settings.cluster_node.empty() ? own_host_name() : settings.cluster_node;
  if (!is_cluster_name(read.node)) {
    return setting_error(
        "cluster_node", "",
        "the host name '" + read.node + "' cannot be the default: a name " + kClusterNameRule);
  }
  auto own = addresses_to_listen_on(addresses->bind_hosts);
  if (!own) return setting_error("cluster_bind", settings.cluster_bind, own.error());
  read.bind_addresses = std::move(*own);
  read.bind_port = addresses->bind_port;
  if (is_wildcard_host(addresses->advertise.host)) addresses->advertise.host = own_host_name();
  read.advertise = addresses->advertise.text();
  for (const Uri& url : addresses->etcd) {
    const std::string whole = (url.tls ? "https://" : "http://") + url.where.text();
    if (std::ranges::count(read.etcd_endpoints, whole) == 0) read.etcd_endpoints.push_back(whole);
  }
  auto secrets = read_cluster_secrets(settings);
  if (!secrets) return secrets.error();
  read.secrets = std::move(*secrets);
  warn_of_likely_mistakes(read, *addresses);
  return read;
}

}  // namespace tarry
