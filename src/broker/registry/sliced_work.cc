#include "broker/registry/sliced_work.h"

#include <algorithm>
#include <memory>
#include <utility>

#include "broker/core.h"
#include "broker/moves/desk.h"
#include "broker/registry/in_force.h"
#include "tarrymq/runtime/invariant.h"
#include "tarrymq/runtime/shard.h"

namespace tarry {

SlicedWork::SlicedWork(Core& core) : core_(core), shares_(core.shards.size()) {}

void SlicedWork::add(SlicedJob job) {
  after_mail(core_, [this, job = std::move(job)]() mutable {
    jobs_.push_back(std::move(job));
    if (!std::exchange(running_, true)) core_.shards[0]->post_slice([this] { run_slice(); });
  });
}

/// The jobs take turns, so that a short one does not wait for the end of a long one.
void SlicedWork::run_slice() {
  running_ = !jobs_.empty();
  if (!running_) return;
  Slice slice(core_.clock);
  for (size_t unserved = jobs_.size(); unserved > 0 && slice.has_room(); --unserved) {
    SlicedJob job = std::move(jobs_.front());
    jobs_.pop_front();
    if (!job(slice)) jobs_.push_back(std::move(job));
    slice.spend(1);
  }
  core_.shards[0]->spend(slice.spent());
  const auto go_on = [this, called = std::make_shared<bool>(false)] {
    if (std::exchange(*called, true)) return;
    after_mail(core_, [this] { core_.shards[0]->post_slice([this] { run_slice(); }); });
  };
  if (jobs_.empty() || core_.desks.empty()) return go_on();  // A sandbox writes nothing.
  // A job can change definitions faster than the store writes them, and other clients' declarations
  // would wait behind that. The wait has a limit, because a deletion must go on if the disk is
  // full.
  constexpr uint32_t kStoreWaitMs = 4;
  core_.when_durable(go_on);
  core_.desks[0]->run_later(kStoreWaitMs, go_on);
}

Slice& SlicedWork::slice_of_turn() {
  constexpr int64_t kStepsOfSmallChange = 2 * Slice::kStepsOfQueue;
  const auto here = std::ranges::find(core_.shards, Shard::current());
  TARRY_INVARIANT(here != core_.shards.end());
  TurnShare& share = shares_[static_cast<size_t>(here - core_.shards.begin())];
  if (const uint64_t turn = (*here)->turn_number(); share.turn != turn) share = {Slice(), turn};
  share.slice.grant_at_least(kStepsOfSmallChange);
  return share.slice;
}

}  // namespace tarry
