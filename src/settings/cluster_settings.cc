#include "tarrymq/settings/cluster_settings.h"

#include <netdb.h>
#include <unistd.h>

#include <algorithm>
#include <boost/asio/ip/address.hpp>
#include <cctype>
#include <charconv>
#include <optional>

#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/secret_file.h"

namespace tarry {
namespace {

constexpr uint16_t kDefaultClusterPort = 25672, kDefaultEtcdPort = 2379;
constexpr size_t kClusterNameBytesMax = 128, kStrongSecretBytes = 16;
constexpr const char* kClusterNameRule =
    "must have at most 128 letters, digits, dots, hyphens and underscores, and begin with a letter "
    "or digit";

struct HostAndPort {
  std::string host;  // without brackets
  uint16_t port = 0;

  std::string text() const {
    return (host.find(':') == std::string::npos ? host : "[" + host + "]") + ":" +
           std::to_string(port);
  }
};

SettingError cluster_setting_error(std::string_view name, std::string_view value,
                                   std::string_view why) {
  std::string line =
      "bad setting " + std::string(name) + " = \"" + std::string(value) + "\": " + std::string(why);
  std::replace_if(
      line.begin(), line.end(), [](unsigned char c) { return c < 0x20; }, '?');
  return {line};
}

std::string_view without_outer_space(std::string_view text) {
  constexpr std::string_view kSpace = " \t\r\n";
  text = text.substr(0, text.find_last_not_of(kSpace) + 1);
  return text.substr(std::min(text.find_first_not_of(kSpace), text.size()));
}

bool is_plain_name(std::string_view name) {
  const auto allowed = [](unsigned char c) {
    return std::isalnum(c) != 0 || c == '.' || c == '-' || c == '_';
  };
  return !name.empty() && std::isalnum(static_cast<unsigned char>(name.front())) != 0 &&
         std::all_of(name.begin(), name.end(), allowed);
}

bool is_cluster_name(std::string_view name) {
  return is_plain_name(name) && name.size() <= kClusterNameBytesMax;
}

std::optional<boost::asio::ip::address> numeric_host(const std::string& host) {
  boost::system::error_code error;
  const auto address = boost::asio::ip::make_address(host, error);
  return error ? std::nullopt : std::optional(address);
}

bool is_wildcard_host(const std::string& host) {
  const auto address = numeric_host(host);
  return address && address->is_unspecified();
}

bool is_loopback_host(const std::string& host) {
  const auto address = numeric_host(host);
  return address ? address->is_loopback() : host == "localhost";
}

/// Parses "host:port", "[v6]:port", a host alone, ":port" or "port". A missing part keeps the value
/// that it has in `parsed`.
std::optional<HostAndPort> parse_host_and_port(std::string_view text, HostAndPort parsed) {
  text = without_outer_space(text);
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
    const auto [end, error] =
        std::from_chars(port->data(), port->data() + port->size(), parsed.port);
    if (error != std::errc() || end != port->data() + port->size() || parsed.port == 0)
      return std::nullopt;
  }
  return parsed;
}

struct EtcdUrl {
  std::string scheme;
  HostAndPort address;
};

/// `scheme` applies if the text has none.
std::optional<EtcdUrl> parse_etcd_url(std::string_view text, std::string scheme) {
  if (const size_t end = text.find("://"); end != std::string_view::npos) {
    scheme = text.substr(0, end);
    for (char& c : scheme) c = static_cast<char>(std::tolower(static_cast<unsigned char>(c)));
    text.remove_prefix(end + 3);
  }
  if (text.ends_with('/')) text.remove_suffix(1);
  const auto address = parse_host_and_port(text, {"", kDefaultEtcdPort});
  if ((scheme != "http" && scheme != "https") || !address || address->host.empty())
    return std::nullopt;
  return EtcdUrl{scheme, *address};
}

Result<std::vector<EtcdUrl>, SettingError> parse_etcd_endpoints(const Settings& s) {
  const std::string& list = s.etcd_endpoints;
  if (list.find('@') != std::string::npos) {
    return cluster_setting_error("etcd_endpoints", "...",
                                 "must not contain a login; use etcd_user and etcd_password_file");
  }
  constexpr const char* kExpected =
      "expected a comma-separated list of URLs, such as http://10.0.0.1:2379,http://10.0.0.2:2379";
  std::vector<EtcdUrl> urls;
  for (std::string_view rest = list; !rest.empty();) {
    const size_t comma = std::min(rest.find(','), rest.size());
    const std::string_view part = without_outer_space(rest.substr(0, comma));
    rest.remove_prefix(std::min(comma + 1, rest.size()));
    if (part.empty()) continue;
    const auto url =
        parse_etcd_url(part, s.etcd_ca_file.empty() && s.etcd_cert_file.empty() ? "http" : "https");
    if (!url) {
      return cluster_setting_error(
          "etcd_endpoints", list,
          "'" + std::string(part) + "' is not the URL of an etcd member; " + kExpected);
    }
    urls.push_back(*url);
  }
  if (urls.empty()) return cluster_setting_error("etcd_endpoints", list, kExpected);
  return urls;
}

struct ClusterAddresses {
  HostAndPort bind, advertise;  // The advertised host is a wildcard if it must be the host name.
  std::vector<EtcdUrl> etcd;
};

Result<ClusterAddresses, SettingError> parse_cluster_addresses(const Settings& s) {
  constexpr const char* kExpected =
      "must be HOST:PORT with a port 1..65535, such as 10.0.0.1:25672 or [fd00::1]:25672";
  auto etcd = parse_etcd_endpoints(s);
  if (!etcd) return etcd.error();
  const auto bind = parse_host_and_port(s.cluster_bind, {s.bind, kDefaultClusterPort});
  if (!bind) return cluster_setting_error("cluster_bind", s.cluster_bind, kExpected);
  auto advertise = parse_host_and_port(s.cluster_advertise, {"", bind->port});
  if (!advertise) return cluster_setting_error("cluster_advertise", s.cluster_advertise, kExpected);
  if (is_wildcard_host(advertise->host)) {
    return cluster_setting_error("cluster_advertise", s.cluster_advertise,
                                 "must be an address at which the other nodes can reach this one");
  }
  if (advertise->host.empty()) advertise->host = bind->host;
  return ClusterAddresses{*bind, *advertise, std::move(*etcd)};
}

/// A node that ran alone because one setting was forgotten would confirm without any copy.
std::optional<SettingError> unused_cluster_setting(const Settings& s) {
  const std::pair<const char*, bool> given[] = {
      {"cluster_secret_file", !s.cluster_secret_file.empty()},
      {"cluster_node", !s.cluster_node.empty()},
      {"cluster_bind", !s.cluster_bind.empty()},
      {"cluster_advertise", !s.cluster_advertise.empty()},
      {"cluster_tls", s.cluster_tls},
      {"etcd_user", !s.etcd_user.empty()},
      {"etcd_password_file", !s.etcd_password_file.empty()},
      {"etcd_ca_file", !s.etcd_ca_file.empty()},
      {"etcd_cert_file", !s.etcd_cert_file.empty()},
      {"etcd_key_file", !s.etcd_key_file.empty()}};
  std::string names;
  for (const auto& [name, is_given] : given) {
    if (is_given) names += (names.empty() ? "" : ", ") + std::string(name);
  }
  if (names.empty()) return std::nullopt;
  return cluster_setting_error(
      "etcd_endpoints", "",
      "a cluster needs the URLs of etcd; to run a single node, remove these settings: " + names);
}

std::optional<SettingError> missing_cluster_setting(const Settings& s) {
  if (s.cluster_secret_file.empty()) {
    return cluster_setting_error(
        "cluster_secret_file", "",
        "a cluster needs a file with a secret that all nodes share; `openssl rand -hex 32` "
        "prints a good one");
  }
  if (s.etcd_user.empty() != s.etcd_password_file.empty()) {
    return cluster_setting_error(s.etcd_user.empty() ? "etcd_user" : "etcd_password_file", "",
                                 "etcd_user and etcd_password_file must be set together");
  }
  if (s.etcd_cert_file.empty() != s.etcd_key_file.empty()) {
    return cluster_setting_error(s.etcd_cert_file.empty() ? "etcd_cert_file" : "etcd_key_file", "",
                                 "etcd_cert_file and etcd_key_file must be set together");
  }
  if (s.cluster_tls && (s.tls_cert.empty() || s.tls_key.empty())) {
    return cluster_setting_error(s.tls_cert.empty() ? "tls_cert" : "tls_key", "",
                                 "cluster_tls needs a certificate and its key (PEM files)");
  }
  return std::nullopt;
}

std::optional<SettingError> wrong_cluster_setting(const Settings& s) {
  if (!has_cluster(s)) return unused_cluster_setting(s);
  const auto addresses = parse_cluster_addresses(s);
  if (!addresses) return addresses.error();
  if (!is_cluster_name(s.cluster_name))
    return cluster_setting_error("cluster_name", s.cluster_name, kClusterNameRule);
  if (!s.cluster_node.empty() && !is_cluster_name(s.cluster_node))
    return cluster_setting_error("cluster_node", s.cluster_node, kClusterNameRule);
  for (const auto& [name, port] : {std::pair{"amqp_port", s.amqp_port},
                                   {"amqps_port", s.amqps_port},
                                   {"http_port", s.http_port},
                                   {"https_port", s.https_port},
                                   {"metrics_port", s.metrics_port}}) {
    if (port != addresses->bind.port) continue;
    return cluster_setting_error("cluster_bind", addresses->bind.text(),
                                 "its port must differ from " + std::string(name));
  }
  const auto has_tls = [](const EtcdUrl& url) { return url.scheme == "https"; };
  for (const auto& [name, file] :
       {std::pair{"etcd_ca_file", s.etcd_ca_file}, {"etcd_cert_file", s.etcd_cert_file}}) {
    if (!file.empty() && std::ranges::none_of(addresses->etcd, has_tls))
      return cluster_setting_error(name, file, "no URL in etcd_endpoints begins with https://");
  }
  return missing_cluster_setting(s);
}

std::string own_host_name() {
  char name[256] = {};
  return ::gethostname(name, sizeof name - 1) == 0 ? name : "";
}

/// GCC would also accept a bare string as a SettingError, and then refuses to choose.
Result<std::string, SettingError> setting_value(std::string text) {
  return Result<std::string, SettingError>(kAsValue, std::move(text));
}

/// Prefers IPv4, so that "localhost" means the same as the default of `bind`.
Result<std::string, SettingError> resolve_bind_host(const HostAndPort& bind) {
  if (numeric_host(bind.host)) return setting_value(bind.host);
  addrinfo* found = nullptr;
  int error = ::getaddrinfo(bind.host.c_str(), nullptr, nullptr, &found);
  char text[NI_MAXHOST] = {};
  if (error == 0) {
    const addrinfo* chosen = found;
    while (chosen != nullptr && chosen->ai_family != AF_INET) chosen = chosen->ai_next;
    if (chosen == nullptr) chosen = found;
    error = ::getnameinfo(chosen->ai_addr, chosen->ai_addrlen, text, sizeof text, nullptr, 0,
                          NI_NUMERICHOST);
    ::freeaddrinfo(found);
  }
  if (error == 0) return setting_value(text);
  return cluster_setting_error(
      "cluster_bind", bind.text(),
      "cannot find the address of " + bind.host + ": " + ::gai_strerror(error));
}

void warn_of_likely_mistakes(const ClusterSettings& read, const ClusterAddresses& addresses) {
  const auto is_local = [](const EtcdUrl& url) { return is_loopback_host(url.address.host); };
  if (std::ranges::all_of(addresses.etcd, is_local)) return;
  if (is_loopback_host(addresses.advertise.host)) {
    log_for("cluster")->warn(
        "this node advertises {}, which nodes on other machines cannot reach; set bind, "
        "cluster_bind or cluster_advertise",
        read.advertise);
  } else if (is_loopback_host(read.bind_host)) {  // Debian gives a machine's own name 127.0.1.1.
    log_for("cluster")->warn(
        "this node advertises {}, but its cluster port listens on {}, which nodes on other "
        "machines cannot reach; set bind or cluster_bind",
        read.advertise, read.bind_host);
  }
}

}  // namespace

