#include "cluster/leader.h"

#include <algorithm>

namespace tarry::cluster {
namespace {

/// A leader that achieves nothing for this long lets another node try. Each setback doubles it.
constexpr int64_t kInVainMs = 10'000;
constexpr int64_t kHoldBackMs = 3000, kResignPatienceMs = 500, kBlockAfterMs = 500;
constexpr int64_t kSetbacksForgivenMs = 60'000;
constexpr int64_t kReadmitPatienceMs = 2000;
constexpr int64_t kStartCheckMs = 500, kWitnessWaitMs = 5000;
constexpr uint32_t kDoublingsMax = 3;
constexpr uint64_t kFruitlessLinksMin = 3;

}  // namespace

Leader::Leader(NodeContext& context, CoordinatorSession& session, MemberFile& member,
               LocalReplica& replica, SelfWitness& witness, Predecessor predecessor,
               const Standing& standing)
    : context_(context),
      session_(session),
      member_(member),
      witness_(witness),
      standing_(standing),
      elected_ms_(context.now_ms()),
      links_(context, session.view().state->version.epoch,
             standing.warm ? Stamp{} : Stamp{standing.stamp.epoch, standing.stamp.position + 1}),
      set_(context, session, links_, std::move(predecessor)),
      setbacks_(context.options.restart.setbacks),
      backed_until_ms_(context.now_ms() + context.options.lease_seconds * 1000),
      confirming_ms_(context.now_ms()),
      troubled_ms_(context.now_ms()) {
  context_.log->info("this node was elected to lead the cluster {} in epoch {}",
                     context_.options.cluster, set_.state().version.epoch);
  replica.close([this] { replica_closed_ = true; });
}

void Leader::step(const InSyncSet::Amendment& amend) {
  if (quit_) return links_.step(std::nullopt);
  set_.observe();
  member_.note_state(set_.state());
  if (const std::string reason = why_replaced(); !reason.empty()) return quit(reason, {});
  links_.step(started_);
  if (!is_backed()) return quit("neither etcd nor all nodes in sync have answered in time", {});
  const LocalDisk disk = started_ ? source().local_disk() : LocalDisk{};
  if (started_) {
    set_.step(*started_->source, amend,
              !disk.commit_failure.empty() || disk.commit_ms >= kSlowCommitMs);
    // A leader that has passed nothing has no newer data than before, and must not seem to.
    if (source().passed() != 0) {
      member_.note_data(set_.state().version.epoch, time_ms());
      for (const FollowerLinks::Peer& peer : links_.peers())
        witness_.note_whole(links_.history(peer.id).answered_ms);
    }
    tell_publishers();
    relays_.step(links_, session_.view());
  }
  if (resigning_since_ms_) {
    if (followers_have_everything()) hang_up();
    return;
  }
  restore_key();
  if (!started_ && !setback_) start_broker();
  if (!started_ && !setback_) watch_start();
  const std::string bad_disk = why_disk_is_bad(disk), cut_off = why_cut_off();
  const std::string& reason = bad_disk.empty() ? cut_off : bad_disk;
  // Without the coordinator's state no other node can be elected.
  if (!setback_ && !reason.empty() && fault_.empty())
    setback_ = Setback{reason, "", context_.now_ms(), bad_disk.empty() ? Blame::none : Blame::disk};
  if (setback_) give_way();
}

uint64_t Leader::time_ms() const {
  return WallTime{context_.now_ns() + started_->time_ahead_ns}.floor_ms();
}

std::string Leader::why_replaced() const {
  const ClusterView& view = session_.view();
  const ClusterState& mine = set_.state();
  if (view.state && view.state->cluster_id == mine.cluster_id &&
      !mine.version.covers(view.state->version)) {
    return fmt::format("epoch {} has begun", view.state->version.epoch);
  }
  const std::string ahead = view.node_ahead_of(mine);
  return ahead.empty() ? "" : ahead + " has seen a later state of the cluster";
}

bool Leader::is_backed() {
  const ClusterView& view = session_.view();
  if (view.leader && view.leader->instance == context_.instance &&
      view.leader_lease == session_.lease())
    backed_until_ms_ = std::max(backed_until_ms_, session_.lease_until_ms());
  // Only a node in sync can be elected, and one that was elected answers no pings.
  int64_t answered_ms = context_.now_ms();
  for (const std::string& id : set_.possible_members())
    answered_ms = std::min(answered_ms, links_.history(id).answered_ms);
  backed_until_ms_ =
      std::max(backed_until_ms_, answered_ms + context_.options.lease_seconds * 1000);
  return context_.now_ms() < backed_until_ms_;
}

/// Writes the key `leader` again after the lease was lost. The epoch stays the same.
void Leader::restore_key() {
  const ClusterView& view = session_.view();
  std::string fault = set_.is_stored() ? "" : view.fault_for(member_.record());
  if (fault != fault_ && !fault.empty()) context_.log->error("{}", fault);
  fault_ = std::move(fault);
  if (!session_.reachable() || session_.lease() == 0 || !set_.is_stored()) return;
  if (view.leader_lease == session_.lease() || !key_pace_.may_send(context_.now_ms())) return;
  const LeaderRecord record{context_.options.node, context_.instance, context_.options.address,
                            set_.state().version.epoch};
  Coordinator::Transaction transaction;
  transaction.expected = {{kStateKey, set_.revision()}, {kLeaderKey, view.leader_revision}};
  transaction.puts.push_back({kLeaderKey, encode(record), session_.lease()});
  session_.transact(std::move(transaction), key_pace_);
}

void Leader::start_broker() {
  if (starting_) {
    // A start that hangs on the disk shows no other sign.
    if (member_.saved() && context_.since_ms(member_.saved_at_ms()) > 2000) member_.touch();
    return;
  }
  if (!replica_closed_) return;
  if (member_.durable().seen.epoch != set_.state().version.epoch) {
    if (!member_.error().empty()) broker_failed(member_.error());
    return;
  }
  if (const Testimony heard = testimony(); !heard.may_lead) {
    standstill_ms_ = 0;  // This wait is not the node's fault.
    if (!heard.ahead.empty() || context_.since_ms(elected_ms_) >= kWitnessWaitMs)
      setback_ =
          Setback{"no second node has shown that its data is complete", "", context_.now_ms()};
    return;
  }
  starting_ = true;
  member_.release_store_lock();
  // The data's epoch rises only after a start has ended, so one that is cut short is repeated.
  const bool after_recovery = member_.record().data_epoch < set_.state().recovery.epoch;
  context_.ports.host.start_broker(
      after_recovery,
      context_.on_rules([this](const Result<NodeHost::Started, std::string>& started) {
        if (is_leaving()) return;
        if (!started) return broker_failed(started.error());
        started_ = *started;
        confirming_ms_ = context_.now_ms();
      }));
}

void Leader::watch_start() {
  if (context_.since_ms(start_checked_ms_) < kStartCheckMs) return;
  start_checked_ms_ = context_.now_ms();
  // It counts the checks, so a pause of the whole process is no standstill.
  standstill_ms_ = context_.ports.host.start_has_advanced() ? 0 : standstill_ms_ + kStartCheckMs;
  const auto allowed_ms = start_patience_ms();
  if (allowed_ms && standstill_ms_ >= *allowed_ms && fault_.empty())
    setback_ = Setback{"the start of its broker hangs", "", context_.now_ms(), Blame::start};
}

std::optional<int64_t> Leader::start_patience_ms() const {
  const int64_t least_ms = std::max(kDiskSilenceMs, context_.options.lease_seconds * 1000);
  if (!session_.reachable()) {
    for (const FollowerLinks::Peer& peer : links_.peers()) {
      if (!peer.lacks_etcd && set_.state().has_in_sync(peer.node, peer.token)) return least_ms;
    }
    return std::nullopt;
  }
  InSyncTokens others = set_.state().in_sync;
  others.emplace(set_.predecessor().node, set_.predecessor().token);  // It would be put back.
  others.erase(context_.options.node);
  std::optional<int64_t> allowed_ms;
  for (const auto& [node, token] : others) {
    const ClusterView::Registered* entry = session_.view().find(node);
    if (entry == nullptr || entry->token != token || entry->has_led() ||
        session_.view().is_cut_off(node, set_.min_in_sync()))
      continue;
    if (entry->trouble.empty() || context_.options.restart.disk_fault.empty()) return least_ms;
    // All nodes may be equally slow, so the time grows until one of them gets through.
    allowed_ms = least_ms + patience_ms();
  }
  return allowed_ms;
}

Testimony Leader::testimony() const {
  return hear_witnesses(session_.view(), set_.state(), context_.options.node, standing_,
                        set_.state().version.epoch);
}

void Leader::broker_failed(const std::string& error) {
  if (!setback_) setback_ = Setback{"its broker did not start: " + error, error, context_.now_ms()};
}

void Leader::give_way() {
  const int64_t waited_ms = context_.since_ms(setback_->since_ms);
  const bool start_failed = !setback_->start_error.empty();
  if (!set_.readmit_predecessor() && session_.reachable() && waited_ms < kReadmitPatienceMs) return;
  // A broker without ports still copies its data, so a node that was dropped can come back.
  const bool has_others = set_.state().members.size() > 1 || session_.view().nodes.size() > 1;
  if (started_ && start_failed && has_others && !has_connected_successor() && waited_ms < kInVainMs)
    return;
  if (start_failed && set_.possible_members().empty()) {  // No other node can lead.
    hang_up();
    return context_.fail(setback_->start_error);
  }
  quit(setback_->reason,
       {kHoldBackMs << std::min(setbacks_, kDoublingsMax), setbacks_ + 1, setback_->start_error,
        setback_->blame != Blame::none ? setback_->reason : ""},
       setback_->blame != Blame::disk);
}

bool Leader::has_connected_successor() const {
  for (const auto& [node, token] : set_.state().in_sync) {
    if (links_.served(member_id(node, token)) != nullptr && !set_.laggards().contains(node))
      return !set_.is_in_doubt();
  }
  return false;
}

int64_t Leader::patience_ms() const { return kInVainMs << std::min(setbacks_, kDoublingsMax); }

Successors Leader::healthy_successors() const {
  Successors found;
  for (const auto& [node, token] : set_.state().in_sync) {
    const ClusterView::Registered* entry = session_.view().find(node);
    if (node == context_.options.node || entry == nullptr || entry->token != token ||
        !entry->trouble.empty() || entry->disk_alarm)
      continue;
    if (!started_) {
      if (session_.reachable()) ++found.count;
      continue;
    }
    const FollowerLinks::Peer* peer = links_.served(member_id(node, token));
    if (peer == nullptr || peer->leaving || peer->lacks_etcd) continue;
    const FollowerProgress progress = source().progress(peer->id);
    // One that is not live yet may only be waiting for this node's disk.
    if (!progress.trouble.empty() || (progress.live && set_.laggards().contains(node))) continue;
    ++found.count;
    found.one_is_quick |= progress.live && progress.lag_ms < kSlowCommitMs;
  }
  return found;
}

std::string Leader::why_disk_is_bad(const LocalDisk& of_store) {
  LocalDisk disk = of_store;
  disk.other_ms = std::max(disk.other_ms, member_.busy_ms());
  if (disk.other_failure.empty()) disk.other_failure = member_.error();
  const Successors successors = healthy_successors();
  disk_.step(context_.now_ms(), disk, successors, patience_ms());
  // This node may be of no use as a follower, and giving way must not end confirms that go on.
  if (disk_.verdict().empty() || (successors.count < set_.min_in_sync() && waiting_for().empty()))
    return "";
  return disk_.verdict();
}

std::string Leader::why_cut_off() {
  bool another_runs = false;
  std::string apart;  // a node in sync that runs but has not connected for a long time
  std::string fruitless;  // one that connects again and again, but acknowledges nothing
  for (const auto& [node, token] : set_.state().in_sync) {
    if (node == context_.options.node) continue;
    const ClusterView::Registered* entry = session_.view().find(node);
    const std::string id = member_id(node, token);
    const bool connected = started_ && links_.served(id) != nullptr;
    const bool registered = session_.reachable() && entry != nullptr && entry->token == token;
    another_runs = another_runs || connected || registered;
    const uint64_t links = links_.history(id).links;
    Contact& contact = contacts_.try_emplace(node, Contact{context_.now_ms(), links}).first->second;
    // To take turns with a node that is cut off itself would only disconnect the consumers.
    const bool could_lead = registered && !session_.view().is_cut_off(node, set_.min_in_sync());
    if (connected || !could_lead || !started_) contact.apart_since_ms = context_.now_ms();
    if (context_.since_ms(contact.apart_since_ms) >= patience_ms()) apart = node;
    if (!started_) continue;
    const int64_t lag_ms = source().progress(id).lag_ms;
    if (!registered || lag_ms < kBlockAfterMs) contact.links_when_level = links;
    if (lag_ms >= patience_ms() && links - contact.links_when_level >= kFruitlessLinksMin)
      fruitless = node;
  }
  if (!another_runs) return "";
  if (set_.stuck_ms() >= patience_ms())
    return fmt::format("it could not change the nodes in sync in etcd for {} ms", set_.stuck_ms());
  // Publishers are blocked by then, so this does not depend on something waiting in the store.
  if (!set_.is_short()) return "";
  if (!fruitless.empty() && source().stalled_ms() >= patience_ms())
    return "it cannot confirm anything, and its links to " + fruitless + " keep breaking";
  if (apart.empty()) return "";
  return fmt::format("it cannot confirm anything, and {} runs but has not connected for {} ms",
                     apart, patience_ms());
}

void Leader::tell_publishers() {
  const int64_t now = context_.now_ms();
  if (!set_.is_short() && set_.stuck_ms() == 0) confirming_ms_ = now;
  if (confirming_ms_ != now || !disk_.fault().empty()) troubled_ms_ = now;
  if (now - troubled_ms_ > kSetbacksForgivenMs) setbacks_ = 0;
  const bool blocked = now - confirming_ms_ >= kBlockAfterMs;
  if (blocked == blocked_) return;
  blocked_ = blocked;
  if (blocked)
    context_.log->warn("publishers are blocked. {}", waiting_for());
  else
    context_.log->info("enough nodes are in sync again, so publishers go on");
  context_.ports.host.block_publishers(blocked);
}

std::string Leader::waiting_for() const {
  if (quit_ || setback_ || !disk_.stops_commits()) return waiting_for_nodes();
  return fmt::format("The leader {} cannot commit, because {}. {}", context_.options.node,
                     disk_.fault(),
                     healthy_successors().count > 0
                         ? "It will give up the lead unless the disk recovers."
                         : "No healthy follower is in sync to take over, so repair the disk.");
}

std::string Leader::waiting_for_nodes() const {
  if (quit_) return "This node has given up the lead.";
  if (setback_) return "This node is giving up the lead because " + setback_->reason + ".";
  if (!started_) {
    return starting_ || testimony().may_lead ? "This node was elected and is starting its broker."
                                             : "This node was elected and compares its data.";
  }
  std::vector<std::string> reasons;
  size_t working = 1;
  for (const auto& [node, token] : set_.state().in_sync) {
    if (node == context_.options.node) continue;
    if (const auto laggard = set_.laggards().find(node); laggard != set_.laggards().end())
      reasons.push_back(node + " (" + laggard->second + ")");
    else if (links_.served(member_id(node, token)) == nullptr)
      reasons.push_back(node + " (it is not connected)");
    else
      ++working;
  }
  if (working < set_.min_in_sync()) {
    return fmt::format("Confirms need {} nodes in sync, but only {} {} up. They wait for {}.",
                       set_.min_in_sync(), working, working == 1 ? "keeps" : "keep",
                       reasons.empty() ? "another node to join" : list_names(reasons, " or "));
  }
  if (set_.stuck_ms() < kBlockAfterMs) return "";
  if (!fault_.empty()) return fault_;
  return fmt::format("Confirms wait until etcd has removed {} from the nodes in sync.",
                     reasons.empty() ? "a node" : list_names(reasons));
}

void Leader::greet(std::shared_ptr<FeedLink> link, const ControlMessage& hello) {
  const ClusterState& state = set_.state();
  std::string reason;
  if (hello.protocol_min > kLinkProtocolMax || hello.protocol_max < kLinkProtocolMin) {
    reason = fmt::format("version {} and version {} have no cluster protocol in common",
                         context_.options.version, hello.version);
  } else if (hello.cluster_id != state.cluster_id) {
    reason = "the node belongs to another cluster";
  } else if (hello.format_min > state.format || hello.format_max < state.format) {
    reason =
        fmt::format("version {} cannot use the cluster's format {}", hello.version, state.format);
  } else if (hello.node == context_.options.node) {
    reason = "the node has the same name as the leader";
  } else if (hello.epoch != state.version.epoch) {
    reason = fmt::format("it leads epoch {}, not epoch {}", state.version.epoch, hello.epoch);
    if (hello.epoch > state.version.epoch) quit(fmt::format("epoch {} has begun", hello.epoch), {});
  } else if (serves() && hello.stamp > Stamp{hello.epoch, source().position()}) {
    reason = "it has gone back in time";
    quit(hello.node + " has later changes of this epoch, so this machine has gone back in time", {},
         false);
  } else if (quit_) {
    reason = "it has given up the lead";
  }
  if (reason.empty())
    links_.add(std::move(link), hello);
  else
    refuse(context_, *link, state.version.epoch, reason);
}

void Leader::hand_over(const std::string& successor) {
  context_.log->info("this node hands the lead over to {}", successor);
  successor_ = successor;
  restarting_ = true;
  context_.ports.host.restart({kHoldBackMs, 0, "", "", witness_.legacy()}, true);
}

void Leader::resign() {
  resigning_since_ms_ = context_.now_ms();
  if (serves()) started_->source->hurry();
}

bool Leader::followers_have_everything() {
  if (!started_ || context_.since_ms(*resigning_since_ms_) >= kResignPatienceMs) return true;
  const uint64_t position = source().position();
  for (const FollowerLinks::Peer& peer : links_.peers()) {
    if (links_.served(peer.id) != &peer) continue;
    const FollowerProgress progress = source().progress(peer.id);
    const bool counts = progress.live || set_.state().has_in_sync(peer.node, peer.token);
    if (counts && progress.trouble.empty() && progress.acknowledged < position) {
      context_.wake_soon();
      return false;
    }
  }
  return true;
}

void Leader::quit(const std::string& reason, RestartNote note, bool trusts_disk) {
  if (quit_) return;
  if (trusts_disk && disk_.fault().empty()) note.run = witness_.legacy();
  hang_up();
  if (!resigning_since_ms_ && !std::exchange(restarting_, true))
    context_.ports.host.restart(note, false);
  // This comes last, because the log may be on the disk that hangs.
  context_.log->warn("this node gives up the lead because {}", reason);
}

/// The source keeps waiting for the same members, so nothing more passes without them.
void Leader::hang_up() {
  quit_ = true;
  relays_.stop();
  links_.hang_up(successor_);
  session_.end();
  context_.wake();
}

}  // namespace tarry::cluster
