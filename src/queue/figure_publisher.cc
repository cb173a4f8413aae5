#include "queue/figure_publisher.h"

#include <algorithm>
#include <utility>

#include "queue/flow/flow.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/storage/failure_log.h"

namespace tarry {
namespace {

constexpr uint64_t kSizesMs = 100;
constexpr uint64_t kHeadIsUnsure = 2;  // The marks of follow_head() are odd.

/// Returns a number that changes with whatever a client, an operator or the time does to the queue.
/// It stays the same after a turn in which the queue was only woken.
uint64_t activity_of(const QueueCounters& c, uint64_t messages, uint64_t consumers) {
  const uint64_t counted = c[Figure::published] + c[Figure::delivered] +
                           c[Figure::delivered_no_ack] + c[Figure::got] + c[Figure::got_no_ack] +
                           c[Figure::acked] + c[Figure::rejected] + c[Figure::retries_redelivered];
  return 1 + counted + (messages << 24) + (consumers << 48);
}

constexpr uint64_t kSurveyMs = 250;

uint64_t time_or_zero(uint64_t ms) { return ms == UINT64_MAX ? 0 : ms; }

}  // namespace

bool AgeSurvey::renew(const QueueParts& parts, uint64_t ready) {
  QueueContext& queue = parts.queue;
  if (queue.gone()) return false;
  const bool none_out = parts.settlement.unacked() == 0, empty = none_out && ready == 0;
  const bool may_sleep =
      none_out && parts.consumers.count() == 0 && parts.waiting.idle() && !queue.flow;
  const bool is_due = queue.now_ms() >= next_ms_ || may_sleep || (empty && shows_ages_);
  if (is_due) {
    shows_ages_ = !empty;
    survey(parts);
  } else if (!timer_.scheduled() && !empty) {
    queue.schedule_at(timer_, next_ms_);
  }
  queue.figures().set(Figure::deliverable,
                      queue.flow ? queue.flow->deliverable_with(outside_) : ready + outside_);
  return is_due;
}

void AgeSurvey::note_feed_backlog(QueueContext& queue, uint64_t count, uint64_t since_ms) {
  queue.figures().set(Figure::feed_backlog, count);
  if (count == 0) queue.figures().set(Figure::feed_stalled_ms, 0);
  feed_since_ms_ = count > 0 ? since_ms : UINT64_MAX;
  next_ms_ = 0;
  queue.schedule();
}

void AgeSurvey::survey(const QueueParts& parts) {
  const QueueContext& queue = parts.queue;
  QueueFigures& figures = queue.figures();
  timer_.cancel();
  next_ms_ = queue.now_ms() + kSurveyMs;
  figures.set(Figure::ready_since_ms, time_or_zero(ready_since_ms(parts)));
  const Consumers::Ages ages = parts.consumers.ages();
  figures.set(Figure::unacked_since_ms, time_or_zero(ages.oldest_ms));
  figures.set(Figure::buffered_since_ms, time_or_zero(ages.buffered_since_ms));
  figures.set(Figure::busy_since_ms, time_or_zero(ages.busy_since_ms));
  publish_work(queue, parts.settlement.take_work_done());
  outside_ = idle() ? 0 : figures[Figure::feed_backlog];
  if (parts.waiting.wait_for_consumers() && parts.waiting.companion())
    outside_ += parts.waiting.companion()->histogram().below(queue.now_ms()).before;
}

uint64_t AgeSurvey::ready_since_ms(const QueueParts& parts) {
  uint64_t oldest_ms = feed_since_ms_, packed = UINT64_MAX, ms = 0;
  const auto see = [&](Fetch fetch) {
    if (fetch == Fetch::pending) {  // The end of the read brings a turn.
      next_ms_ = 0;
      ms = parts.queue.figures()[Figure::ready_since_ms];
    }
    if (fetch != Fetch::none && ms != 0) oldest_ms = std::min(oldest_ms, ms);
  };
  for (Lane* lane : parts.lanes.all()) {
    const FailureLog log(*lane->log);
    if (lane->log->fresh_count() > 0) see(log.first_fresh_ms(ms));
    const CameBack& back = lane->came_back();
    for (const Place place : {Place::requeued, Place::paced}) {
      if (const auto first = back.first(place)) see(log.published_ms(first->run.first, ms));
    }
    if (const auto due = back.first(Place::due); due && due->packed)
      packed = std::min(packed, due->key());
    if (const auto due = back.first(Place::due, kAnyPast, {ReadyRun::kByPosition + 1, 0}))
      oldest_ms = std::min(oldest_ms, due->order);
  }
  // A packed retry has no due time, so it counts from when it became the first of them.
  if (std::exchange(first_packed_, packed) != packed) first_packed_ms_ = parts.queue.now_ms();
  return packed == UINT64_MAX ? oldest_ms : std::min(oldest_ms, first_packed_ms_);
}

/// The figures themselves keep what was learnt, because the queue may sleep.
void AgeSurvey::publish_work(const QueueContext& queue, const WorkDone& done) {
  constexpr int64_t kWeightOfPast = 7;              // in deliveries
  constexpr uint64_t kLongWorkKeptMs = 90'000'000;  // 25 hours, so a daily job renews it.
  QueueFigures& figures = queue.figures();
  const uint64_t worked = queue.counts[Figure::worked];
  // Before the first job has ended, only a deadline tells how long one may take.
  if (worked == 0) figures.set(Figure::longest_work_ms, figures.job_deadline_ms / 2);
  if (done.count == 0) return;
  const auto past = std::min(static_cast<int64_t>(worked - done.count), kWeightOfPast);
  const auto mean_ms = static_cast<int64_t>(done.work_ms / done.count);
  const int64_t rest_ms = (static_cast<int64_t>(figures[Figure::work_time_ms]) - mean_ms) * past /
                          (past + static_cast<int64_t>(done.count));
  figures.set(Figure::work_time_ms, std::max<int64_t>(mean_ms + rest_ms, 1));

  uint64_t longest_ms = past == 0 ? 0 : figures[Figure::longest_work_ms];
  if (long_work_seen_ms_ == 0 || done.held_ms >= longest_ms / 2) {
    long_work_seen_ms_ = queue.now_ms();
  } else if (queue.now_ms() > long_work_seen_ms_ + kLongWorkKeptMs) {
    longest_ms = 0;
  }
  figures.set(Figure::longest_work_ms, std::max(longest_ms, done.busy_ms));
}

void FigurePublisher::publish(const QueueParts& parts) {
  const QueueContext& queue = parts.queue;
  QueueFigures& figures = queue.figures();
  const uint64_t ready = parts.lanes.ready(), unacked = parts.settlement.unacked();
  const uint64_t delayed = parts.retries.waiting_count(), consumers = parts.consumers.count();
  const Companion* companion = parts.waiting.companion();
  if (ages.end_turn(parts, ready)) follow_head(parts);
  figures.set(Figure::ready, ready);
  figures.set(Figure::ready_bytes, parts.lanes.ready_bytes());
  figures.set(Figure::unacked, unacked);
  figures.set(Figure::unacked_bytes, parts.settlement.unacked_bytes());
  figures.set(Figure::persistent, parts.lanes.persistent_share(ready + unacked + delayed));
  figures.set(Figure::delayed, delayed);
  figures.set(Figure::delayed_bytes, companion ? companion->body_bytes() : 0);
  figures.set(Figure::halted, companion ? companion->halted() : 0);
  figures.set(Figure::planned, parts.waiting.planned_count());
  figures.set(Figure::next_due_ms, companion ? companion->next_due_ms().value_or(0) : 0);
  figures.set(Figure::last_due_ms, companion ? companion->last_due_ms().value_or(0) : 0);
  figures.set(Figure::owed_since_ms, parts.waiting.owed_since_ms());
  figures.set(Figure::dead_lettering, parts.dead_letters.letter_count());
  figures.set(Figure::trash_pending, parts.dead_letters.trash_count());
  figures.set(Figure::consumers, consumers);
  const QueueSettings& settings = queue.settings();
  figures.set(Figure::expires_onward, settings.message_ttl_ms && queue.expires_onward());
  const uint64_t activity = activity_of(queue.counts, ready + delayed, consumers);
  if (std::exchange(marks.last_activity, activity) != activity)
    figures.set(Figure::active_at_ns, static_cast<uint64_t>(queue.time().ns));
  publish_consumer_use(queue, parts.consumers);
  figures.publish(queue.counts);
  // The sizes cost a look at every segment. The logs also publish them after they have written.
  if (queue.now_ms() >= marks.sizes_published_ms + kSizesMs) {
    marks.sizes_published_ms = queue.now_ms();
    parts.lanes.publish_sizes();
  }
}

/// The message may be on the disk, so it is not read again for each publish behind it. Nor does a
/// start read that of every queue.
void FigurePublisher::follow_head(const QueueParts& parts) {
  const Lane* lane = parts.lanes.highest_ready();
  if (!lane) {
    marks.head = 0;
    return parts.queue.figures().set(Figure::head_timestamp_s, 0);
  }
  const QueueCounters& c = parts.queue.counts;
  const uint64_t come = c[Figure::published] + c[Figure::retries_redelivered];
  const uint64_t taken = c[Figure::delivered] + c[Figure::delivered_no_ack] + c[Figure::got] +
                         c[Figure::got_no_ack] + c[Figure::retries_redelivered];
  if (marks.head == 0 && come + taken == 0) return;
  const uint64_t mark =
      1 + ((come - parts.lanes.ready()) << 1) + (taken << 28) + (uint64_t{lane->number} << 56);
  if (std::exchange(marks.head, mark) != mark) read_head(parts);
}

void FigurePublisher::read_head(const QueueParts& parts) {
  Lane* lane = parts.lanes.highest_ready();
  Head head;
  const Fetch fetch = lane ? lane->head(head) : Fetch::none;
  if (fetch == Fetch::pending) {  // The end of the read brings a turn.
    marks.head = kHeadIsUnsure;
    return ages.survey_in_next_turn();
  }
  if (marks.head == 0) marks.head = kHeadIsUnsure;
  uint64_t timestamp_s = 0;
  if (fetch == Fetch::ok) {
    if (const auto view = PropertiesView::parse(head.fetched.record.header))
      timestamp_s = view->timestamp.value_or(0);
  }
  parts.queue.figures().set(Figure::head_timestamp_s, timestamp_s);
}

void FigurePublisher::publish_consumer_use(const QueueContext& queue, const Consumers& consumers) {
  const bool some = consumers.count() > 0, able = consumers.next() != nullptr;
  if (some == had_consumers_ && able == use_.able) return;
  const int64_t now_ns = queue.time().ns;
  use_ = had_consumers_ ? use_.changed_to(able, now_ns) : ConsumerUse::begun(able, now_ns);
  if (some != had_consumers_)
    queue.figures().set(Figure::consumer_left_ms, some ? 0 : queue.now_ms());
  had_consumers_ = some;
  queue.figures().publish(use_);
}

}  // namespace tarry
