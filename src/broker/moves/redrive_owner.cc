#include "broker/moves/redrive_owner.h"

#include <shared_mutex>

#include "broker/auth/access.h"

namespace tarry {

RedriveOwner::RedriveOwner(const Core& core, const Login& login, const RedriveInfo& info)
    : login_(login), at_start_(held_now(core, info)) {}

bool RedriveOwner::has_lost_a_right(const Core& core, const RedriveInfo& info) const {
  const Held now = held_now(core, info);
  return (at_start_.reads && !now.reads) || (at_start_.writes && !now.writes) ||
         (at_start_.letter_pattern && now.letter_pattern != at_start_.letter_pattern);
}

RedriveOwner::Held RedriveOwner::held_now(const Core& core, const RedriveInfo& info) const {
  const std::shared_lock lock(core.registry.mutex);
  const auto vhost = core.registry.find_vhost(info.vhost);
  if (!vhost) return {};
  const auto rights = vhost->rights.find(login_.user);
  if (rights == vhost->rights.end()) return {};
  const RedriveRequest& request = info.request;
  const std::string exchange = request.replay ? request.replay->exchange.value_or("") : "";
  Held held{.reads = check_right(*vhost, &login_, Right::read, "queue", info.queue).has_value(),
            .writes = (request.replay || !request.target.empty()) &&
                      check_right(*vhost, &login_, Right::write, "exchange", exchange)};
  if (vhost->rule_targets.contains(info.queue) || vhost->override_sources.contains(info.queue))
    held.letter_pattern = rights->second.info.read;
  return held;
}

}  // namespace tarry
