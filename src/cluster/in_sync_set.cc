#include "cluster/in_sync_set.h"

namespace tarry::cluster {
namespace {

/// A follower whose link has ended gets this long to connect again.
constexpr int64_t kReconnectMs = 500;
/// A node that fell behind twice within the first time has to keep up for the second.
constexpr int64_t kFlappingWindowMs = 60'000, kProbationMs = 10'000;

std::set<std::string> other_members(const ClusterState& state, const std::string& me) {
  std::set<std::string> ids;
  for (const auto& [node, token] : state.in_sync) {
    if (node != me) ids.insert(member_id(node, token));
  }
  return ids;
}

}  // namespace

InSyncSet::InSyncSet(NodeContext& context, CoordinatorSession& session, FollowerLinks& links,
                     Predecessor predecessor)
    : context_(context),
      session_(session),
      links_(links),
      predecessor_(std::move(predecessor)),
      state_(*session.view().state),
      revision_(session.view().state_revision) {}

void InSyncSet::observe() {
  const ClusterView& view = session_.view();
  if (!view.state || view.state_revision == revision_) return;
  const ClusterState& next = *view.state;
  if (next.cluster_id != state_.cluster_id || next.version.epoch != state_.version.epoch ||
      !next.version.covers(state_.version))
    return;
  for (const auto& [node, token] : state_.in_sync) {
    if (next.has_in_sync(node, token)) continue;
    const auto reason = drop_reasons_.extract(node);
    context_.log->warn("{} is no longer in sync: {}", node,
                       reason ? reason.mapped() : "it was removed");
    if (node == predecessor_.node)
      predecessor_ = {};  // To have given up the lead is no sign of flapping.
    else
      note_setback(node);
  }
  for (const auto& [node, token] : next.in_sync) {
    if (!state_.has_in_sync(node, token)) context_.log->info("{} is in sync", node);
    applicants_.erase(member_id(node, token));
  }
  for (const std::string& node : state_.members) {
    if (!next.members.contains(node)) forgotten_.insert(node);
  }
  state_ = next;
  revision_ = view.state_revision;
  in_doubt_.clear();
}

bool InSyncSet::is_stored() const {
  const ClusterView& view = session_.view();
  return view.state_revision == revision_ && view.state && view.state->version == state_.version;
}

std::set<std::string> InSyncSet::possible_members() const {
  std::set<std::string> ids = other_members(state_, context_.options.node);
  for (const auto& [number, proposed] : in_doubt_) ids.insert(proposed.begin(), proposed.end());
  return ids;
}

void InSyncSet::step(ChangeSource& source, const Amendment& amend, bool commits_wait) {
  commits_wait_ = commits_wait;
  if (!serving_since_ms_) serving_since_ms_ = context_.now_ms();
  if (links_.served_node(predecessor_.node) != nullptr) predecessor_ = {};
  laggards_.clear();
  for (const auto& [node, token] : state_.in_sync) {
    if (node == context_.options.node) continue;
    if (std::string why = complaint(source, node, member_id(node, token)); !why.empty())
      drop_reasons_[node] = laggards_[node] = std::move(why);
  }
  if (laggards_.empty()) all_kept_up_ms_ = context_.now_ms();
  review_applicants(source);
  update_source(source);

  ClusterState next = wanted_state(source);
  amend(next);
  // Writing an unchanged state settles the proposals that are in doubt.
  if (next != state_ || !in_doubt_.empty()) propose(next);

  bool stuck = false;
  for (const std::string& id : possible_members()) {
    const std::string node = id.substr(0, id.rfind('/'));
    const bool wanted = next.has_in_sync(node, id.substr(node.size() + 1));
    stuck = stuck || (!wanted && !complaint(source, node, id).empty());
  }
  if (!stuck) stuck_since_ms_.reset();
  if (stuck && !stuck_since_ms_) stuck_since_ms_ = context_.now_ms();

  for (const FollowerLinks::Peer& peer : links_.peers()) {
    if (peer.leaving && (!awaited_.contains(peer.id) || is_short() || !session_.reachable()))
      links_.release(peer.id);
  }
  forget_strangers(source);
}

bool InSyncSet::readmit_predecessor() {
  if (serving_since_ms_ || predecessor_.node.empty() || state_.in_sync.contains(predecessor_.node))
    return true;
  ClusterState next = state_;
  next.in_sync[predecessor_.node] = predecessor_.token;
  propose(std::move(next));
  return false;
}

std::string InSyncSet::complaint(const ChangeSource& source, const std::string& node,
                                 const std::string& id) const {
  const int64_t timeout_ms = context_.options.follower_timeout_ms;
  if (const FollowerLinks::Peer* peer = links_.served(id)) {
    if (peer->leaving) return "it is stopping";
    const FollowerProgress progress = source.progress(id);
    if (!progress.trouble.empty()) return progress.trouble;
    // A leader that dropped the nodes that wait for its own disk would have no successor.
    if (progress.lag_ms <= timeout_ms || (commits_wait_ && !progress.live)) return "";
    return fmt::format("it is more than {} ms behind", timeout_ms);
  }
  if (links_.served_node(node) != nullptr) return "it has lost its data";
  if (const int64_t heard_ms = links_.history(id).heard_ms; heard_ms != kLongAgo) {
    const int64_t patience_ms = std::min(timeout_ms, context_.ping_interval_ms() + kReconnectMs);
    return context_.since_ms(heard_ms) > patience_ms ? "it is not connected" : "";
  }
  const ClusterView::Registered* entry = session_.view().find(node);
  const bool running = entry != nullptr && !entry->has_led();
  if (node == predecessor_.node && (!running || predecessor_.is_spare) &&
      state_.in_sync.size() > min_in_sync())
    return "it has stopped leading";
  const bool may_come = running && !entry->unreached.contains(context_.options.node);
  const int64_t patience_ms = may_come ? timeout_ms : std::min(timeout_ms, kReconnectMs);
  return context_.since_ms(*serving_since_ms_) > patience_ms ? "it is not connected" : "";
}

void InSyncSet::review_applicants(ChangeSource& source) {
  const bool can_change = session_.reachable() && session_.error().empty() && is_stored();
  std::erase_if(applicants_, [&](const auto& one) { return links_.served(one.first) == nullptr; });
  for (const FollowerLinks::Peer& peer : links_.peers()) {
    if (links_.served(peer.id) != &peer || state_.has_in_sync(peer.node, peer.token)) continue;
    const FollowerProgress progress = source.progress(peer.id);
    if (!can_change || !progress.live || !complaint(source, peer.node, peer.id).empty()) {
      const auto failed = applicants_.extract(peer.id);
      if (failed && failed.mapped().position && can_change) note_setback(peer.node);
      continue;
    }
    const auto [at, is_new] = applicants_.try_emplace(peer.id);
    Applicant& applicant = at->second;
    if (is_new) applicant.since_ms = context_.now_ms();
    // Its member file must say that it has this epoch's data, or it would not notice their loss.
    if (!applicant.position && peer.has_recorded_data &&
        may_join(peer.node, applicant, progress.lag_ms)) {
      // From here on nothing passes without it. Once it has this position, it has all that passed.
      applicant.position = 0;
      applicant.position = update_source(source);
    }
    if (!applicant.position || progress.acknowledged < *applicant.position) source.hurry();
    if (applicant.position && in_doubt_.empty()) context_.wake_soon();
  }
}

bool InSyncSet::may_join(const std::string& node, const Applicant& applicant,
                         int64_t lag_ms) const {
  if (is_short()) return true;
  const int64_t kept_up_ms = context_.since_ms(applicant.since_ms);
  if (const auto found = setbacks_ms_.find(node); found != setbacks_ms_.end()) {
    const auto [before_last, last] = found->second;
    const bool flaps =
        last - before_last < kFlappingWindowMs && context_.since_ms(last) < kFlappingWindowMs;
    if (flaps && kept_up_ms < kProbationMs) return false;
  }
  // Confirms pause for as long as it lags, so a good moment is worth waiting for, but not forever.
  return lag_ms <= std::min(25 + kept_up_ms / 20, context_.options.follower_timeout_ms / 3);
}

void InSyncSet::note_setback(const std::string& node) {
  auto& times = setbacks_ms_.try_emplace(node, kLongAgo, kLongAgo).first->second;
  times = {times.second, context_.now_ms()};
}

/// Followers that are cut off together do not all run out of time in the same step.
bool InSyncSet::is_heard(const std::string& node, const std::string& token) const {
  if (node == context_.options.node) return true;
  const std::string id = member_id(node, token);
  const int64_t since_ms = all_kept_up_ms_ - context_.options.follower_timeout_ms / 2;
  return links_.served(id) != nullptr && links_.history(id).answered_ms >= since_ms;
}

ClusterState InSyncSet::wanted_state(const ChangeSource& source) const {
  ClusterState next = state_;
  std::set<std::string> unwanted;
  for (const auto& [node, why] : laggards_) unwanted.insert(node);
  for (const auto& [id, applicant] : applicants_) {
    const FollowerLinks::Peer* peer = links_.served(id);
    if (peer == nullptr || !applicant.position) continue;
    if (source.progress(id).acknowledged < *applicant.position) continue;
    next.in_sync[peer->node] = peer->token;
    next.members.insert(peer->node);
    unwanted.erase(peer->node);
  }
  const size_t keeping_up = next.in_sync.size() - unwanted.size();
  const uint32_t setting = context_.options.min_in_sync;
  if (keeping_up >= setting) next.recovering = false;
  // If confirms would wait anyway, the laggards stay, because each of them can still be elected.
  const auto is_working = [&](const auto& one) {
    return !unwanted.contains(one.first) && is_heard(one.first, one.second);
  };
  if (std::ranges::count_if(next.in_sync, is_working) >= next.min_in_sync(setting)) {
    for (const std::string& node : unwanted) next.in_sync.erase(node);
  }
  return next;
}

void InSyncSet::propose(ClusterState next) {
  if (!session_.reachable() || !is_stored() || !pace_.may_send(context_.now_ms())) return;
  ++next.version.serial;
  const uint64_t number = ++proposals_;
  const std::set<std::string> proposed = other_members(next, context_.options.node);
  in_doubt_[number] = proposed;
  Coordinator::Transaction transaction;
  transaction.expected[kStateKey] = revision_;
  transaction.puts.push_back({kStateKey, encode(next), 0});
  session_.transact(std::move(transaction), pace_,
                    [this, number](CoordinatorSession::Answer answer) {
                      // A comparison may have failed because this very proposal was applied, so
                      // the state that came with the answer has to be taken first.
                      observe();
                      if (answer == CoordinatorSession::Answer::not_done) in_doubt_.erase(number);
                    });
}

uint64_t InSyncSet::update_source(ChangeSource& source) {
  std::set<std::string> ids = possible_members();
  for (const auto& [id, applicant] : applicants_) {
    if (applicant.position) ids.insert(id);
  }
  const bool hold = state_.in_sync.size() < min_in_sync();
  if (ids == awaited_ && held_ == hold) return source.position();
  awaited_ = std::move(ids);
  held_ = hold;
  return source.wait_for({awaited_.begin(), awaited_.end()}, hold);
}

/// The source may drop what it knows about a node that was forgotten or has a new token.
void InSyncSet::forget_strangers(ChangeSource& source) {
  for (const FollowerLinks::Peer& peer : links_.peers()) {
    if (!peer.served) continue;
    fed_[peer.id] = peer.node;
    forgotten_.erase(peer.node);
  }
  std::erase_if(fed_, [&](const auto& one) {
    const auto& [id, node] = one;
    const FollowerLinks::Peer* peer = links_.served_node(node);
    const bool stranger = peer != nullptr ? peer->id != id : forgotten_.contains(node);
    if (!stranger || awaited_.contains(id)) return false;
    source.forget(id);
    return true;
  });
}

}  // namespace tarry::cluster
