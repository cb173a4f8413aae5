#include "queue/ids/job_ids.h"

#include <utility>

#include "queue/failures/frameworks.h"
#include "queue/failures/message_facts.h"
#include "queue/flow/group_key.h"
#include "queue/shard/queue_shard_impl.h"

namespace tarry {

JobIds::JobIds(const QueueParts& parts, Answers& answers, Withdrawals& withdrawals)
    : queue_(parts.queue),
      lanes_(parts.lanes),
      answers_(answers),
      dead_letters_(parts.dead_letters),
      withdrawals_(withdrawals),
      known_(parts.queue, parts.lanes, parts.work),
      holders_(parts.lanes, parts.consumers),
      failed_(parts.queue, answers) {
  queue_.letter_watcher = queue_.ids = this;
}

void JobIds::configure() {
  if (known_.configure()) failed_.clear();
}

JobIds::Check JobIds::check(const PublishRequest& request, bool moved, bool may_wait,
                            const HeldMessages* held_earlier) {
  const auto id = arriving_ = known_.id_in(request.header);
  if (!id) return Check::store;
  copied_.reset();
  if (!moved && may_wait) return Check::wait;
  if (request.errand == Errand::retry && is_superseded(request)) {
    answers_.confirm(request, Answers::Verdict::missed);
    return Check::answered;
  }
  const Holders::Sender sender{publisher_ = request.from.connection, held_earlier};
  const bool keeps_last = queue_.settings().jobs->job_keep == JobKeep::last;
  replaces_ = !moved && keeps_last && !may_come_again(request) &&
              !holders_.is_outdated(id->check, sender);
  if (known_.may_grow())
    return moved || keeps_last ? Check::store : check_duplicate(request, *id, sender);
  if (moved) {
    known_.expect_unread();
    return Check::store;
  }
  answers_.confirm(request, Answers::Verdict::no_room);
  return Check::answered;
}

/// Other queues' deaths and counts prove nothing, because workers and links pass them on with jobs
/// that are new here.
bool JobIds::may_come_again(const PublishRequest& request) const {
  const auto view = PropertiesView::parse(request.header);
  return view && (view->has_fault || continues_celery_task(view->headers) ||
                  (view->has_death && has_died_in(view->headers, queue_.identity.name)) ||
                  only_waits_here(request, *view));
}

/// A wait queue has no workers itself, and what expires in it goes to a queue that has some.
bool JobIds::only_waits_here(const PublishRequest& request, const PropertiesView& view) const {
  const QueueSettings& settings = queue_.settings();
  DeadLetterSink* router = queue_.letter_sink();
  const auto has_workers = [&](const std::string& name) {
    return router->has_workers(queue_.identity.vhost, name);
  };
  if (!settings.ids_from_broad_rule || !router || !queue_.expires_onward() ||
      (!settings.message_ttl_ms && request.ttl_ms == kNoTtl) || has_workers(queue_.identity.name))
    return false;
  const std::string key(split_route(request.route).routing_key);
  return std::ranges::any_of(
      router->queues_behind(queue_.identity.vhost, *settings.dead_letter_exchange,
                            settings.dead_letter_routing_key.value_or(key), view),
      has_workers);
}

JobIds::Check JobIds::check_duplicate(const PublishRequest& request, const IdHash& id,
                                      const Holders::Sender& sender) {
  bool taken = false, persistent = false;
  const auto judge = [&](const IdIndex::Entry& entry) {
    using enum IdIndex::Verdict;
    if (!known_.is_in_window(entry) && !known_.is_live(entry))
      return known_.is_dying(entry) ? keep : remove;
    if (holders_.holds(sender, entry.message) && !has_live_copy(entry.message)) {
      copied_ = entry.message;
      return stop;
    }
    taken |= entry.persistent || !request.persistent;
    persistent |= entry.persistent;
    return keep;
  };
  const bool looked = known_.with_index([&](IdIndex& index) {
    if (!index.walk(id, true, judge)) index.walk(id, false, judge);
  });
  if (looked && (!taken || copied_ || may_come_again(request))) return Check::store;
  if (looked && keep_origin(request)) {
    dead_letters_.discard_duplicate(request, answers_.when_stored(persistent));
  } else {
    answers_.confirm(request, Answers::Verdict::no_room);
  }
  return Check::answered;
}

bool JobIds::has_live_copy(uint64_t message) const {
  const auto copy = copies_.find(message);
  return copy != copies_.end() && known_.is_live({.message = copy->second});
}

/// After a crash, a feed sends again what the queue has no open move for. The first copy may have
/// ended by then, and the duplicate would arrive behind later messages. So the move gets an empty
/// record. It is transient, which keeps a start from ever delivering it. A delayed exchange has no
/// order to keep, and gets none: it would give up its copy even if the trash had lost its own.
bool JobIds::keep_origin(const PublishRequest& duplicate) {
  if (!duplicate.origin || duplicate.convoy == 0 || !duplicate.persistent ||
      !queue_.identity.durable)
    return true;
  Lane* lane = lanes_.for_priority(duplicate.priority);
  if (!lane || queue_.disk_refuses()) return false;
  RecordParts parts;
  parts.published_ms = queue_.now_ceil_ms();
  parts.origin = duplicate.origin;
  parts.route = duplicate.route;
  parts.header = duplicate.header.first(0);
  parts.body = parts.header;
  const auto position = lane->log->append(parts);
  if (!position) return false;
  ++queue_.balance.stored;
  lane->settle(lane->take(*position, 0)->run, EndCause::duplicate);
  return true;
}

bool JobIds::note_stored(const Lane& lane, const Position& position, const RecordParts& record) {
  if (!arriving_ || !known_.complete()) return true;
  const IdHash id = *arriving_;
  const IdIndex::Entry entry = id_entry_of(lane, position, record);
  const bool added = known_.add(id, entry);
  if (copied_) {
    copies_[*copied_] = entry.message;
    copies_sweep_.run(copies_, [this](const auto& one) { return !has_live_copy(one.first); });
  }
  if (!replaces_) return true;
  if (!failed_.empty()) failed_.supersede(key_in(record.header).value_or(0), record.persistent);
  if (queue_.settings().moving == Moving::in) note_word(key_in(record.header).value_or(0));
  return added && withdraw(id, &entry, publisher_);
}

Answers::Verdict JobIds::cancel(const CancelRequest& request) {
  std::optional<Withdrawn> done;
  if (queue_.has_ids() && !queue_.gone() && !queue_.ending() && known_.complete())
    done = withdraw(known_.hash_of(request.id), nullptr, request.from.connection);
  if (!done) return Answers::Verdict::refused;
  const uint64_t key = FailedJobs::key_of(request.id);
  failed_.supersede(key, true);
  note_word(key);
  return done->count > 0 && done->all_in_time ? Answers::Verdict::accepted
                                              : Answers::Verdict::missed;
}

std::optional<JobIds::Withdrawn> JobIds::withdraw(
    const IdHash& id, const IdIndex::Entry* successor, ConnectionId by,
    const std::function<bool(const IdIndex::Entry&)>& only) {
  Withdrawn done;
  const auto judge = [&](const IdIndex::Entry& entry) {
    if ((successor && successor->message == entry.message) || (only && !only(entry)))
      return IdIndex::Verdict::keep;
    if (known_.is_live(entry)) {
      const bool after_barrier = successor && entry.persistent && queue_.identity.durable;
      holders_.note_withdrawal(id.check, entry.message);
      done.all_in_time &= withdrawals_.withdraw(entry.message, entry.body_bytes, after_barrier);
      ++done.count;
    } else if (known_.is_dying(entry)) {
      supersede_dying(entry.message);
    }
    return known_.is_in_window(entry) ? IdIndex::Verdict::keep : IdIndex::Verdict::remove;
  };
  const bool whole = known_.with_index([&](IdIndex& index) {
    index.walk(id, false, judge);
    if (!successor || successor->persistent) index.walk(id, true, judge);
  });
  holders_.note_last_word(id.check, by);
  queue_.counts.add(Figure::replaced, successor ? done.count : 0);
  queue_.counts.add(Figure::cancelled, successor ? 0 : done.count);
  return whole ? std::optional(done) : std::nullopt;
}

// -- Failed jobs

std::optional<uint64_t> JobIds::key_in(ByteSpan header) const {
  if (!queue_.has_ids()) return std::nullopt;
  const GroupKey id(*queue_.settings().jobs->job_id_by, header);
  return id.text().empty() ? std::nullopt : std::optional(FailedJobs::key_of(id.text()));
}

void JobIds::note_letter(const DeadLetter& letter) {
  const Origin& from = letter.origin;
  if (from.queue != queue_.id || from.sole || queue_.has_ended()) return;
  const auto key = key_in(as_bytes(letter.header));
  const uint64_t message = message_id(from.lane, {from.segment, from.ordinal, 0});
  if (key)
    failed_.add(*key, from.birthmark, letter.persistent, superseded_dying_.erase(message) > 0);
}

/// Only the record tells the birthmark, and that is read when the letter is made.
void JobIds::supersede_dying(uint64_t message) {
  superseded_dying_.insert(message);
  dying_sweep_.run(superseded_dying_,
                   [this](uint64_t one) { return !known_.is_dying({.message = one}); });
}

bool JobIds::is_superseded(const PublishRequest& retry) {
  const auto key = key_in(retry.header);
  return key && retry.origin && failed_.is_superseded(*key, retry.origin->birthmark);
}

void JobIds::end_turn(uint64_t messages) {
  known_.sweep(messages);
  failed_.store(false);
  if (queue_.settings().moving == Moving::in || !new_words_.empty()) end_turn_of_words();
}

}  // namespace tarry
