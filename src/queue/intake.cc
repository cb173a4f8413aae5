#include "queue/intake.h"

#include "queue/consumers/looks.h"
#include "queue/flow/flow.h"
#include "queue/ids/job_ids.h"
#include "queue/ready/length_limits.h"
#include "queue/shard/queue_shard_impl.h"
#include "tarrymq/amqp/properties.h"

namespace tarry {
namespace {

constexpr uint64_t kHeldBytesMax = 256 << 10;

bool is_redriven(const PublishRequest& request) { return request.origin && request.origin->sole; }

/// A dead letter or a redriven message may be the very one whose key the queue remembers, so it is
/// never a duplicate. A delayed publish is one like any other, because it arrives for the first
/// time.
bool has_been_in_a_queue(const PublishRequest& request) {
  return request.hops > 0 || is_redriven(request);
}

}  // namespace

Intake::Intake(QueueContext& queue, Lanes& lanes, WorkShare& work, Answers& answers,
               DeadLetterStage& dead_letters, Expiry& expiry, WaitingMessages& waiting,
               const Consumers& consumers, Deliveries& deliveries)
    : queue_(queue),
      lanes_(lanes),
      work_(work),
      answers_(answers),
      dead_letters_(dead_letters),
      expiry_(expiry),
      waiting_(waiting),
      consumers_(consumers),
      deliveries_(deliveries) {
  if (queue.identity.deduplication && queue.identity.deduplication->asks_for_cache)
    deduplicator_ =
        std::make_unique<Deduplicator>(*queue.identity.deduplication, queue.identity.vhost);
}

void Intake::publish(const PublishRequest& request) {
  // A move does not wait for the ids (job-spec 15).
  if (holds_commands() && (lacked_room_ || !has_been_in_a_queue(request))) [[unlikely]]
    return hold_publish(request);
  if (request.errand == Errand::import || request.errand == Errand::undo) [[unlikely]]
    return request.errand == Errand::undo ? undo(request) : import(request);
  QueueContext& queue = queue_;
  // The sender has chosen the file of a large body, perhaps just before the settings changed.
  if (!request.persistent && queue.stores_every_message() && !request.body.in_transient_file())
      [[unlikely]] {
    PublishRequest stored = request;
    stored.persistent = true;
    return publish(stored);
  }
  if (!releasing_) queue.schedule();  // One that has to wait again must not make the queue spin.
  if (queue.gone()) [[unlikely]]
    return answers_.confirm(request, Answers::Verdict::refused);
  queue.refresh_time();
  // A move is repeated if another of its targets had no room on the disk.
  if (request.origin && lanes_.holds_move(*request.origin)) [[unlikely]]
    return accept(request);
  if (request.convoy != 0 && answers_.refuse_if_convoy_stopped(request)) [[unlikely]]
    return;
  if (queue.ending()) [[unlikely]]
    return answers_.confirm(request, Answers::Verdict::refused);
  if (queue.ids && !passes_ids(request)) [[unlikely]]
    return;
  const Room room = refuses_when_full(queue.settings()) || request.errand != Errand::none
                        ? check_room(request)
                        : Room::enough;
  if (room == Room::none) return;
  Lane* lane = lanes_.for_priority(request.priority);
  if (!lane) [[unlikely]]
    return answers_.confirm(request, Answers::Verdict::no_room);
  const bool seen = deduplicator_ && seen_before(request);
  if (seen && !has_been_in_a_queue(request)) [[unlikely]]
    return dead_letters_.discard_duplicate(request, answers_.when_stored(request.persistent));

  RecordParts parts;
  parts.published_ms = queue.now_ceil_ms();
  // The TTL of a delayed message starts in the queue that it reaches after its delay.
  parts.ttl_ms = queue.serves_delayed_exchange() ? kNoTtl : request.ttl_ms;
  parts.persistent = request.persistent;
  parts.hops = request.hops;
  if (queue.counts_deliveries()) parts.counter = request.counter;
  parts.origin = request.origin;
  parts.route = request.route;
  parts.header = request.has_delivery_count ? header_to_store(request) : request.header;
  parts.body = request.body;
  const bool first = lane->log->fresh_count() == 0;
  const auto position = lane->log->append(parts);
  if (!position) [[unlikely]] {
    if (deduplicator_ && !seen) forget_seen(request);
    return answers_.confirm(request, Answers::Verdict::no_room);
  }

  lanes_.note_priority(*lane, request.priority);
  if (request.hops > 0 || request.has_fault) [[unlikely]] {
    FailureLog(*lane->log).note_letter();
    lanes_.note_letter();
  }
  if (request.origin) [[unlikely]] {
    // A crash loses a transient message in any case.
    if (request.persistent) lanes_.note_arrival(*lane, *position, *request.origin);
    work_.note_moved_in();
  }
  queue.counts.add(Figure::published);
  lanes_.note_appended(request.persistent);
  if (parts.ttl_ms == kNoTtl) [[likely]] {
    expiry_.note_published_without_ttl(*lane);
  } else {
    expiry_.note_published_with_ttl(*lane, *position, request, first);
  }
  // The confirm also covers the park event.
  if ((queue.settings().jobs || arrival_ || may_have_delivery_time(queue, request.header)) &&
      room == Room::enough) [[unlikely]] {
    if (arrival_) {
      restore_arrival(*lane, *position, parts);
    } else if (const DueTime due = due_time_of(queue, request.header);
               due.holds_back(queue.now_ms())) {
      waiting_.plan_appended(*lane, *position, parts, due);
    }
    if (queue.ids && !queue.ids->note_stored(*lane, *position, parts))
      return answers_.confirm(request, Answers::Verdict::no_room);
  }
  accept(request);
  if (room == Room::to_die) [[unlikely]] {
    lane->take(*position, request.body.size());
    dead_letters_.end(*lane, {*position, 1}, EndCause::maxlen, 0, "");
  }
}

/// Returns false if the publish has been answered, or waits until the queue knows its ids.
[[gnu::noinline]] bool Intake::passes_ids(const PublishRequest& request) {
  const auto check =
      queue_.ids->check(request, has_been_in_a_queue(request), waits_for_ids(), held_earlier_);
  if (check == JobIds::Check::wait) hold_publish(request);
  return check == JobIds::Check::store;
}

bool Intake::waits_for_ids() const {
  return queue_.ids && !queue_.ids->known().complete() && !(releasing_ && ids_fail_);
}

[[gnu::noinline]] void Intake::hold_publish(const PublishRequest& publish_request) {
  const PublishRequest& request = arrival_ ? arrival_->as_sent : publish_request;
  waits_again_ = releasing_;  // It is still the first one.
  if (waits_again_) return;
  // Settlements and deliveries overtake it, and must not change whether it is a worker's own.
  HeldMessages held;
  if (queue_.ids) held = queue_.ids->holders().held_by(request.from.connection);
  constexpr uint64_t kBlockBytes = 48;
  const uint64_t bytes =
      request.header.size() + request.body.size() + held.blocks.size() * kBlockBytes;
  hold(
      [this, copy = std::make_shared<OwnedPublish>(request), held = std::move(held)] {
        held_earlier_ = &held;
        publish(copy->request);
        held_earlier_ = nullptr;
      },
      bytes);
}

void Intake::hold(std::function<void()> command, uint64_t bytes) {
  constexpr uint64_t kCommandBytes = 512;
  held_.push_back(std::move(command));
  held_bytes_ += kCommandBytes + bytes;
  if (held_bytes_ > kHeldBytesMax && !lacked_room_)
    queue_.figures().holds_up_publishers.store(true, std::memory_order_relaxed);
  queue_.schedule();
}

void Intake::begin_turn() {
  if (queue_.ids) ids_fail_ = queue_.gone() || queue_.ending() || !queue_.ids->known().read();
  if (holds_commands()) release(false);
}

bool Intake::release(bool after_pass) {
  bool ran = false;
  releasing_ = true;
  if (after_pass) published_at_pass_ = queue_.counts[Figure::published];
  for (; !held_.empty() && !waits_for_ids(); held_.pop_front(), ran = true) {
    held_.front()();
    if (std::exchange(waits_again_, false)) break;
  }
  releasing_ = false;
  published_at_pass_ = UINT64_MAX;
  if (ran) queue_.schedule();
  if (held_.empty()) {
    held_bytes_ = 0;
    lacked_room_ = false;
    queue_.home.impl().resume_stop();
  } else if (ran || !after_pass) {
    return ran;  // Publishers need not pause if this turn takes the rest.
  }
  queue_.figures().holds_up_publishers.store(held_bytes_ > kHeldBytesMax,
                                             std::memory_order_relaxed);
  return ran;
}

/// Applies the overflow settings reject-publish and reject-publish-dlx (retry-spec 25). The
/// first also holds for an operator's move, because making room for it would lose another message.
Intake::Room Intake::check_room(const PublishRequest& request) {
  if (queue_.identity.is_outbox() && request.errand != Errand::hand_over) {
    answers_.confirm(request, Answers::Verdict::refused);
    return Room::none;
  }
  const Length waiting = waiting_.limited(), needed = waiting + Length{1, request.body.size()};
  if (!would_overflow(queue_.settings(), lanes_, needed)) return Room::enough;
  // A feed sends only what the queue has asked for, and a refusal would break its order. It takes
  // all room while its stream has a backlog, so no other move could ever find any.
  if ((request.origin || request.hops > 0) && queue_.settings().overflow == Overflow::hold_feed)
    return Room::enough;
  const uint64_t ready = lanes_.unpaced();
  const bool before_pass = ready == 0 || published_at_pass_ != queue_.counts[Figure::published];
  // No consumer can make room in a queue that is full of waiting messages.
  const bool served_first = (waiting.count == 0 || !overflows(queue_.settings(), needed)) &&
                            deliveries_.come_first(before_pass);
  // There is no need to wait if one consumer is about to take this message and all before it.
  const Consumer* next = consumers_.next();
  if (served_first && (!queue_.flow || queue_.flow->lets_all_pass()) &&
      (ready == 0 || (next && next->capacity() > ready)))
    return Room::enough;
  if (ready > 0 && (served_first || (before_pass && expiry_.has_ttl_zero()))) {
    lacked_room_ = true;
    hold_publish(request);
    return Room::none;
  }
  bool stored = false;
  // A redriven message needs no dead letter, because its source keeps it (retry-spec 38).
  if (queue_.settings().overflow == Overflow::reject_publish_dlx && !is_redriven(request)) {
    // The source of a refused dead letter may send it again, after a crash or because it holds it
    // (retry-spec 41). This queue's dead-letter target would then get it twice.
    if (request.origin && dead_letters_.sends_refused()) return Room::to_die;
    stored = dead_letters_.kill_refused(request, header_to_store(request));
  }
  answers_.confirm(request, Answers::Verdict::refused,
                   answers_.when_stored(stored && request.persistent));
  return Room::none;
}

/// A queue that counts deliveries removes a client's x-delivery-count (retry-spec 15). The result
/// is valid until the next call.
ByteSpan Intake::header_to_store(const PublishRequest& request) {
  if (!request.has_delivery_count || !queue_.counts_deliveries() ||
      (queue_.settings().allows_looks && is_dead_letter(queue_, request.header, request.hops)))
    return request.header;
  const auto view = PropertiesView::parse(request.header);
  if (!view) return request.header;
  header_.clear();
  append_without_header(header_, request.header, *view, "x-delivery-count");
  return as_bytes(header_);
}

bool Intake::seen_before(const PublishRequest& request) {
  const auto view = PropertiesView::parse(request.header);
  return view && deduplicator_->seen_before(view->headers, queue_.now_ms());
}

void Intake::forget_seen(const PublishRequest& request) {
  const auto view = PropertiesView::parse(request.header);
  if (!view) return;
  if (const auto value = deduplicator_->value_of(view->headers)) deduplicator_->forget(*value);
}

}  // namespace tarry
