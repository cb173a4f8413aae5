#include "links/demand_gate.h"

#include <algorithm>

#include "tarrymq/queue/queue_handle.h"

namespace tarry::links {

uint16_t DemandGate::window() const {
  const uint16_t most = run_.definition.prefetch;
  if (!applies()) return most;
  if (!run_.target_readers->are_present()) return 0;
  return static_cast<uint16_t>(std::min<uint64_t>(std::max(stock_, room_), most));
}

/// When the readers have left, the messages go on all the same. A source may count one that is
/// given back as an attempt, or find it expired.
bool DemandGate::take_allowance() {
  if (!applies() || run_.target_readers->have_left()) return true;
  if (allowance_ == 0) return false;
  --allowance_;
  return true;
}

MessagePtr DemandGate::next() {
  constexpr int64_t kWaitMaxMs = 10 * 60'000;  // well within the time after which a run ends
  if (waiting_.empty() || (now_ms_ < waiting_.front().since_ms + kWaitMaxMs && !take_allowance()))
    return nullptr;
  MessagePtr first = std::move(waiting_.front().message);
  waiting_.pop_front();
  return first;
}

void DemandGate::tick(int64_t now_ms, size_t passed) {
  constexpr uint64_t kTicksOfStock = 10;
  now_ms_ = now_ms;
  if (!run_.target_readers) return;
  Readers& readers = *run_.target_readers;
  const Readers::Reads news = readers.take_news();
  const uint64_t ready = readers.figure(Figure::ready);
  const uint64_t acked = std::exchange(acked_before_, news.acked) + news.acked;
  // A poller that finds nothing sleeps, so the stock grows to about a second of its work.
  if (news.got_empty > 0 && !waiting_.empty()) {
    stock_ =
        std::min<uint64_t>(std::max(stock_ + 1, kTicksOfStock * acked), run_.definition.prefetch);
  }
  // A queue that has publishers of its own may never be empty. It then gets a message for each one
  // that is taken, or those of the source would wait for ever.
  if (ready > 0) allowance_ = news.delivered + news.got;
  if (news.got + news.got_empty > 0)
    allowance_ = std::max(allowance_, stock_ - std::min(stock_, ready + passed));
  if (!readers.are_present()) {
    allowance_ = 0;
    stock_ = room_ = 1;
    room_waiter_.reset();  // A queue that was deleted does not answer.
  }
}

/// The queue knows its room only when all that has passed has arrived in it.
void DemandGate::ask_for_room(size_t passed) {
  if (!applies() || allowance_ > 0 || passed > 0 || room_waiter_ ||
      run_.target_readers->figure(Figure::consumers) == 0)
    return;
  room_waiter_ = std::make_shared<const std::function<void(uint32_t)>>(
      [this, &loop = run_.shared.loop, alive = std::weak_ptr(alive_)](uint32_t room) {
        loop.post([this, alive, room] {
          if (alive.expired()) return;
          room_waiter_.reset();
          allowance_ = room;
          room_ = std::max(room_, allowance_);
          if (room > 0) opened_();
        });
      });
  run_.target_readers->queue()->await_room(room_waiter_);
}

}  // namespace tarry::links
