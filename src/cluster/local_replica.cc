#include "cluster/local_replica.h"

#include "cluster/recovery_plan.h"
#include "tarrymq/storage/store_error.h"

namespace tarry::cluster {

class LocalReplica::LeaderLink final : public PeerLink {
 public:
  LeaderLink(LocalReplica& owner, uint64_t number, const ControlMessage& hello)
      : PeerLink(owner.context_, hello), owner_(owner), number_(number), epoch_(hello.epoch) {}

  int64_t on_idle() override {
    if (!following_) return PeerLink::on_idle();
    std::lock_guard lock(owner_.mutex_);
    if (!admitted()) return PeerLink::on_idle();
    const int64_t pause_ms = owner_.replica_->work();
    if (!live_ && owner_.replica_->status().live) {
      live_ = true;
      owner_.context_.wake();
    }
    return pause_ms;
  }

 private:
  /// Requires the owner's lock.
  bool admitted() const { return owner_.admitted_ == number_ && owner_.replica_; }

  void on_message(const ControlMessage& message) override {
    if (message.type != ControlMessage::Type::welcome || following_) return;
    std::lock_guard lock(owner_.mutex_);
    if (message.epoch != epoch_ || !admitted()) return close("it leads another epoch");
    following_ = true;
    owner_.followed_ = number_;
    // Two bad disks can outvote a good one, whose surplus may then have been confirmed.
    const Stamp mine = owner_.replica_->status().stamp;
    const bool has_more = message.stamp != Stamp{} && message.stamp <= mine && mine.epoch < epoch_;
    if (message.stamp.epoch != 0 && mine < Stamp{message.stamp.epoch, message.stamp.position - 1}) {
      owner_.context_.log->warn(
          "this node's data ends earlier than the leader's, which now supplies the rest; if the "
          "node was in sync and the cluster was idle, its disk has lost data");
    }
    owner_.replica_->follow(link(), epoch_, has_more);
  }

  std::string on_changes(ByteSpan frame) override {
    if (!following_) return PeerLink::on_changes(frame);
    std::lock_guard lock(owner_.mutex_);
    return admitted() ? owner_.replica_->receive(frame) : "this node no longer follows it";
  }

  void on_end() override {
    if (!following_) return;
    std::lock_guard lock(owner_.mutex_);
    if (owner_.replica_ && owner_.followed_ == number_) owner_.replica_->leave();
  }

