#include "queue/retries/retries.h"

#include <algorithm>
#include <utility>

#include "queue/flow/flow.h"
#include "queue/shard/queue_shard_impl.h"
#include "tarrymq/retry/policy.h"

namespace tarry {

/// The seed comes from the shard's clock, so that a simulation draws the same delays again.
Retries::Retries(QueueContext& queue, Lanes& lanes, Answers& answers, DeadLetterStage& dead_letters,
                 const Expiry& expiry, WaitingMessages& waiting)
    : queue_(queue),
      lanes_(lanes),
      answers_(answers),
      dead_letters_(dead_letters),
      expiry_(expiry),
      waiting_(waiting),
      jitter_(static_cast<uint64_t>(queue.shard.clock().system_now().ns) ^
              (queue.id.value * 0x9E3779B97F4A7C15)) {}

bool Retries::delays(Outcome outcome) const {
  if (!queue_.settings().retry_enabled) return false;
  const bool failed = outcome == Outcome::reject_requeue || outcome == Outcome::channel_closed ||
                      outcome == Outcome::stopped;
  const bool returned = outcome == Outcome::nack_requeue || outcome == Outcome::timed_out ||
                        (outcome == Outcome::recovered && queue_.tells_failures());
  switch (queue_.settings().retry.type) {
    case RetryType::rejections:
      return outcome == Outcome::reject_requeue || outcome == Outcome::nack_requeue;
    case RetryType::all:
      return failed || returned;
    case RetryType::failed:
      return failed;
    case RetryType::returned:
      return returned;
  }
  return false;
}

bool Retries::is_undecided(uint8_t lane, const Position& position) {
  return std::any_of(undecided_.begin(), undecided_.end(), [&](const Rejection& one) {
    return one.lane == lane && one.position == position;
  });
}

void Retries::reject(Lane& lane, const SettleRun& settled, const DeliveryEnd& end, OwnWord* word) {
  const auto each = static_cast<uint32_t>(settled.body_bytes / settled.run.count);
  const QueueSettings& settings = queue_.settings();
  const bool alike = settled.run.count > 1 && !end.free &&
                     judge(end, settings).fate == DeliveryVerdict::Fate::wait;
  const uint32_t jitter = settings.retry.jitter_percent;
  for (uint32_t i = 0, count = 0; i < settled.run.count; i += count) {
    count = alike ? settled.run.count - i : 1;
    if (alike && jitter > 0)
      count = burst_.share(count, retry_delay_ms(settings.retry, end.delay_number()), jitter,
                           queue_.now_ms());
    uint32_t delay_ms = delay_ms_of(end, word ? word->delay_ms : std::nullopt);
    if (word && word->only_lengthens && word->delay_ms && settings.retry_enabled)
      delay_ms = std::max(delay_ms, delay_ms_of(end, std::nullopt));
    // The first one keeps its offset, and the others are found behind it.
    const Position first = FailureLog(*lane.log).with_offset(nth_of(settled.run, i));
    decide(lane, {lane.number, end, first, each, delay_ms, queue_.now_ceil_ms(),
                  word ? std::make_unique<OwnWord>(std::move(*word)) : nullptr, 1});
    if (count == 1) continue;
    decide(lane, {lane.number, end, nth_of(settled.run, i + 1), each, delay_ms,
                  queue_.now_ceil_ms(), nullptr, count - 1});
  }
}

void Retries::decide(Lane& lane, Rejection rejection) {
  using Fate = DeliveryVerdict::Fate;
  const QueueSettings& settings = queue_.settings();
  DeliveryVerdict verdict = judge(rejection.end, settings);
  Fetched fetched;
  const RecordView* record = nullptr;
  if (verdict.fate == Fate::read) {
    // If the log cannot be read, the message is parked now, so that no commit or confirm is held
    // up. Its expiry is then checked when it is due.
    if (lane.log->read_failure().empty()) {
      const Fetch fetch = lane.log->read(rejection.position, fetched);
      if (fetch == Fetch::pending) return undecided_.push_back(std::move(rejection));
      if (fetch == Fetch::none) {  // The record is damaged, and the log has reported it.
        if (rejection.word) answers_.confirm_settlement(*rejection.word, Answers::Verdict::refused);
        return;
      }
      record = &fetched.record;
    }
    const RecordFacts facts = record ? facts_of(rejection, *record) : RecordFacts{};
    verdict = judge(rejection.end, settings, &facts);
  }
  if (verdict.fate == Fate::end) {
    return end_delivered(lane, {rejection.position, rejection.count}, verdict.cause,
                         rejection.end.counter, rejection.word.get());
  }
  if (verdict.fate == Fate::halt && record && queue_.flow)
    queue_.flow->note_halt(key_of(rejection, *record));
  park(lane, rejection, record, verdict.fate == Fate::halt);
}

bool Retries::is_too_old(const RecordView& record) const {
  const uint64_t now_ms = queue_.now_ms();
  const uint64_t born_ms = std::max(record.published_ms, due_time_of(queue_, record.header).ms);
  return now_ms - std::min(now_ms, born_ms) >
         queue_.settings().retry.max_age_ms.value_or(UINT64_MAX);
}

RecordFacts Retries::facts_of(Rejection& rejection, const RecordView& record) const {
  const QueueSettings& settings = queue_.settings();
  OwnWord* word = rejection.word.get();
  const bool copied = word && !word->published_hashes.empty() &&
                      std::ranges::count(word->published_hashes, body_hash(record.body)) > 0;
  if (copied) word->error = kCopiedByWorker;
  return {copied, is_too_old(record),
          queue_.now_ms() >= queue_.expires_ms(record, rejection.position.segment),
          halts(settings) && queue_.flow && !key_of(rejection, record).empty()};
}

std::string Retries::key_of(const Rejection& rejection, const RecordView& record) const {
  return queue_.flow->key_of(message_id(rejection.lane, rejection.position), record);
}

void Retries::end_delivered(Lane& lane, const Run& run, EndCause cause, uint32_t counter,
                            const OwnWord* word) {
  if (cause == EndCause::withdrawn) {
    for (uint32_t i = 0; i < run.count; ++i) lane.release_withdrawn(nth_of(run, i));
  } else if (word && word->overdue) {
    reprieved_.get()[message_id(lane.number, run.first)] = {*word, cause};
    reprieved_bytes_ += word->delivery.body_bytes;
  } else {
    const uint32_t shown = counter - lane.spared(run.first, counter);
    dead_letters_.end(lane, run, cause, queue_.counts_deliveries() ? shown : 0,
                      word ? std::optional<std::string_view>(word->error) : std::nullopt);
  }
  if (word) answers_.confirm_settlement(*word);
}

void Retries::end_reprieve(const LateAnswer& answer) {
  const SettleRun& late = answer.delivery;
  for (Rejection& one : undecided_) {  // No other answer will come for it.
    if (one.word && one.word->tag == answer.tag) one.word->overdue = false;
  }
  const uint64_t message = message_id(late.lane, late.run.first);
  if (!reprieved_.contains(message)) return;
  Lane& lane = lanes_.at(late.lane);
  const bool withdrawn = lane.is_withdrawn(late.run.first);
  if (!withdrawn && reprieved_.get()[message].word.tag != answer.tag) return;
  auto [word, cause] = std::move(reprieved_.get().extract(message).mapped());
  reprieved_bytes_ -= word.delivery.body_bytes;
  word.overdue = false;
  end_delivered(lane, word.delivery.run, withdrawn ? EndCause::withdrawn : cause,
                word.delivery.counter, &word);
}

/// No delay exceeds kDelayMsMax, so it fits in 32 bits.
uint32_t Retries::delay_ms_of(const DeliveryEnd& end, std::optional<uint64_t> asked_ms) {
  const RetrySettings& retry = queue_.settings().retry;
  if (asked_ms)
    return static_cast<uint32_t>(
        std::min({*asked_ms, retry.max_ms.value_or(kDelayMsMax), kDelayMsMax}));
  if (end.least_delay_ms > 0 && (end.is_only_set_aside || !queue_.settings().retry_enabled))
    return end.least_delay_ms;
  uint64_t delay_ms = retry_delay_ms(retry, end.delay_number());
  if (retry.jitter_percent > 0) delay_ms = jittered_delay_ms(retry, delay_ms, jitter_() >> 20);
  return std::max(static_cast<uint32_t>(delay_ms), end.least_delay_ms);
}

/// Logs a park event, from which a restart rebuilds the wait, and gives the companion an entry that
/// wakes the queue. `record` is given if the message may expire and could be read.
void Retries::park(Lane& lane, const Rejection& rejection, const RecordView* record, bool halt) {
  const bool free = rejection.end.free && !halt;
  uint32_t counter = rejection.end.counter;
  // The event stores the counter, so it must not have requeues that did not count (retry-spec 44).
  if (rejection.end.least_delay_ms > 0) counter = lane.take_counted(rejection.position, counter);
  if (!free) counter = raised(counter);
  const uint32_t delay_ms = halt ? 0 : rejection.delay_ms;
  const uint64_t due_ms = due_after(rejection.rejected_ms, halt ? kHaltedMs : delay_ms);
  ParkEvent event{due_ms, rejection.rejected_ms, counter, delay_ms,
                  rejection.word ? std::string_view(rejection.word->error) : std::string_view()};
  event.no_ttl = !lane.own_ttl_seen;
  event.entry_body_bytes = rejection.body_bytes;
  const uint64_t expires_ms =
      record ? queue_.expires_ms(*record, rejection.position.segment) : UINT64_MAX;
  if (record) describe_record(queue_, event, *record, expires_ms);
  lane.log->park(rejection.position, event, rejection.count);
  if (free) lane.log->note_free_return(rejection.position, counter);

  DueEntry entry{.position = rejection.position,
                 .counter = counter,
                 .delay_ms = delay_ms,
                 .body_bytes = rejection.body_bytes,
                 .lane = lane.number};
  set_wait(entry, due_ms, expires_ms);
  // When memory is short, the companion drops entries that it can rebuild from their events. That
  // is not possible if a TTL applies, or for a transient message, whose event may never be written.
  entry.stored = queue_.identity.durable && !record && !expiry_.applies_to(lane) &&
                 !lanes_.may_hold_transient();
  if (record || expiry_.applies_to(lane)) waiting_.note_expiry(record ? expires_ms : 0);
  waiting_.park(entry, rejection.count);
  queue_.counts.add(Figure::retries_scheduled, halt ? 0 : rejection.count);
  if (rejection.word) answers_.confirm_settlement(*rejection.word);
}

void Retries::reply_when_durable(PendingReply reply) {
  dead_letters_.log_new_deaths();
  if (undecided_.empty()) return answers_.reply_when_durable(reply);
  waiting_replies_.push_back(reply);
}

void Retries::decide_again() {
  // Those that still cannot be read go to the back again, so one round is enough.
  for (size_t n = undecided_.size(); n > 0; --n) {
    Rejection rejection = std::move(undecided_.front());
    undecided_.pop_front();
    Lane& lane = lanes_.at(rejection.lane);
    rejection.end.withdrawn = lane.is_withdrawn(rejection.position);
    rejection.end.delayed = true;  // This holds even if the settings have changed since.
    rejection.end.record_matters |= expiry_.applies_to(lane);
    decide(lane, std::move(rejection));
    if (undecided_.empty()) queue_.home.impl().resume_stop();
  }
  if (waiting_replies_.empty()) return;
  dead_letters_.log_new_deaths();
  if (undecided_.empty()) release_replies();
}

void Retries::release_replies() {
  for (const PendingReply& reply : waiting_replies_) answers_.reply_when_durable(reply);
  waiting_replies_.clear();
}

void Retries::forget_undecided(Answers::Verdict verdict) {
  if (undecided_.empty()) return;
  for (const Rejection& rejection : undecided_) {
    if (rejection.word) answers_.confirm_settlement(*rejection.word, verdict);
  }
  undecided_.clear();
  queue_.home.impl().resume_stop();  // A clean stop waits for undecided rejections.
}

void Retries::purge(EndCause cause) {
  for (const Rejection& rejection : undecided_)
    dead_letters_.end(lanes_.at(rejection.lane), {rejection.position, 1}, cause);
  forget_undecided(Answers::Verdict::accepted);
}

void Retries::end() {
  reprieved_.clear();
  reprieved_bytes_ = 0;
  forget_undecided(Answers::Verdict::refused);
  release_replies();
}

}  // namespace tarry
