// The hand-over that a leader orders by itself, because another node is preferred.
#include <algorithm>

#include "cluster/commands.h"
#include "tarrymq/runtime/duration.h"

namespace tarry::cluster {
namespace {

/// A preferred node has to be fit for this many leases, and three times as long after each move.
constexpr int64_t kFitLeases = 4;
constexpr uint32_t kPreferredMovesMax = 7;
constexpr int64_t kMovesForgivenMs = 3'600'000;

}  // namespace

void Commands::begin_term(bool chosen) {
  preference_.chosen = chosen;
  preference_.elected_ms = context_.now_ms();
  preference_.earlier_moves = preference_.moves = leader_->set().state().preferred_moves;
}

void Commands::follow_preference() {
  if (closed_ || !leads()) return;
  if (context_.options.preferred) {
    if (context_.since_ms(preference_.elected_ms) >= kMovesForgivenMs) preference_.moves = 0;
    return;
  }
  int64_t wait_ms = kFitLeases * context_.options.lease_seconds * 1000;
  for (uint32_t i = 0; i < std::min(preference_.earlier_moves, kPreferredMovesMax); ++i)
    wait_ms *= 3;
  std::string text, best;
  int64_t best_ms = -1;
  const auto before = std::exchange(preference_.fit_since_ms, {});
  for (const auto& [name, node] : session_.view().nodes) {
    if (!node.preferred || name == context_.options.node) continue;
    if (const std::string why = why_lead_stays(name, node); !why.empty()) {
      text = fmt::format("The lead does not move to the preferred node {}, because {}.", name, why);
      continue;
    }
    const std::pair link(node.instance,
                         leader_->links().history(member_id(name, node.token)).links);
    const int64_t since_ms = before.contains(link) ? before.at(link) : context_.now_ms();
    preference_.fit_since_ms[link] = since_ms;
    if (context_.since_ms(since_ms) <= best_ms) continue;
    best = name;
    best_ms = context_.since_ms(since_ms);
  }
  if (!best.empty()) {
    text = fmt::format(
        "The lead moves to the preferred node {} when that has been in sync for {}{}.", best,
        rough_duration_text(static_cast<uint64_t>(wait_ms)),
        preference_.earlier_moves == 0 ? "" : ", because the last move did not last an hour");
  }
  if (text != std::exchange(preference_.text, text) && !text.empty())
    context_.log->info("{}", text);
  if (best_ms < wait_ms) return;
  // The move is counted first, so that the next leader knows of it however it ends. That write
  // also shows that etcd would take an election.
  preference_.moves = preference_.earlier_moves + 1;
  if (leader_->set().state().preferred_moves == preference_.moves && open_.empty())
    leader_->hand_over(best);
}

std::string Commands::why_lead_stays(const std::string& name, const NodeRecord& node) const {
  if (preference_.chosen) {
    return fmt::format("an operator has chosen {}; tarrymqctl cluster hand-over {} moves it",
                       context_.options.node, name);
  }
  if (std::string work = context_.ports.host.work_in_progress(); !work.empty()) return work;
  const InSyncSet& set = leader_->set();
  if (!session_.reachable() || !set.is_stored()) return "etcd could not elect it";
  if (ready_successor(name).empty()) return "it is not in sync";
  if (!node.trouble.empty()) return node.trouble;
  if (node.disk_alarm) return "its disk is nearly full or failing";
  // This node restarts after a hand-over, and confirms should not have to wait for that.
  const auto keeps_up = [this](const auto& one) { return !ready_successor(one.first).empty(); };
  const auto others = static_cast<size_t>(std::ranges::count_if(set.state().in_sync, keeps_up));
  if (others < set.min_in_sync() && others + 1 < set.state().members.size())
    return "too few other nodes are in sync";
  return "";
}

}  // namespace tarry::cluster
