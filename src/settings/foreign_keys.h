#pragma once

#include <string_view>

// What the keys of rabbitmq.conf and lavinmq.ini mean here. Those of LavinMQ begin with their
// section. Listeners, logins and the rest of TLS take more than a row; see convert_config.cc.
namespace tarry {

struct ForeignKey {
  std::string_view key, meaning;
};

/// The meaning is our setting. If several keys have the same one, the first wins.
inline constexpr ForeignKey kRenamedKeys[] = {
    {"default_user", "default_user"},
    {"default_pass", "default_password"},
    {"default_vhost", "default_vhost"},
    {"load_definitions", "load_definitions"},
    {"definitions.local.path", "load_definitions"},
    {"management.load_definitions", "load_definitions"},
    {"heartbeat", "heartbeat_s"},
    {"frame_max", "frame_max"},
    {"channel_max", "channel_max"},
    {"max_channels_per_connection", "channel_max"},
    {"max_message_size", "max_message_bytes"},
    {"handshake_timeout", "handshake_timeout_ms"},
    {"connection_max", "connections_max"},
    {"max_connections", "connections_max"},
    {"vm_memory_high_watermark.absolute", "memory_limit_bytes"},
    {"disk_free_limit.absolute", "disk_free_min_bytes"},
    {"management.tcp.port", "http_port"},
    {"management.listener.port", "http_port"},
    {"management.ssl.port", "https_port"},
    {"prometheus.tcp.port", "metrics_port"},
    {"ssl_options.certfile", "tls_cert"},
    {"ssl_options.keyfile", "tls_key"},
    {"ssl_options.cacertfile", "tls_ca"},
    {"management.ssl.certfile", "tls_cert"},
    {"management.ssl.keyfile", "tls_key"},
    {"management.ssl.cacertfile", "tls_ca"},
    {"management.listener.ssl_opts.certfile", "tls_cert"},
    {"management.listener.ssl_opts.keyfile", "tls_key"},
    {"management.listener.ssl_opts.cacertfile", "tls_ca"},
    {"log.console.level", "log_level"},
    {"log.file.level", "log_level"},
    {"log.default.level", "log_level"},
    {"log.console.formatter", "log_format"},
    {"log.file.formatter", "log_format"},
    {"main.default_user", "default_user"},
    {"main.default_user_only_loopback", "default_user_loopback_only"},
    {"main.guest_only_loopback", "default_user_loopback_only"},
    {"main.load_definitions", "load_definitions"},
    {"main.log_level", "log_level"},
    {"main.log_file", "log_file"},
    {"main.sync", "durability"},
    {"main.free_disk_min", "disk_free_min_bytes"},
    {"main.metrics_http_port", "metrics_port"},
    {"main.tls_cert", "tls_cert"},
    {"main.tls_key", "tls_key"},
    {"main.tls_ciphers", "tls_ciphers"},
    {"main.tls_min_version", "tls_min_version"},
    {"amqp.tls_cert", "tls_cert"},
    {"amqp.tls_key", "tls_key"},
    {"mgmt.tls_cert", "tls_cert"},
    {"mgmt.tls_key", "tls_key"},
    {"amqp.port", "amqp_port"},
    {"amqp.tls_port", "amqps_port"},
    {"amqp.heartbeat", "heartbeat_s"},
    {"amqp.frame_max", "frame_max"},
    {"amqp.channel_max", "channel_max"},
    {"amqp.max_message_size", "max_message_bytes"},
    {"amqp.proxy_protocol_trusted_sources", "proxy_protocol_trusted_sources"},
    {"mgmt.port", "http_port"},
    {"mgmt.tls_port", "https_port"},
};

/// These keys need no setting if they have this value.
inline constexpr ForeignKey kKeysAsOurDefaults[] = {
    {"definitions.import_backend", "local_filesystem"},
    {"default_user_tags.administrator", "true"},
    {"default_permissions.configure", ".*"},
    {"default_permissions.read", ".*"},
    {"default_permissions.write", ".*"},
    {"vm_memory_high_watermark.relative", "0.6"},
    {"default_queue_type", "classic"},
    {"management.listener.ssl", "false"},
    {"proxy_protocol", "false"},
    {"log.file", "false"},
    {"log.console", "true"},
    {"amqp.tcp_proxy_protocol", "false"},
    {"clustering.enabled", "false"},
};

/// What to do about a key without an equal that begins like this.
inline constexpr ForeignKey kAdviceForKeys[] = {
    {"vm_memory_high_watermark.", "set memory_limit_bytes; the default is 60% of the memory"},
    {"disk_free_limit.", "set disk_free_min_bytes"},
    {"consumer_timeout", "set consumer-timeout in a policy"},
    {"main.consumer_timeout", "set consumer-timeout in a policy"},
    {"default_queue_type", "it is a property of each vhost"},
    {"default_permissions.", "the default user gets all permissions; use load_definitions"},
    {"default_user_tags.", "the default user is an administrator; use load_definitions"},
    {"default_users.", "put the users into the file of load_definitions"},
    {"proxy_protocol", "list the proxies in proxy_protocol_trusted_sources"},
    {"amqp.tcp_proxy_protocol", "proxy_protocol_trusted_sources alone turns it on"},
    {"cluster_formation.", "a cluster runs on etcd; see etcd_endpoints"},
    {"clustering.", "a cluster has settings of its own; see etcd_endpoints"},
    {"auth_backends", "only the users that the broker stores can log in"},
    {"main.auth_backends", "only the users that the broker stores can log in"},
    {"main.data_dir", "LavinMQ's data cannot be opened; set data_dir to another directory"},
    {"main.default_password", "it is a hash; set default_password to the password itself"},
    {"management.ssl.verify", "HTTPS is more open here, because it asks for no client certificate"},
    {"management.listener.ssl_opts.verify",
     "HTTPS is more open here, because it asks for no client certificate"},
    {"sni:", "tls_sni_dir holds the certificates, and tls_verify applies to all names alike"},
    {"ssl_options.password", "tls_key must not have a passphrase"},
};

}  // namespace tarry
