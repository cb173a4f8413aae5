#include "tarrymq/cluster/node.h"

#include <list>
#include <mutex>

#include "cluster/candidate.h"
#include "cluster/commands.h"
#include "cluster/health/catch_up_watch.h"
#include "cluster/reach.h"
#include "cluster/registration.h"
#include "tarrymq/storage/wipe.h"

namespace tarry::cluster {
namespace {

constexpr int64_t kStepIntervalMs = 100;
/// A node logs what it waits for once that has lasted this long.
constexpr int64_t kWaitWorthLoggingMs = 1000;

class RunningNode final : public Node {
 public:
  RunningNode(NodeOptions options, NodePorts ports)
      : context_(std::move(options), std::move(ports), [this] { step(); }) {}

  std::string open() {
    std::string error = member_.open();
    if (error.empty()) publish_status("This node is starting.");
    return error;
  }

  void start() override {
    context_.ports.network.accept([this] {
      auto link = std::make_shared<FeedLink>(context_);
      context_.on_rules([this](auto guest) { guests_.push_back(std::move(guest)); })(link);
      return link;
    });
    context_.ports.rules.post([this] {
      session_.start();
      tick();
    });
  }

  void report_closed_ports(std::string line) override {
    on_rules([this, line = std::move(line)] {
      if (leader_) leader_->broker_failed(line);
    });
  }

  void stop(std::function<void()> done) override {
    on_rules([this, done = std::move(done)] {
      stopping_ = true;
      stopped_ = done;
      commands_.close();
      if (leader_)
        leader_->resign();
      else
        follower_.leave();
    });
  }

  void record_clean_stop() override { member_.record_clean_stop(); }

  ClusterStatus status() const override {
    std::lock_guard lock(status_mutex_);
    ClusterStatus status = status_;
    // Whoever has just erased something must not be told that it is wiped.
    for (ClusterMember& member : status.members) {
      if (member.wipe != kWipeUnknown && wipe_states_hold_.expired()) member.wipe = kWipePending;
    }
    return status;
  }
  bool is_secret(std::string_view text) const override {
    return context_.ports.host.is_secret(text);
  }
  void hand_over(std::string node, Done done) override {
    on_rules([this, node, done] { commands_.hand_over(node, done); });
  }
  void forget(std::string node, Done done) override {
    on_rules([this, node, done] { commands_.forget(node, done); });
  }
  void finish_upgrade(Done done) override {
    on_rules([this, done] { commands_.finish_upgrade(done); });
  }
  void recover(bool accept_loss, Done done) override {
    on_rules([this, accept_loss, done] { commands_.recover(accept_loss, done); });
  }

 private:
  void on_rules(std::function<void()> task) {
    context_.ports.rules.post([this, task = std::move(task)] {
      task();
      context_.wake();
    });
  }
  void tick() {
    context_.wake();
    context_.ports.rules.post_after(kStepIntervalMs, [this] { tick(); });
  }
  void step();
  std::string step_without_lead();
  bool holds_name() const;
  bool accept_state(const ClusterState& state);
  void step_stop();
  void greet_guests();
  void route_clients();
  bool is_unsettled() const;
  NodeRole role() const;
  NodeRecord own_record() const;
  std::string own_trouble(const Replica::Status& replica) const;
  void publish_status(const std::string& waiting_for);

  NodeContext context_;
  MemberFile member_{context_};
  CoordinatorSession session_{context_};
  Registration registration_{context_, session_};
  LocalReplica replica_{context_, member_};
  Follower follower_{context_, session_, member_, replica_};
  SelfWitness witness_{context_, session_};
  Reach reach_{context_, witness_};
  Candidate candidate_{context_, session_, member_, replica_, follower_, witness_};
  std::optional<Leader> leader_;
  Commands commands_{context_, session_, member_, leader_};
  CatchUpWatch catch_ups_;

  std::optional<ClusterState> state_;            // the newest one that had no fault
  std::list<std::shared_ptr<FeedLink>> guests_;  // links that have not greeted yet
  std::string route_, waiting_for_;
  std::optional<int64_t> unlogged_since_ms_;
  int64_t unable_ms_ = kLongAgo;  // when it last could not follow
  uint64_t leader_changes_ = 0;
  bool stopping_ = false, closing_replica_ = false, replica_closed_ = false;
  bool has_followed_ = false;
  std::function<void()> stopped_;

