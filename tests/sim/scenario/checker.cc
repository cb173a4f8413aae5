#include "sim/scenario/checker.h"

#include <algorithm>
#include <bit>
#include <unordered_set>

#include "sim/scenario/model.h"
#include "sim/sim_random.h"

namespace tarry::scenario {
namespace {

constexpr size_t kStatesPerAttempt = 300, kStatesPerRound = 10, kStartsMax = 20'000;

/// Searches for one order of events that explains the whole history. An *attempt* tries for a while
/// to get from a start of one round to a new start of the next. Exhausted states are remembered, so
/// the attempts add up to a complete search, unless it follows a guide.
class Search {
 public:
  Search(Catalog& catalog, size_t states_max, uint64_t seed = 1)
      : catalog_(catalog),
        states_max_(states_max + kStatesPerRound * catalog.history.rounds.size()),
        random_(seed) {}

  Judgement run() {
    add_start(Model(catalog_));
    while (!starts_.empty() && judgement_.kind == Judgement::failed) {
      // A wrong choice may show only in a later round that has too many orders to refute it. So the
      // latest round gets half of the effort, and all rounds share the rest.
      const bool latest = states_ < 2 * (shared_states_ + kStatesPerAttempt) || open_ > kStartsMax;
      const size_t first = latest ? starts_.rbegin()->first : least_tried_round(), before = states_;
      std::deque<Model>& starts = starts_[first];
      if (!latest) std::swap(starts.back(), starts[random_.below(starts.size())]);
      catalog_.shuffle = states_ > kStatesPerAttempt && !random_.one_in(8) ? random_.next() : 0;
      for (round_ = first; attempt(); ++round_) {
        if (random_.one_in(2)) catalog_.shuffle = 0;
      }
      spent_[first] += states_ - before;
      if (!latest) shared_states_ += states_ - before;
    }
    if (judgement_.kind == Judgement::failed && !is_complete_)
      judgement_.kind = Judgement::undecided;
    return judgement_;
  }

 private:
  size_t least_tried_round() const {
    return std::min_element(starts_.begin(), starts_.end(),
                            [this](const auto& a, const auto& b) {
                              return std::pair(spent_[a.first], b.first) <
                                     std::pair(spent_[b.first], a.first);
                            })
        ->first;
  }

  void add_start(const Model& model) {
    std::deque<Model>& starts = starts_[model.round_number()];
    starts.push_back(model);
    ++open_;
    if (catalog_.tries_guide && model.has_guide()) {
      starts.back().follow_guide();
      is_complete_ = false;
    }
    if (!catalog_.tries_in_order) return;
    starts.emplace_back(starts.back()).keep_order();
    ++open_;
  }

  /// Returns true if it has found a start of the next round.
  bool attempt() {
    // Every second attempt that runs out is at least twice as long, every fourth four times, ...
    attempt_end_ = states_ + (kStatesPerAttempt << std::countr_zero(cut_short_ + 1));
    const size_t open_before = open_;
    if (!explore(starts_[round_].back())) {
      starts_[round_].pop_back();
      --open_;
      if (starts_[round_].empty()) starts_.erase(round_);
    }
    cut_short_ += open_ == open_before;
    return open_ > open_before;
  }

  /// These two return false if the state is exhausted, and true if the attempt is over.
  bool explore(const Model& model) {
    return model.any_successor([this](Model& next) { return visit(next); });
  }

  bool visit(const Model& model) {
    judgement_.round = std::max(judgement_.round, model.round_number());
    if (++states_ > states_max_) judgement_.kind = Judgement::undecided;
    if (judgement_.round == catalog_.history.rounds.size()) judgement_.kind = Judgement::passed;
    if (judgement_.kind != Judgement::failed || states_ > attempt_end_) return true;
    const size_t hash = model.hash();
    if (!tried_.insert(hash).second) return false;
    if (model.round_number() > round_) {
      add_start(model);
      return true;
    }
    if (!explore(model)) return false;
    tried_.erase(hash);  // its other successors are still to be tried if the search comes back
    return true;
  }

  Catalog& catalog_;
  const size_t states_max_;
  Judgement judgement_{Judgement::failed};
  bool is_complete_ = true;  // no guide has left out any orders
  sim::Random random_;
  std::unordered_set<size_t> tried_;
  std::map<size_t, std::deque<Model>> starts_;  // those that are not exhausted, by round
  std::vector<size_t> spent_ = std::vector<size_t>(catalog_.history.rounds.size());
  size_t open_ = 0, states_ = 0, shared_states_ = 0, round_ = 0, attempt_end_ = 0, cut_short_ = 0;
};

}  // namespace

Judgement check(const History& history, size_t states_max, const Tactics& tactics) {
  if (!history.fault.empty()) return {Judgement::failed, history.rounds.size() - 1};
  Catalog catalog{history};
  catalog.tries_in_order = tactics.in_order;
  catalog.tries_guide = tactics.guided;
  return Search(catalog, states_max, tactics.seed).run();
}

std::string explain(const History& history, const Judgement& judgement) {
  std::string text = describe(history, judgement.round + 1);
  if (judgement.kind == Judgement::passed) return text + "The model agrees.\n";
  if (!history.fault.empty()) return text + "In the last round " + history.fault + ".\n";
  if (judgement.kind == Judgement::undecided) text += "The search gave up. ";
  text += "In the last round the model expected one of these:\n";
  Catalog catalog{history};
  catalog.explained_round = judgement.round;
  Search(catalog, kStatesMax).run();
  constexpr size_t kLinesMax = 6;
  std::set<std::string> shown;
  for (const std::string& line : catalog.expected) {
    if (shown.size() < kLinesMax && shown.insert(line).second)
      text.append("  ").append(line).append("\n");
  }
  return text;
}

}  // namespace tarry::scenario
