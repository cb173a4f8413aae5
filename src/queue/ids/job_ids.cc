#include "queue/ids/job_ids.h"

#include <utility>

#include "queue/failures/frameworks.h"
#include "queue/shard/queue_shard_impl.h"

namespace tarry {

JobIds::JobIds(const QueueParts& parts, Answers& answers, Withdrawals& withdrawals)
    : queue_(parts.queue),
      lanes_(parts.lanes),
      answers_(answers),
      dead_letters_(parts.dead_letters),
      withdrawals_(withdrawals),
      known_(parts.queue, parts.lanes, parts.work) {
  queue_.ids = this;
}

JobIds::Check JobIds::check(const PublishRequest& request, bool moved, bool may_wait) {
  const auto id = arriving_ = known_.id_in(request.header);
  if (!id) return Check::store;
  if (!moved && may_wait) return Check::wait;
  replaces_ = !moved && queue_.settings().jobs->job_keep == JobKeep::last;
  if (known_.may_grow()) return moved || replaces_ ? Check::store : check_duplicate(request, *id);
  if (moved) {
    known_.expect_unread();
    return Check::store;
  }
  answers_.confirm(request, Answers::Verdict::no_room);
  return Check::answered;
}

JobIds::Check JobIds::check_duplicate(const PublishRequest& request, const IdHash& id) {
  const auto judge = [&](const IdIndex::Entry& entry) {
    using enum IdIndex::Verdict;
    if (known_.is_in_window(entry)) return stop;
    if (!known_.is_live(entry)) return remove;
    return announced_.covers(request, entry.message) ? keep : stop;
  };
  bool persistent = false, transient = false;
  const bool looked = known_.with_index([&](IdIndex& index) {
    persistent = index.walk(id, true, judge);
    transient = !persistent && !request.persistent && index.walk(id, false, judge);
  });
  if (looked && !persistent && !transient) return Check::store;
  if (looked && continues_celery_task(request.header)) return Check::store;
  const bool dropped = looked && keep_origin(request);
  queue_.counts.add(Figure::duplicates_dropped, dropped);
  // The first copy may not be on the disk yet.
  answers_.confirm(request, dropped ? Answers::Verdict::accepted : Answers::Verdict::no_room,
                   answers_.when_stored(persistent));
  return Check::answered;
}

/// After a crash, a feed or a delayed exchange sends again what the queue has no open move for. The
/// first copy may have ended by then, and the duplicate would arrive behind later messages. So the
/// move gets an empty record. It is transient, which keeps a start from ever delivering it.
bool JobIds::keep_origin(const PublishRequest& duplicate) {
  if (!duplicate.origin || !duplicate.persistent || !queue_.identity.durable) return true;
  Lane* lane = lanes_.for_priority(duplicate.priority);
  if (!lane) return false;
  RecordParts parts;
  parts.published_ms = queue_.now_ceil_ms();
  parts.origin = duplicate.origin;
  parts.route = duplicate.route;
  parts.header = duplicate.header.first(0);
  parts.body = parts.header;
  const auto position = lane->log->append(parts);
  if (!position) return false;
  ++queue_.balance.stored;
  dead_letters_.end(*lane, lane->take(*position, 0)->run, EndCause::duplicate);
  return true;
}

bool JobIds::note_stored(const Lane& lane, const Position& position, const RecordParts& record) {
  if (!arriving_ || !known_.complete()) return true;
  const IdHash id = *arriving_;
  const IdIndex::Entry entry = id_entry_of(lane, position, record);
  const bool added = known_.add(id, entry);
  return !replaces_ || continues_celery_task(record.header) || (added && withdraw(id, &entry));
}

void JobIds::cancel(const CancelRequest& request) {
  std::optional<Withdrawn> done;
  if (queue_.has_ids() && !queue_.gone() && !queue_.ending() && known_.complete())
    done = withdraw(known_.hash_of(request.id), nullptr);
  if (!done) return answers_.confirm(request, Answers::Verdict::refused);
  // A message that was not found may have ended so lately that a crash would bring it back.
  const bool hit = done->count > 0 && done->all_in_time;
  answers_.confirm(request, hit ? Answers::Verdict::accepted : Answers::Verdict::missed,
                   answers_.when_stored(true));
}

std::optional<JobIds::Withdrawn> JobIds::withdraw(const IdHash& id,
                                                  const IdIndex::Entry* successor) {
  Withdrawn done;
  const auto judge = [&](const IdIndex::Entry& entry) {
    if (successor && successor->message == entry.message) return IdIndex::Verdict::keep;
    if (known_.is_live(entry)) {
      const bool after_barrier = successor && entry.persistent && queue_.identity.durable;
      done.all_in_time &= withdrawals_.withdraw(entry.message, entry.body_bytes, after_barrier);
      ++done.count;
    }
    return known_.is_in_window(entry) ? IdIndex::Verdict::keep : IdIndex::Verdict::remove;
  };
  const bool whole = known_.with_index([&](IdIndex& index) {
    index.walk(id, false, judge);
    if (!successor || successor->persistent) index.walk(id, true, judge);
  });
  queue_.counts.add(Figure::replaced, successor ? done.count : 0);
  queue_.counts.add(Figure::cancelled, successor ? 0 : done.count);
  return whole ? std::optional(done) : std::nullopt;
}

void JobIds::end_turn(uint64_t messages) {
  known_.sweep(messages);
  announced_.forget_settled(lanes_);
}

}  // namespace tarry