  mutable std::mutex status_mutex_;
  ClusterStatus status_;
  std::weak_ptr<void> wipe_states_hold_;
};

void RunningNode::step() {
  if (stopping_ && !stopped_) return;  // The change source may be gone.
  session_.step();
  witness_.step();
  if (!stopping_) reach_.step(session_.view(), is_unsettled());
  greet_guests();
  const auto answers = commands_.step();
  std::string waiting_for = "This node is stopping.";
  if (leader_) {
    leader_->step([this](ClusterState& state) { commands_.amend(state); });
    commands_.follow_preference();
    state_ = leader_->set().state();
    waiting_for = leader_->waiting_for();
    // Confirms go on, but the operator has to act before the next failure.
    if (waiting_for.empty() && !leader_->set().is_stored())
      waiting_for = session_.view().fault_for(member_.record());
  } else if (!stopping_ && !context_.failed()) {
    waiting_for = step_without_lead();
  }
  if (!stopping_ && !context_.failed()) registration_.step(own_record());
  member_.step();
  route_clients();
  publish_status(waiting_for);
  for (const auto& send : answers) send();
  if (stopping_) step_stop();
}

/// Returns a sentence that says what the node waits for, or "".
std::string RunningNode::step_without_lead() {
  const ClusterView& view = session_.view();
  const std::string fault = view.fault_for(member_.record());
  if (!holds_name()) {
    follower_.hang_up();
    replica_.step({});
    return registration_.waiting_for();
  }
  if (fault.empty() && !view.state) return candidate_.found();
  if (fault.empty()) {
    if (!accept_state(*view.state)) return "This node cannot join the cluster.";
    if (view.state->version.instance == context_.instance) {
      follower_.hang_up();
      leader_.emplace(context_, session_, member_, replica_, witness_,
                      candidate_.predecessor(view.state->version.epoch), candidate_.standing());
      commands_.begin_term(follower_.successor() == context_.options.node);
      context_.wake();
      return leader_->waiting_for();
    }
    follower_.turn_to(*view.state);
  }
  // A follower stays with its leader while the coordinator is away or has lost its data.
  replica_.step(view);
  follower_.step();
  if (replica_.status().live) witness_.note_whole(follower_.heard_ms());
  has_followed_ = has_followed_ || follower_.follows();
  std::string vacancy = fault.empty() ? candidate_.campaign() : fault;
  if (follower_.follows() && vacancy.empty()) return "";
  if (const std::string error = session_.error(); !error.empty())
    return "This node waits for etcd: " + error + ".";
  if (!vacancy.empty()) return vacancy;
  if (!member_.error().empty()) return "This node cannot follow: " + member_.error() + ".";
  return replica_.is_open() ? follower_.waiting_for() : replica_.waiting_for();
}

/// A coordinator that was restored from a backup gives the name to a process of the past.
bool RunningNode::holds_name() const {
  return registration_.claimed() ||
         (state_ && !session_.view().fault_for(member_.record()).empty());
}

/// Requires that the state covers all that this node has seen. A node that hears late of its own
/// election therefore never gets here with it.
bool RunningNode::accept_state(const ClusterState& state) {
  const NodeOptions& options = context_.options;
  // The next leader raises a format that is too old (Candidate::claim_lead).
  const bool may_rise = state.format < options.format_min && !session_.view().leader;
  if (const auto line = check_cluster_format(options, state.format); !line.empty() && !may_rise) {
    context_.fail(line);
    return false;
  }
  if (member_.has_standalone_data() && !state.has_in_sync(options.node, member_.record().token)) {
    context_.fail(fmt::format(
        "the data directory {} holds the data of a broker that ran alone, and joining the cluster "
        "{} would replace it; run tarrymq --set-data-aside to give this data up and join, or "
        "choose another cluster_name to found a new cluster with this data; a member that has lost "
        "its file named member must set its data aside",
        options.data_dir, options.cluster));
    return false;
  }
  if (state_ && state_->version == state.version) return true;
  if (state_ && state_->version.epoch != state.version.epoch && !state.leader.empty())
    ++leader_changes_;
  state_ = state;
  member_.note_state(state);
  return true;
}

void RunningNode::step_stop() {
  if (leader_) {
    if (!leader_->has_ended()) return;
  } else {
    follower_.step();
    if (!follower_.has_left()) return;
    follower_.hang_up();
  }
  session_.end();
  if (!std::exchange(closing_replica_, true)) replica_.close([this] { replica_closed_ = true; });
  if (replica_closed_ && session_.ended()) std::exchange(stopped_, nullptr)();
}

void RunningNode::greet_guests() {
  guests_.remove_if([this](const std::shared_ptr<FeedLink>& link) {
    const auto greeting = link->take();
    if (!greeting) {
      if (link->silent_ms() > context_.options.follower_timeout_ms) link->close();
      return link->closing();
    }
    if (leader_ && greeting->message.type == ControlMessage::Type::hello)
      leader_->greet(link, greeting->message);
    else
      refuse(context_, *link, member_.record().seen.epoch, "it does not lead");
    return true;
  });
}

void RunningNode::route_clients() {
  std::string route;
  if (!leader_ && state_ && holds_name()) {
    // A node that cannot follow yet still knows from the coordinator who serves.
    const ClusterView::Registered* leader = session_.view().find(state_->leader);
    const bool announced = leader != nullptr && leader->role == NodeRole::leader &&
                           leader->instance == state_->version.instance && session_.reachable();
    const bool cannot_follow = !replica_.is_open() || !member_.error().empty();
    // Once it can, it keeps those clients while it waits for the leader's welcome.
    if (cannot_follow) unable_ms_ = context_.now_ms();
    if (follower_.follows()) unable_ms_ = kLongAgo;
    const bool joins = route_ == state_->address &&
                       context_.since_ms(unable_ms_) < context_.options.follower_timeout_ms;
    if (follower_.leader_serves() ||
        ((cannot_follow || joins) && announced && !follower_.leader_gone()))
      route = state_->address;
  }
  if (route == route_ || stopping_) return;
  route_ = route;
  context_.ports.host.route_clients(route_);
}

/// Reports whether another leader may be needed soon.
bool RunningNode::is_unsettled() const {
  if (leader_) return !leader_->serves() || leader_->set().is_short();
  if (!state_ || !registration_.claimed()) return false;
  const uint32_t needed = state_->min_in_sync(context_.options.min_in_sync);
  return !follower_.follows() || session_.view().is_cut_off(state_->leader, needed);
}

NodeRole RunningNode::role() const {
  if (leader_) return leader_->serves() ? NodeRole::leader : NodeRole::waiting;
  return follower_.follows() ? NodeRole::follower : NodeRole::waiting;
}

NodeRecord RunningNode::own_record() const {
  const NodeOptions& options = context_.options;
  const MemberRecord& member = member_.record();
  NodeRecord record;
  record.instance = context_.instance;
  record.token = member.token;
  record.address = options.address;
  record.version = options.version;
  record.cluster_id = member.cluster_id;
  record.format_min = options.format_min;
  record.format_max = options.format_max;
  record.role = role();
  record.preferred = options.preferred;
  record.seen = member.seen;
  record.seen_in_sync = member.seen_in_sync;
  record.seen_format = member.seen_format;
  record.standalone_data = member_.has_standalone_data();
  if (!replica_.unusable()) {
    // The durable time changes only every few seconds, which spares the coordinator.
    const MemberRecord& data = record.role == NodeRole::waiting ? member : member_.durable();
    record.data_epoch = data.data_epoch;
    record.data_time_ms = data.data_time_ms;
  }
  const Replica::Status replica = replica_.status();
  record.disk_alarm = replica.disk_alarm;
  if (record.role == NodeRole::waiting) {
    if (!replica.damaged) record.stamp = replica.stamp;
    record.opening = !replica_.is_open();
    record.lacks_witness = !leader_ && candidate_.lacks_witness();
  }
  record.unreached = reach_.unreached();
  record.trouble = own_trouble(replica);
  return record;
}

std::string RunningNode::own_trouble(const Replica::Status& replica) const {
  if (leader_ && !leader_->disk_fault().empty()) return leader_->disk_fault();
  if (!replica.trouble.empty()) return replica.trouble;
  if (!member_.error().empty()) return member_.error();
  if (replica_.is_open() && member_.busy_ms() >= kDiskSilenceMs) return "its disk does not answer";
  if (replica.damaged) return "some of its data is damaged";
  if (!leader_ && !follower_.address_problem().empty()) return follower_.address_problem();
  if (!leader_ && !candidate_.disk_fault().empty())
    return "it gave up the lead because " + candidate_.disk_fault();
  return !has_followed_ && role() == NodeRole::waiting ? context_.options.restart.start_error : "";
}

void add_leaders_knowledge(const Leader& leader, ClusterMember& member) {
  const ClusterState& state = leader.set().state();
  const FollowerLinks::Peer* peer = leader.links().served_node(member.name);
  const auto in_sync = state.in_sync.find(member.name);
  if (peer == nullptr && in_sync == state.in_sync.end()) return;
  const FollowerProgress progress = leader.source().progress(
      peer != nullptr ? peer->id : member_id(member.name, in_sync->second));
  member.lag_bytes = progress.lag_bytes;
  if (!progress.wipe.empty()) member.wipe = progress.wipe;
  member.lag_ms = progress.lag_ms;
  member.copied_bytes = progress.copied_bytes;
  member.bytes_to_copy = progress.bytes_to_copy;
  if (!progress.trouble.empty()) {
    member.disk_alarm = true;
    member.trouble = progress.trouble;
  }
  if (peer == nullptr) return;
  member.running = member.connected = true;
  member.clock_ahead_ms = peer->clock_ahead_ms;
  member.role = NodeRole::follower;
  member.in_sync = state.has_in_sync(peer->node, peer->token);
}

/// Lists the members and the running nodes by name. `state` and `leader` may be null.
std::vector<ClusterMember> describe_members(const NodeContext& context, const ClusterView& view,
                                            const ClusterState* state, const NodeRecord& own,
                                            const Leader* leader) {
  const std::string& me = context.options.node;
  std::set<std::string> names{me};
  if (state != nullptr) names.insert(state->members.begin(), state->members.end());
  for (const auto& [name, node] : view.nodes) names.insert(name);
  if (leader != nullptr) {
    for (const FollowerLinks::Peer& peer : leader->links().peers()) names.insert(peer.node);
  }
  std::vector<ClusterMember> members;
  for (const std::string& name : names) {
    ClusterMember& member = members.emplace_back();
    member.name = name;
    member.in_sync = state != nullptr && state->in_sync.contains(name);
    if (const NodeRecord* node = name == me ? &own : view.find(name)) {
      member.running = true;
      member.role = node->role;
      member.preferred = node->preferred;
      member.in_sync = state != nullptr && state->has_in_sync(name, node->token);
      // The key of a leader that has died stays until its lease has run out.
      if (member.role == NodeRole::leader && state != nullptr && name != me &&
          node->instance != state->version.instance)
        member.role = NodeRole::waiting;
      member.address = node->address;
      const size_t plus = node->version.find('+');  // "VERSION+COMMIT"
      member.version = node->version.substr(0, plus);
      if (plus != std::string::npos) member.commit = node->version.substr(plus + 1);
      member.format_min = node->format_min;
      member.format_max = node->format_max;
      member.data_epoch = node->data_epoch;
      member.data_time_ms = node->data_time_ms;
      member.disk_alarm = node->disk_alarm;
      member.trouble = node->trouble;
      if (member.disk_alarm && member.trouble.empty())
        member.trouble = "its disk is nearly full or failing";
    }
    if (leader == nullptr || !leader->serves()) continue;
    if (name == me) {
      member.connected = true;
      member.wipe = leader->source().wipe_state();
    } else {
      add_leaders_knowledge(*leader, member);
    }
    // A follower does not keep the time in its key up to date.
    if (member.connected && member.in_sync) {
      const uint64_t lag_ms = std::min(static_cast<uint64_t>(member.lag_ms), own.data_time_ms);
      member.data_time_ms = std::max(member.data_time_ms, own.data_time_ms - lag_ms);
    }
  }
  return members;
}

void RunningNode::publish_status(const std::string& waiting_for) {
  if (waiting_for != waiting_for_) {
    waiting_for_ = waiting_for;
    unlogged_since_ms_ = context_.now_ms();
  }
  if (unlogged_since_ms_ && context_.since_ms(*unlogged_since_ms_) >= kWaitWorthLoggingMs) {
    unlogged_since_ms_.reset();
    if (!waiting_for.empty() && !leader_) context_.log->warn("{}", waiting_for);
  }

  ClusterStatus status;
  status.cluster = context_.options.cluster;
  status.cluster_id = member_.record().cluster_id;
  status.node = context_.options.node;
  status.role = role();
  status.epoch = member_.record().seen.epoch;
  status.min_in_sync = std::max<uint32_t>(1, context_.options.min_in_sync);
  if (state_) {
    if (status.role != NodeRole::waiting || !route_.empty()) status.leader = state_->leader;
    status.min_in_sync = state_->min_in_sync(context_.options.min_in_sync);
    status.format = state_->format;
  }
  status.confirming = leader_ && leader_->waiting_for().empty();
  status.waiting_for = waiting_for;
  status.preference = commands_.preference();
  status.coordinator_reachable = session_.reachable();
  status.coordinator_error = session_.error();
  status.etcd = session_.health();
  status.lease_age_ms = session_.lease_age_ms();
  status.leader_changes = leader_changes_;
  const auto wipe_states_hold =
      leader_ && leader_->serves() ? leader_->source().wipe_states_hold() : std::weak_ptr<void>();
  status.members = describe_members(context_, session_.view(), state_ ? &*state_ : nullptr,
                                    own_record(), leader_ ? &*leader_ : nullptr);
  if (leader_ && leader_->serves()) {
    catch_ups_.step(context_.now_ms(), status.members);
    status.time_ms = leader_->time_ms();
    if (const uint64_t since_ms = leader_->set().state().upgradable_since_ms; since_ms != 0)
      status.upgradable_ms = status.time_ms - std::min(since_ms, status.time_ms);
  }
  std::lock_guard lock(status_mutex_);
  status_ = std::move(status);
  wipe_states_hold_ = wipe_states_hold;
}

}  // namespace

Result<std::unique_ptr<Node>, std::string> Node::open(NodeOptions options, NodePorts ports) {
  auto node = std::make_unique<RunningNode>(std::move(options), std::move(ports));
  if (std::string error = node->open(); !error.empty()) return error;
  return std::unique_ptr<Node>(std::move(node));
}

}  // namespace tarry::cluster
