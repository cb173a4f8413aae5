#include "broker/stored/stored_trashes.h"

#include <algorithm>

#include "broker/moves/trashes.h"
#include "broker/stored/definition_codec.h"
#include "broker/vhost/holding.h"

namespace tarry {

void StoredTrashes::note_queue(QueueId id, const QueueIdentity& queue) {
  const auto exists = [&](TrashKind kind) {
    return std::ranges::binary_search(directories_, trash_id(id, kind).value, {}, &QueueId::value);
  };
  if (exists(TrashKind::dropped) || exists(TrashKind::discarded))
    with_own_trash_.emplace(queue.vhost, queue.name);
}

void StoredTrashes::add(const std::vector<std::string>& parts, const FieldTable& table) {
  if (!core_.registry.find_vhost(parts[0])) return;
  auto trash = definition::object_from<definition::StoredTrash>(parts, table);
  const QueueId id = trash.queue.id;
  QueueIdentity identity{.vhost = parts[0], .name = parts[1]};
  if (is_holding_name(identity.name))
    identity.holds_for = identity.name.substr(kHoldingPrefix.size());
  trashes_.push_back({id, std::move(identity), definition::value_of(std::move(trash))});
}

std::vector<QueueId> StoredTrashes::erase_replaced(DefinitionBatch& batch) {
  std::vector<QueueId> erased;
  std::erase_if(trashes_, [&](const Trash& trash) {
    if (!with_own_trash_.contains({trash.identity.vhost, trash.identity.name})) return false;
    batch.erases.push_back(definition::trash_key(trash.identity.vhost, trash.identity.name));
    erased.push_back(trash.id);
    return true;
  });
  return erased;
}

void StoredTrashes::open_on(size_t shard, std::vector<std::pair<Origin, QueueId>>& origins) {
  for (Trash& trash : trashes_) {
    if (core_.shard_index_of(trash.id) != shard) continue;
    core_.trashes->recover(trash.id, trash.identity, nullptr, std::move(trash.value), directories_,
                           origins);
  }
}

}  // namespace tarry
