// Judges an open connection again after its rights have changed.
#include <shared_mutex>

#include "broker/vhost/vhost_face.h"

namespace tarry {
namespace {

/// Only its owner can have bound an exclusive queue.
Result<void, PeerError> check_subscriptions(const Vhost& vhost, const Login* login,
                                            const QueueEntry& entry) {
  if (const std::string* stream = entry.stream_source()) {
    if (auto right = check_right(vhost, login, Right::read, "queue", *stream); !right) return right;
  }
  const auto queue = Destination::to_queue(entry.handle->id, entry.identity().name);
  for (const std::string& source : entry.sources.view()) {
    if (auto right = check_right(vhost, login, Right::read, "exchange", source); !right)
      return right;
    const Exchange* exchange = vhost.find_exchange(source);
    if (!exchange || exchange->spec().type != ExchangeType::topic ||
        (!login->token && !vhost.topic_rights.contains(login->user)))
      continue;
    for (const Binding& binding : exchange->bindings_to(queue)) {
      if (auto right = check_topic_right(vhost, login, Right::read, source, binding.key); !right)
        return right;
    }
  }
  return {};
}

}  // namespace

Result<void, PeerError> VhostFace::may_stay(const Actor& actor) {
  const std::shared_lock lock(core_.registry.mutex);
  const Login& login = *actor.login;
  if (!vhost_->is_open_to(login.user, login.token.get())) {
    return PeerError::access_refused("user '" + login.user +
                                     "' no longer has permissions in vhost '" + name() + "'");
  }
  const auto own = vhost_->exclusive.find(actor.connection);
  if (own == vhost_->exclusive.end()) return {};
  for (const QueueEntry* entry : own->second.queues) {
    if (auto allowed = check_subscriptions(*vhost_, &login, *entry); !allowed) return allowed;
  }
  return {};
}

}  // namespace tarry
