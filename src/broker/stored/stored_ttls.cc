#include "broker/stored/stored_ttls.h"

#include <sstream>
#include <utility>

#include "broker/registry/registry.h"
#include "broker/stored/definition_codec.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry {
namespace {

/// Returns nothing unless a policy gives the queue another TTL than its declaration.
std::optional<uint64_t> ttl_by_policy(const Registry& registry, const QueueIdentity& identity,
                                      const QueueEntry& entry) {
  if (!identity.durable || !entry.definition().find("message-ttl")) return std::nullopt;
  const auto ttl_ms = registry.effective(identity, entry).message_ttl_ms;
  return ttl_ms == entry.declared->message_ttl_ms ? std::nullopt : ttl_ms;
}

}  // namespace

std::string StoredTtls::key_of(QueueId queue) {
  return definition::parameter_key(kComponent, "", std::to_string(queue.value));
}

void StoredTtls::put(QueueId queue, const TtlHistory& ttls, DefinitionBatch& batch) {
  std::string text = std::to_string(ttls.ttl_ms);
  for (const auto& [below_segment, ttl_ms] : ttls.earlier)
    text += " " + std::to_string(below_segment) + " " + std::to_string(ttl_ms);
  batch.puts.emplace_back(key_of(queue), definition::value_of(ParameterInfo{"", "", "", text}));
}

void StoredTtls::put_first(const Registry& registry, const QueueEntry& entry,
                           DefinitionBatch& batch) {
  if (const auto ttl_ms = ttl_by_policy(registry, entry.identity(), entry))
    put(entry.handle->id, {*ttl_ms}, batch);
}

bool StoredTtls::restore(std::string_view name, const std::string& value) {
  const auto queue = whole_number<uint64_t>(name);
  auto ttls = parse(value);
  if (!queue || !ttls) return false;
  unused_[*queue] = std::move(*ttls);
  return true;
}

std::optional<TtlHistory> StoredTtls::parse(const std::string& value) {
  std::istringstream text(value);
  TtlHistory ttls;
  if (!(text >> ttls.ttl_ms)) return std::nullopt;
  for (TtlHistory::Earlier one; text >> one.below_segment >> one.ttl_ms;)
    ttls.earlier.push_back(one);
  return ttls;
}

void StoredTtls::note_queue(const Registry& registry, QueueId id, const QueueIdentity& identity,
                            const QueueEntry& entry) {
  if (by_queue_.insert(unused_.extract(id.value)).inserted) return;
  if (ttl_by_policy(registry, identity, entry))
    by_queue_[id.value] = {entry.declared->message_ttl_ms.value_or(UINT64_MAX)};
}

void StoredTtls::erase_unused(DefinitionBatch& batch) {
  for (const auto& [queue, ttls] : std::exchange(unused_, {}))
    batch.erases.push_back(key_of(QueueId{queue}));
}

std::optional<TtlHistory> StoredTtls::take(QueueId queue) {
  const std::lock_guard lock(mutex_);
  auto node = by_queue_.extract(queue.value);
  return node ? std::optional(std::move(node.mapped())) : std::nullopt;
}

}  // namespace tarry