std::string cluster_settings_fault(const Settings& settings) {
  return wrong_cluster_setting(settings).value_or(SettingError{}).line;
}

Result<ClusterSecrets, SettingError> read_cluster_secrets(const Settings& s) {
  auto secrets = read_secret_file(s.cluster_secret_file, SecretLines::one_or_two);
  if (!secrets)
    return cluster_setting_error("cluster_secret_file", s.cluster_secret_file,
                                 secrets.error().cause);
  ClusterSecrets read{std::move(*secrets), ""};
  if (!s.etcd_password_file.empty()) {
    const auto password = read_secret_file(s.etcd_password_file, SecretLines::one);
    if (!password)
      return cluster_setting_error("etcd_password_file", s.etcd_password_file,
                                   password.error().cause);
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
    return cluster_setting_error(
        "cluster_node", "",
        "the host name '" + read.node + "' cannot be the default: a name " + kClusterNameRule);
  }
  const auto bind_host = resolve_bind_host(addresses->bind);
  if (!bind_host) return bind_host.error();
  read.bind_host = *bind_host;
  read.bind_port = addresses->bind.port;
  if (is_wildcard_host(addresses->advertise.host)) addresses->advertise.host = own_host_name();
  read.advertise = addresses->advertise.text();
  for (const EtcdUrl& url : addresses->etcd)
    read.etcd_endpoints.push_back(url.scheme + "://" + url.address.text());
  auto secrets = read_cluster_secrets(settings);
  if (!secrets) return secrets.error();
  read.secrets = std::move(*secrets);
  warn_of_likely_mistakes(read, *addresses);
  return read;
}

}  // namespace tarry
