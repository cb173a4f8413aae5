#include "queue/stream/replay.h"

#include <algorithm>
#include <utility>

#include "queue/jobs/message_match.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/storage/store.h"

namespace tarry {

/// A plan has the first and the last match as the ends of two lanes.
Replay::Replay(StreamParts& parts, RedriveOrder order, std::shared_ptr<RedriveProgress> progress,
               RedriveEvents events)
    : StreamJob(parts),
      order_(std::move(order)),
      progress_(std::move(progress)),
      events_(std::move(events)) {
  if (order_.plan && order_.plan->ends.size() == 2) {
    matched_ = order_.plan->matched;
    first_match_ = offset_in(order_.plan->ends[0].last);
    last_match_ = offset_in(order_.plan->ends[1].last);
    planned_ = true;
    go();
    return;
  }
  StreamContents& contents = parts.contents;
  cursor_ = contents.cursor_at(order_.replay.from);
  end_ = parts.queue.disk_refuses() ? contents.readable_end() : contents.log().next_offset();
  const StreamPoint& to = order_.replay.to;
  if (const auto time_ms = contents.time_of(to)) {
    until_ms_ = *time_ms;
  } else {
    const bool is_offset = to.kind == StreamPoint::Kind::offset;
    end_ = std::min(end_, (is_offset ? to.value : contents.cursor_at(to).offset) + 1);
  }
}

bool Replay::step() {
  if (!planned_ && !outcome_) find_some();
  if (copier_) copy_some();
  if (!outcome_ || (copier_ && !copier_->landed())) return false;
  if (copier_) end_copying(outcome_->first, outcome_->second);
  if (const std::string left = left_.text(); !left.empty()) outcome_->second += "." + left;
  events_.ended(outcome_->first, outcome_->second);
  // The place goes after the end is stored, because a start would otherwise begin again.
  if (KeptPlace* kept = order_.dry_run ? nullptr : place()) {
    parts_.places.erase(*kept);
    parts_.places.store();
  }
  return true;
}

void Replay::stop(RedriveEnd how, std::string reason) {
  // A copy that is still on its way may be refused after the last one was sent.
  if (!outcome_ || (outcome_->first == RedriveEnd::completed && how == RedriveEnd::stopped)) {
    outcome_.emplace(how, std::move(reason));
    parts_.queue.schedule();
  }
}

bool Replay::match(const StreamRecord& message) {
  facts_.describe_stored(message);
  facts_.queue = facts_.death.queue;
  facts_.reason = facts_.death.reason;
  if (!id_matches(order_.filter, parts_.queue.id, 0, position_for(message.offset)) ||
      !facts_match(order_.filter, parts_.queue, facts_))
    return false;
  if (order_.replay.exchange) return true;
  if (target().empty() || target() == parts_.queue.identity.name) return false;
  if (facts_.is_credible || !order_.target.empty()) return true;
  if (!planned_) ++left_.doubtful;
  return false;
}

// -- Finding

void Replay::find_some() {
  StreamRecord message;
  while (matched_ < order_.limit.value_or(UINT64_MAX)) {
    const Fetch fetch = read(cursor_, end_, message);
    if (fetch == Fetch::pending) {
      // The caller of a dry run waits. Any other replay continues when the disk recovers.
      const auto error = order_.dry_run ? parts_.contents.read_error() : std::nullopt;
      if (error) stop(RedriveEnd::stopped, error->text);
      return;
    }
    if (fetch == Fetch::none || message.record.published_ms > until_ms_) break;
    if (!match(message)) {
      progress_->skipped.fetch_add(1, std::memory_order_relaxed);
      continue;
    }
    if (matched_++ == 0) first_match_ = message.offset;
    last_match_ = message.offset;
    if (order_.dry_run && !order_.replay.exchange) count_target(targets_, target());
  }
  end_finding();
}

void Replay::end_finding() {
  progress_->matched.store(matched_, std::memory_order_relaxed);
  if (order_.dry_run && !order_.target.empty()) targets_.try_emplace(order_.target, 0);
  if (order_.dry_run && events_.counted) events_.counted(std::move(targets_));
  if (matched_ == 0) {
    return stop(RedriveEnd::completed,
                progress_->skipped.load(std::memory_order_relaxed) == 0
                    ? "the stream has no messages in this range"
                : left_.doubtful > 0 ? "there is nothing to copy"
                : !order_.filter.terms().empty()
                    ? "no message matches the filter"
                    : "no message has an x-death header that names a queue; name a target");
  }
  if (order_.dry_run) return stop(RedriveEnd::completed, "dry run");
  planned_ = true;
  // The place is stored before the plan, so a start knows the copies that it finds.
  parts_.places.add(StreamPlaces::Kind::replay, std::to_string(id()), first_match_);
  parts_.places.store();
  events_.planned({matched_, {{0, position_for(first_match_)}, {1, position_for(last_match_)}}});
}

// -- Copying

void Replay::go() {
  if (!planned_ || copier_ || outcome_) return;
  KeptPlace* kept = place();
  copier_.emplace(parts_, kept ? *kept
                               : parts_.places.add(StreamPlaces::Kind::replay, std::to_string(id()),
                                                   first_match_));
  if (order_.replay.exchange) copier_->unroutable = 0;
  pace_.start();
  count_arrived(0);
  parts_.queue.schedule();
}

void Replay::count_arrived(uint64_t count) {
  progress_->moved.store(place()->count += count, std::memory_order_relaxed);
  progress_->failed.store(copier_->unroutable.value_or(0) + (copier_->failure ? 1 : 0),
                          std::memory_order_relaxed);
}

void Replay::copy_some() {
  StreamRecord message;
  bool all_sent = copier_->cursor.offset > last_match_;
  // Unlike a move, a copy frees nothing, so it would take the room that consumers need.
  const bool waits = parts_.queue.store.store().disk_alarm();
  if (waits) pace_.rest();
  while (!waits && !outcome_ && !all_sent && pace_.allows() && copier_->may_send()) {
    const Fetch fetch = read(copier_->cursor, last_match_ + 1, message);
    if (fetch == Fetch::pending) break;
    if (fetch == Fetch::ok && match(message)) send(message);
    all_sent = copier_->cursor.offset > last_match_;
  }
  count_arrived(copier_->advance());
  if (const auto& failure = copier_->failure) {
    const auto& exchange = order_.replay.exchange;
    const bool missing = failure->result == DeadLetterResult::no_route ||
                         failure->result == DeadLetterResult::no_exchange;
    stop(RedriveEnd::stopped,
         (exchange ? "exchange '" + *exchange : "queue '" + failure->routing_key) + "' in vhost '" +
             parts_.queue.identity.vhost + "' " +
             (missing ? "does not exist"
              : failure->result == DeadLetterResult::no_room
                  ? "refuses the messages because the disk is full"
              : exchange ? "refuses the messages because a queue is full"
                         : "refuses the messages because it is full"));
  } else if (all_sent && copier_->landed()) {
    stop(RedriveEnd::completed,
         copier_->in_part > 0 ? "not all queues have all matching messages"
         : place()->count >= order_.limit.value_or(UINT64_MAX)
             ? "as many messages as the limit allows were copied"
         : place()->count >= matched_ ? "all matching messages were copied"
         : copier_->unroutable > 0u
             ? "all matching messages that had a route were copied"
             : "all matching messages that the stream still had were copied");
  }
}

void Replay::end_copying(RedriveEnd how, std::string& reason) {
  const uint64_t ahead = place()->copied_ahead();
  copier_->rewind();
  count_arrived(ahead);
  if (copier_->in_part > 0) {
    reason +=
        "; a full queue has missed " + std::to_string(copier_->in_part) + " that other queues took";
  }
  if (how == RedriveEnd::completed) {
    // Whatever else has not arrived had no route, or was dropped before its turn.
    progress_->failed.store(matched_ - std::min(matched_, place()->count) + copier_->in_part);
  } else if (place()->offset <= last_match_) {
    reason += "; to continue, replay from " + std::to_string(place()->offset) + " to " +
              std::to_string(last_match_);
    if (ahead > 0) reason += ", which repeats " + std::to_string(ahead) + " copied already";
  }
  copier_.reset();
}

void Replay::send(const StreamRecord& message) {
  const auto& death = facts_.death;
  const std::string route = make_route(death.exchange, death.routing_key);
  OutgoingLetter out;
  if (order_.replay.exchange) {
    out.exchange = *order_.replay.exchange;
    out.letter.routing_keys = {order_.replay.routing_key.value_or(std::string(death.routing_key))};
    out.letter.cycle_queues = {parts_.queue.identity.name};
  } else {
    out.letter.routing_keys = {target()};  // through the default exchange
    out.letter.shown_route = as_bytes(route);
  }
  if (!order_.reset_budget) {
    out.letter.counter =
        static_cast<uint32_t>(std::clamp<int64_t>(death.delivery_count.value_or(0), 0, UINT32_MAX));
  }
  pace_.count();
  copier_->send(message, facts_.properties, std::move(out));
}

}  // namespace tarry
