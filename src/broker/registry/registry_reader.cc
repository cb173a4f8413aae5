#include "broker/registry/registry_reader.h"

#include <chrono>
#include <condition_variable>
#include <mutex>

namespace tarry {
namespace {

constexpr int64_t kReadSliceNs = 250'000;
constexpr size_t kObjectsPerReadSlice = 1024, kObjectsPerClockCheck = 8;

/// Lets the readers of this process hold the lock one after the other, in the order of arrival.
class ReadingTurns {
 public:
  void begin() {
    std::unique_lock lock(mutex_);
    const uint64_t ticket = issued_++;
    changed_.wait(lock, [&] { return served_ == ticket; });
  }

  void end() {
    const std::lock_guard lock(mutex_);
    ++served_;
    changed_.notify_all();
  }

  /// Keeps all readers away for a moment. A shard often makes many changes in one turn, and
  /// without this each of them would wait for a slice.
  void leave_room_for_writers() {
    std::unique_lock lock(mutex_);
    changed_.wait_for(lock, std::chrono::nanoseconds(3 * kReadSliceNs), [] { return false; });
  }

 private:
  std::mutex mutex_;
  std::condition_variable changed_;
  uint64_t issued_ = 0, served_ = 0;
};

ReadingTurns& reading_turns() {
  static ReadingTurns turns;
  return turns;
}

bool destination_exists(const Vhost& vhost, const Destination& destination) {
  if (!destination.is_queue()) return vhost.find_exchange(destination.name) != nullptr;
  const auto queue = vhost.find_queue(destination.name);
  return queue && queue->handle->id == destination.queue;
}

}  // namespace

RegistryReader::RegistryReader(const Core& core, std::function<void()> between_slices)
    : core_(core), between_slices_(std::move(between_slices)) {
  begin_slice();
}

RegistryReader::~RegistryReader() {
  if (locked_) end_slice();
}

void RegistryReader::begin_slice() {
  reading_turns().begin();
  RegistryMutex& mutex = core_.registry.mutex;
  if (!mutex.try_lock_shared()) {
    if (slice_ > 0) reading_turns().leave_room_for_writers();
    mutex.lock_shared();
  }
  locked_ = true;
  objects_ = 0;
  next_clock_check_ = kObjectsPerClockCheck;
  slice_began_ = core_.clock.steady_now();
}

void RegistryReader::end_slice() {
  core_.registry.mutex.unlock_shared();
  locked_ = false;
  ++slice_;
  reading_turns().end();
}

void RegistryReader::count(size_t objects) {
  objects_ += objects;
  if (objects_ < next_clock_check_) return;
  next_clock_check_ = objects_ + kObjectsPerClockCheck;
  if (objects_ < kObjectsPerReadSlice &&
      core_.clock.steady_now().ns - slice_began_.ns < kReadSliceNs)
    return;
  end_slice();
  if (between_slices_) between_slices_();
  begin_slice();
}

void RegistryReader::each_vhost(const Scope& scope,
                                const std::function<void(const Vhost&)>& visit) {
  const Registry& registry = core_.registry;
  // The conversion to this parameter makes a copy, which keeps the vhost alive while the lock is
  // released.
  const auto visit_held = [&](const std::shared_ptr<const Vhost>& vhost) {
    if (vhost && (!scope.user || vhost->is_open_to(*scope.user, scope.token.get()))) visit(*vhost);
  };
  if (!scope.vhost.empty()) return visit_held(registry.find_vhost(scope.vhost));
  if (!scope.user || scope.token)
    return each(*registry.vhosts, [&](const auto& named) { visit_held(named.second); });
  each_found([&] { return find_in(*registry.vhosts_of_user, *scope.user); },
             [&](const std::string& name) { visit_held(registry.find_vhost(name)); });
}

void RegistryReader::each_queue(const Vhost& vhost, QueueIndex::Reads reads,
                                const std::function<void(const QueueIndex::Item&)>& visit) {
  QueueIndex::Walk walk(vhost.queue_index, reads);
  while (const QueueIndex::Item* queue = vhost.deleted ? nullptr : walk.next()) {
    if (!vhost.is_abandoned(*queue->entry)) visit(*queue);
    count();
  }
}

void RegistryReader::each_queue_by_name(const Vhost& vhost, std::string_view prefix,
                                        const std::function<void(const QueueEntry&)>& visit) {
  const auto& queues = vhost.queues_by_name;
  std::string last;
  for (auto it = queues.lower_bound(prefix);
       it != queues.end() && it->first.starts_with(prefix) && !vhost.deleted;) {
    const uint64_t slice = slice_;
    last = it->first;
    if (!vhost.is_abandoned(*it->second)) visit(*it->second);
    count();
    it = slice == slice_ ? std::next(it) : queues.upper_bound(last);
  }
}

void RegistryReader::each_binding(const Vhost& vhost, const std::string& source,
                                  const std::optional<Destination>& destination,
                                  const std::function<void(const Binding&)>& visit) {
  constexpr size_t kBindingsPerCall = 32;
  const Exchange* exchange = vhost.find_exchange(source);
  if (exchange == nullptr) return;
  // The figures tell this exchange from a later one with the same name.
  const std::shared_ptr<ExchangeFigures> figures = exchange->figures();
  BindingCursor cursor;
  while (!cursor.done && exchange != nullptr && exchange->figures() == figures) {
    const std::vector<Binding> bindings =
        destination ? exchange->bindings_to(*destination, cursor, kBindingsPerCall)
                    : exchange->bindings(cursor, kBindingsPerCall);
    for (const Binding& binding : bindings) {
      if (destination_exists(vhost, binding.destination)) visit(binding);
    }
    count(bindings.size() + 1);
    exchange = vhost.find_exchange(source);
  }
}

uint64_t RegistryReader::add_totals(const Vhost& vhost, QueueNumbers& totals) {
  uint64_t in_exchanges = 0;
  totals.add(vhost.past);
  QueueIndex::Walk walk(vhost.queue_index, {.figures = true});
  while (const QueueIndex::Item* queue = walk.next()) {
    if (vhost.deleted || vhost.is_abandoned(*queue->entry)) {
      totals.add_counters(queue->figures->read());
    } else {
      const uint64_t delayed_before = totals[Figure::delayed];
      totals.add(*queue->figures);
      const uint64_t delayed = totals[Figure::delayed] - delayed_before;
      if (delayed > 0 && queue->entry->identity().type == QueueType::holding)
        in_exchanges += delayed;
    }
    count();
  }
  totals.add_counters(walk.missed());
  totals.set(Figure::planned, totals[Figure::planned] + in_exchanges);
  return in_exchanges;
}

}  // namespace tarry
