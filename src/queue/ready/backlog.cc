#include "queue/ready/backlog.h"

#include <algorithm>
#include <utility>

#include "tarrymq/runtime/throttled_log.h"
#include "tarrymq/storage/backlog_log.h"

namespace tarry {

bool Backlog::apply(QueueSettings settings) {
  const uint64_t ttl_ms = settings.message_ttl_ms.value_or(UINT64_MAX);
  const bool rises = ttl_ms > queue_.ttl_ms(), started_when_due = queue_.ttl_starts_when_due();
  if (must_store(settings)) queue_.set_storing_backlog(true);
  queue_.set_settings(std::move(settings));
  if (queue_.is_storing_backlog()) store_messages();
  if (ttl_ms != queue_.ttl_ms()) change_ttl(ttl_ms);
  return rises ||
         (queue_.ttl_starts_when_due() != started_when_due &&
          (ttl_ms != UINT64_MAX || std::ranges::any_of(lanes_.all(), &Lane::own_ttl_seen)));
}

// -- TTLs

void Backlog::change_ttl(uint64_t ttl_ms) {
  uint32_t next_segment = 0;
  if (ttl_ms < queue_.ttl_ms()) {
    for (Lane* lane : lanes_.all())
      next_segment = std::max(next_segment, BacklogLog(*lane->log).next_segment());
    for (Lane* lane : lanes_.all()) BacklogLog(*lane->log).continue_from(next_segment);
  }
  queue_.ttls.change(ttl_ms, next_segment);
  store_ttls();
}

void Backlog::store_ttls() {
  if (queue_.identity.durable && queue_.letter_sink())
    queue_.letter_sink()->store_ttls(queue_.id, queue_.ttls);
}

/// Until the barrier has passed, a crash can bring messages back.
void Backlog::forget_earlier_ttls() {
  if (std::exchange(forgets_ttls_, true)) return;
  queue_.store.when_durable(queue_.while_alive([this, below = queue_.ttls.first_segment()] {
    forgets_ttls_ = false;
    std::erase_if(queue_.ttls.earlier, [&](const auto& one) { return one.below_segment <= below; });
    if (queue_.gone()) return;
    store_ttls();
    queue_.schedule();
  }));
}

/// The stored history is behind the policies if the broker has ended between their two writes.
/// All that the logs have is then older than the change.
void Backlog::begin_recovery() {
  auto stored = queue_.letter_sink() ? queue_.letter_sink()->take_ttls(queue_.id) : std::nullopt;
  if (!stored) return;
  const uint64_t ttl_ms = queue_.ttl_ms();
  owes_ttls_ = stored->ttl_ms != ttl_ms;
  recovered_below_ = stored->first_segment();
  queue_.ttls = std::move(*stored);
  queue_.ttls.change(ttl_ms, UINT32_MAX);
}

void Backlog::recover(MessageLog& log) {
  if (queue_.ttls.earlier.empty()) return;
  recovered_below_ = std::max(recovered_below_, BacklogLog(log).next_segment());
  BacklogLog(log).continue_from(recovered_below_);
}

void Backlog::end_recovery() {
  if (queue_.ttls.first_segment() != UINT32_MAX) return;
  queue_.ttls.earlier.back().below_segment = recovered_below_;
  for (Lane* lane : lanes_.all()) BacklogLog(*lane->log).continue_from(recovered_below_);
}

// -- Transient messages

void Backlog::await(std::function<void()> done) {
  if (queue_.gone() || !queue_.is_storing_backlog()) return done();
  waiters_.push_back(std::move(done));
}

void Backlog::store_messages() {
  if (queue_.gone() || !queue_.settings().stores_every_message) return stop_storing();
  queue_.set_storing_backlog(true);
  if (lanes_.may_hold_transient()) {
    bool done = true;
    for (Lane* lane : lanes_.all()) {
      const KeepProgress progress = BacklogLog(*lane->log).keep_transient();
      done &= progress.done;
      if (progress.failure.empty()) continue;
      thread_local ThrottledLog log("queue");
      log.warn(queue_.label(" keeps jobs only when it has stored its backlog: ") + progress.failure,
               queue_.identity.vhost);
      queue_.watch_disk();
    }
    if (!done) return;
    lanes_.note_all_persistent();
    stored_at_ = queue_.store.ticket();
  }
  if (stored_at_ != 0 && !queue_.store.passed(stored_at_)) return queue_.schedule_after_barrier();
  stop_storing();
}

void Backlog::stop_storing() {
  queue_.set_storing_backlog(false);
  for (const auto& done : std::exchange(waiters_, {})) done();
}

}  // namespace tarry
