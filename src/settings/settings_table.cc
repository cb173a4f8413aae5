#include "settings/oauth_settings.h"
#include "tarrymq/settings/cluster_settings.h"

namespace tarry {
namespace {

constexpr uint64_t kKiB = 1024, kMiB = 1024 * kKiB, kGiB = 1024 * kMiB, kTiB = 1024 * kGiB;
constexpr uint64_t kHourMs = 3'600'000;
using S = Settings;

// In the order of `--help` and of config/tarrymq.toml. Those of cluster_table.cc and
// oauth_settings.cc follow.
const SettingRow kRows[] = {
    {.name = "data_dir",
     .unit = "",
     .text = "Directory that holds messages and definitions. It is created if it is missing. Only "
             "one broker can use it at a time.",
     .field = &S::data_dir,
     .default_text = "./data"},
    {.name = "bind",
     .unit = "",
     .text = "Addresses and host names on which all listeners accept connections, separated by "
             "commas. localhost means 127.0.0.1 and ::1, 0.0.0.0 means every IPv4 address of the "
             "machine, and :: alone means every IPv4 and IPv6 address.",
     .field = &S::bind,
     .default_text = "localhost",
     .is_list = true},
    {.name = "amqp_port",
     .unit = "port",
     .text = "Port for AMQP without TLS. 0 disables the listener.",
     .field = &S::amqp_port,
     .default_text = "5672",
     .max = 65535},
    {.name = "amqps_port",
     .unit = "port",
     .text = "Port for AMQP over TLS. 0 disables the listener.",
     .field = &S::amqps_port,
     .default_text = "0",
     .max = 65535},
    {.name = "http_port",
     .unit = "port",
     .text = "Port for the HTTP API and the web pages. 0 disables the listener.",
     .field = &S::http_port,
     .default_text = "15672",
     .max = 65535},
    {.name = "https_port",
     .unit = "port",
     .text = "Port for the HTTP API and the web pages over TLS (RabbitMQ uses 15671). 0 disables "
             "the listener.",
     .field = &S::https_port,
     .default_text = "0",
     .max = 65535},
    {.name = "metrics_port",
     .unit = "port",
     .text = "Port that serves Prometheus metrics at /metrics without a login. http_port also "
             "serves them, but requires a login. 0 disables the listener.",
     .field = &S::metrics_port,
     .default_text = "0",
     .max = 65535},
    {.name = "tls_cert",
     .unit = "",
     .text = "PEM file with the server certificate for amqps_port, https_port and cluster_tls, "
             "followed by its "
             "intermediate certificates.",
     .field = &S::tls_cert,
     .default_text = "",
     .needs_restart = false,
     .may_be_empty = true},
    {.name = "tls_key",
     .unit = "",
     .text = "PEM file with the private key of tls_cert. The key must not have a passphrase.",
     .field = &S::tls_key,
     .default_text = "",
     .needs_restart = false,
     .may_be_empty = true},
    {.name = "tls_sni_dir",
     .unit = "",
     .text =
         "Directory with certificates for additional host names, stored as NAME.crt and NAME.key. "
         "A NAME such as *.example.org matches every name one level below it. A client gets the "
         "certificate for the name that it requests (SNI), or tls_cert if none matches.",
     .field = &S::tls_sni_dir,
     .default_text = "",
     .needs_restart = false,
     .may_be_empty = true},
    {.name = "tls_min_version",
     .unit = "",
     .text = "Oldest TLS version that the broker accepts.",
     .field = &S::tls_min_version,
     .default_text = "1.2",
     .choices = "1.2|1.3",
     .needs_restart = false},
    {.name = "tls_ciphers",
     .unit = "",
     .text = "Ciphers for TLS 1.2, in OpenSSL's cipher list format. Empty means ECDHE with AES-GCM "
             "or ChaCha20.",
     .field = &S::tls_ciphers,
     .default_text = "",
     .needs_restart = false,
     .may_be_empty = true},
    {.name = "tls_ciphersuites",
     .unit = "",
     .text = "Cipher suites for TLS 1.3, separated by colons. Empty means the AES-GCM and ChaCha20 "
             "suites.",
     .field = &S::tls_ciphersuites,
     .default_text = "",
     .needs_restart = false,
     .may_be_empty = true},
    {.name = "tls_verify",
     .unit = "",
     .text =
         "Whether AMQP clients must present a certificate: none does not ask for one, peer "
         "verifies it if the client sends one, and required refuses clients without a valid one.",
     .field = &S::tls_verify,
     .default_text = "none",
     .choices = "none|peer|required",
     .needs_restart = false},
    {.name = "tls_ca",
     .unit = "",
     .text = "PEM file with the CA certificates that are trusted to sign the certificates of "
             "clients and, with cluster_tls, of the other nodes.",
     .field = &S::tls_ca,
     .default_text = "",
     .needs_restart = false,
     .may_be_empty = true},
    {.name = "tls_user_from",
     .unit = "",
     .text = "Field of a client certificate that holds the user name: the common name, or the "
             "first subject alternative name of type dns, email or uri. A client that presents a "
             "certificate is then offered SASL EXTERNAL, which some clients (such as Celery) "
             "prefer to a password. With none, EXTERNAL is not offered.",
     .field = &S::tls_user_from,
     .default_text = "none",
     .choices = "none|common_name|dns|email|uri",
     .needs_restart = false},
    {.name = "https_hsts_s",
     .unit = "s",
     .text = "How long browsers must use only HTTPS after a visit (Strict-Transport-Security). The "
             "header is sent only when http_port is 0. A value of 0 disables it.",
     .field = &S::https_hsts_s,
     .default_text = "31536000",
     .max = 63'072'000},
    {.name = "proxy_protocol_trusted_sources",
     .unit = "",
     .text =
         "Addresses and networks of trusted proxies, separated by commas (for example 10.0.0.0/8, "
         "::1). AMQP connections from them must begin with a PROXY protocol header, version 1 or "
         "2, which gives the client's address. A PROXY header from any other address is refused.",
     .field = &S::proxy_protocol_trusted_sources,
     .default_text = "",
     .may_be_empty = true,
     .is_list = true},
    {.name = "http_proxy_protocol_trusted_sources",
     .unit = "",
     .text = "Like proxy_protocol_trusted_sources, but for http_port and https_port. It does not "
             "apply to metrics_port. Use it for TCP proxies, not for HTTP reverse proxies.",
     .field = &S::http_proxy_protocol_trusted_sources,
     .default_text = "",
     .may_be_empty = true,
     .is_list = true},
    {.name = "log_level",
     .unit = "",
     .text = "Lowest severity that is logged.",
     .field = &S::log_level,
     .default_text = "info",
     .choices = "trace|debug|info|warning|error|off",
     .needs_restart = false},
    {.name = "log_levels",
     .unit = "",
     .text = "Log levels that override log_level for single categories, for example "
             "net=debug,http=warning. The categories are audit, broker, cluster, http, invariant, "
             "links, main, net, oauth, queue, session, storage and tls.",
     .field = &S::log_levels,
     .default_text = "",
     .needs_restart = false,
     .may_be_empty = true},
    {.name = "log_format",
     .unit = "",
     .text = "Format of the log: plain text, or one JSON object per line.",
     .field = &S::log_format,
     .default_text = "text",
     .choices = "text|json",
     .needs_restart = false},
    {.name = "log_file",
     .unit = "",
     .text = "File that the log is appended to. SIGHUP reopens it, for log rotation. Empty means "
             "stderr.",
     .field = &S::log_file,
     .default_text = "",
     .needs_restart = false,
     .may_be_empty = true},
    {.name = "workers",
     .unit = "threads",
     .text = "Number of worker threads (shards) that run queues and connections. 0 means one per "
             "available core, but at most one per 32 MiB of memory_limit_bytes.",
     .field = &S::workers,
     .default_text = "0",
     .max = 256},
    {.name = "durability",
     .unit = "",
     .text = "What a publisher confirm guarantees. With fsync, the message is on disk and survives "
             "a power failure. With os, it has been passed to the kernel and survives a crash of "
             "the broker, but not of the machine.",
     .field = &S::durability,
     .default_text = "fsync",
     .choices = "fsync|os"},
    {.name = "connections_max",
     .unit = "connections",
     .text =
         "Maximum number of AMQP connections. Further connections are closed. 0 means one per 150 "
         "KiB of memory_limit_bytes. Any value is lowered to what the limit of open files allows.",
     .field = &S::connections_max,
     .default_text = "0",
     .max = 10'000'000},
    {.name = "frame_max",
     .unit = "bytes",
     .text = "Maximum frame size that the broker offers to clients.",
     .field = &S::frame_max,
     .default_text = "131072",
     .min = 4096,
     .max = 16 * kMiB},
    {.name = "channel_max",
     .unit = "channels",
     .text = "Maximum number of channels per connection.",
     .field = &S::channel_max,
     .default_text = "2047",
     .min = 1,
     .max = 65535},
    {.name = "heartbeat_s",
     .unit = "s",
     .text = "Heartbeat interval that the broker offers to clients. 0 means no heartbeats unless "
             "the client asks for them.",
     .field = &S::heartbeat_s,
     .default_text = "60",
     .max = 65535},
    {.name = "max_message_bytes",
     .unit = "bytes",
     .text = "Maximum size of a message body.",
     .field = &S::max_message_bytes,
     .default_text = "134217728",
     .min = 1,
     .max = 512 * kMiB},
    {.name = "large_message_bytes",
     .unit = "bytes",
     .text =
         "A message body above this size is written to a file as it arrives instead of staying in "
         "memory. 0 means 1/256 of memory_limit_bytes, but at least 256 KiB and at most 16 MiB.",
     .field = &S::large_message_bytes,
     .default_text = "0",
     .min = 0,
     .max = 512 * kMiB},
    {.name = "handshake_timeout_ms",
     .unit = "ms",
     .text = "How long a new connection may take to complete the handshake, up to connection.open.",
     .field = &S::handshake_timeout_ms,
     .default_text = "10000",
     .min = 100,
     .max = kHourMs},
    {.name = "outbound_high_bytes",
     .unit = "bytes",
     .text = "Deliveries to a connection pause while it has more unsent data than this. The "
             "default is lowered to 1/512 of memory_limit_bytes if that is less.",
     .field = &S::outbound_high_bytes,
     .default_text = "1048576",
     .min = 64 * kKiB,
     .max = kGiB},
    {.name = "tail_memory_bytes",
     .unit = "bytes",
     .text = "Memory for the newest messages of all queues together. Above this amount, messages "
             "are written to disk early. While more than this amount waits for the disk, the "
             "broker stops reading from publishers. The default is lowered to 1/8 of "
             "memory_limit_bytes if that is less.",
     .field = &S::tail_memory_bytes,
     .default_text = "67108864",
     .min = 4 * kMiB,
     .max = kTiB},
    {.name = "memory_limit_bytes",
     .unit = "bytes",
     .text = "Publishers are blocked while the broker uses more memory than this. Buffers and "
             "caches are sized from it. 0 means 60% of the machine's memory, or of the cgroup "
             "limit of the container or service if that is lower.",
     .field = &S::memory_limit_bytes,
     .default_text = "0",
     .max = 1024 * kTiB},
    {.name = "disk_free_min_bytes",
     .unit = "bytes",
     .text = "Publishers are blocked while the disk of the data directory has less free space than "
             "this.",
     .field = &S::disk_free_min_bytes,
     .default_text = "52428800",
     .max = 1024 * kTiB},
    {.name = "trash_max_bytes",
     .unit = "bytes",
     .text = "Size of the trash, which keeps the messages that the broker has given up on and no "
             "queue has taken. 0 turns it off and empties it.",
     .field = &S::trash_max_bytes,
     .default_text = "1073741824",
     .max = 1024 * kTiB},
    {.name = "trash_max_disk_percent",
     .unit = "",
     .text = "Part of the disk of the data directory that the trash may take, if that is less than "
             "trash_max_bytes.",
     .field = &S::trash_max_disk_percent,
     .default_text = "5",
     .min = 1,
     .max = 100},
    {.name = "trash_max_age_ms",
     .unit = "ms",
     .text = "How long the trash keeps a message.",
     .field = &S::trash_max_age_ms,
     .default_text = "604800000",
     .min = 1000,
     .max = kHourMs * 24 * 3650},
    {.name = "trash_keeps_discarded",
     .unit = "",
     .text = "Whether the trash also keeps the jobs that users purge, delete, reject or limit.",
     .field = &S::trash_keeps_discarded,
     .default_text = "true"},
    {.name = "store_every_job",
     .unit = "",
     .text = "Whether a durable queue with retries or job settings stores transient messages too.",
     .field = &S::store_every_job,
     .default_text = "true"},
    {.name = "stuck_after_ms",
     .unit = "ms",
     .text = "How long a worker may spend on one message before it is reported as stuck. A queue "
             "whose work has taken long before gets more time. 0 turns the report off.",
     .field = &S::stuck_after_ms,
     .default_text = "300000",
     .max = kHourMs * 24 * 7},
    {.name = "goodbye_timeout_ms",
     .unit = "ms",
     .text =
         "How long clients have to answer connection.close when the broker stops or ends a drain.",
     .field = &S::goodbye_timeout_ms,
     .default_text = "1000",
     .max = kHourMs},
    {.name = "shutdown_timeout_ms",
     .unit = "ms",
     .text = "How long a stopping broker waits for data in memory to reach the disk, after it has "
             "closed its connections.",
     .field = &S::shutdown_timeout_ms,
     .default_text = "10000",
     .max = kHourMs},
    {.name = "login_failure_delay_ms",
     .unit = "ms",
     .text = "Delay before the broker answers a failed login. It slows down password guessing.",
     .field = &S::login_failure_delay_ms,
     .default_text = "200",
     .max = 60'000},
    {.name = "login_failures_per_minute",
     .unit = "",
     .text = "Maximum number of failed logins per minute from one address, over AMQP and HTTP "
             "together. Above it, logins from that address are refused for a while without "
             "checking the password. Loopback addresses are not counted. 0 means no limit.",
     .field = &S::login_failures_per_minute,
     .default_text = "60",
     .max = 1'000'000},
    {.name = "audit_entries_max",
     .unit = "",
     .text = "Number of entries in the record of who changed what, which also takes at most 1 KiB "
             "for each of them. With 0, changes are only logged, and the stored entries are "
             "removed.",
     .field = &S::audit_entries_max,
     .default_text = "5000",
     .max = 100'000},
    {.name = "incidents_max",
     .unit = "",
     .text = "Number of incidents that the timeline keeps. Each takes about 1 KiB.",
     .field = &S::incidents_max,
     .default_text = "2000",
     .min = 10,
     .max = 20'000},
    {.name = "incident_quiet_ms",
     .unit = "ms",
     .text =
         "Trouble that returns within this time continues its incident. The end of an incident "
         "is published when this time has passed. A link, a follower or etcd gets a fifth of it "
         "to come back before it needs action, and at most a minute.",
     .field = &S::incident_quiet_ms,
     .default_text = "300000",
     .max = 43'200'000},
    {.name = "incident_exchange",
     .unit = "",
     .text = "Exchange to which the beginnings and ends of the incidents of all vhosts are "
             "published as JSON. Empty means that nothing is published.",
     .field = &S::incident_exchange,
     .default_text = "",
     .may_be_empty = true},
    {.name = "incident_vhost",
     .unit = "",
     .text = "Vhost of incident_exchange. Empty means default_vhost.",
     .field = &S::incident_vhost,
     .default_text = "",
     .may_be_empty = true},
    {.name = "load_definitions",
     .unit = "",
     .text = "Definitions file (exported by TarryMQ, RabbitMQ or LavinMQ), or a directory of such "
             "*.json files, to import at every start. Existing queues and exchanges stay as they "
             "are, but users with their passwords, permissions, policies, limits, parameters and "
             "vhost metadata in the files replace the existing ones. Empty means that nothing is "
             "imported.",
     .field = &S::load_definitions,
     .default_text = "",
     .may_be_empty = true},
    {.name = "default_user",
     .unit = "",
     .text = "User that is created when the broker first starts on an empty data directory. "
             "With load_definitions it may be empty, so that only the imported users exist.",
     .field = &S::default_user,
     .default_text = "guest",
     .may_be_empty = true},
    {.name = "default_password",
     .unit = "",
     .text = "Password that default_user is created with. The password guest works from other "
             "machines only while a setting gives it.",
     .field = &S::default_password,
     .default_text = "guest",
     .may_be_empty = true},
    {.name = "default_password_file",
     .unit = "",
     .text = "File whose only line takes the place of default_password.",
     .field = &S::default_password_file,
     .default_text = "",
     .may_be_empty = true},
    {.name = "default_user_loopback_only",
     .unit = "",
     .text = "Whether default_user and guest may log in only from this machine.",
     .field = &S::default_user_loopback_only,
     .default_text = "true"},
    {.name = "default_vhost",
     .unit = "",
     .text = "Virtual host that is created together with default_user.",
     .field = &S::default_vhost,
     .default_text = "/"},
    {.name = "loopback_users",
     .unit = "",
     .text = "Further users who may log in only from this machine, separated by commas. It applies "
             "even if default_user_loopback_only is false.",
     .field = &S::loopback_users,
     .default_text = "",
     .may_be_empty = true,
     .is_list = true},
    {.name = "http_allowed_hosts",
     .unit = "",
     .text = "Host names, besides this machine's own, under which a user who is limited to this "
             "machine may log in over HTTP, separated by commas. A leading * stands for any text, "
             "as in *.test.",
     .field = &S::http_allowed_hosts,
     .default_text = "",
     .may_be_empty = true,
     .is_list = true},
    {.name = "link_allowed_hosts",
     .unit = "",
     .text =
         "Host names, addresses and networks that shovels, federation links and deliveries to a "
         "URL may reach, separated by commas (for example *.example.org,10.0.0.0/8). Empty allows "
         "all, but this machine only for an administrator's links. Link-local and cloud "
         "metadata addresses are never allowed.",
     .field = &S::link_allowed_hosts,
     .default_text = "",
     .may_be_empty = true,
     .is_list = true},
};

}  // namespace

std::span<const SettingRow> setting_rows() {
  static const std::vector<SettingRow> all = [] {
    std::vector<SettingRow> rows(std::begin(kRows), std::end(kRows));
    for (const std::vector<SettingRow>& more : {cluster_setting_rows(), oauth_setting_rows()})
      rows.insert(rows.end(), more.begin(), more.end());
    return rows;
  }();
  return all;
}

}  // namespace tarry
