#include "queue/jobs/redriving.h"

#include <algorithm>

#include "queue/dead_letters/dead_letter.h"
#include "queue/dead_letters/removed_letter.h"
#include "queue/jobs/message_match.h"
#include "tarrymq/amqp/delay.h"
#include "tarrymq/amqp/origin_note.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/amqp/table_writer.h"
#include "tarrymq/queue/trash.h"

namespace tarry {
namespace {

// To decode and match the headers of a message takes about as long as this many steps.
constexpr uint64_t kStepsPerMatch = 4;
// A redrive may have this much on its way.
constexpr size_t kFlightsMax = 1024;
constexpr uint64_t kFlyingBytesMax = 4 << 20;

std::string messages_text(uint64_t count) {
  return std::to_string(count) + (count == 1 ? " message" : " messages");
}

/// What a message in a trash was before, if it had come to the trash's queue as the dead letter of
/// another one. It leaves the trash as that again (retry-spec 50). It borrows from the headers.
struct EarlierDeath {
  LastDeath death;
  ByteSpan history;  // the elements of x-death, without the death in the trash's queue

  void restore(TableWriter& headers) const;
};

std::optional<EarlierDeath> earlier_death(ByteSpan headers, RouteParts route,
                                          std::string_view queue) {
  ByteSpan history = deaths_in(headers);
  const LastDeath newest = newest_death(history, route);
  if (FieldView entry; newest.queue == queue && ArrayReader(history).next(entry)) {
    const auto count = find_field(entry.value, "count");
    if (!count || field_integer(*count) != 1) return std::nullopt;
    history = {entry.value.data() + entry.value.size(), history.data() + history.size()};
  }
  const LastDeath earlier = newest_death(history, route);
  // A message that has come by way of a wait queue and then failed here was at work.
  const bool was_at_work = is_consumers_doing(newest.reason) && !is_consumers_doing(earlier.reason);
  // The way through the trash must not make a publisher's claim credible (retry-spec 52).
  if (earlier.queue.empty() || was_at_work || names_queue(history, queue) ||
      !origin_note_allows(headers, earlier.queue))
    return std::nullopt;
  return EarlierDeath{earlier, history};
}

void EarlierDeath::restore(TableWriter& headers) const {
  headers.set({"x-death", 'A', history});
  headers.set_text("x-last-death-reason", death.reason);
  headers.set_text("x-last-death-queue", death.queue);
  headers.set_text("x-last-death-exchange", death.exchange);
}

}  // namespace

Redriving::Redriving(const QueueParts& parts, RedriveOrder order,
                     std::shared_ptr<RedriveProgress> progress, RedriveEvents events)
    : QueueJob(parts.queue, parts.lanes),
      parts_(parts),
      order_(std::move(order)),
      progress_(std::move(progress)),
      events_(std::move(events)),
      resumed_(order_.plan.has_value()) {
  if (resumed_) plan_ = *order_.plan;
  for (const Lane* lane : lanes_.all()) {
    lane_ends_.resize(lane->number);
    lane_ends_.push_back(lane->log->end_position());
  }
  begin_walk();
}

bool Redriving::step() {
  for (;;) {
    switch (state_) {
      case State::find:
        if (!find_some() && !give_up_finding()) return false;
        break;
      case State::planned:
        return false;
      case State::first_barrier:
        if (!durable_ || !arrivals_closed()) return false;
        state_ = State::move;
        pace_.start();
        begin_walk();
        break;
      case State::move:
        if (!move_some()) return false;
        break;
      case State::last_moves:
        if (!flights_.empty()) return false;
        state_ = State::last_barrier;
        durable_ = order_.dry_run;  // a dry run writes nothing
        if (!durable_) wait_for_barrier();
        break;
      case State::last_barrier:
        if (!durable_) return false;
        conclude();
        events_.ended(end_, reason_);
        return true;
    }
  }
}

/// The caller of a dry run or a cancellation waits for its answer. Any other redrive continues when
/// the disk recovers.
bool Redriving::give_up_finding() {
  if (!order_.dry_run && !cancel_waits_) return false;
  const auto error = stalled_by_disk();
  if (error) stop(cancel_waits_ ? RedriveEnd::cancelled : RedriveEnd::stopped, error->text);
  return error.has_value();
}

void Redriving::go() {
  if (state_ != State::planned) return;
  // A dead letter that has just arrived may not be on the disk yet. If it moved on now, a crash
  // could keep the target's copy and lose this one, and the first source would send it again.
  state_ = State::first_barrier;
  wait_for_barrier();
}

const RedrivePlan::End* Redriving::planned_end(uint8_t lane) const {
  const auto end = std::ranges::find(plan_.ends, lane, &RedrivePlan::End::lane);
  return end == plan_.ends.end() ? nullptr : &*end;
}

/// A transient queue waits for the sources of its messages instead of the disk. Lanes::close_move()
/// asks for the next step.
bool Redriving::arrivals_closed() const {
  for (const Lane* lane : lanes_.all()) {
    const auto first = lane->open_arrivals.first();
    if (!first) continue;
    // Later arrivals may be covered even if the first one lies in a gap.
    const RedrivePlan::End* end = planned_end(lane->number);
    if (end && position_of(*first) <= end->last) return false;
  }
  return true;
}

void Redriving::cancel() {
  // After a restart, only the end of the scan shows how many messages were moved.
  cancel_waits_ = resumed_ && state_ == State::find;
  if (cancel_waits_) return again();
  stop(RedriveEnd::cancelled, "cancelled");
}

void Redriving::stop(RedriveEnd how, std::string reason) {
  const bool all_sent = state_ == State::last_moves || state_ == State::last_barrier;
  // A message that is still on its way may be refused after the last one was sent.
  const bool refused_late =
      state_ == State::last_moves && end_ == RedriveEnd::completed && how == RedriveEnd::stopped;
  if (all_sent && !refused_late) return;
  end_ = how;
  reason_ = std::move(reason);
  if (all_sent) return;
  state_ = State::last_moves;
  again();
}

/// Only the last answers tell what has stayed.
void Redriving::conclude() {
  if (end_ == RedriveEnd::completed && refused_ + superseded_ > 0)
    reason_ = messages_text(moved_) + " of " + std::to_string(plan_.matched) +
              (moved_ == 1 ? " was moved" : " were moved");
  if (end_ == RedriveEnd::completed && refused_ > 0) end_ = RedriveEnd::stopped;
  constexpr size_t kNamedMax = 5;
  size_t named = 0;
  for (const auto& [target, result] : closed_targets_) {
    if (++named <= kNamedMax) reason_ += "; " + why_refused(target, result);
  }
  if (named > kNamedMax) reason_ += "; further queues take nothing either";
  std::string notes = faults_left_.text();
  if (named > 0) {
    notes += " This leaves " + messages_text(refused_) +
             " that no queue took. Repeat the redrive after the repair, or name another target.";
  }
  if (superseded_ > 0) {
    notes += " This leaves " + messages_text(superseded_) +
             " whose job was cancelled or replaced after it had failed. Erase what is left, or "
             "redrive it with a target to run it all the same.";
  }
  if (dead_again_ > 0) {
    notes += " This has put " + messages_text(dead_again_) +
             " back among the dead letters. To send those on to their workers, run: " +
             dead_letter_remedy(queue_.identity.vhost, queue_.identity.name);
  }
  if (!notes.empty()) reason_ += "." + notes;
}

void Redriving::queue_gone() { events_.ended(RedriveEnd::stopped, queue_.gone_error().text); }

// -- The walk

void Redriving::begin_walk() {
  lanes_left_ = lane_ends_.size();
  lane_ = nullptr;
}

/// Returns false if the walk of this lane ends before `position`.
bool Redriving::reaches(const Position& position) const {
  if (!has_plan()) return position < lane_ends_[lane_->number];
  const RedrivePlan::End* end = planned_end(lane_->number);
  return end && position <= end->last;
}

Fetch Redriving::next_came_back(Candidate& out) {
  for (;;) {
    const auto next = lane_->came_back().from(came_back_from_);
    if (!next || !reaches(next->run.first)) break;
    const Fetch fetch = lane_->log->read(next->run.first, out.fetched);
    if (fetch != Fetch::pending) came_back_from_ = next->key() + 1;
    if (fetch != Fetch::none) return fetch;
  }
  came_back_from_ = UINT64_MAX;
  return Fetch::none;
}

/// Finds the next ready message and leaves it where it is.
Fetch Redriving::next(Candidate& out) {
  for (;;) {
    if (!lane_) {
      if (lanes_left_ == 0) return Fetch::none;
      lane_ = lanes_.find(static_cast<uint8_t>(--lanes_left_));
      came_back_from_ = 0;
      fresh_from_ = {};
      continue;
    }
    out.lane = lane_;
    if (const Fetch early = next_came_back(out); early != Fetch::none) return early;
    const Fetch fetch = lane_->log->next_fresh(fresh_from_, out.fetched);
    if (fetch == Fetch::pending) return fetch;
    const Position& position = out.fetched.position;
    if (fetch == Fetch::none || !reaches(position)) {
      lane_ = nullptr;
      continue;
    }
    fresh_from_ = {position.segment, position.ordinal + 1, 0};
    return Fetch::ok;
  }
}

bool Redriving::match(const Candidate& candidate) {
  if (!id_matches(order_.filter, queue_.id, candidate.lane->number, candidate.fetched.position))
    return false;
  if (leaves_duplicates(queue_, candidate.lane->number, order_.filter)) return false;
  // A plan that has counted no faults takes none, whatever its filter.
  facts_.describe_ready(*candidate.lane, candidate.fetched, !has_plan() || plan_.has_faults);
  FaultsLeft left = faults_left_;
  if (facts_.fault) {
    const bool has_target = !order_.target.empty();
    if (facts_match(order_.filter, queue_, facts_) &&
        !facts_.stays(names_faults(order_.filter) || (has_target && order_.filter.terms().empty()),
                      !has_target, left)) {
      plan_.has_faults = true;
      return true;
    }
    // It may still match as an ordinary message.
    facts_.describe_ready(*candidate.lane, candidate.fetched, false);
  }
  // A redrive also takes messages that came with their x-death from another broker.
  facts_.queue = facts_.death.queue;
  facts_.reason = facts_.death.reason;
  // A message that died in this very queue has nowhere to go back to.
  const bool has_way = queue_.is_trash() || !order_.target.empty() ||
                       (!facts_.queue.empty() && facts_.queue != queue_.identity.name);
  if (has_way && facts_match(order_.filter, queue_, facts_)) {
    if (facts_.is_credible || !order_.target.empty()) return true;
    left = faults_left_;  // It counts only once.
    ++left.doubtful;
  }
  if (state_ == State::find) faults_left_ = left;
  return false;
}

void Redriving::count_match(const Candidate& candidate) {
  const RecordView& record = candidate.fetched.record;
  const uint64_t bytes = record.header.size() + record.body.size();
  note_progress();
  if (state_ == State::find) return parts_.work.count_steps(kStepsPerMatch, bytes);
  parts_.work.count_letter(bytes);
}

// -- Finding

bool Redriving::find_some() {
  for (;;) {
    if (!parts_.work.may_step()) return false;
    Candidate candidate;
    const bool full = !resumed_ && order_.limit && plan_.matched >= *order_.limit;
    const Fetch fetch = full ? Fetch::none : next(candidate);
    if (fetch == Fetch::pending) return false;
    if (fetch == Fetch::none) break;
    count_match(candidate);
    if (resumed_ && !is_planned(candidate)) continue;
    const bool matches = match(candidate);
    if (!resumed_) planner_.add(candidate.lane->number, candidate.fetched.position, matches);
    if (!matches) {
      progress_->skipped.fetch_add(1, std::memory_order_relaxed);
      continue;
    }
    if (resumed_) {
      ++left_;
      continue;
    }
    ++plan_.matched;
    if (order_.dry_run) count_target(targets_, target());
  }
  progress_->matched.store(plan_.matched, std::memory_order_relaxed);
  if (resumed_) {
    // Nothing says how the missing ones have left, so they count as moved before the restart.
    moved_ = plan_.matched - std::min(plan_.matched, left_);
    progress_->moved.store(moved_, std::memory_order_relaxed);
    state_ = State::planned;
    if (cancel_waits_) {
      cancel();
    } else {
      go();
    }
    return true;
  }
  if (order_.dry_run) {
    if (!order_.target.empty()) targets_.try_emplace(order_.target, 0);
    if (events_.counted) events_.counted(std::move(targets_));
  }
  if (order_.dry_run || plan_.matched == 0) {
    stop(RedriveEnd::completed, plan_.matched == 0 ? why_nothing() : "dry run");
    return true;
  }
  state_ = State::planned;
  plan_.ends = std::move(planner_).ends();
  events_.planned(plan_);
  return true;
}

std::string Redriving::why_nothing() const {
  if (progress_->skipped.load(std::memory_order_relaxed) == 0)
    return queue_.is_trash() ? "the trash is empty" : "the queue has no ready messages";
  if (!faults_left_.text().empty()) return "there is nothing to move";
  if (!order_.filter.terms().empty()) return "no message matches the filter";
  return "no message has an x-death header from another queue, so none has an origin to go back "
         "to; name a target";
}

// -- Moving

bool Redriving::move_some() {
  while (state_ == State::move) {
    if (flights_.size() >= kFlightsMax || flying_bytes_ >= kFlyingBytesMax)
      return false;  // move_done() asks for the next step.
    if (dealt_with() >= plan_.matched) break;
    if (!pace_.allows() || !parts_.work.may_send()) return false;
    Candidate candidate;
    const Fetch fetch = next(candidate);
    if (fetch == Fetch::pending) return false;
    if (fetch == Fetch::none) break;
    count_match(candidate);
    if (!is_planned(candidate) || !match(candidate)) continue;
    if (closed_targets_.contains(target())) {
      progress_->failed.store(++refused_, std::memory_order_relaxed);
      continue;
    }
    const auto taken = take_out(candidate);
    if (!taken) continue;
    pace_.count();
    send(candidate, {candidate.lane->number, *taken, target()});
  }
  std::string reason = dealt_with() >= plan_.matched
                           ? "all matching messages were moved"
                           : "all matching messages that were still in the queue were moved";
  if (resumed_) reason += "; any that left in another way before the restart count as moved";
  stop(RedriveEnd::completed, std::move(reason));
  return true;
}

/// Returns nothing if the message has left its place since the walk found it.
std::optional<ReadyRun> Redriving::take_out(const Candidate& candidate) {
  const Fetched& fetched = candidate.fetched;
  auto taken = candidate.lane->take(fetched.position, fetched.record.body.size());
  if (taken) taken->body_bytes = fetched.record.body.size();
  if (taken && taken->place == Place::fresh) {
    taken->counter = fetched.counter;
    candidate.lane->note_no_delivery(taken->run, fetched.counter);
  }
  return taken;
}

void Redriving::send(const Candidate& candidate, Flight flight) {
  const auto& death = facts_.death;
  const RecordView& record = candidate.fetched.record;
  const Position position = flight.taken.run.first;
  OutgoingLetter out;
  out.header = as_text(record.header);
  std::optional<uint8_t> priority{};
  const RouteParts own_route = split_route(record.route);
  const auto earlier =
      queue_.is_trash() ? earlier_death(facts_.properties.headers, own_route, queue_.identity.name)
                        : std::nullopt;
  const bool returns_to_owner =
      queue_.is_trash() && (order_.target.empty() || order_.target == queue_.identity.name);
  const bool is_letter = earlier && returns_to_owner && record.hops > 1;
  if (auto view = PropertiesView::parse(record.header)) {
    priority = view->priority;
    TableWriter headers(view->headers);
    if (earlier) earlier->restore(headers);
    if (!is_letter) headers.erase("x-delivery-count");
    // Any other target may only be a place to keep it.
    if (facts_.fault && (facts_.fault->origin == flight.target ||
                         (facts_.fault->origin.empty() && names_faults(order_.filter))))
      erase_fault(headers, order_.reset_budget);
    if (candidate.fetched.has_error && !facts_.error.empty() && !facts_.fault)
      headers.set_text("x-last-error", facts_.error);
    // The delay is over, so the exchange routes the message at once.
    if (!queue_.identity.holds_for.empty()) {
      const uint64_t delay_ms = std::min<uint64_t>(delay_of(*view).ms, INT64_MAX);
      if (delay_ms > 0) headers.set_number("x-delay", -static_cast<int64_t>(delay_ms));
    }
    restore_removed(queue_, view->headers, headers);
    out.header = without_expiration(record.header, *view, headers);
  }
  // An entry of x-death has the route of its first death, but the trash knows the latest.
  std::string route = queue_.is_trash() ? std::string(as_text(record.route))
                                        : make_route(death.exchange, death.routing_key);
  if (earlier && !returns_to_owner)
    route = make_route(earlier->death.exchange, earlier->death.routing_key);
  DeadLetter& letter = out.letter;
  letter.reason = DeathReason::rejected;
  letter.routing_keys = {flight.target};  // through the default exchange
  if (returns_to_owner) letter.target = owner_id(queue_.id);
  letter.errand = order_.target.empty() ? Errand::retry : Errand::move;
  letter.body = record.body;
  letter.persistent = record.persistent;
  letter.priority = priority;
  letter.convoy = convoy_;
  letter.shown_route = as_bytes(route);
  if (is_letter) {
    letter.hops = static_cast<uint8_t>(record.hops - 1);
    letter.has_delivery_count = facts_.properties.has_delivery_count;
    flight.stays_dead = is_consumers_doing(earlier->death.reason);
  } else if (!order_.reset_budget) {
    letter.counter =
        static_cast<uint32_t>(std::clamp<int64_t>(death.delivery_count.value_or(0), 0, UINT32_MAX));
  }
  if (queue_.is_trash() && !removal_reason(facts_.properties.headers).empty())
    bring_state_back(out, returns_to_owner, queue_.now_ms());
  letter.origin = {queue_.id, flight.lane, position.segment, position.ordinal, true};
  letter.origin.birthmark = birthmark_of(record, queue_.id, flight.lane, position);
  flying_bytes_ += flight.taken.body_bytes;
  ++lanes_.at(flight.lane).borrowed;
  const uint64_t token = parts_.jobs.begin_move(shared_from_this(), flight.lane, position);
  flights_[token] = std::move(flight);
  out.send(queue_, token);
}

void Redriving::move_done(uint64_t token, DeadLetterResult result) {
  auto it = flights_.find(token);
  if (it == flights_.end()) return;
  const Flight flight = std::move(it->second);
  flights_.erase(it);
  flying_bytes_ -= flight.taken.body_bytes;
  --lanes_.at(flight.lane).borrowed;
  if (result == DeadLetterResult::stored) {
    ++moved_;
    if (flight.stays_dead) ++dead_again_;
    progress_->moved.store(moved_, std::memory_order_relaxed);
    parts_.jobs.drop_source(token, flight.lane, flight.taken.run.first);
    return again();
  }
  lanes_.at(flight.lane).put_back(flight.taken);
  if (result == DeadLetterResult::superseded) {
    ++superseded_;
    progress_->skipped.fetch_add(1, std::memory_order_relaxed);
  } else {
    refused(flight.target, result);
  }
  again();
}

/// The letters of other queues go on. Beyond so many names, each letter is simply tried, and its
/// convoy keeps the order.
void Redriving::refused(const std::string& target, DeadLetterResult result) {
  progress_->failed.store(++refused_, std::memory_order_relaxed);
  if (queue_.is_trash() || !order_.target.empty() || result == DeadLetterResult::no_room)
    return stop(RedriveEnd::stopped, why_refused(target, result));
  if (closed_targets_.size() < kRedriveTargetsMax) closed_targets_.try_emplace(target, result);
}

std::string Redriving::why_refused(const std::string& target, DeadLetterResult result) const {
  const bool missing =
      result == DeadLetterResult::no_route || result == DeadLetterResult::no_exchange;
  std::string why = missing ? "does not exist"
                    : result == DeadLetterResult::no_room
                        ? "refuses the messages because the disk is full"
                        : "refuses the messages because it is full";
  if (missing && !queue_.is_trash() && order_.target.empty()) {
    why += " (if it was deleted with jobs, " +
           undo_command(queue_.identity.vhost, target, DeathReason::deleted) + " brings it back)";
  }
  if (result == DeadLetterResult::refused && queue_.is_trash()) {
    why += "; make room or raise its limit, or move them to another queue with: " +
           trash_move_remedy(queue_.identity.vhost, queue_.identity.name, trash_kind(queue_.id));
  }
  return "queue '" + target + "' in vhost '" + queue_.identity.vhost + "' " + why;
}

}  // namespace tarry
