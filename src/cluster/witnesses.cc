#include "cluster/witnesses.h"

#include <cstdlib>

#include "cluster/context.h"

namespace tarry::cluster {
namespace {

/// A machine whose clock has caught up after a snapshot looks as if it had been paused.
constexpr int64_t kUnnoticedPauseMs = 4000;
constexpr int64_t kClockToleranceMs = 2000;

}  // namespace

Testimony hear_witnesses(const ClusterView& view, const ClusterState& state, const std::string& me,
                         const Standing& mine, uint64_t epoch) {
  Testimony testimony;
  bool agreed = false;
  for (const auto& [name, token] : state.in_sync) {
    if (name == me) continue;
    const ClusterView::Registered* node = view.find(name);
    if (node != nullptr && node->token != token) {
      agreed = true;  // It has lost its data, so this node's is all that is left of the two.
    } else if (node == nullptr || node->role != NodeRole::waiting || node->opening ||
               node->seen.epoch < epoch || node->instance == state.version.instance) {
      testimony.silent.insert(name);
    } else if (node->stamp <= mine.stamp && !mine.damaged) {
      agreed = true;
    } else if (node->trouble.empty()) {
      testimony.ahead.insert(name);
    } else if (node->stamp != Stamp{} && (mine.damaged || !mine.handed_over)) {
      testimony.unfit.insert(name);
      testimony.troubles += fmt::format(" Node {} reports: {}.", name, node->trouble);
    }
  }
  // A node that cannot lead just now may still have the only copy of something that was confirmed.
  const bool may_lack_data = !testimony.silent.empty() || !testimony.unfit.empty();
  const bool is_best = testimony.ahead.empty() && (!may_lack_data || mine.is_enough);
  testimony.may_lead = mine.warm || (agreed && !mine.damaged) || is_best;
  return testimony;
}

std::string Testimony::waiting_for() const {
  if (!ahead.empty())
    return "This node lets " + list_names(ahead, " or ") + " lead, whose copy is more complete.";
  if (!unfit.empty()) {
    return fmt::format(
        "This node waits for {} to lead, whose copy is more complete.{} If that cannot be "
        "repaired, stop {} and run tarrymqctl cluster recover with --secret-file.",
        list_names(unfit, " or "), troubles, list_names(unfit, " and "));
  }
  return "This node has restarted, and must compare its data with a second node that was in sync. "
         "Start " +
         list_names(silent, " or ") +
         ". If no such node will come back, run tarrymqctl "
         "cluster recover with --secret-file.";
}

SelfWitness::SelfWitness(NodeContext& context, const CoordinatorSession& session)
    : context_(context),
      session_(session),
      whole_(context.options.restart.run.has_value()),
      run_(context.options.restart.run.value_or(run_from_now())),
      next_run_(run_from_now()) {}

UnbrokenRun SelfWitness::run_from_now() const {
  const int64_t now_ms = context_.now_ms();
  return {context_.system_ms() - now_ms, now_ms};
}

void SelfWitness::step() {
  if (std::exchange(lease_, session_.lease()) != session_.lease())
    lease_since_ms_ = context_.now_ms();
  if (run_ && context_.since_ms(run_->awake_ms) > kUnnoticedPauseMs) run_.reset();
  if (run_) run_->awake_ms = context_.now_ms();
  if (!holds_lease() || context_.since_ms(next_run_.awake_ms) > kUnnoticedPauseMs) {
    next_run_ = run_from_now();
  } else if (session_.renewed_ms() > next_run_.awake_ms) {
    run_ = UnbrokenRun{next_run_.system_ahead_ms, context_.now_ms()};
    next_run_ = run_from_now();
  }
}

void SelfWitness::note_whole(int64_t heard_ms) {
  whole_ = firsthand_ = true;
  if (lease_ != 0 && heard_ms > lease_since_ms_) vouched_lease_ = lease_;
}

void SelfWitness::compare_clock(int64_t asked_ms, int64_t system_ms) {
  if (!whole_ || !run_ || lease_ == 0 || asked_ms < lease_since_ms_ || system_ms <= 0) return;
  if (std::abs(system_ms - (context_.now_ms() + run_->system_ahead_ms)) <= kClockToleranceMs)
    vouched_lease_ = lease_;
}

std::optional<UnbrokenRun> SelfWitness::legacy() const { return whole_ ? run_ : std::nullopt; }

}  // namespace tarry::cluster
