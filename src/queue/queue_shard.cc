#include "tarrymq/queue/queue_shard.h"

#include <algorithm>
#include <atomic>
#include <mutex>

#include "queue/actor_handle.h"
#include "queue/queue_actor.h"
#include "queue/shard/queue_shard_impl.h"
#include "queue/stream/stream_handle.h"
#include "tarrymq/runtime/invariant.h"

namespace tarry {
namespace {

/// Maps shards to their QueueShard for current(). It changes only at a start and a stop.
struct Registry {
  std::mutex mutex;
  std::unordered_map<const Shard*, QueueShard*> by_shard;  // guarded by mutex
  std::atomic<uint64_t> version{1};
};

Registry& registry() {
  static Registry instance;
  return instance;
}

/// Destroys an actor on its own shard, or at once if that shard has closed. It always posts a task,
/// because the last holder may let go inside a call from the actor itself.
struct EndActor {
  std::shared_ptr<std::atomic<bool>> open;
  Shard* shard;
  void operator()(ShardActor* actor) const {
    if (!open->load(std::memory_order_acquire)) {
      delete actor;
      return;
    }
    shard->post([owned = std::unique_ptr<ShardActor>(actor)] {});
  }
};

template <class Handle, class ActorType>
std::shared_ptr<Handle> make_queue(QueueShard& home, QueueId id, QueueIdentity identity,
                                   QueueSettings settings) {
  auto profile = std::make_shared<QueueProfile>();
  profile->identity = std::move(identity);
  std::shared_ptr<ActorType> actor(new ActorType(home, id, profile),
                                   EndActor{home.impl().open, &home.shard()});
  auto handle = std::make_shared<Handle>(id, home, std::move(profile), std::move(actor));
  handle->actor().attach(handle, std::move(settings));
  return handle;
}

}  // namespace

QueueShard::QueueShard(Shard& shard, Store& store)
    : ConnectionHome(shard), impl_(std::make_unique<Impl>(*this, shard, store)) {
  Registry& all = registry();
  std::lock_guard lock(all.mutex);
  all.by_shard[&shard] = this;
  all.version.fetch_add(1, std::memory_order_acq_rel);
}

QueueShard::~QueueShard() {
  {
    Registry& all = registry();
    std::lock_guard lock(all.mutex);
    all.by_shard.erase(&impl_->shard);
    all.version.fetch_add(1, std::memory_order_acq_rel);
  }
  impl_->open->store(false, std::memory_order_release);
  close_queues();
}

void QueueShard::close_queues() {
  std::lock_guard lock(impl_->actors_mutex);
  for (ShardActor* actor : impl_->actors) actor->close();
  impl_->actors.clear();
}

QueueShard* QueueShard::current() {
  thread_local const Shard* seen_shard = nullptr;
  thread_local QueueShard* seen = nullptr;
  thread_local uint64_t seen_version = 0;
  const Shard* shard = Shard::current();
  Registry& all = registry();
  if (shard == seen_shard && seen_version == all.version.load(std::memory_order_acquire)) {
    return seen;
  }
  std::lock_guard lock(all.mutex);
  auto it = all.by_shard.find(shard);
  seen_shard = shard;
  seen = it == all.by_shard.end() ? nullptr : it->second;
  seen_version = all.version.load(std::memory_order_acquire);
  return seen;
}

bool QueueShard::publishes_held_up() const { return impl_->gate.held_up(); }
bool QueueShard::publisher_must_wait(PublishShare& share, uint64_t bytes) {
  return impl_->gate.must_wait(share, bytes);
}
void QueueShard::tell_of_room(ConnectionId id) { impl_->gate.tell_of_room(id); }

void QueueShard::reach(Requester to, std::function<void(DeliverySink*)> visit) {
  RemoteBatch* batch = impl_->addresses.batch_for(to);
  if (batch == nullptr) return visit(find_sink(to.connection));
  batch->call([id = to.connection, visit = std::move(visit)] { visit(current()->find_sink(id)); });
}
void QueueShard::hold_answers(ConnectionId id, Task then) {
  impl_->addresses.hold_answers(id, std::move(then));
}
void QueueShard::follow_commands(ConnectionHome& to, Task then) {
  impl_->addresses.follow_commands(static_cast<QueueShard&>(to), std::move(then));
}
void QueueShard::claim_answers(ConnectionId id) { impl_->addresses.claim_answers(id); }
void QueueShard::forget(ConnectionId id) { impl_->addresses.forget(id); }

uint64_t QueueShard::begin_letter(QueueId source, uint64_t bytes, uint64_t copies) {
  return impl_->background.begin_letter(source, bytes, copies);
}
void QueueShard::end_letter(uint64_t weight) { impl_->background.end_letter(weight); }
bool QueueShard::letters_held_up() const { return impl_->background.window_full(); }

StoreShard& QueueShard::store() { return impl_->store_shard; }

void QueueShard::set_shards(std::vector<QueueShard*> all) {
  impl_->addresses.shards = std::move(all);
}
void QueueShard::set_dead_letter_sink(DeadLetterSink& sink) { impl_->dead_letters = &sink; }

std::shared_ptr<QueueHandle> QueueShard::create(QueueId id, QueueIdentity identity,
                                                QueueSettings settings) {
  if (identity.type == QueueType::stream) {
    auto stream =
        make_queue<StreamHandle, StreamActor>(*this, id, std::move(identity), std::move(settings));
    stream->actor().begin_empty();
    return stream;
  }
  auto handle =
      make_queue<ActorHandle, QueueActor>(*this, id, std::move(identity), std::move(settings));
  handle->actor().awake().owe_definition();
  if (Shard::current() == &impl_->shard) {
    handle->actor().start();
  } else {
    impl_->shard.post([weak = handle->actor().weak_from_this()] {
      if (auto actor = weak.lock()) static_cast<QueueActor&>(*actor).start();
    });
  }
  return handle;
}

std::shared_ptr<QueueHandle> QueueShard::recover(QueueId id, QueueIdentity identity,
                                                 QueueSettings settings,
                                                 std::vector<std::pair<Origin, QueueId>>& origins,
                                                 std::vector<StreamPlace> places) {
  if (identity.type == QueueType::stream) {
    auto stream =
        make_queue<StreamHandle, StreamActor>(*this, id, std::move(identity), std::move(settings));
    stream->actor().recover(origins, std::move(places));
    return stream;
  }
  const bool expires = settings.expires_ms.has_value();
  auto handle =
      make_queue<ActorHandle, QueueActor>(*this, id, std::move(identity), std::move(settings));
  handle->actor().awake().recover(origins);
  handle->actor().start();
  handle->actor().sleep_if_idle();  // No turn comes until all queues are recovered.
  // Nobody can use the queue until all queues are recovered, so x-expires starts again then.
  if (expires) {
    impl_->shard.post([shard = &impl_->shard, weak = handle->actor().weak_from_this()] {
      shard->refresh_now();
      if (auto actor = weak.lock()) static_cast<QueueActor&>(*actor).start();
    });
  }
  return handle;
}

void QueueShard::flush(std::function<void()> done) {
  bool complete = true;
  {
    std::lock_guard lock(impl_->actors_mutex);
    // In the order of their addresses, idle queues cost a fraction of the cache misses.
    std::vector<ShardActor*> actors(impl_->actors.begin(), impl_->actors.end());
    std::ranges::sort(actors);
    for (ShardActor* actor : actors) complete = actor->hand_over_all() && complete;
  }
  if (!complete) {
    impl_->paused_stop = [this, done] { flush(done); };
    return;
  }
  impl_->store_shard.when_durable([this, done = std::move(done)] {
    if (impl_->ending_count == 0) return done();
    impl_->paused_stop = [this, done] { flush(done); };
  });
}

}  // namespace tarry