  LocalReplica& owner_;
  const uint64_t number_, epoch_;
  bool following_ = false, live_ = false;  // Only the link's thread uses them.
};

void LocalReplica::step(const ClusterView& view) {
  lacks_time_ = lacks_time_ && member_.record().data_epoch != 0 && !status().live;
  if (busy_ || closed_ || member_.durable().cluster_id.empty()) return;
  if (member_.record().missed_recovery) return step_after_missed_recovery(view);
  if (is_open() || lets_successor_start(view)) return;
  if (!unusable()) return open();
  if (member_.saved() && another_serves(view)) set_aside();
}

/// No confirm waits for a node that has handed the lead over and left the in-sync set. Opening its
/// data would only slow down a successor that shares its cores or its disk.
bool LocalReplica::lets_successor_start(const ClusterView& view) const {
  const RestartNote& note = context_.options.restart;
  if (!note.follows_hand_over() || context_.since_ms(started_ms_) >= note.hold_back_ms)
    return false;
  if (!view.state) return true;
  if (view.state->has_in_sync(context_.options.node, member_.record().token)) return false;
  const ClusterView::Registered* leader = view.find(view.state->leader);
  return view.leader && leader != nullptr && leader->role != NodeRole::leader;
}

void LocalReplica::step_after_missed_recovery(const ClusterView& view) {
  const MemberRecord& member = member_.record();
  if (is_open()) {
    busy_ = true;
    release([this] { busy_ = false; });
  } else if (member.data_epoch == 0) {
    if (member_.saved()) set_aside();
  } else if (another_serves(view)) {
    context_.log->warn(
        "the cluster was recovered without this node, which may have confirmed messages that the "
        "cluster now lacks, so the node sets its data aside. {}",
        describe_data(member.data_epoch, member.data_time_ms));
    // This has to be durable first, so that no recovery picks a directory that is half moved.
    member_.take_new_token();
    member_.note_data(0, 0);
  }
}

/// The data that is to be set aside may be all that is left, so it stays until this is true.
bool LocalReplica::another_serves(const ClusterView& view) {
  if (!view.leader || !view.fault_for(member_.record()).empty()) return false;
  const ClusterView::Registered* leader = view.find(view.leader->node);
  return leader != nullptr && leader->role == NodeRole::leader && answers(*leader);
}

bool LocalReplica::answers(const ClusterView::Registered& leader) {
  if (const auto answer = probe_ ? probe_->take() : std::nullopt)
    return answer->message.instance == leader.instance;
  if (context_.since_ms(probed_ms_) < kProbeIntervalMs) return false;
  probed_ms_ = context_.now_ms();
  if (probe_) probe_->close();
  probe_ = probe(context_, leader.address);
  return false;
}

void LocalReplica::open() {
  using Opened = Result<const Replica*, ReplicaFailure>;
  busy_ = true;
  member_.release_store_lock();
  context_.on_disk(
      [this]() -> Opened {
        auto opened = context_.ports.host.open_replica();
        if (!opened) return opened.error();
        std::lock_guard lock(mutex_);
        replica_ = std::move(*opened);
        return replica_.get();
      },
      [this](const Opened& opened) {
        busy_ = false;
        if (closed_) return;
        if (opened) {
          opened_ = *opened;
          return;
        }
        const ReplicaFailure& failure = opened.error();
        const std::string cause = failure.text.empty() ? failure.code.message() : failure.text;
        if (failure.code != make_error_code(StoreError::damaged) || was_set_aside_) {
          return context_.fail("cannot open the data directory " + context_.options.data_dir +
                               ": " + cause);
        }
        damage_ = cause;
        member_.take_new_token();
        context_.log->error(
            "this node's data is damaged: {}; the node no longer counts as in sync, and will set "
            "the data aside and copy it again when another node leads",
            cause);
      });
}

void LocalReplica::set_aside() {
  busy_ = true;
  member_.release_store_lock();
  context_.on_disk([this] { return context_.ports.host.set_data_aside(); },
                   [this](const Result<std::string, ReplicaFailure>& moved) {
                     busy_ = false;
                     if (!moved) return context_.fail(moved.error().text);
                     if (unusable()) {
                       context_.log->warn("the damaged data was moved to {}", *moved);
                     } else {
                       context_.log->warn(
                           "this node's data was moved to {}; to read its messages, start a broker "
                           "without cluster settings on that directory",
                           *moved);
                     }
                     damage_.clear();
                     was_set_aside_ = true;
                     member_.note_data_set_aside();
                   });
}

Replica::Status LocalReplica::status() const {
  if (opened_ == nullptr) return {.live = false, .damaged = unusable(), .trouble = damage_};
  Replica::Status status = opened_->status();
  status.damaged |= lacks_time_ && !status.live;  // As a leader, it could end delays early.
  return status;
}

std::string LocalReplica::waiting_for() const {
  if (member_.record().missed_recovery) {
    return "The cluster was recovered without this node, which sets its data aside when another "
           "node leads.";
  }
  if (!unusable()) return "This node is opening its data directory.";
  return "This node's data is damaged (" + damage_ + "), so it waits for another node to lead.";
}

std::shared_ptr<PeerLink> LocalReplica::admit(const ControlMessage& hello) {
  admitted_ = ++links_;
  return std::make_shared<LeaderLink>(*this, links_, hello);
}

void LocalReplica::close(std::function<void()> done) {
  closed_ = true;
  release(std::move(done));
}

void LocalReplica::release(std::function<void()> done) {
  shut_out();
  opened_ = nullptr;
  context_.on_disk(
      [this] {
        std::lock_guard lock(mutex_);
        if (replica_) replica_->leave();
        if (replica_) remains_ = replica_->close();
        replica_.reset();
        return true;
      },
      [this, done = std::move(done)](bool) {
        context_.ports.disk.post([this] { remains_.reset(); });  // while the broker starts
        done();
      });
}

}  // namespace tarry::cluster
