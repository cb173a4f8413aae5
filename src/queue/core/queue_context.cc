#include "queue/core/queue_context.h"

#include <algorithm>

#include "queue/shard/queue_shard_impl.h"
#include "tarrymq/storage/store.h"

namespace tarry {

QueueContext::QueueContext(QueueShard& queue_home, TurnHook& turn, QueueId queue_id,
                           std::shared_ptr<QueueProfile> profile, QueueSettings settings)
    : home(queue_home),
      shard(queue_home.shard()),
      store(queue_home.store()),
      id(queue_id),
      identity(profile->identity),
      counts(profile->figures.counters()),
      ttls{settings.message_ttl_ms.value_or(UINT64_MAX)},
      profile_(std::move(profile)),
      turn_(turn) {
  set_settings(std::move(settings));
}

void QueueContext::attach(const std::shared_ptr<QueueHandle>& handle, std::weak_ptr<TurnHook> owner,
                          std::weak_ptr<ShardActor> actor) {
  handle_ = handle.get();
  weak_handle_ = handle;
  owner_ = std::move(owner);
  actor_ = std::move(actor);
}

std::string queue_label(const QueueIdentity& identity) {
  std::string text = identity.type == QueueType::trash ? "trash of queue '" : "queue '";
  text.append(identity.name).append("' in vhost '").append(identity.vhost).append("'");
  return text;
}

DeadLetterSink* QueueContext::letter_sink() const { return home.impl().dead_letters; }

void QueueContext::set_settings(QueueSettings settings) {
  settings_ = std::move(settings);
  counts_deliveries_ =
      settings_.retry_enabled || identity.type == QueueType::quorum || settings_.delivery_limit;
  tells_failures_ = identity.type == QueueType::quorum &&
                    (!settings_.retry_enabled || settings_.retry.type != RetryType::rejections);
  stores_every_message_ =
      settings_.stores_every_message || tarry::stores_every_message(identity.type);
  set_storing_backlog(storing_backlog_);
  figures().stores_every_message.store(stores_every_message_, std::memory_order_relaxed);
  figures().retry_enabled.store(settings_.retry_enabled, std::memory_order_relaxed);
  figures().is_protected.store(settings_.is_protected, std::memory_order_relaxed);
  figures().has_flow.store(settings_.flow != nullptr, std::memory_order_relaxed);
  const FlowSettings* jobs = settings_.jobs.get();
  ttl_starts_when_due_ =
      !expires_onward() && (identity.type == QueueType::quorum || (jobs && jobs->job_due_by));
  figures().isolates_suspects.store(settings_.flow && settings_.flow->isolate_suspects,
                                    std::memory_order_relaxed);
  figures().retries_rejected.store(jobs && jobs->retry_rejected, std::memory_order_relaxed);
  figures().job_deadline_ms.store(jobs ? jobs->job_deadline_ms : 0, std::memory_order_relaxed);
  figures().has_job_ids.store(has_ids(), std::memory_order_relaxed);
  figures().moves_in.store(settings_.moving == Moving::in, std::memory_order_relaxed);
  figures().judges_publishes.store(has_ids() || settings_.overflow != Overflow::drop_head,
                                   std::memory_order_relaxed);
  figures().limits_bytes.store(settings_.max_length_bytes.has_value(), std::memory_order_relaxed);
  figures().consumer_timeout_ms.store(settings_.consumer_timeout_ms.value_or(0),
                                      std::memory_order_relaxed);
}

void QueueContext::set_storing_backlog(bool storing) {
  storing_backlog_ = storing;
  figures().keeps_jobs.store(settings_.keeps_jobs && !storing, std::memory_order_relaxed);
}

void QueueContext::set_time(WallTime now) {
  time_ = now;
  now_floor_ms_ = now.floor_ms();
  now_ceil_ms_ = now.ceil_ms();
}

void QueueContext::set_timer(Timer& timer, uint64_t due_ms) {
  constexpr uint64_t kFarMs = 9'000'000'000'000;  // A later time does not fit in nanoseconds.
  const int64_t due_ns = static_cast<int64_t>(std::min(due_ms, kFarMs)) * 1'000'000;
  const int64_t wait_ns = std::max<int64_t>(due_ns - shard.now().ns, 0);
  shard.timers().schedule(timer, {shard.steady_now().ns + wait_ns});
}

void QueueContext::schedule_at(LazyTimer& timer, uint64_t due_ms) {
  set_timer(timer.get([this] { schedule(); }), due_ms);
}

void QueueContext::schedule_after_barrier() {
  if (std::exchange(waits_for_barrier_, true)) return;
  store.when_durable(while_alive([this] {
    waits_for_barrier_ = false;
    schedule();
  }));
}

MessageLog::Options QueueContext::log_options(uint8_t lane) const {
  const Store& files = store.store();
  MessageLog::Options options;
  options.directory =
      (identity.durable ? files.queue_directory(id) : files.transient_directory(id)) + "/" +
      std::to_string(lane);
  options.durable = identity.durable;
  options.queue_id = id.value;
  options.lane = lane;
  options.window_ms = window_ms();
  options.small_segments = is_trash();
  options.vhost = identity.vhost;
  options.label = [&names = identity] { return queue_label(names); };
  return options;
}

bool QueueContext::disk_refuses() const {
  return identity.durable && store.store().refuses_appends();
}

void QueueContext::watch_disk() {
  if (disk_timer_.scheduled()) return;
  Timer& timer = disk_timer_.get([this] {
    disk_check_due_ = true;
    schedule();
  });
  shard.timers().schedule(timer, shard.steady_now().plus_ms(kDiskCheckMs));
}

void QueueContext::mark_gone() {
  gone_ = true;
  disk_timer_.cancel();
}

}  // namespace tarry
