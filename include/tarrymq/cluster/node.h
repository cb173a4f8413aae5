#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "tarrymq/cluster/coordinator.h"
#include "tarrymq/cluster/executor.h"
#include "tarrymq/cluster/link.h"
#include "tarrymq/runtime/clock.h"
#include "tarrymq/runtime/cluster_control.h"
#include "tarrymq/storage/file_system.h"
#include "tarrymq/storage/replication.h"

namespace tarry::cluster {

/// The storage formats that this program can read and write as a member of a cluster.
inline constexpr uint32_t kClusterFormatMin = 15, kClusterFormatMax = 18;

/// Says that a machine has run without a break since its node had all confirmed data.
struct UnbrokenRun {
  int64_t system_ahead_ms = 0;  // the time of day minus the steady time, when that was last certain
  int64_t awake_ms = 0;         // the steady time up to which it has run
};

/// What a process that has given up the lead tells the process that replaces it.
struct RestartNote {
  int64_t hold_back_ms = 0;  // The new process lets the other nodes campaign first for this long.
  uint32_t setbacks = 0;     // how often in a row the node has led in vain
  std::string start_error;   // why the broker did not start, or ""
  std::string disk_fault = {};  // what was wrong with its disk while it led, or ""
  std::optional<UnbrokenRun> run = {};

  bool follows_hand_over() const { return hold_back_ms > 0 && setbacks == 0; }
};

struct NodeOptions {
  std::string cluster, node;
  std::string address;  // "host:port" at which the other nodes reach this one
  std::string version, data_dir;
  uint32_t format_min = kClusterFormatMin, format_max = kClusterFormatMax;
  uint32_t min_in_sync = 0;  // 0 means half of the members, rounded up.
  int64_t lease_seconds = 5, follower_timeout_ms = 3000;
  bool preferred = false;  // A leader that is not preferred hands over to this node.
  /// False if the node acknowledges data that a power cut can still take (durability "os").
  bool syncs = true;
  bool knows_time = true;  // The data directory has the broker time of the last run.
  std::string boot_id;  // changes when the machine restarts
  RestartNote restart;
};

/// The process around a node. Unless a comment says otherwise, the node calls it on the rules'
/// executor, and the calls must not block.
class NodeHost {
 public:
  struct Started {
    ChangeSource* source = nullptr;  // It must live until Node::stop() is done.
    int64_t time_ahead_ns = 0;       // broker time minus steady time
  };
  virtual ~NodeHost() = default;

  /// Reports whether the data directory has the data of any broker. Node::open() calls it.
  virtual Result<bool> holds_data() = 0;
  /// These two run on the disk's executor and may block.
  virtual Result<std::unique_ptr<Replica>, ReplicaFailure> open_replica() = 0;
  virtual Result<std::string, ReplicaFailure> set_data_aside() = 0;

  /// Starts the broker on the data directory. It is called at most once. `done` may run on any
  /// thread. With `after_recovery`, no broker has served this data since `cluster recover`.
  virtual void start_broker(bool after_recovery,
                            std::function<void(Result<Started, std::string>)> done) = 0;
  /// Reports whether closing the replica or starting the broker has done any work since the last
  /// call. An elected node asks twice a second.
  virtual bool start_has_advanced() = 0;
  /// Reports the leader's broker time as a difference from the local steady time.
  virtual void set_broker_time(int64_t ahead_ns) = 0;
  /// Names the cluster port of the leader to which clients are passed, or "" if there is none.
  virtual void route_clients(const std::string& address) = 0;
  /// Closes the clients that a node has passed on to this one, because that node is lost.
  virtual void close_clients_of(const std::string& node) = 0;
  /// Tells publishers that too few nodes are in sync, or that this is over.
  virtual void block_publishers(bool blocked) = 0;
  /// Names an operator's work that a hand-over would end, as in "a backup is running", or is "".
  virtual std::string work_in_progress() const = 0;
  /// Asks the host to close its clients, call Node::stop() and start the program anew. With
  /// `flush`, the node still leads, and the broker should first write what it has in memory.
  virtual void restart(const RestartNote& note, bool flush) = 0;
  /// Asks the host to call Node::stop() and to exit with this line.
  virtual void fail(const std::string& line) = 0;
  /// Any thread may call this one.
  virtual bool is_secret(std::string_view text) const = 0;
};

/// Everything outside a node. Stop the executors, and destroy the coordinator and the network,
/// before the node.
struct NodePorts {
  Coordinator& coordinator;
  Network& network;
  NodeHost& host;
  FileSystem& files;
  const Clock& clock;  // Only SelfWitness depends on its time of day.
  Executor& rules;     // makes all decisions, and never waits for the disk
  Executor& disk;
  std::function<uint64_t()> random;
};

/// One member of a cluster (src/cluster/README.md). It follows the leader until it is elected, and
/// then leads until its process ends. Any thread may call it.
class Node : public ClusterControl {
 public:
  /// Locks the data directory and reads or creates its member file. It blocks. The error is a line
  /// for the operator.
  static Result<std::unique_ptr<Node>, std::string> open(NodeOptions options, NodePorts ports);

  virtual void start() = 0;
  /// Reports that the broker has started, but cannot take clients. The node passes the lead on.
  virtual void report_closed_ports(std::string line) = 0;
  /// Leaves the cluster in an orderly way. When `done` runs, the replica is closed and the change
  /// source is no longer used. Call it at most once.
  virtual void stop(std::function<void()> done) = 0;
  /// Records that all data is on the disk. Call it last, after the store was closed and the
  /// executors have stopped. It blocks.
  virtual void record_clean_stop() = 0;
};

}  // namespace tarry::cluster
