#include "cluster/commands.h"

#include <tuple>

#include "cluster/recovery_plan.h"

namespace tarry::cluster {
namespace {

using RefusalKind = ClusterControl::Refusal::Kind;

constexpr int64_t kCommandPatienceMs = 20'000;

ClusterControl::Refusal conflict_refusal(std::string text) {
  return {RefusalKind::conflict, std::move(text)};
}

ClusterControl::Refusal unknown_node_refusal(const std::string& node) {
  return {RefusalKind::not_found, "The cluster has no node named " + node + "."};
}

ClusterControl::Refusal unstored_refusal() {
  return {RefusalKind::unavailable,
          "etcd has not confirmed the change, which may still take effect. Check the cluster's "
          "status."};
}

}  // namespace

void Commands::begin(Open command) {
  command.since_ms = context_.now_ms();
  open_.push_back(std::move(command));
}

void Commands::amend(ClusterState& state) const {
  state.preferred_moves = preference_.moves;
  for (const Open& command : open_) {
    if (command.amendment) command.amendment(state);
  }
  // The time is in the state, so that changes of leader do not hide a forgotten finish-upgrade.
  const Formats formats = survey_formats();
  if (formats.common <= state.format)
    state.upgradable_since_ms = 0;
  else if (formats.absent.empty() && state.upgradable_since_ms == 0)
    state.upgradable_since_ms = leader_->time_ms();
}

std::vector<std::function<void()>> Commands::step() {
  std::vector<std::function<void()>> answers;
  open_.remove_if([&](const Open& command) {
    if (command.needs_lead && refused_without_lead(command.done)) return true;
    auto answer = command.attempt();
    if (!answer && context_.since_ms(command.since_ms) >= kCommandPatienceMs)
      answer = command.on_timeout;
    if (answer) answers.emplace_back([done = command.done, given = *answer] { done(given); });
    return answer.has_value();
  });
  return answers;
}

void Commands::close() {
  closed_ = true;
  for (const Open& command : std::exchange(open_, {}))
    command.done(Refusal{RefusalKind::unavailable, "This node is stopping."});
}

bool Commands::refused_without_lead(const Done& done) const {
  if (leads() && !closed_) return false;
  done(Refusal{
      RefusalKind::unavailable,
      "This command needs a leader, and this node reaches none. The cluster's status says why."});
  return true;
}

bool Commands::is_running(const std::string& node) const {
  return node == context_.options.node || session_.view().find(node) != nullptr ||
         leader_->links().served_node(node) != nullptr;
}

bool Commands::is_known(const std::string& node) const {
  return leader_->set().state().members.contains(node) || is_running(node);
}

std::string Commands::ready_successor(const std::string& wanted) const {
  const InSyncSet& set = leader_->set();
  if (!session_.reachable() || !set.is_stored()) return "";
  std::string best;
  std::tuple<bool, bool, int64_t> best_drawbacks;
  for (const auto& [node, token] : set.state().in_sync) {
    const std::string id = member_id(node, token);
    if (!wanted.empty() && node != wanted) continue;
    if (leader_->links().served(id) == nullptr || set.laggards().contains(node)) continue;
    const ClusterView::Registered* entry = session_.view().find(node);
    if (entry == nullptr || (wanted.empty() && !entry->trouble.empty())) continue;
    const FollowerProgress progress = leader_->source().progress(id);
    const std::tuple drawbacks(entry->disk_alarm, !entry->preferred, progress.lag_ms);
    if (!progress.live || (!best.empty() && drawbacks >= best_drawbacks)) continue;
    best = node;
    best_drawbacks = drawbacks;
  }
  return best;
}

void Commands::hand_over(const std::string& node, Done done) {
  if (refused_without_lead(done)) return;
  if (node == context_.options.node) {
    preference_.chosen = true;
    return done("Node " + node + " already leads.");
  }
  if (!node.empty() && !is_known(node)) return done(unknown_node_refusal(node));
  if (!node.empty() && !is_running(node))
    return done(conflict_refusal("Node " + node + " is not running."));
  if (const FollowerLinks::Peer* peer = leader_->links().served_node(node);
      peer != nullptr && !peer->address.problem().empty()) {
    return done(conflict_refusal("Node " + node + " would not be able to lead, because " +
                                 peer->address.problem() + "."));
  }
  if (!session_.reachable()) {
    return done(
        Refusal{RefusalKind::unavailable,
                "No node can be elected while etcd does not answer: " + session_.error() + "."});
  }
  if (session_.view().nodes.size() < 2 && leader_->links().peers().empty())
    return done(conflict_refusal("No other node is running."));
  const auto attempt = [this, node]() -> std::optional<Answer> {
    const std::string successor = ready_successor(node);
    if (successor.empty()) return std::nullopt;
    preference_.fit_since_ms.clear();  // No move to a preferred node may come in between.
    // The host begins to close its clients after the answer is on its way.
    context_.ports.rules.post([this, successor] {
      if (leads()) leader_->hand_over(successor);
    });
    return "Node " + context_.options.node + " hands the lead over to " + successor + ".";
  };
  begin({std::move(done), attempt,
         conflict_refusal(node.empty() ? "No other node is in sync and free of trouble."
                                       : "Node " + node + " is not in sync.")});
}

void Commands::forget(const std::string& node, Done done) {
  if (refused_without_lead(done)) return;
  if (!is_known(node)) return done(unknown_node_refusal(node));
  const Refusal running = conflict_refusal("Node " + node + " is running. Stop it first.");
  if (node == context_.options.node || leader_->links().served_node(node) != nullptr)
    return done(running);
  // The key of a node that was killed stays until its lease has run out.
  const int64_t expired_ms = context_.now_ms() + context_.options.lease_seconds * 1000 + 3000;
  const auto attempt = [this, node, running, expired_ms]() -> std::optional<Answer> {
    if (!is_known(node)) {
      context_.log->info("{} was removed from the cluster", node);
      return "Node " + node + " was removed from the cluster.";
    }
    if (is_running(node) && session_.reachable() && context_.now_ms() > expired_ms) return running;
    return std::nullopt;
  };
  const auto amendment = [this, node](ClusterState& state) {
    if (is_running(node)) return;
    state.in_sync.erase(node);
    state.members.erase(node);
  };
  begin({std::move(done), attempt, unstored_refusal(), amendment});
}

Commands::Formats Commands::survey_formats() const {
  const ClusterState& state = leader_->set().state();
  Formats formats;
  formats.common = formats.highest = context_.options.format_max;
  for (const auto& [name, node] : session_.view().nodes) {
    formats.common = std::min(formats.common, node.format_max);
    formats.highest = std::max(formats.highest, node.format_max);
    if (node.format_max <= state.format) formats.older.insert(name);
  }
  for (const std::string& name : state.members) {
    if (session_.view().find(name) == nullptr) formats.absent.insert(name);
  }
  return formats;
}

void Commands::finish_upgrade(Done done) {
  if (refused_without_lead(done)) return;
  const ClusterState& state = leader_->set().state();
  const Formats formats = survey_formats();
  const uint32_t common = formats.common;
  if (formats.highest <= state.format) {
    return done(fmt::format("The cluster already uses format {}, the newest that its nodes know.",
                            state.format));
  }
  if (common <= state.format) {
    return done(conflict_refusal(fmt::format("The cluster keeps format {}. Upgrade {} first.",
                                             state.format, list_names(formats.older))));
  }
  if (!formats.absent.empty()) {
    return done(
        conflict_refusal(fmt::format("The cluster keeps format {}. Start or forget {} first.",
                                     state.format, list_names(formats.absent))));
  }
  const auto attempt = [this, common]() -> std::optional<Answer> {
    if (leader_->set().state().format < common) return std::nullopt;
    context_.log->info("the cluster now uses format {}", common);
    return fmt::format("The cluster now uses format {}.", common);
  };
  begin({std::move(done), attempt, unstored_refusal(),
         [common](ClusterState& next) { next.format = std::max(next.format, common); }});
}

void Commands::recover(bool accept_loss, Done done) {
  if (closed_) return done(Refusal{RefusalKind::unavailable, "This node is stopping."});
  if (!session_.reachable()) {
    return done(
        Refusal{RefusalKind::unavailable, "A recovery needs etcd: " + session_.error() + "."});
  }
  if (leads() && leader_->set().is_stored())
    recover_as_leader(accept_loss, std::move(done));
  else
    recover_by_election(accept_loss, std::move(done));
}

/// The leader has all data, so it only has to stop waiting for the nodes that are lost.
void Commands::recover_as_leader(bool accept_loss, Done done) {
  const InSyncSet& set = leader_->set();
  if (leader_->waiting_for_nodes().empty()) {
    return done(conflict_refusal("The cluster needs no recovery. Node " + context_.options.node +
                                 " leads, and enough nodes are in sync."));
  }
  std::set<std::string> kept{context_.options.node};
  for (const auto& [node, token] : set.state().in_sync) {
    if (leader_->links().served(member_id(node, token)) != nullptr &&
        !set.laggards().contains(node))
      kept.insert(node);
  }
  if (!accept_loss) {
    return done(conflict_refusal(fmt::format(
        "A recovery would go on with only {} in sync. Nothing that was confirmed so far would be "
        "lost, but new messages would have fewer copies until other nodes have joined. Repeat the "
        "command with --accept-loss to do this.",
        list_names(kept))));
  }
  const auto attempt = [this, kept]() -> std::optional<Answer> {
    if (!leader_->waiting_for_nodes().empty()) return std::nullopt;
    context_.log->warn("an operator has recovered the cluster with {} in sync", list_names(kept));
    return "The cluster goes on with " + list_names(kept) + " in sync.";
  };
  const auto amendment = [this, kept](ClusterState& state) {
    std::erase_if(state.in_sync, [&](const auto& one) { return !kept.contains(one.first); });
    state.members = kept;
    state.recovering = state.in_sync.size() < context_.options.min_in_sync;
  };
  begin({std::move(done), attempt, unstored_refusal(), amendment});
}

void Commands::recover_by_election(bool accept_loss, Done done) {
  const ClusterView& view = session_.view();
  const auto plan = plan_recovery(context_, view, member_.record());
  if (!plan) return done(conflict_refusal(plan.error()));
  if (!accept_loss) {
    return done(conflict_refusal(
        fmt::format("A recovery would make {} the only node in sync. {} Repeat the command with "
                    "--accept-loss to do this.",
                    plan->node, plan->loss)));
  }
  Coordinator::Transaction transaction;
  transaction.expected = {{kStateKey, view.state_revision}, {kLeaderKey, view.leader_revision}};
  transaction.puts.push_back({kStateKey, encode(plan->state), 0});
  transaction.erases.emplace_back(kLeaderKey);
  const auto answer = std::make_shared<std::optional<Answer>>();
  session_.transact(
      std::move(transaction), recovery_pace_,
      [this, answer, node = plan->node, loss = plan->loss](CoordinatorSession::Answer outcome) {
        if (outcome == CoordinatorSession::Answer::done) {
          context_.log->warn("an operator has recovered the cluster from the data of {}", node);
          *answer = "Node " + node + " is now the only node in sync and will lead. " + loss;
        } else if (outcome == CoordinatorSession::Answer::unknown) {
          *answer = unstored_refusal();
        } else {
          *answer = conflict_refusal(
              "Nothing was changed, because etcd refused or the cluster changed meanwhile. Check "
              "the cluster's status.");
        }
      });
  begin({std::move(done), [answer] { return *answer; }, unstored_refusal(), {}, false});
}

}  // namespace tarry::cluster
