#pragma once

#include <atomic>
#include <functional>
#include <memory>
#include <mutex>
#include <string>

#include "cluster/cluster_view.h"
#include "cluster/member_file.h"
#include "cluster/peer_link.h"

namespace tarry::cluster {

/// Opens and closes the node's replica, and lets only one link at a time reach it.
///
/// A link is made for one epoch. Its thread checks that the link is still admitted and calls the
/// replica under the same lock, so nothing of an older epoch is taken or acknowledged once the
/// replica follows a newer leader or is closed.
class LocalReplica {
 public:
  LocalReplica(NodeContext& context, MemberFile& member) : context_(context), member_(member) {}

  /// Opens the replica once the node has joined. It first sets data aside that cannot be opened, or
  /// that may have messages which a recovery has given up.
  void step(const ClusterView& view);
  bool is_open() const { return opened_ != nullptr; }
  /// Reports whether the data cannot be used and waits to be set aside.
  bool unusable() const { return !damage_.empty(); }
  Replica::Status status() const;
  /// Says in a sentence why the replica is not open.
  std::string waiting_for() const;

  /// Returns the receiver for a link to the leader whom `hello` addresses, and shuts out all
  /// earlier links. The epoch must be durable in the member file.
  std::shared_ptr<PeerLink> admit(const ControlMessage& hello);
  void shut_out() { admitted_ = 0; }
  /// Closes the replica for good.
  void close(std::function<void()> done);

 private:
  class LeaderLink;
  void open();
  /// The key of a leader that has died stays for a while, so this asks the process itself.
  bool answers(const ClusterView::Registered& leader);
  bool another_serves(const ClusterView& view);
  bool lets_successor_start(const ClusterView& view) const;
  void step_after_missed_recovery(const ClusterView& view);
  void set_aside();
  void release(std::function<void()> done);

  NodeContext& context_;
  MemberFile& member_;
  const int64_t started_ms_ = context_.now_ms();
  const Replica* opened_ = nullptr;
  bool busy_ = false, closed_ = false, was_set_aside_ = false;
  bool lacks_time_ = !context_.options.knows_time;
  std::string damage_;
  std::shared_ptr<PeerLink> probe_;
  int64_t probed_ms_ = kLongAgo;
  uint64_t links_ = 0;
  std::shared_ptr<void> remains_;  // of a closed replica; only the disk's executor uses it

  std::atomic<uint64_t> admitted_{0};  // the number of a link, or 0
  std::mutex mutex_;  // It guards what follows. Its holders block on the disk, so the rules never
                      // take it.
  std::unique_ptr<Replica> replica_;
  uint64_t followed_ = 0;  // the link that the replica follows
};

}  // namespace tarry::cluster
