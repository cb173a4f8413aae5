#include "cluster/witnesses.h"

#include "cluster/context.h"

namespace tarry::cluster {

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

}  // namespace tarry::cluster
