#include "cluster/follower.h"

namespace tarry::cluster {
namespace {

constexpr int64_t kLeaderSilenceMs = 2000, kLeavePatienceMs = 1000;

}  // namespace

void Follower::turn_to(const ClusterState& state) {
  if (target_ && target_->epoch == state.version.epoch) return;
  drop_link();
  target_ = {state.leader, state.version.instance, state.address, state.version.epoch};
  fate_ = {};
  // The name is this process's now, so an earlier process with the same name has ended.
  fate_.gone = state.leader.empty() || state.leader == context_.options.node;
}

void Follower::hang_up() {
  drop_link();
  target_.reset();
}

void Follower::drop_link() {
  replica_.shut_out();
  if (link_) link_->close();
  link_.reset();
  if (welcomed_) member_.touch();  // It records how far the data goes, and tests the disk.
  answered_ = welcomed_ = false;
  stamp_ms_ = 0;
}

void Follower::step() {
  if (!target_) return;
  while (link_) {
    const auto arrival = link_->take();
    if (!arrival) break;
    handle(*arrival);
  }
  if (link_) {
    const int64_t silent_ms = link_->silent_ms();
    if (const auto end = link_->end()) {
      link_ended(*end);
    } else if (silent_ms > context_.options.follower_timeout_ms) {
      link_ended({LinkEnd::Cause::unreachable, fmt::format("no answer for {} ms", silent_ms)});
    } else if (answered_) {
      fate_.heard_ms = context_.now_ms() - silent_ms;
      // The link's thread may be busy with the disk, so this does not wait for the next ping.
      if (context_.since_ms(pong_ms_) > context_.ping_interval_ms() ||
          told_data_epoch_ != member_.durable_data_epoch())
        send_pong();
      // The leader takes the node into the set only after this is recorded.
      if (welcomed_ && fate_.time_ahead_ns && member_.record().data_epoch != target_->epoch &&
          replica_.status().live) {
        member_.note_data(target_->epoch,
                          WallTime{context_.now_ns() + *fate_.time_ahead_ns}.floor_ms());
      }
    }
  }
  if (!link_) dial();
}

void Follower::dial() {
  const MemberRecord& durable = member_.durable();
  if (fate_.gone || leaving_since_ms_ || !replica_.is_open()) return;
  if (durable.seen.epoch != target_->epoch || durable.token != member_.record().token) return;
  const int64_t pause_ms = fate_.failures < 10 ? 20 * fate_.failures : 500;
  if (context_.since_ms(fate_.dialed_ms) < pause_ms) {
    if (fate_.failures < 5) context_.wake_soon();
    return;
  }
  if (fate_.heard_ms == kLongAgo) fate_.heard_ms = context_.now_ms();  // It gets a fair chance.
  fate_.dialed_ms = context_.now_ms();
  ControlMessage hello = introduction(context_, ControlMessage::Type::hello);
  hello.token = durable.token;
  hello.address = context_.options.address;
  hello.cluster_id = durable.cluster_id;
  hello.epoch = target_->epoch;
  hello.data_epoch = told_data_epoch_ = member_.durable_data_epoch();
  hello.stamp = replica_.status().stamp;
  link_ = replica_.admit(hello);
  context_.ports.network.dial(target_->address, link_);
}

void Follower::handle(const PeerLink::Arrival& arrival) {
  using Type = ControlMessage::Type;
  const ControlMessage& message = arrival.message;
  if (message.type == Type::refuse) {
    fate_.gone = message.node == target_->node && message.instance != target_->instance;
    ++fate_.failures;
    note_problem(message.node == target_->node
                     ? "it refuses this node because " + message.text
                     : "node " + message.node + " answers there; check cluster_advertise");
    return drop_link();
  }
  answered_ = true;
  fate_.reset = fate_.refused = false;
  if (message.type == Type::welcome) {
    welcomed_ = fate_.served = true;
    context_.log->info("this node follows {} at {} in epoch {}", target_->node, target_->address,
                       target_->epoch);
    take_time(arrival);
  } else if (message.type == Type::ping) {
    stamp_ms_ = message.stamp_ms;
    send_pong();
    take_time(arrival);
    note_address_problem(message.text);
    if (welcomed_ && replica_.status().live) {
      fate_.failures = 0;
      fate_.problem.clear();
    }
  } else if (message.type == Type::released) {
    released_ = true;
  } else if (message.type == Type::goodbye) {
    context_.log->info("{} has given up the lead", target_->node);
    fate_.gone = true;
    fate_.successor = message.text;
    drop_link();
  }
}

void Follower::take_time(const PeerLink::Arrival& ping) {
  const int64_t time_ns = ping.message.time_ns;
  if (time_ns <= 0) return;
  // A ping that was delayed makes the time seem earlier, so the best estimate is the latest one.
  // It fades by a millisecond with each ping, because the two machines' clocks drift apart.
  int64_t ahead_ns = time_ns - ping.at_ns;
  if (fate_.time_ahead_ns) ahead_ns = std::max(ahead_ns, *fate_.time_ahead_ns - 1'000'000);
  fate_.time_ahead_ns = ahead_ns;
  context_.ports.host.set_broker_time(ahead_ns);
  const Replica::Status status = replica_.status();
  if (ping.message.type == ControlMessage::Type::ping && welcomed_ && status.live &&
      status.trouble.empty())
    member_.note_data(target_->epoch, WallTime{time_ns}.floor_ms());
}

void Follower::note_address_problem(const std::string& problem) {
  if (!problem.empty() && problem != fate_.address_problem)
    context_.log->warn("this node would not be able to lead, because {}", problem);
  fate_.address_problem = problem;
}

void Follower::send_pong() {
  pong_ms_ = context_.now_ms();
  told_data_epoch_ = member_.durable_data_epoch();
  link_->send({.type = ControlMessage::Type::pong,
               .data_epoch = told_data_epoch_,
               .stamp_ms = stamp_ms_,
               .system_ms = context_.system_ms(),
               .lacks_etcd = !session_.reachable()});
}

void Follower::link_ended(const LinkEnd& end) {
  if (answered_ && end.cause == LinkEnd::Cause::closed_by_peer) fate_.reset = true;
  const bool seemed_gone = leader_gone();
  fate_.refused = end.cause == LinkEnd::Cause::refused;
  if (fate_.reset && fate_.refused) {
    // A proxy or a firewall can look the same, so the node goes on dialling.
    if (!seemed_gone) context_.log->warn("the process of the leader {} has ended", target_->node);
  } else if (welcomed_ && !leaving_since_ms_) {
    context_.log->warn("the link to the leader {} has ended: {}", target_->node, end.text);
  }
  ++fate_.failures;
  note_problem(without_address(end.text, target_->address));
  drop_link();
}

/// The first attempts often fail only because the winner has not heard of its election yet.
void Follower::note_problem(const std::string& problem) {
  if (fate_.failures == 5 || (fate_.failures > 5 && problem != fate_.problem)) {
    context_.log->warn("cannot follow {} at {}: {}", target_->node, target_->address, problem);
  }
  fate_.problem = problem;
}

void Follower::leave() {
  leaving_since_ms_ = context_.now_ms();
  if (welcomed_) link_->send({.type = ControlMessage::Type::leaving});
}

bool Follower::has_left() const {
  return !welcomed_ || released_ || context_.since_ms(*leaving_since_ms_) > kLeavePatienceMs;
}

bool Follower::leader_serves() const {
  if (!target_ || fate_.gone || fate_.refused || !fate_.served) return false;
  return welcomed_ || context_.since_ms(fate_.heard_ms) < context_.options.follower_timeout_ms;
}

bool Follower::leader_silent() const {
  if (!target_) return false;
  if (fate_.gone || fate_.refused || fate_.reset) return true;
  return fate_.heard_ms != kLongAgo && context_.since_ms(fate_.heard_ms) >= kLeaderSilenceMs;
}

bool Follower::leader_lost() const {
  // One broken link is not enough, because this node itself may have been paused.
  return fate_.served && !answered_ && fate_.failures >= 2 &&
         context_.since_ms(fate_.heard_ms) >= context_.options.lease_seconds * 1000;
}

std::string Follower::waiting_for() const {
  if (answered_) return fmt::format("Node {} was elected and is starting.", target_->node);
  if (fate_.problem.empty())
    return fmt::format("This node is connecting to the leader {}.", target_->node);
  return fmt::format("This node cannot follow the leader {} at {}: {}.", target_->node,
                     target_->address, fate_.problem);
}

}  // namespace tarry::cluster
