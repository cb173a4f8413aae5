// Sends queue.delete-ok before the basic.cancel of the same connection's consumers, as clients
// expect. The queue cancels its consumers first, and the reply may also wait for the disk.
#include <algorithm>

#include "session/connection_impl.h"

namespace tarry {

void ConnectionImpl::begin_deletion(const std::string& queue) {
  if (!consumers_.empty()) deletions_.push_back({queue});
}

void ConnectionImpl::note_vhost_answer(const Channel* c) {
  // No input is taken while the vhost works, so this answer belongs to an unanswered deletion.
  if (deletions_.empty() || deletions_.back().change != Deletion::kUnanswered) return;
  deletions_.back().change = c && c->owes() ? owed_.last_change() : 0;
  release_cancels();
}

/// A consumer whose cancel is held back stays on its channel, so its tag cannot be reused.
void ConnectionImpl::on_cancelled(ConsumerId id) {
  affine_.check();
  Consumer* consumer = find_consumer(id);
  if (!consumer || !consumer->channel) return;
  const auto deletion =
      std::find_if(deletions_.rbegin(), deletions_.rend(), [consumer](const Deletion& one) {
        return one.queue == consumer->queue.handle->identity.name;
      });
  if (deletion == deletions_.rend()) return consumer->channel->on_cancelled(*consumer);
  deletion->cancelled.push_back(id);
}

void ConnectionImpl::release_cancels() {
  const auto answered = [this](const Deletion& one) { return one.change <= owed_.stored_change(); };
  std::vector<ConsumerId> ids;
  for (const Deletion& deletion : deletions_) {
    if (answered(deletion))
      ids.insert(ids.end(), deletion.cancelled.begin(), deletion.cancelled.end());
  }
  std::erase_if(deletions_, answered);
  if (ids.empty()) return;
  start_job([this, ids = std::move(ids), next = size_t{0}](Slice& slice) mutable {
    for (; next < ids.size() && slice.has_room(); ++next, slice.spend(Slice::kStepsOfCommand)) {
      Consumer* consumer = find_consumer(ids[next]);
      if (consumer && consumer->channel) consumer->channel->on_cancelled(*consumer);
    }
    return next == ids.size();
  });
}

}  // namespace tarry
