#include "sim/sim_world.h"
#include "storage/store_impl.h"
#include "tarrymq/runtime/shard.h"

// A simulated broker comes up and goes down.

namespace tarry::sim {

bool SimWorld::start() {
  auto store = open_manual_store(store_options_, fs_);
  if (!store) {
    if (!fs_.crashed()) report_.fault("the store does not open: " + store.error().message());
    return false;
  }
  store_ = std::move(*store);
  auto run = [impl = &store_->impl()](Task task) { impl->store_thread.run(std::move(task)); };
  auto definitions = std::make_unique<SimDefinitionStore>(definitions_, run);
  definition_store_ = definitions.get();
  store_->impl().databases.definitions = std::move(definitions);
  store_->impl().databases.due =
      std::make_shared<DueStoreCore>(std::make_unique<SimDueTable>(), run);
  store_->impl().databases.due->set_memory_budget(due_budget_);
  std::vector<Shard*> shards;
  for (size_t i = 0; i < shard_count_; ++i) {
    shards_.push_back(std::make_unique<Shard>(ShardId(static_cast<uint16_t>(i)), clock_));
    shards.push_back(shards_.back().get());
  }
  BrokerOptions broker_options;
  broker_options.shards_share_thread = true;
  broker_options.stop_timeout_ms = 0;
  auto broker = Broker::open(broker_options, *store_, clock_, shards);
  if (!broker) {
    report_.fault("the broker does not open: " + broker.error());
    return false;
  }
  broker_ = std::move(*broker);
  auto started = broker_->start();
  if (!started && !fs_.crashed()) report_.fault("the broker does not start: " + started.error());
  on(Event::started);
  return !fs_.crashed();
}

void SimWorld::start_until_it_stays(bool may_crash) {
  while (!failed()) {
    // Sometimes the next crash comes while it is still reading.
    if (may_crash && random_.one_in(3)) fs_.crash_at(random_.between(1, 30));
    bool up = start();
    if (up) {
      fs_.crash_at(0);
      return;
    }
    trace("crash while starting");
    reboot();
  }
}

void SimWorld::reboot() {
  report_.count("crashes");
  take_down();
  auto way = store_options_.durability == Durability::os
                 ? FaultyFileSystem::Survives::everything
                 : FaultyFileSystem::kAllWays[random_.below(std::size(FaultyFileSystem::kAllWays))];
  trace("crash, survives " + std::to_string(static_cast<int>(way)));
  fs_.reboot(way, static_cast<uint32_t>(random_.next()));
  on(Event::crashed);
  if (way != FaultyFileSystem::Survives::everything) on(Event::lost_power);
}

/// In the order in which the daemon does it.
void SimWorld::take_down() {
  on(Event::going_down);
  for (const auto& seat : seats_) {
    SimLink& link = seat->link();
    run_as_shard(link.shard(), [&] { link.destroy(); });
  }
  seats_.clear();
  if (definition_store_) definition_store_->crash(random_);
  definition_store_ = nullptr;
  broker_.reset();
  shards_.clear();
  if (store_) report_.count("files written over", store_->impl().pool->taken());
  store_.reset();
}

}  // namespace tarry::sim
