#include "queue/shard/addresses.h"

#include <utility>

#include "queue/shard/queue_shard_impl.h"

namespace tarry {

RemoteBatch& Addresses::held(Address& address) {
  if (!address.held) address.held = std::make_unique<RemoteBatch>(home_, &home_);
  return *address.held;
}

/// They leave ahead of this turn's batch, which takes the later answers.
void Addresses::send_held(Address& address, QueueShard& to) {
  if (!address.held) return;
  address.held->begin_anew(to, &home_);
  send_batch(std::move(address.held));
}

void Addresses::tell_others(const std::function<void(Addresses&)>& step) {
  for (QueueShard* other : shards) {
    if (other != &home_) batches_.to(*other).call([step, other] { step(other->impl().addresses); });
  }
}

void Addresses::ask_others(const std::function<void(Addresses&)>& step, QueueShard& to, Task then) {
  // Only `to` touches the count. This shard answers too, because its own queues may have sent
  // something.
  const auto left = std::make_shared<std::pair<size_t, Task>>(shards.size(), std::move(then));
  const auto answer = [step, &to, left](Addresses& there) {
    step(there);
    there.batches_.to(to).call([left] {
      if (--left->first == 0) std::exchange(left->second, {})();
    });
  };
  tell_others(answer);
  answer(*this);
}

void Addresses::hold_answers(ConnectionId id, Task then) {
  ask_others([id](Addresses& there) { there.moved_[id.value].home = nullptr; }, home_,
             std::move(then));
}

void Addresses::follow_commands(QueueShard& to, Task then) {
  ask_others([](Addresses&) {}, to, std::move(then));
}

void Addresses::claim_answers(ConnectionId id) {
  tell_others([id, &home = home_](Addresses& there) {
    Address& address = there.moved_[id.value];
    address.home = &home;
    there.send_held(address, home);
  });
  // An answer may cause another, which must not overtake those that are still held.
  while (const auto batch = std::move(moved_[id.value].held)) batch->run();
  moved_[id.value].home = &home_;
}

/// The held answers find no sink, so their deliveries go back to the queues.
void Addresses::forget(ConnectionId id) {
  if (!moved_.contains(id.value)) return;
  const auto erase = [id](Addresses& there) {
    there.send_held(there.moved_[id.value], there.home_);
    there.moved_.erase(id.value);
  };
  tell_others(erase);
  erase(*this);
}

}  // namespace tarry
