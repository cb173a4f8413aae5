#include "queue/dead_letters/trash_way.h"

#include <utility>

namespace tarry {

void TrashWay::leave() {
  count_ -= count_ > 0 ? 1 : 0;
  if (count_ == 0) parks_.forget();
  ++left_;
  progress_ms_ = queue_.now_ms();
}

uint64_t TrashWay::purge_lanes(DeathReason reason, uint64_t room_bytes) {
  // A copy has an origin, a header with the reason, and an event that closes its move.
  constexpr uint32_t kBytesPerCopy = 80;
  // Sizes are estimated, and the trash would make up for an error with the first that it got.
  constexpr uint64_t kSpareFraction = 10;
  PurgeRescue rescue{room_bytes - room_bytes / kSpareFraction, kBytesPerCopy,
                     reason == DeathReason::deleted, logged_reason(reason, true), queue_.now_ms()};
  const uint64_t before = count_;
  const std::vector<Lane*>& lanes = lanes_.all();
  for (size_t i = lanes.size(); i-- > 0;) {  // The highest priority gets the room first.
    rescue.keep = [&](const Run& run) {
      add_to_backlog({lanes[i]->number, run.first, reason, 0, false, true, true, rescue.died_ms},
                     run.count);
    };
    lanes[i]->purge(room_bytes > 0 ? &rescue : nullptr);
  }
  return count_ - before;
}

void TrashWay::add_to_backlog(const LoggedLetter& letter, uint32_t count) {
  if (!backlog_) backlog_ = std::make_unique<LetterSet>();
  backlog_->add(letter, count);
  enter(count);
  // A start finishes the deletion of a delayed exchange by itself.
  if (letter.reason == DeathReason::deleted && !queue_.serves_delayed_exchange())
    deletion_ = {letter.removed_ms, deletion_.messages + count};
}

bool TrashWay::may_leave() {
  if (deletion_.messages > 0) {
    stores_deletion_ = true;
    queue_.trashes()->store_deletion(queue_.id, queue_.identity, std::exchange(deletion_, {}),
                                     !queue_.gone(), queue_.while_alive([this] {
                                       stores_deletion_ = false;
                                       queue_.schedule();
                                     }));
  }
  return !stores_deletion_;
}

bool TrashWay::read_park(Lane& lane, const Position& position) {
  if (parks_.knows(*lane.log, position)) {
    parks_ticket_.reset();
    return true;
  }
  if (!parks_ticket_) parks_ticket_ = queue_.store.ticket();
  if (queue_.store.passed(*parks_ticket_))
    parks_.read(*lane.log, position);
  else
    queue_.schedule_after_barrier();
  queue_.watch_disk();  // A full disk closes the trash, which ends this wait.
  return false;
}

LoggedLetter TrashWay::take_first() {
  LoggedLetter letter = backlog_->take_first();
  if (backlog_->count() == 0) forget_backlog();
  letter.was_held = false;
  return letter;
}

std::optional<LoggedLetter> TrashWay::take(uint8_t lane, const Position& position) {
  const auto letter = backlog_ ? backlog_->take(lane, position) : std::nullopt;
  if (backlog() == 0) forget_backlog();
  return letter;
}

void TrashWay::forget_backlog() {
  count_ -= backlog();
  backlog_.reset();
  deletion_ = {};
}

void TrashWay::await(std::function<void(bool)> done) {
  if (count_ == 0) return done(true);
  queue_.refresh_time();
  if (waiters_.empty()) progress_ms_ = queue_.now_ms();
  waiters_.push_back({left_ + count_, std::move(done)});
  queue_.schedule();
}

void TrashWay::tell_waiters() {
  constexpr uint64_t kPatienceMs = 20'000, kPatienceWithFailingDiskMs = 1000;
  const bool is_stalled =
      queue_.now_ms() >=
      progress_ms_ + (lanes_.disk_error() ? kPatienceWithFailingDiskMs : kPatienceMs);
  while (!waiters_.empty()) {
    const bool has_arrived = count_ == 0 || left_ >= waiters_.front().until;
    if (!has_arrived && !is_stalled) return queue_.watch_disk();
    const auto done = std::move(waiters_.front().done);
    waiters_.pop_front();
    done(has_arrived);
  }
}

void TrashWay::close() {
  backlog_.reset();
  parks_.forget();
  count_ = 0;
  end_turn();
}

}  // namespace tarry
