#include "cluster/candidate.h"

#include <algorithm>

namespace tarry::cluster {
namespace {

/// An empty node waits this long for one that starts at the same time and brings data.
constexpr int64_t kFoundingPauseMs = 200;
constexpr int64_t kSuccessorHeadStartMs = 3000, kUnfitDelayMs = 2000, kDiskProofMs = 3000;
/// A node that is cut off waits longer than any other.
constexpr int64_t kCutOffDelayMs = kSuccessorHeadStartMs + kUnfitDelayMs + 1000;
constexpr int64_t kWitnessPatienceMs = 5000;
/// Each further setback in a row doubles this time, up to about an hour.
constexpr int64_t kDiskForgivenMs = 30'000;
constexpr uint32_t kDiskSetbacksMax = 8;

}  // namespace

std::string Candidate::found() {
  if (!vacant_since_ms_) vacant_since_ms_ = context_.now_ms();
  if (!member_.has_standalone_data()) {
    for (const auto& [name, node] : session_.view().nodes) {
      if (node.standalone_data)
        return "This node waits for " + name + " to found the cluster with its data.";
    }
  }
  if (member_.has_standalone_data() || context_.since_ms(*vacant_since_ms_) >= kFoundingPauseMs) {
    ClusterState state;
    state.cluster_id = context_.random_id();
    state.in_sync[context_.options.node] = member_.durable().token;
    state.members.insert(context_.options.node);
    state.format = context_.options.format_max;
    claim_lead(std::move(state));
  }
  return "This node is founding the cluster.";
}

std::string Candidate::campaign() {
  const ClusterView& view = session_.view();
  const ClusterState& state = *view.state;
  lacks_witness_ = false;
  review_disk_fault();
  if (!is_cut_off(state.leader) || is_cut_off(context_.options.node) || !session_.reachable() ||
      std::exchange(judged_epoch_, state.version.epoch) != state.version.epoch)
    better_since_ms_ = context_.now_ms();
  if (!lead_is_vacant()) {
    vacant_since_ms_.reset();
    return "";
  }
  if (!vacant_since_ms_ || vacant_epoch_ != state.version.epoch) {
    vacant_since_ms_ = context_.now_ms();
    vacant_epoch_ = state.version.epoch;
  }
  const std::string& me = context_.options.node;
  if (!state.has_in_sync(me, member_.record().token)) {
    if (const auto others = rivals(); !others.empty())
      return "The cluster is electing a leader among " + list_names(others) + ".";
    std::set<std::string> awaited;
    for (const auto& [name, token] : state.in_sync) {
      const ClusterView::Registered* node = view.find(name);
      if (node == nullptr || (node->token == token && !node->lacks_witness)) awaited.insert(name);
    }
    if (awaited.empty()) {
      return "No node is known to hold all confirmed data. Start all nodes that are left and run "
             "tarrymqctl cluster recover.";
    }
    return fmt::format(
        "This node may lack confirmed data, so it waits for {} to lead. If that data is lost for "
        "good, run tarrymqctl cluster recover.",
        list_names(awaited, " or "));
  }
  if (!member_.error().empty()) return "This node cannot lead: " + member_.error() + ".";
  if (!replica_.is_open()) return replica_.waiting_for();
  const RestartNote& note = context_.options.restart;
  if (!note.start_error.empty() && context_.since_ms(started_ms_) < note.hold_back_ms)
    return "This node lets the others lead, because its broker did not start: " + note.start_error +
           ".";
  const Standing mine = standing();
  const Testimony testimony = hear_witnesses(view, state, me, mine, state.version.epoch);
  lacks_witness_ = !testimony.may_lead;
  if (lacks_witness_) return testimony.waiting_for();
  if (!lets_rivals_go_first(!mine.warm && !testimony.ahead.empty()) && disk_works()) {
    ClusterState next = state;
    // A leader that may only be cut off stays for now, because this node may be cut off too.
    if (can_spare_leader() && follower_.leader_retired()) next.in_sync.erase(state.leader);
    claim_lead(std::move(next));
  }
  return "The cluster is electing a leader.";
}

/// Confirms would wait for the old leader, unless it is back already. If this node would be left
/// alone, the old leader stays until the broker has started, because that may fail.
bool Candidate::can_spare_leader() const {
  const ClusterState& state = *session_.view().state;
  const ClusterView::Registered* old = session_.view().find(state.leader);
  const bool is_back = old != nullptr && old->instance != state.version.instance &&
                       state.has_in_sync(state.leader, old->token);
  const uint32_t remaining_min = std::max(2U, state.min_in_sync(context_.options.min_in_sync));
  return state.leader != context_.options.node && !is_back && state.in_sync.size() > remaining_min;
}

Standing Candidate::standing() const {
  const Replica::Status status = replica_.status();
  const bool is_enough =
      context_.options.min_in_sync == 1 && context_.since_ms(started_ms_) >= kWitnessPatienceMs;
  return {status.stamp, status.damaged, witness_.vouches(status.damaged), is_enough,
          context_.options.restart.follows_hand_over()};
}

void Candidate::review_disk_fault() {
  const ClusterView::Registered* leader = session_.view().find(session_.view().state->leader);
  if (!follower_.follows() || leader == nullptr || !leader->trouble.empty())
    well_led_since_ms_ = context_.now_ms();
  const uint32_t setbacks = std::clamp(context_.options.restart.setbacks, 1U, kDiskSetbacksMax);
  if (context_.since_ms(well_led_since_ms_) >= kDiskForgivenMs << (setbacks - 1))
    disk_fault_.clear();
}

bool Candidate::is_cut_off(const std::string& node) const {
  const ClusterView& view = session_.view();
  return view.is_cut_off(node, view.state->min_in_sync(context_.options.min_in_sync));
}

/// A node that has just restarted has not reported yet, so the others' own reports count too.
int Candidate::connectedness(const std::string& node) const {
  const ClusterState& state = *session_.view().state;
  const ClusterView::Registered* entry = session_.view().find(node);
  const auto is_reached = [entry](const std::string& member) {
    return entry == nullptr || !entry->unreached.contains(member);
  };
  const bool reaches_enough = std::ranges::count_if(state.members, is_reached) >=
                              state.min_in_sync(context_.options.min_in_sync);
  return (is_cut_off(node) ? 0 : 2) + (reaches_enough ? 1 : 0);
}

bool Candidate::lead_is_vacant() const {
  const ClusterView& view = session_.view();
  const ClusterView::Registered* leader = view.find(view.state->leader);
  if (follower_.leader_gone()) return true;
  if (view.leader_revision != 0) {
    if (is_cut_off(context_.options.node)) return false;  // It could confirm nothing either.
    // The nodes do not all report at the same moment, so the verdict has to last.
    if (context_.since_ms(better_since_ms_) >= context_.options.lease_seconds * 1000 / 5)
      return true;
    // Each election within etcd renews all leases, so the key can outlive a lost machine by far.
    const auto follows = [](const auto& one) { return one.second.role == NodeRole::follower; };
    return follower_.leader_lost() && std::ranges::none_of(view.nodes, follows);
  }
  if (follower_.follows()) return follower_.leader_silent();
  return follower_.leader_silent() || !replica_.is_open() ||
         (leader != nullptr && leader->instance != view.state->version.instance);
}

std::set<std::string> Candidate::rivals() const {
  const ClusterView& view = session_.view();
  std::set<std::string> names;
  for (const auto& [name, node] : view.nodes) {
    if (name != context_.options.node && view.state->has_in_sync(name, node.token) &&
        node.instance != view.state->version.instance && !node.has_led() && !node.lacks_witness)
      names.insert(name);
  }
  return names;
}

bool Candidate::lets_rivals_go_first(bool is_behind) const {
  const std::string& successor = follower_.successor();
  std::set<std::string> others = rivals();
  // It is no use to wait for the node that has just failed to lead.
  const std::string& last = session_.view().state->leader;
  if (others.contains(last) && !session_.view().find(last)->trouble.empty()) others.erase(last);
  if (successor == context_.options.node) return false;
  const int64_t vacant_ms = context_.since_ms(*vacant_since_ms_);
  const int mine = connectedness(context_.options.node);
  std::erase_if(others, [&](const std::string& name) {
    return name != successor && connectedness(name) < mine;
  });
  const auto is_better = [&](const std::string& name) { return connectedness(name) > mine; };
  if (std::ranges::any_of(others, is_better)) return vacant_ms < kCutOffDelayMs;
  if (others.empty()) return false;
  // The others may be holding back too, so none gets more than a head start.
  const bool holds_back = context_.since_ms(started_ms_) < context_.options.restart.hold_back_ms;
  return vacant_ms < (holds_back || !successor.empty() ? kSuccessorHeadStartMs : 0) +
                         (is_behind || is_less_fit_than(others) ? kUnfitDelayMs : 0);
}

bool Candidate::is_less_fit_than(const std::set<std::string>& others) const {
  const Replica::Status status = replica_.status();
  if (status.damaged || !status.trouble.empty() || !follower_.address_problem().empty())
    return true;
  // A leader with a disk alarm blocks all publishers. The nodes' disks often fill up together.
  if (!status.disk_alarm && disk_fault_.empty()) return false;
  return std::ranges::any_of(others, [this](const std::string& name) {
    const ClusterView::Registered* rival = session_.view().find(name);
    return !rival->disk_alarm && rival->trouble.empty();
  });
}

bool Candidate::disk_works() {
  if (!member_.saved()) return false;
  if (context_.since_ms(member_.saved_at_ms()) < kDiskProofMs) return true;
  member_.touch();
  return false;
}

void Candidate::claim_lead(ClusterState state) {
  if (!session_.reachable() || session_.lease() == 0 || !pace_.may_send(context_.now_ms())) return;
  const ClusterView& view = session_.view();
  state.begin_epoch(context_.instance);
  claimed_epoch_ = state.version.epoch;
  predecessor_ = {};
  if (view.state && state.leader != context_.options.node) {
    if (const auto old = view.state->in_sync.find(state.leader); old != view.state->in_sync.end())
      predecessor_ = {old->first, old->second, can_spare_leader()};
  }
  // No leader has served since this node started, so all nodes were stopped for the upgrade.
  state.format = std::max(state.format, context_.options.format_min);
  state.leader = context_.options.node;
  state.address = context_.options.address;
  const LeaderRecord leader{state.leader, context_.instance, state.address, state.version.epoch};
  Coordinator::Transaction transaction;
  transaction.expected = {{kStateKey, view.state_revision}, {kLeaderKey, view.leader_revision}};
  transaction.puts = {{kStateKey, encode(state), 0},
                      {kLeaderKey, encode(leader), session_.lease()}};
  session_.transact(std::move(transaction), pace_);
}

}  // namespace tarry::cluster
