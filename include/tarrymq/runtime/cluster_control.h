#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/runtime/result.h"

// What operators see of a cluster and can ask of it. The cluster module implements this port, and
// the HTTP API uses it.

namespace tarry {

/// Clocks that are this far apart need action.
inline constexpr int64_t kClocksApartMs = 5000;

enum class NodeRole : uint8_t {
  waiting,  // It knows no leader that it can reach.
  follower,
  leader,
};

struct ClusterMember {
  std::string name;
  bool running = false;  // It holds its lease, or the leader hears from it.
  NodeRole role = NodeRole::waiting;
  bool in_sync = false;
  bool preferred = false;                   // It runs with cluster_preferred_leader.
  std::string address;                      // "host:port" of its cluster port
  std::string version, commit;              // of its program
  uint32_t format_min = 0, format_max = 0;  // the formats that it can read and write
  /// The epoch of the last leader whose data it held completely, and the broker time of that.
  uint64_t data_epoch = 0, data_time_ms = 0;
  std::string trouble;      // why it cannot keep up or could not lead, or ""
  bool disk_alarm = false;  // A follower's disk is nearly full or fails, and `trouble` says so.
  // Only the leader knows the rest.
  bool connected = false;
  uint64_t lag_bytes = 0;
  int64_t lag_ms = 0;
  uint64_t copied_bytes = 0, bytes_to_copy = 0;
  std::string wipe = "unknown";  // whether its files still hold erased messages (storage/wipe.h)
  /// For how long it has been out of sync or without a link, and its copy has not advanced.
  uint64_t stalled_ms = 0;
  /// By how much its time of day is at least ahead of the leader's, or behind it if negative. It is
  /// empty until the member has told its time.
  std::optional<int64_t> clock_ahead_ms;
};

/// A member of etcd, or a URL of etcd_endpoints that leads to none.
struct EtcdMember {
  std::string id, name;  // as etcdctl shows them; "" if they are not known
  std::string url, version;
  bool voting = false, leader = false;
  std::optional<bool> up;  // It is empty if the node has no URL at which to ask.
  uint64_t size_bytes = 0;
  std::string trouble;  // why it is not up
};

struct EtcdHealth {
  std::vector<EtcdMember> members;
  std::vector<std::string> urls;    // at which the members serve clients and each other
  std::vector<std::string> alarms;  // such as "NOSPACE"
  uint64_t size_bytes = 0;          // of the largest database
  std::string problem;              // says in sentences what an operator has to repair, or is ""
  bool critical = false;            // With this problem, the next fault can stop the cluster.
};

struct ClusterStatus {
  std::string cluster, node;
  std::string cluster_id;             // tells clusters of the same name apart
  NodeRole role = NodeRole::waiting;  // of this node
  uint64_t epoch = 0;
  std::string leader;  // "" if there is none
  uint32_t min_in_sync = 1;
  uint32_t format = 0;      // that the leader may write
  bool confirming = false;  // This node leads, its commits advance, and enough nodes are in sync.
  std::string waiting_for;  // says in a sentence why there is no leader or no confirm, or is ""
  std::string preference;   // says in a sentence why a preferred node does not lead, or is ""
  bool coordinator_reachable = false;
  std::string coordinator_error;
  EtcdHealth etcd;
  std::optional<int64_t> lease_age_ms;  // since the last renewal of this node's lease
  uint64_t leader_changes = 0;          // that this process has seen
  std::vector<ClusterMember> members;   // by name, this node included
  // Only the leader knows the rest.
  uint64_t time_ms = 0;  // the broker time of this status
  /// For how long all members have known a higher format than the one in use, if they do.
  std::optional<uint64_t> upgradable_ms;
};

/// Returns a sentence that says why this node cannot confirm messages, or "" if it can.
inline std::string why_not_confirming(const ClusterStatus& status) {
  if (status.confirming) return "";
  if (!status.waiting_for.empty()) return status.waiting_for;
  if (status.role == NodeRole::leader) return "Too few nodes are in sync to confirm messages.";
  return status.leader.empty() ? "The cluster has no leader."
                               : "Node " + status.node + " cannot pass clients on to the leader " +
                                     status.leader + ".";
}

/// Any thread may call it, and no call blocks.
class ClusterControl {
 public:
  struct Refusal {
    enum class Kind : uint8_t { not_found, conflict, unavailable };
    Kind kind = Kind::conflict;
    std::string text;
  };
  /// Runs once on any thread, within about 30 s, with a sentence that says what was done.
  using Done = std::function<void(Result<std::string, Refusal>)>;

  virtual ~ClusterControl() = default;
  virtual ClusterStatus status() const = 0;
  /// Compares a text with the cluster's secret in constant time.
  virtual bool is_secret(std::string_view text) const = 0;

  /// Gives the lead to a node that is in sync, or to any such node if `node` is "". `done` runs
  /// just before the leader closes its clients, so that the answer can still be sent.
  virtual void hand_over(std::string node, Done done) = 0;
  /// Removes a node that is not running from the cluster.
  virtual void forget(std::string node, Done done) = 0;
  /// Raises the format to the highest one that all members know.
  virtual void finish_upgrade(Done done) = 0;
  /// Makes the running node with the newest data the only one in sync, for a cluster that cannot
  /// recover by itself. Without `accept_loss` it changes nothing, and its refusal says what it
  /// would do and what may be lost.
  virtual void recover(bool accept_loss, Done done) = 0;
};

}  // namespace tarry
