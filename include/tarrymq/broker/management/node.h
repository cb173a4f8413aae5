#pragma once

#include "tarrymq/broker/management.h"
#include "tarrymq/runtime/clock.h"
#include "tarrymq/runtime/time_of_day.h"
#include "tarrymq/session/connection_list.h"

namespace tarry {

struct ListenerInfo {
  std::string protocol;  // amqp, http, amqp/ssl ...
  std::vector<std::string> addresses;
  uint16_t port = 0;
  std::optional<int64_t>
      certificate_until_s{};  // with TLS: when the first of its certificates expires; since 1970
};
/// What main knows of the process and the broker does not.
struct NodeFacts {
  std::string data_dir, config_file, log_file;
  uint64_t memory_limit_bytes = 0, disk_free_min_bytes = 0;
  uint64_t connections_max = 0;  // the effective limit of AMQP connections
  /// The limit of open files, and not a setting or the memory, determines connections_max.
  bool descriptors_limit_connections = false;
};
struct OverviewInfo {
  std::string version, node, cluster_name;
  uint64_t uptime_ms = 0;
  uint64_t connections = 0, channels = 0, exchanges = 0, queues = 0, consumers = 0;
  QueueNumbers totals;                // summed over all queues, without their companions
  uint64_t in_delayed_exchanges = 0;  // messages, which `totals` has among the planned ones
  uint64_t connections_opened = 0, connections_closed = 0, queues_created = 0, queues_deleted = 0;
  uint64_t connection_moves = 0;  // from one shard to another
  uint64_t queues_declared = 0;  // includes declarations of queues that existed
  uint64_t received = 0,
           received_confirmed = 0;     // messages published over AMQP, and of these confirmed
  uint64_t received_with_confirm = 0;  // published on channels in confirm mode
  MessageSizes received_sizes;
  uint64_t channels_opened = 0, channels_closed = 0, unroutable_returned = 0,
           unroutable_dropped = 0;
  uint64_t bytes_in = 0, bytes_out = 0;  // of all connections, those that are gone too
  uint64_t receives = 0, sends = 0;      // reads and writes of their sockets
  uint64_t now_ms = 0;                   // broker time: what due times are to be compared with
  bool disk_alarm = false, memory_alarm = false;
  std::string disk_alarm_reason;
  std::string read_alarm;     // the file that cannot be read and the cause; "" if there is none
  std::string wipe, wipe_reason;  // as in WipeStatus
  std::string login_warning;  // It is "" unless a well-known password works from other machines.
  std::vector<ListenerInfo> listeners;
  NodeFacts facts;
};

class NodeOperations {
 public:
  virtual ~NodeOperations() = default;
  virtual WallTime now() = 0;  // broker time
  /// Every instant of broker time that a client reads or sends must be converted with this.
  virtual TimeOfDay time_of_day() = 0;
  /// The counters of connections and channels are zero if the scope is narrowed.
  virtual OverviewInfo overview(const Scope& scope) = 0;
  /// It visits no queue, so it leaves `totals` and `consumers` at zero.
  virtual OverviewInfo overview_without_totals() = 0;
  /// Takes constant time. It has the node's names, times, alarms, listeners and facts, and the
  /// number of connections. It leaves the other figures at zero.
  virtual OverviewInfo status() = 0;
  virtual void set_listeners(std::vector<ListenerInfo> listeners) = 0;  // by main, for overview()
  virtual void set_facts(NodeFacts facts) = 0;                          // by main, the same
};

}  // namespace tarry
