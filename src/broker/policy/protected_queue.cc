#include "broker/policy/protected_queue.h"

#include "broker/policy/dead_letter_way.h"
#include "broker/policy/queue_retry.h"
#include "broker/policy/work_queues.h"
#include "broker/vhost/walk.h"

namespace tarry {
namespace {

/// Without a key for dead letters, their route depends on the message, so the first bindings count.
std::vector<QueueId> first_stops(const Vhost& vhost, const QueueEntry& entry,
                                 const DeadLetterWay& way) {
  constexpr size_t kBindingsMax = 64;
  VhostWalk lookup(vhost);
  RouteResult route;
  walk_route(lookup, {*way.exchange, way.key ? *way.key : entry.identity().name, {}, {}}, route);
  std::vector<QueueId> stops(route.queues.begin(), route.queues.end());
  if (const Exchange* exchange = way.key ? nullptr : lookup.find_exchange(*way.exchange)) {
    BindingCursor cursor;
    for (const Binding& binding : exchange->bindings(cursor, kBindingsMax))
      stops.push_back(binding.destination.queue);
  }
  return stops;
}

}  // namespace

MergedFlow harmless_flow(const QueueIdentity& identity, const QueueEntry& entry,
                         const RetryRule& protection) {
  MergedFlow out{protection.info.flow, {}};
  if (protection.spells_out(identity.name)) return out;
  const QueueRole role = role_of(identity, entry);
  // The time in a wait queue would be added to the due time.
  if (role.kind == QueueRole::wait || role.kind == QueueRole::wait_or_work)
    out.leave_to_work_queues("job_due_by", role.reason);
  // Their consumers hold messages on purpose.
  if (role.kind == QueueRole::wait || role.kind == QueueRole::dead_letter)
    out.leave_to_work_queues("job_deadline", role.reason);
  return out;
}

Looks looks_of(const QueueIdentity& identity, const QueueEntry& entry) {
  const SharedRetryRule& protection = entry.flow().protection;
  if (!protection || protection->spells_out(identity.name)) return Looks::at_nothing;
  // Somebody else has asked for returns to count.
  if (has_own_retries(identity, entry, *entry.retry_override) ||
      (entry.retry_rule && entry.retry_rule != protection && gives_retries(*entry.retry_rule)) ||
      entry.declared->delivery_limit || entry.retry_override->limit ||
      (entry.definition.find("delivery-limit") && !asks_for_no_limit(entry)))
    return Looks::at_nothing;
  switch (role_of(identity, entry).kind) {
    case QueueRole::reply:
      return Looks::at_replies;
    case QueueRole::wait:
    case QueueRole::dead_letter:
      return Looks::at_everything;
    default:
      return Looks::at_dead_letters;
  }
}

bool keeps_own_retry_loop(const Vhost& vhost, const QueueEntry& entry) {
  const QueueFlow& flow = entry.flow();
  const DeadLetterWay way = dead_letter_way(entry);
  if (!flow.protection || !way.exchange || !way.source.empty() ||
      flow.changes.find("retry_rejected") ||
      (flow.rule && flow.rule != flow.protection && flow.rule->info.flow.find("retry_rejected")))
    return false;
  return std::ranges::any_of(first_stops(vhost, entry, way), [&](QueueId id) {
    const auto found = vhost.by_id.find(id);
    const auto stop =
        found == vhost.by_id.end() ? nullptr : vhost.find_queue(found->second->identity.name);
    if (!stop || stop->handle == entry.handle) return stop != nullptr;
    const DeadLetterWay onward = dead_letter_way(*stop);
    return (stop->declared->message_ttl_ms || stop->definition.find("message-ttl")) &&
           onward.source.empty() && may_reach(vhost, onward, entry);
  });
}

}  // namespace tarry
