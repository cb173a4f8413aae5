#pragma once

#include <functional>
#include <optional>
#include <string>

#include "cluster/cluster_view.h"
#include "cluster/context.h"

namespace tarry::cluster {

/// Keeps the node's lease and the newest view of the cluster's keys.
class CoordinatorSession {
 public:
  enum class Answer : uint8_t {
    done,
    not_done,  // Nothing was changed.
    unknown,   // The transaction may still take effect.
  };

  explicit CoordinatorSession(NodeContext& context) : context_(context) {}
  void start();
  void step();
  /// Gives up the lease, which erases this node's keys, and takes no new one.
  void end();
  /// Reports whether end() has been answered, or is not worth waiting for.
  bool ended() const;

  const ClusterView& view() const { return view_; }
  bool reachable() const;
  /// Says why the coordinator is not reachable or refuses writes, or is "".
  std::string error() const;
  const EtcdHealth& health() const { return health_; }
  /// Returns 0 while the node has no lease.
  int64_t lease() const { return lease_; }
  /// The lease lasts at least until this instant, if the coordinator keeps its word.
  int64_t lease_until_ms() const { return lease_ == 0 ? kLongAgo : renewed_ms_ + lease_ms_; }
  /// Returns when the last renewal that has succeeded was sent.
  int64_t renewed_ms() const { return renewed_ms_; }
  std::optional<int64_t> lease_age_ms() const;

  /// The view includes the transaction's effect by the time that `done` runs with Answer::done.
  void transact(Coordinator::Transaction transaction, RequestPace& pace,
                std::function<void(Answer)> done = {});

 private:
  void read();
  void inspect();
  void keep_lease();
  void take(const Coordinator::Snapshot& snapshot, uint64_t snapshots_before);
  void lose_lease(int64_t lease);
  void note_write_error(const Coordinator::Failure& failure);

  NodeContext& context_;
  ClusterView view_;
  uint64_t snapshots_ = 0;  // how many were taken
  bool stale_ = true, was_reachable_ = true;
  int reads_ = 0, renewals_ = 0;  // that have no answer yet
  int64_t started_ms_ = 0, read_ms_ = kLongAgo, answered_ms_ = kLongAgo;
  std::string read_error_, write_error_, logged_problem_;
  EtcdHealth health_;
  std::optional<int64_t> inspected_ms_ = kLongAgo;  // It is empty during an inspection.
  RequestPace grant_pace_;
  int64_t lease_ = 0, lease_ms_ = 0, renewed_ms_ = kLongAgo, renewal_sent_ms_ = kLongAgo;
  std::optional<int64_t> ending_since_ms_;
  bool revoked_ = false;
};

}  // namespace tarry::cluster
