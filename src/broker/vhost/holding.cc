#include "broker/vhost/holding.h"

#include "broker/core.h"
#include "broker/moves/desk.h"
#include "broker/moves/trashes.h"
#include "broker/stored/definition_codec.h"
#include "tarrymq/runtime/invariant.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/storage/wipe.h"

namespace tarry {

void add_holding_queue(Core& core, Vhost& vhost, Exchange& exchange, QueueId id,
                       DefinitionBatch& batch) {
  auto entry = std::make_shared<QueueEntry>();
  entry->durable = exchange.spec().durable;
  QueueIdentity identity;
  identity.vhost = vhost.name;
  identity.name = holding_name(exchange.name());
  identity.durable = entry->durable;
  identity.type = QueueType::holding;
  identity.holds_for = exchange.name();
  entry->handle = core.create_queue(id, identity, core.registry.effective(identity, *entry));
  core.trashes->adopt(entry->handle);
  if (entry->stored()) {
    batch.puts.emplace_back(definition::queue_key(vhost.name, identity.name),
                            definition::queue_value(*entry));
  }
  exchange.set_holding_queue(id);
  vhost.add_queue(std::move(entry));
}

void end_internal_queue(Core& core, std::shared_ptr<QueueHandle> queue, bool erase) {
  Shard& home = queue->shard();
  const std::shared_ptr<void> held = hold_wipe(core.store, queue->id);
  home.post([&core, queue = std::move(queue), erase, held] {
    ShardDesk* desk = core.desk();
    TARRY_INVARIANT(desk != nullptr);
    queue->remove(false, false, desk->me(), desk->expect([queue, held](const QueueReply&) {}),
                  erase);
  });
}

void delete_holding_queue(Core& core, Vhost& vhost, const std::shared_ptr<QueueHandle>& queue) {
  vhost.reserved_queue_names.reserve(queue->identity.name);
  end_internal_queue(core, queue, false);
}

void link_holding_queues(Core& core, Vhost& vhost) {
  for (auto it = vhost.queues_by_name.lower_bound(kHoldingPrefix);
       it != vhost.queues_by_name.end() && is_holding_name(it->first); ++it) {
    const Exchange* exchange = vhost.find_exchange(it->second->identity().holds_for);
    if (!exchange || !exchange->delays()) delete_holding_queue(core, vhost, it->second->handle);
  }
  for (const auto& [name, exchange] : vhost.exchanges) {
    if (!exchange->delays()) continue;
    if (auto entry = vhost.find_queue(holding_name(name)))
      exchange->set_holding_queue(entry->handle->id);
    else
      log_for("broker")->error(
          "exchange '{}' in vhost '{}' has lost its holding queue and cannot delay messages", name,
          vhost.name);
  }
}

}  // namespace tarry
