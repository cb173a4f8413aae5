#include "sim/scenario/checker.h"

#include <algorithm>
#include <unordered_set>

#include "sim/scenario/model.h"
#include "sim/sim_random.h"

namespace tarry::scenario {
namespace {

constexpr size_t kStatesPerAttempt = 500, kStatesPerRound = 10;

/// Searches depth first for one order of events that explains the whole history.
Judgement search(Catalog& catalog, size_t states_max) {
  states_max += kStatesPerRound * catalog.history.rounds.size();
  Judgement judgement{Judgement::failed};
  std::unordered_set<size_t> tried;
  // A history can have thousands of rounds, so only the events within a round use the call stack.
  std::vector<Model> starts{Model(catalog)};
  size_t states = 0, round = 0, attempt_end = 0;
  const Model::Visit visit = [&](Model& model) {
    judgement.round = std::max(judgement.round, model.round_number());
    if (judgement.round == catalog.history.rounds.size()) judgement.kind = Judgement::passed;
    if (++states > states_max) judgement.kind = Judgement::undecided;
    if (judgement.kind != Judgement::failed || states > attempt_end) return true;
    const size_t hash = model.hash();
    if (!tried.insert(hash).second) {
      attempt_end += model.round_number() >
                     round;  // a crash may have more outcomes than one attempt has states
      return false;
    }
    if (model.round_number() > round) {
      starts.push_back(model);
      return true;
    }
    if (!model.any_successor(visit)) return false;
    tried.erase(hash);  // its other successors are still to be tried if the search comes back
    return true;
  };
  while (!starts.empty() && judgement.kind == Judgement::failed) {
    const Model start = starts.back();
    round = start.round_number();
    // An early wrong choice can take long to refute, so a long attempt starts over in another
    // order.
    catalog.shuffle = states > attempt_end ? sim::Random(states).next() : 0;
    attempt_end = states + kStatesPerAttempt + states / 256;
    if (!start.any_successor(visit)) starts.pop_back();
  }
  return judgement;
}

}  // namespace

Judgement check(const History& history, size_t states_max) {
  if (!history.fault.empty()) return {Judgement::failed, history.rounds.size() - 1};
  Catalog catalog{history};
  return search(catalog, states_max);
}

std::string explain(const History& history, const Judgement& judgement) {
  std::string text = describe(history, judgement.round + 1);
  if (judgement.kind == Judgement::passed) return text + "The model agrees.\n";
  if (!history.fault.empty()) return text + "In the last round " + history.fault + ".\n";
  if (judgement.kind == Judgement::undecided) text += "The search gave up. ";
  text += "In the last round the model expected one of these:\n";
  Catalog catalog{history};
  catalog.explained_round = judgement.round;
  search(catalog, kStatesMax);
  constexpr size_t kLinesMax = 6;
  std::set<std::string> shown;
  for (const std::string& line : catalog.expected) {
    if (shown.size() < kLinesMax && shown.insert(line).second)
      text.append("  ").append(line).append("\n");
  }
  return text;
}

}  // namespace tarry::scenario
