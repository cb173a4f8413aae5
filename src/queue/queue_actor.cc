#include "queue/queue_actor.h"

#include <algorithm>
#include <utility>

#include "queue/errands.h"
#include "queue/queue_shard_impl.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/storage/store.h"
#include "tarrymq/storage/store_error.h"

namespace tarry {

QueueActor::QueueActor(QueueShard& home, QueueId id, QueueIdentity identity, QueueSettings settings,
                       std::shared_ptr<QueueFigures> figures)
    : home_(home),
      shard_(home.shard()),
      store_(home.store()),
      id_(id),
      identity_(std::move(identity)),
      figures_(std::move(figures)),
      home_open_(home.impl().open),
      affine_(home.shard()),
      settings_(std::move(settings)),
      consumers_(identity_.single_active_consumer) {
  // Made on the declaring shard's thread: nothing of our own shard may be touched before start().
  adopt_settings();
  if (identity_.deduplication)
    deduplicator_ = std::make_unique<Deduplicator>(*identity_.deduplication);
  std::lock_guard lock(home.impl().actors_mutex);
  home.impl().actors.insert(this);
}

QueueActor::~QueueActor() {
  if (!home_open_->load(std::memory_order_acquire)) return;
  // The last holder of a deleted queue may send a request and let go before the turn ends.
  if (gone_ && scheduled_) answer_gone();
  std::lock_guard lock(home_.impl().actors_mutex);
  home_.impl().actors.erase(this);
}

void QueueActor::start() {
  use();
  check_unused();
  schedule();  // figures, and what expired meanwhile
}

void QueueActor::close() {
  companion_.reset();
  expiries_.reset();
  held_.reset();
  cancel_timers();
  errands_.clear();
  errand_moves_.clear();
  lanes_.clear();
  gone_ = true;
}

void QueueActor::schedule() {
  if (scheduled_) return;
  scheduled_ = true;
  shard_.at_turn_end(TurnStage::queues, *this);
}

void QueueActor::refresh_time() {
  const WallTime now = shard_.now();
  if (now == time_) return;
  time_ = now;
  now_floor_ms_ = now.floor_ms();
  now_ceil_ms_ = now.ceil_ms();
}

std::string QueueActor::text_of(std::string_view rest) const {
  std::string text = "queue '";
  text.append(identity_.name).append("' in vhost '").append(identity_.vhost).append("'");
  return text.append(rest);
}

uint64_t QueueActor::ready() const {
  uint64_t sum = 0;
  for (const auto& lane : lanes_) sum += lane ? lane->ready() : 0;
  return sum;
}

uint64_t QueueActor::ready_bytes() const {
  uint64_t sum = 0;
  for (const auto& lane : lanes_) sum += lane ? lane->ready_bytes() : 0;
  return sum;
}

uint64_t QueueActor::delayed() const {
  return (companion_ ? companion_->count() : 0) + late_rejects_.size();
}

void QueueActor::adopt_settings() {
  counting_ =
      identity_.retry_enabled || identity_.type == QueueType::quorum || settings_.delivery_limit;
  limited_ = settings_.max_length || settings_.max_length_bytes;
  rejecting_ = limited_ && settings_.overflow != Overflow::drop_head;
  queue_ttl_ms_ = settings_.message_ttl_ms.value_or(UINT64_MAX);
  figures_->limits_bytes.store(settings_.max_length_bytes.has_value(), std::memory_order_relaxed);
  figures_->consumer_timeout_ms.store(settings_.consumer_timeout_ms.value_or(0),
                                      std::memory_order_relaxed);
}

void QueueActor::apply(QueueSettings settings) {
  if (gone_) return;
  const uint64_t ttl_before = queue_ttl_ms_;
  const bool could_postpone = may_postpone();
  settings_ = std::move(settings);
  adopt_settings();
  if (may_postpone() && !could_postpone) note_all_admitted();
  if (queue_ttl_ms_ != ttl_before) {
    check_all_that_came_back();
    retime_companion();
  }
  if (unused_timer_) unused_timer_->cancel();
  check_unused();
  schedule();
}

void QueueActor::publish(const PublishRequest& request) {
  const bool confirm = request.publish_number != 0;
  Lane* lane = nullptr;
  bool passes_on = false;
  if (!gone_) {
    refresh_time();
    if (request.origin && has_come_before(request)) [[unlikely]]
      return;
  }
  const bool accepts = !gone_ && !ending();
  if (accepts) {
    if (rejecting_ && refuse_if_full(request, passes_on)) return;
    lane = lane_for(request.priority);
  }
  if (!lane) {
    if (confirm) add_confirm(confirms_, request, true, accepts);
    return schedule();
  }
  if (deduplicator_ && is_duplicate(request)) [[unlikely]] {
    // The first copy may not be on the disk yet, and this confirm vouches for it.
    const bool owes_barrier = request.persistent && identity_.durable;
    if (confirm) add_confirm(owes_barrier ? next_durable_.confirms : confirms_, request, false);
    return schedule();
  }
  RecordParts parts;
  parts.published_ms = now_ceil_ms_;                      // never expires early
  parts.ttl_ms = is_holding() ? kNoTtl : request.ttl_ms;  // counted from when its delay is over
  parts.persistent = request.persistent;
  parts.hops = request.hops;
  if (counting_) parts.counter = request.counter;
  parts.origin = request.origin;
  parts.route = request.route;
  parts.header = request.header;
  parts.body = request.body;
  if (request.has_delivery_count) [[unlikely]]
    parts.header = without_delivery_count(request);
  const bool alone = lane->log->fresh_count() == 0;
  const auto position = lane->log->append(parts);
  if (!position) [[unlikely]] {
    if (deduplicator_) forget_seen(request);
    if (confirm) add_confirm(confirms_, request, true, true);
    return schedule();
  }
  if (request.origin) [[unlikely]] {
    note_arrival(*lane, *position, request);
    ++published_before_;
  }
  counts_.add(Figure::published);
  ++(request.persistent ? persistent_seen_ : transient_seen_);
  if (parts.ttl_ms == kNoTtl) [[likely]] {
    lane->greatest_own_expiry = UINT64_MAX;
    if (settings_.message_ttl_ms && *settings_.message_ttl_ms == 0) expire_ttl_zero_ = true;
  } else {
    note_own_ttl(*lane, *position, request, alone);
  }
  if (confirm) {
    const bool owes_barrier = request.persistent && identity_.durable;
    add_confirm(owes_barrier ? next_durable_.confirms : confirms_, request, false);
  }
  if (passes_on) [[unlikely]] {
    (void)lane->log->take_fresh(*position, static_cast<uint32_t>(request.body.size()));
    mark_dying(*lane, *position, DeathReason::maxlen, 0, {});
  }
  schedule();
}

/// A queue that counts deliveries removes a client's x-delivery-count (retry-rules 15). The result
/// is valid until the next call.
ByteSpan QueueActor::without_delivery_count(const PublishRequest& request) {
  if (!request.has_delivery_count || !counting_) return request.header;
  const auto view = PropertiesView::parse(request.header);
  if (!view) return request.header;
  scratch_.clear();
  append_without_header(scratch_, request.header, *view, "x-delivery-count");
  return as_bytes(scratch_);
}

bool QueueActor::is_duplicate(const PublishRequest& request) {
  const auto view = PropertiesView::parse(request.header);
  return view && deduplicator_->seen_before(view->headers, now_floor_ms_);
}

void QueueActor::forget_seen(const PublishRequest& request) {
  const auto view = PropertiesView::parse(request.header);
  if (!view) return;
  if (const auto value = deduplicator_->value_of(view->headers)) deduplicator_->forget(*value);
}

void QueueActor::close_move(const Origin& origin) {
  for (auto& lane : lanes_) {
    if (!lane) continue;
    lane->log->close_move(origin);
    if (lane->open_arrivals.close(origin) || ending()) schedule();
  }
}

bool QueueActor::hand_over_all() {
  log_all_deaths();
  for (auto& lane : lanes_) {
    if (lane) lane->log->hand_over_all();
  }
  return late_rejects_.empty();
}

void QueueActor::on_turn_end() {
  scheduled_ = false;
  if (gone_) return answer_gone();
  refresh_time();
  if (ending()) return continue_ending();
  // Limits and TTLs have to keep pace with publishers, however busy the shard is.
  arrivals_ =
      counts_[Figure::published] - std::exchange(published_before_, counts_[Figure::published]);
  free_steps_ = 2 * arrivals_;
  if (!found_dying_.empty()) adopt_found_dying();
  if (is_holding()) park_delayed();
  run_late_rejects();
  if (!removing_ || !auto_delete_must_wait()) run_ops();
  if (!gets_.empty()) run_gets();
  deliver();
  tend_credit();  // before the limits: what somebody is about to take is not in the way
  expire();
  enforce_limits();
  if (held_) try_held();
  pump_moves();
  old_dying_runs_ = dying_.size();
  if (!errands_.empty()) run_errands();
  run_late_ops();
  if (!gone_ && !ending() && removing_) {
    // A consumer that came in the same turn keeps it.
    removing_ = false;
    if (consumers_.count() == 0) begin_ending();
  }
  if (gone_) return publish_figures();
  if (!identity_.durable) delay_replies_for_sources();
  ask_barrier();
  if (!confirms_.empty()) {
    std::vector<PendingConfirm> confirms;
    confirms.swap(confirms_);
    send_confirms(confirms);
    confirms.clear();
    if (confirms_.empty()) confirms_.swap(confirms);  // its room is used again
  }
  free_steps_ = 0;
  if (companion_) resume_draining();
  arm_expiry_timer();
  forget_if_empty();
  publish_figures();
}

void QueueActor::forget_if_empty() {
  if (ready() + unacked_ + delayed() > 0 || dead_lettering() + errand_moves_.size() > 0) return;
  transient_seen_ = persistent_seen_ = 0;
  for (auto& lane : lanes_) {
    if (!lane) continue;
    lane->own_ttl_seen = false;
    lane->paced.reset();
  }
}

namespace {

constexpr uint64_t kSizesMs = 100;

}  // namespace

void QueueActor::publish_figures() {
  QueueFigures& f = *figures_;
  f.set(Figure::ready, ready());
  f.set(Figure::ready_bytes, ready_bytes());
  f.set(Figure::unacked, unacked_);
  f.set(Figure::unacked_bytes, unacked_bytes_);
  const uint64_t all = ready() + unacked_ + delayed(), seen = persistent_seen_ + transient_seen_;
  f.set(Figure::persistent, transient_seen_ == 0 ? all : all * persistent_seen_ / seen);
  f.set(Figure::delayed, delayed());
  f.set(Figure::delayed_bytes, companion_ ? companion_->body_bytes() : 0);
  const uint64_t next_due_ms = companion_ ? companion_->next_due_ms().value_or(0) : 0;
  f.set(Figure::next_due_ms, next_due_ms);
  f.set(Figure::owed_since_ms,
        next_due_ms == 0 || returns_full_ ? 0 : std::max(next_due_ms, room_since_ms_));
  f.set(Figure::last_due_ms, companion_ ? companion_->last_due_ms().value_or(0) : 0);
  f.set(Figure::consumers, consumers_.count());
  if (const uint64_t steps = steps_taken(); steps != steps_published_) {
    steps_published_ = steps;
    f.set(Figure::active_at_ns, static_cast<uint64_t>(time_.ns));
  }
  publish_consumer_use();
  f.set(Figure::dead_lettering, dead_lettering());
  f.publish(counts_);
  if (now_floor_ms_ >= sizes_published_ms_ + kSizesMs) publish_sizes();
}

/// Differs after whatever a client, an operator or time does to the queue; the same after a turn in
/// which it was only woken.
uint64_t QueueActor::steps_taken() const {
  const QueueCounters& c = counts_;
  const uint64_t counted = c[Figure::published] + c[Figure::delivered] +
                           c[Figure::delivered_no_ack] + c[Figure::got] + c[Figure::got_no_ack] +
                           c[Figure::acked] + c[Figure::rejected] + c[Figure::retries_redelivered];
  return 1 + counted + ((ready() + delayed()) << 24) + (consumers_.count() << 48);
}

void QueueActor::publish_consumer_use() {
  const bool some = consumers_.count() > 0, able = consumers_.next() != nullptr;
  if (some == had_consumers_ && able == use_.able) return;
  use_ = had_consumers_ ? use_.changed_to(able, time_.ns) : ConsumerUse::begun(able, time_.ns);
  had_consumers_ = some;
  figures_->publish(use_);
}

/// Costs a look at every segment. The logs call for it, too, when they have written or removed
/// something since.
void QueueActor::publish_sizes() {
  sizes_published_ms_ = now_floor_ms_;
  uint64_t disk = 0, memory = 0, segments = 0;
  for (const auto& lane : lanes_) {
    if (!lane) continue;
    disk += lane->log->disk_bytes();
    memory += lane->log->memory_bytes();
    segments += lane->log->segment_count();
  }
  figures_->set(Figure::disk_bytes, disk);
  figures_->set(Figure::memory_bytes, memory);
  figures_->set(Figure::segments, segments);
}

}  // namespace tarry
