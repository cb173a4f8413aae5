#pragma once

#include <optional>
#include <string>

#include "cluster/health/disk_watch.h"
#include "cluster/in_sync_set.h"
#include "cluster/local_replica.h"
#include "cluster/relay_watch.h"
#include "cluster/witnesses.h"

namespace tarry::cluster {

/// The life of a process from its election to its end. It starts the broker, keeps the lead for as
/// long as that is of use, and then asks the host for a restart.
class Leader {
 public:
  /// The session's view must have the state that this process has won.
  Leader(NodeContext& context, CoordinatorSession& session, MemberFile& member,
         LocalReplica& replica, SelfWitness& witness, Predecessor predecessor,
         const Standing& standing);

  void step(const InSyncSet::Amendment& amend);
  /// Takes a link that another node has begun with `hello`.
  void greet(std::shared_ptr<FeedLink> link, const ControlMessage& hello);
  /// Has the host stop the broker and restart, after which `successor` leads.
  void hand_over(const std::string& successor);
  /// Gives up the lead because the broker did not start or cannot take clients.
  void broker_failed(const std::string& error);
  /// Gives up the lead as soon as the followers have everything, or after a short time.
  void resign();
  /// Reports whether the lead is given up and the change source is no longer used.
  bool has_ended() const { return quit_ && links_.peers().empty(); }

  bool serves() const { return started_ && !quit_; }
  bool is_leaving() const { return quit_ || restarting_ || resigning_since_ms_ || setback_; }
  /// Requires serves().
  const ChangeSource& source() const { return *started_->source; }
  const InSyncSet& set() const { return set_; }
  const FollowerLinks& links() const { return links_; }
  /// Returns the broker time. Requires that the broker has started.
  uint64_t time_ms() const;
  /// Says how the local disk fails or hangs, or is "".
  const std::string& disk_fault() const { return disk_.fault(); }
  /// Says in a sentence why nothing can be confirmed, or returns "".
  std::string waiting_for() const;
  /// Does the same, but leaves the local disk out.
  std::string waiting_for_nodes() const;

 private:
  /// The next process reports a fault of either kind. After one of the disk, it needs a witness.
  enum class Blame : uint8_t { none, start, disk };
  /// The reason for which this node is about to let another one lead.
  struct Setback {
    std::string reason, start_error;
    int64_t since_ms = 0;
    Blame blame = Blame::none;
  };
  /// How the links to a node in sync have fared.
  struct Contact {
    int64_t apart_since_ms = 0;
    uint64_t links_when_level = 0;  // how many it had had when it last kept up
  };

  /// Says why another process leads or may lead, or returns "".
  std::string why_replaced() const;
  /// Reports whether something still shows that no other node has been elected.
  bool is_backed();
  void restore_key();
  void start_broker();
  /// Gives up the lead if the start has stood still for too long, and another node could lead.
  void watch_start();
  /// Returns for how long the start may stand still, or nothing if no other node could lead.
  std::optional<int64_t> start_patience_ms() const;
  /// Gives up the lead after a setback, but first sees to it that another node can be elected.
  void give_way();
  bool has_connected_successor() const;
  int64_t patience_ms() const;
  Successors healthy_successors() const;
  /// Says why another node would be a better leader because of the local disk, or returns "".
  std::string why_disk_is_bad(const LocalDisk& of_store);
  /// Does the same for the links to etcd and the other nodes.
  std::string why_cut_off();
  Testimony testimony() const;
  void tell_publishers();
  bool followers_have_everything();
  void quit(const std::string& reason, RestartNote note, bool trusts_disk = true);
  void hang_up();

  NodeContext& context_;
  CoordinatorSession& session_;
  MemberFile& member_;
  SelfWitness& witness_;
  const Standing standing_;
  const int64_t elected_ms_;
  FollowerLinks links_;
  InSyncSet set_;
  RelayWatch relays_{context_};
  DiskWatch disk_{elected_ms_};
  RequestPace key_pace_;
  bool replica_closed_ = false, starting_ = false, restarting_ = false, quit_ = false;
  bool blocked_ = false;
  std::optional<NodeHost::Started> started_;
  std::string successor_, fault_;
  uint32_t setbacks_ = 0;
  int64_t backed_until_ms_ = 0, confirming_ms_ = 0, troubled_ms_ = 0;
  int64_t start_checked_ms_ = elected_ms_, standstill_ms_ = 0;
  std::optional<int64_t> resigning_since_ms_;
  std::optional<Setback> setback_;
  std::map<std::string, Contact> contacts_;
};

}  // namespace tarry::cluster
