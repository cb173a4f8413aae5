#include "tarrymq/settings/cluster_settings.h"

namespace tarry {

std::vector<SettingRow> cluster_setting_rows() {
  return {
      {.name = "etcd_endpoints",
       .unit = "",
       .text =
           "URLs of the etcd members that coordinate the cluster, separated by commas (for "
           "example http://10.0.0.1:2379,http://10.0.0.2:2379). Empty means that the broker runs "
           "as a single node.",
       .field = &Settings::etcd_endpoints,
       .default_text = "",
       .may_be_empty = true,
       .is_list = true},
      {.name = "etcd_user",
       .unit = "",
       .text = "User that logs in to etcd. Empty means that etcd needs no login.",
       .field = &Settings::etcd_user,
       .default_text = "",
       .needs_restart = false,
       .may_be_empty = true},
      {.name = "etcd_password_file",
       .unit = "",
       .text = "File that holds the password of etcd_user.",
       .field = &Settings::etcd_password_file,
       .default_text = "",
       .needs_restart = false,
       .may_be_empty = true},
      {.name = "etcd_ca_file",
       .unit = "",
       .text = "PEM file with the CA certificates that are trusted for the https URLs in "
               "etcd_endpoints. Empty means the system's CA certificates.",
       .field = &Settings::etcd_ca_file,
       .default_text = "",
       .needs_restart = false,
       .may_be_empty = true},
      {.name = "etcd_cert_file",
       .unit = "",
       .text = "PEM file with the client certificate that the node shows to etcd, followed by its "
               "intermediate certificates. Empty means that it shows none.",
       .field = &Settings::etcd_cert_file,
       .default_text = "",
       .needs_restart = false,
       .may_be_empty = true},
      {.name = "etcd_key_file",
       .unit = "",
       .text =
           "PEM file with the private key of etcd_cert_file. The key must not have a passphrase.",
       .field = &Settings::etcd_key_file,
       .default_text = "",
       .needs_restart = false,
       .may_be_empty = true},
      {.name = "cluster_name",
       .unit = "",
       .text = "Name of the cluster, which must be the same on all its nodes. Clusters with "
               "different names can share one etcd.",
       .field = &Settings::cluster_name,
       .default_text = "tarrymq"},
      {.name = "cluster_node",
       .unit = "",
       .text = "Name of this node, which must be unique in the cluster and stay the same across "
               "restarts. Empty means the host name.",
       .field = &Settings::cluster_node,
       .default_text = "",
       .may_be_empty = true},
      {.name = "cluster_bind",
       .unit = "",
       .text = "HOST:PORT on which this node listens for the other nodes, or several with the same "
               "port, separated by commas. Empty means port 25672 at the addresses in bind.",
       .field = &Settings::cluster_bind,
       .default_text = "",
       .may_be_empty = true,
       .is_list = true},
      {.name = "cluster_advertise",
       .unit = "",
       .text =
           "HOST:PORT at which the other nodes reach this node. Empty means the first address of "
           "cluster_bind that is not a loopback address, with the host name in place of 0.0.0.0 "
           "or ::.",
       .field = &Settings::cluster_advertise,
       .default_text = "",
       .may_be_empty = true},
      {.name = "cluster_secret_file",
       .unit = "",
       .text =
           "File that holds the secret with which the nodes authenticate each other, as one line "
           "of text. A cluster requires it, and it must be the same on all nodes. While the "
           "secret is being changed, a second line holds another one that is accepted too.",
       .field = &Settings::cluster_secret_file,
       .default_text = "",
       .needs_restart = false,
       .may_be_empty = true},
      {.name = "cluster_tls",
       .unit = "",
       .text = "Whether the connections between the nodes use TLS, with tls_cert, tls_key and "
               "tls_ca. It must be "
               "the same on all nodes.",
       .field = &Settings::cluster_tls,
       .default_text = "false"},
      {.name = "cluster_preferred_leader",
       .unit = "",
       .text = "Whether this node should lead. A leader without this setting hands over to it once "
               "it has been in sync for a while, which disconnects all clients.",
       .field = &Settings::cluster_preferred_leader,
       .default_text = "false"},
      {.name = "cluster_min_in_sync",
       .unit = "nodes",
       .text = "Minimum number of nodes, including the leader, that must have a message on disk "
               "before it is confirmed. With fewer nodes in sync, publishers wait. 0 means "
               "half of the members, rounded up.",
       .field = &Settings::cluster_min_in_sync,
       .default_text = "0",
       .max = 5},
      {.name = "cluster_lease_seconds",
       .unit = "s",
       .text =
           "Duration of the leader's lease in etcd. If the leader's machine fails, another node "
           "takes over after about this time.",
       .field = &Settings::cluster_lease_seconds,
       .default_text = "5",
       .min = 2,
       .max = 300},
      {.name = "cluster_follower_timeout_ms",
       .unit = "ms",
       .text =
           "How long confirms wait for a silent or lagging follower before the leader removes it "
           "from the in-sync set.",
       .field = &Settings::cluster_follower_timeout_ms,
       .default_text = "3000",
       .min = 500,
       .max = 600'000},
      {.name = "cluster_copy_rate",
       .unit = "bytes/s",
       .text = "Maximum rate at which the leader copies stored data to a follower that is catching "
               "up. 0 means no limit.",
       .field = &Settings::cluster_copy_rate,
       .default_text = "0",
       .max = uint64_t{1} << 40},
  };
}

}  // namespace tarry
