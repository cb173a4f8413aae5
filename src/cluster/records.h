#pragma once

#include <algorithm>
#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>

#include "tarrymq/runtime/cluster_control.h"
#include "tarrymq/storage/replication.h"

// Everything that the rules write as JSON: the keys in the coordinator, the member file and the
// messages between nodes. Readers ignore fields that they do not know.

namespace tarry::cluster {

inline constexpr char kStateKey[] = "state", kLeaderKey[] = "leader", kNodeKeyPrefix[] = "nodes/";

/// Identifies one version of the key `state`.
struct StateVersion {
  uint64_t epoch = 0;
  uint64_t serial = 0;   // counts the changes of the set, over all epochs
  std::string instance;  // the process that won the epoch

  bool operator==(const StateVersion&) const = default;
  /// Reports whether this version is `other` or can have come after it.
  bool covers(const StateVersion& other) const {
    if (serial < other.serial) return false;
    return epoch > other.epoch || (epoch == other.epoch && instance == other.instance);
  }
};

/// Gives the token of each node in sync.
using InSyncTokens = std::map<std::string, std::string>;

/// The last time that an operator made a node lead although no node in sync could be elected.
struct LastRecovery {
  uint64_t epoch = 0;  // that the recovery began; 0 if there was none
  /// The nodes whose data the operator has given up knowingly, as member_id() names them.
  std::set<std::string> weighed;

  bool operator==(const LastRecovery&) const = default;
};

/// The key `state`.
struct ClusterState {
  std::string cluster_id;
  StateVersion version;
  /// The last version of each recent epoch, as "SERIAL/INSTANCE". Only the epochs that lead up to
  /// the present one without a gap count.
  std::map<std::string, std::string> past_epochs;
  std::string leader, address;  // of the epoch's winner; "" after a recovery
  InSyncTokens in_sync;
  std::set<std::string> members;               // all that have been in sync and are not forgotten
  uint32_t format = 0;
  bool recovering = false;  // One node is enough until the configured minimum is reached again.
  LastRecovery recovery;
  /// How often the lead was moved to a preferred node since one has last kept it for long.
  uint32_t preferred_moves = 0;
  /// The broker time since which all members have known a higher format, or 0.
  uint64_t upgradable_since_ms = 0;
  std::string original;     // the text that was read, whose unknown fields are written back

  bool operator==(const ClusterState&) const = default;
  bool has_in_sync(const std::string& node, const std::string& token) const {
    const auto found = in_sync.find(node);
    return found != in_sync.end() && found->second == token;
  }
  /// Reports whether this state can have come from `seen`. If the coordinator was restored from a
  /// backup, higher numbers alone do not show that.
  bool descends_from(const StateVersion& seen) const;
  /// Raises the epoch for the process `instance`.
  void begin_epoch(const std::string& instance);
  /// Returns how many nodes have to be in sync, given the setting cluster_min_in_sync. The default
  /// is the smallest number with which every majority of the members has a node in sync.
  uint32_t min_in_sync(uint32_t setting) const {
    if (recovering) return 1;
    return setting != 0 ? setting : std::max(1U, static_cast<uint32_t>(members.size() + 1) / 2);
  }
};

/// The key `leader`, which lives as long as the leader's lease.
struct LeaderRecord {
  std::string node, instance, address;
  uint64_t epoch = 0;
};

/// The key `nodes/NAME`, which lives as long as the node's lease.
struct NodeRecord {
  std::string instance, token, address, version, cluster_id;
  uint32_t format_min = 0, format_max = 0;
  NodeRole role = NodeRole::waiting;
  StateVersion seen;  // These three are as in the member file.
  InSyncTokens seen_in_sync;
  uint32_t seen_format = 0;
  uint64_t data_epoch = 0, data_time_ms = 0;
  bool preferred = false;
  bool standalone_data = false;  // It brings the data of a broker that ran alone.
  bool disk_alarm = false;       // as in Replica::Status
  /// A node that waits says how far its data goes, unless it is still `opening` it. Damaged data
  /// has no stamp.
  Stamp stamp;
  bool opening = false;
  bool lacks_witness = false;  // It is in sync, but may not lead without another node's word.
  std::string trouble;
  std::set<std::string> unreached;  // the nodes that it has tried to reach, and could not

  bool operator==(const NodeRecord&) const = default;
};

/// The content of the member file.
struct MemberRecord {
  /// These three describe the newest state that this node has read.
  StateVersion seen;
  InSyncTokens seen_in_sync;
  uint32_t seen_format = 0;
  std::string cluster, node, token;
  std::string cluster_id;  // "" until the node has joined
  /// The boot in which the node acknowledged data without syncing it, or "" after a clean stop.
  std::string unsynced_boot_id;
  uint64_t data_epoch = 0, data_time_ms = 0;
  /// The data may have confirmed messages that a recovery has given up, so no leader may replace
  /// it.
  bool missed_recovery = false;
};

/// The versions of the messages below that this program speaks.
inline constexpr uint32_t kLinkProtocolMin = 2, kLinkProtocolMax = 2;

struct ControlMessage {
  enum class Type : uint8_t {
    unknown,   // It comes from a newer program and is ignored.
    hello,     // A node asks to follow the leader of `epoch`, and names its own `address`.
    probe,     // A node asks which process listens here. The answer is `refuse`.
    refuse,    // `text` says why, and it has `system_ms`. The link is closed after it.
    welcome,   // Frames of changes follow.
    ping,      // It has `stamp_ms` and the broker time. `text` says why `address` does not work.
    pong,      // The follower repeats the last `stamp_ms`, and adds `system_ms` and `lacks_etcd`.
    leaving,   // The follower is about to stop.
    released,  // The leader answers that it may.
    goodbye,   // The leader gives up the lead. `text` names its successor or is "".
  };
  Type type = Type::unknown;
  std::string node = {}, token = {}, instance = {}, cluster_id = {}, version = {}, text = {};
  std::string address = {};
  uint64_t epoch = 0, data_epoch = 0;
  uint32_t protocol_min = 0, protocol_max = 0, format_min = 0, format_max = 0;
  int64_t stamp_ms = 0, time_ns = 0;
  int64_t system_ms = 0;  // the sender's time of day
  bool lacks_etcd = false;
  /// In `hello` it is the follower's. A leader that had restarted before its election gives in
  /// `welcome` the lowest stamp that it lacked then.
  Stamp stamp = {};
};

std::string encode(const ClusterState& state);
std::string encode(const LeaderRecord& record);
std::string encode(const NodeRecord& record);
std::string encode(const MemberRecord& record);
std::string encode(const ControlMessage& message);

/// These return nothing if the text is not a JSON object or a known field has the wrong type.
std::optional<ClusterState> decode_state(std::string_view text);
std::optional<LeaderRecord> decode_leader(std::string_view text);
std::optional<NodeRecord> decode_node(std::string_view text);
std::optional<MemberRecord> decode_member(std::string_view text);
std::optional<ControlMessage> decode_message(std::string_view text);

/// Names a node together with its token, as ChangeSource wants it.
inline std::string member_id(const std::string& node, const std::string& token) {
  return node + "/" + token;
}

}  // namespace tarry::cluster
