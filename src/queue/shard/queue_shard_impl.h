#pragma once

#include <atomic>
#include <boost/unordered/unordered_flat_set.hpp>
#include <memory>
#include <mutex>
#include <unordered_map>
#include <unordered_set>
#include <utility>
#include <vector>

#include "queue/shard/addresses.h"
#include "queue/shard/background_work.h"
#include "queue/shard/publish_gate.h"
#include "queue/shard/remote_batch.h"
#include "queue/shard/stopped_convoys.h"
#include "tarrymq/queue/queue_shard.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/storage/scratch_pages.h"
#include "tarrymq/storage/store_shard.h"

namespace tarry {

struct QueueShard::Impl {
  Impl(QueueShard& self, Shard& s, Store& st)
      : shard(s),
        store(st),
        store_shard(st, s),
        scratch(st, s),
        batches(s, self),
        addresses(self, batches),
        gate(s, self, store_shard),
        background(s, st, gate),
        log(log_for("queue")) {}

  Shard& shard;
  Store& store;
  StoreShard store_shard;
  ScratchPages scratch;
  RemoteBatches batches;
  Addresses addresses;
  PublishGate gate;
  BackgroundWork background;
  StoppedConvoys stopped_convoys;
  uint64_t returns_count = 0;  // due retries that the queues of this shard hold in memory
  size_t ending_count = 0;     // deleted queues that still finish their moves
  Task paused_stop;            // a clean stop waits for those queues, or for late rejections
  void resume_stop() {
    if (paused_stop) shard.post(std::exchange(paused_stop, {}));
  }
  DeadLetterSink* dead_letters = nullptr;
  const Logger* const log;
  std::unordered_set<std::shared_ptr<void>> ended;  // logs of queues that ended in this turn

  // Every actor that lives here, so that they can be closed before the store is. create() may run
  // on any thread.
  std::mutex actors_mutex;
  boost::unordered_flat_set<ShardActor*> actors;  // guarded by actors_mutex
  // False once this shard's queue module is closed: actors end where they are.
  const std::shared_ptr<std::atomic<bool>> open = std::make_shared<std::atomic<bool>>(true);
};

}  // namespace tarry
