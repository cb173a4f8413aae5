// Tells whether what a worker has published can come back to it as a job (flow-spec 46).
#include <algorithm>
#include <shared_mutex>

#include "broker/policy/dead_letter_way.h"
#include "broker/vhost/vhost_face.h"

namespace tarry {
namespace {

/// Where an exchange leads depends on the message, so any counts. A rule or an override names its
/// dead-letter queue, which is followed.
bool letters_may_reach(const Vhost& vhost, std::string from, const std::string& goal) {
  constexpr int kHopsMax = 16;
  for (int hops = 0; hops < kHopsMax; ++hops) {
    const auto entry = vhost.find_queue(from);
    if (!entry) return false;
    const DeadLetterWay way = dead_letter_way(*entry);
    if (!way.exchange) return false;
    if (way.source.empty()) return true;
    from = way.queue();
    if (from == goal) return true;
  }
  return false;
}

}  // namespace

bool VhostFace::may_lead_to(const std::vector<QueueId>& targets, const QueueHandle& queue) {
  const std::shared_lock lock(core_.registry.mutex);
  const auto entry = vhost_->find_queue(queue.identity.name);
  const std::string* stream = entry ? entry->stream_source() : nullptr;
  return std::ranges::any_of(targets, [&](QueueId id) {
    const auto found = vhost_->by_id.find(id);
    if (found == vhost_->by_id.end()) return false;
    const QueueIdentity& target = found->second->identity;
    if (target.type == QueueType::stream) return stream && *stream == target.name;
    return id == queue.id || target.type == QueueType::holding ||
           letters_may_reach(*vhost_, target.name, queue.identity.name);
  });
}

}  // namespace tarry
