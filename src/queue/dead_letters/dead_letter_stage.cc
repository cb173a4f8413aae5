#include "queue/dead_letters/dead_letter_stage.h"

#include <utility>

#include "queue/dead_letters/removed_letter.h"
#include "queue/failures/attempt_history.h"
#include "queue/shard/queue_shard_impl.h"
#include "tarrymq/runtime/invariant.h"

namespace tarry {
namespace {

constexpr size_t kDyingRunsMin = 128;
constexpr uint64_t kYieldingLetterCost = 16 << 10;  // About 30 letters spend the budget of a turn.
constexpr const char* kNoExchange = "no dead-letter exchange is set";
constexpr const char* kNoFailure =
    "the rule's dead-letter queue takes only messages that have failed";
constexpr const char* kHeldByBreaker = "they had not failed, but a breaker was open";
constexpr const char* kHarmedByPolicy =
    "a policy's TTL or length limit has removed planned jobs, retries or dead letters";

/// The answer to a deletion must not promise messages that have not reached the trash.
void uncount_kept(const QueueContext& queue, uint64_t count) {
  const uint64_t kept = queue.figures()[Figure::kept_by_deletion];
  if (kept > 0) queue.figures().set(Figure::kept_by_deletion, kept - std::min(kept, count));
}

}  // namespace

/// The queues that wait to send letters share the memory that one of them may use alone.
bool DeadLetterStage::has_room() const {
  if (dying_count_ + moving_count_ >= kMovesMax || moving_bytes_ >= kMovingBytesMax) return false;
  return dying_.size() < kDyingRunsMin ||
         dying_.size() * work_.queues_waiting_to_send() < kMovesMax;
}

/// Consumers go on while the disk fails, because they may be the way to make room on it.
bool DeadLetterStage::stops_deliveries() {
  if (lanes_.disk_error()) return false;
  queue_.watch_disk();
  return true;
}

bool DeadLetterStage::has_unfinished_moves() const {
  if (dying_count_ + moving_count_ + to_trash_.backlog() > 0) return true;
  return held_.count() > 0 && !holds_refused_letters() && !held_.wait_for_disk();
}

bool DeadLetterStage::waits_for_disk() const {
  if (dying_count_ > 0 && queue_.disk_refuses()) return true;
  return held_.wait_for_disk() ||
         (queue_.settings().dead_letter_exchange && !lanes_.read_failure().empty());
}

// -- Entry points

void DeadLetterStage::end(Lane& lane, const Run& run, EndCause cause, uint32_t delivery_count,
                          std::optional<std::string_view> error) {
  const auto [reason, trash] = rule_of(cause);
  if (!trash) return lane.settle(run, cause);
  if (!reason) return purge_run(lane, run, queue_.now_ms());
  DyingRun dying{lane.number, run, *reason, delivery_count};
  if (!queue_.has_dead_letter_exchange() && cause != EndCause::delay_over)
    return end_without_exchange(std::move(dying), *trash, kNoExchange, error);
  if (error) log_death(dying, *error);
  queue_.schedule();
  add_dying(std::move(dying));
}

void DeadLetterStage::end_undelivered(Lane& lane, const Position& position, EndCause cause,
                                      uint32_t counter) {
  const uint32_t shown = lane.last_shown(position, counter);
  const auto is_healthy = [&] {
    const FailureLog log(*lane.log);
    return counter == 0 && (!log.has_waited(position) || log.was_planned(position));
  };
  const bool is_limit = cause == EndCause::expired || cause == EndCause::maxlen;
  if (!queue_.settings().dead_letters_only_failures || !is_limit || !is_healthy())
    return end(lane, {position, 1}, cause, shown);
  const QueueFigures& figures = queue_.figures();
  // Without the breaker, a worker might have got it.
  const bool was_held = figures[Figure::breaker_open] + figures[Figure::groups_breaker_open] > 0;
  end_without_exchange({lane.number, {position, 1}, *rule_of(cause).reason, shown},
                       was_held ? TrashKind::dropped : TrashKind::discarded,
                       was_held ? kHeldByBreaker : kNoFailure, {});
}

void DeadLetterStage::drop_before_due(Lane& lane, const Position& position, uint32_t counter) {
  end_without_exchange(
      {lane.number, {position, 1}, DeathReason::expired, lane.last_shown(position, counter)},
      TrashKind::dropped, "a TTL has ended planned jobs before they were due", {});
}

void DeadLetterStage::end_without_exchange(DyingRun dying, TrashKind kind, const char* why,
                                           std::optional<std::string_view> error) {
  const bool keeps_jobs = queue_.settings().keeps_jobs;
  const bool is_harmed =
      keeps_jobs && is_harmed_by_policy(dying.lane, dying.run.first, dying.reason);
  if (kind == TrashKind::dropped || is_harmed) {
    if (error) log_death(dying, *error);
    return drop(std::move(dying), kind == TrashKind::dropped ? why : kHarmedByPolicy);
  }
  drops_.discarded(dying.reason, dying.run.count, why);
  if (!keeps_jobs || !drops_.is_trash_open(kind)) {
    drops_.not_kept(dying.reason, dying.run.count);
    return lanes_.at(dying.lane).settle(dying.run, cause_of(dying.reason));
  }
  dying.dropped = dying.discarded = true;
  if (error) log_death(dying, *error);
  to_trash_.enter(dying.run.count);
  queue_.schedule();
  add_dying(std::move(dying));
}

/// Whoever sets a policy sees neither the jobs that wait nor the dead letters of other queues.
bool DeadLetterStage::is_harmed_by_policy(uint8_t lane, const Position& position,
                                          DeathReason reason) const {
  const QueueSettings& settings = queue_.settings();
  const bool by_policy = (reason == DeathReason::expired && settings.ttl_from_policy) ||
                         (reason == DeathReason::maxlen && settings.length_from_policy) ||
                         (reason == DeathReason::deleted && expired_by_policy_);
  return by_policy &&
         (settings.takes_dead_letters || FailureLog(*lanes_.at(lane).log).has_waited(position));
}

uint64_t DeadLetterStage::room_in_trash(TrashKind kind) const {
  if (!queue_.settings().keeps_jobs || !drops_.is_trash_open(kind)) return 0;
  return queue_.trashes()->room_for(queue_.identity, kind);
}

uint64_t DeadLetterStage::purge(EndCause cause, uint64_t count) {
  // Finding the room of the trash is not worth it for an empty queue.
  if (count == 0 || !rule_of(cause).trash) return to_trash_.purge_lanes(DeathReason::purged, 0);
  const uint64_t room_bytes = room_in_trash(TrashKind::discarded);
  const uint64_t kept = to_trash_.purge_lanes(DeathReason::purged, room_bytes);
  drops_.not_kept(DeathReason::purged, count - std::min(count, kept));
  return kept;
}

/// A job purges many messages one by one, and does not wait for room in the stage.
void DeadLetterStage::purge_run(Lane& lane, const Run& run, uint64_t removed_ms) {
  if (!queue_.settings().keeps_jobs || !drops_.is_trash_open(TrashKind::discarded)) {
    drops_.not_kept(DeathReason::purged, run.count);
    return lane.settle(run, EndCause::purged);
  }
  const LoggedLetter first{lane.number, run.first, DeathReason::purged, 0, false,
                           true,        true,      removed_ms};
  DyingRun dying = dying_run_of(first, false);
  dying.run = run;
  log_death(dying);
  to_trash_.add_to_backlog(first, run.count);
  queue_.schedule();
}

uint64_t DeadLetterStage::rescue_all(bool by_policy) {
  if (!queue_.trashes()) return 0;
  const uint64_t room_bytes = room_in_trash(by_policy ? TrashKind::dropped : TrashKind::discarded);
  if (room_bytes == 0) return 0;
  expired_by_policy_ = by_policy;
  held_.close();  // The log has them too.
  return to_trash_.purge_lanes(DeathReason::deleted, room_bytes);
}

void DeadLetterStage::drop(DyingRun dying, const char* why) {
  queue_.schedule();
  if (!drops_.dropped(dying.reason, dying.run.count, why)) {
    if (!queue_.has_ended()) lanes_.at(dying.lane).settle(dying.run, cause_of(dying.reason));
    return;
  }
  dying.dropped = true;
  dying.was_held = false;
  to_trash_.enter(dying.run.count);
  if (dying_.size() < kDyingRunsMin || (has_room() && dying_count_ < kMovesMax / 2))
    return add_dying(std::move(dying));
  // A full stage would stop the queue. Held letters take next to no memory.
  log_death(dying);
  for (uint32_t i = 0; i < dying.run.count; ++i)
    held_.add({dying.lane, nth_of(dying.run, i), dying.reason, dying.delivery_count, false, true});
}

void DeadLetterStage::drop(const Move& move, const char* why) {
  if (move.has_source) return drop(dying_run_of(move.letter, move.logged), why);
  queue_.schedule();
  if (!drops_.dropped(move.letter.reason, 1, why)) return;
  to_trash_.enter(1);
  send_refused(move.refused->request, {.letter = {.position = {}, .dropped = true}});
}

DeadLetterStage::DyingRun DeadLetterStage::dying_run_of(const HeldLetters::Letter& letter,
                                                        bool logged) {
  DyingRun dying{letter.lane, {letter.position, 1}, letter.reason, letter.delivery_count};
  dying.logged = logged;
  dying.was_held = letter.was_held;
  dying.dropped = letter.dropped;
  dying.discarded = letter.discarded;
  dying.removed_ms = letter.removed_ms;
  return dying;
}

void DeadLetterStage::add_dying(DyingRun dying) {
  // The ticket is taken now, so that later arrivals do not keep these messages waiting.
  dying.ticket = lanes_.arrival_ticket(lanes_.at(dying.lane), dying.run);
  if (stores_reasons_) store_reason(dying);
  // Its group goes on now (flow-spec 12), and it can no longer be withdrawn.
  if (queue_.has_groups() || queue_.withdrawals) log_death(dying);
  push_dying(std::move(dying));
}

void DeadLetterStage::push_dying(DyingRun dying) {
  dying_count_ += dying.run.count;
  dying_.push_back(std::move(dying));
}

bool DeadLetterStage::kill_refused(const PublishRequest& request, ByteSpan header) {
  if (!sends_refused()) {
    // The source of a move decides whether the message is dropped, and counts it.
    const char* why = queue_.has_dead_letter_exchange() ? kNoFailure : kNoExchange;
    if (request.origin == nullptr) drops_.discarded(DeathReason::maxlen, 1, why);
    return false;
  }
  // A refusal cannot wait for room, so the publishers wait instead.
  if (queue_.home.letters_held_up() || (holds_refused_letters() && !has_room()))
    queue_.home.impl().gate.slow_down(1, request.body.size());
  if (holds_refused_letters() && store_refused(request, header)) return true;
  PublishRequest refused = request;
  refused.header = header;
  send_refused(refused, {.letter = {}, .refused = std::make_shared<OwnedPublish>(refused)});
  return false;
}

void DeadLetterStage::send_refused(const PublishRequest& request, Move move) {
  move.letter.reason = DeathReason::maxlen;
  move.has_source = false;
  RecordView record;
  record.persistent = request.persistent;
  record.hops = request.hops;
  record.route = request.route;
  record.header = request.header;
  record.body = request.body;
  // The letter has no origin, because there is no source record.
  OutgoingLetter out =
      make_dead_letter(queue_, record, DeathReason::maxlen, 0, {}, {}, move.letter.trash());
  send(out, std::move(move));
}

/// The record and its dying event go to different files, and a crash can keep the record alone. The
/// record therefore carries an origin with queue id 0, which recovery recognizes.
bool DeadLetterStage::store_refused(const PublishRequest& request, ByteSpan header) {
  Lane* lane = lanes_.for_priority(request.priority);
  if (lane == nullptr) return false;
  // The two numbers only keep the origins of one log apart.
  const Origin nowhere{QueueId{}, lane->number, static_cast<uint32_t>(queue_.now_ceil_ms()),
                       ++refusals_stored_};
  RecordParts parts;
  parts.published_ms = queue_.now_ceil_ms();
  parts.persistent = request.persistent;
  parts.hops = request.hops;
  parts.origin = &nowhere;
  parts.route = request.route;
  parts.header = header;
  parts.body = request.body;
  const auto position = lane->log->append(parts);
  if (!position) return false;
  lanes_.note_appended(request.persistent);
  lane->take(*position, request.body.size());
  end(*lane, {*position, 1}, EndCause::maxlen, 0, "");
  lane->log->close_move(nowhere);
  return true;
}

// -- Sending

void DeadLetterStage::send_letters() {
  if (to_trash_.backlog() > 0 && may_take_backlog()) take_from_backlog();
  if (!dying_.empty()) {
    const bool was_full = !has_room();
    // When too much is on its way, move_done() asks for the next turn. Ended moves keep their
    // places while an older one is open.
    while (!dying_.empty() && moving_count_ < kMovesMax && moves_.size() < 4 * kMovesMax &&
           moving_bytes_ < kMovingBytesMax) {
      if (!work_.may_send() || !start_move()) break;
    }
    // More messages are probably about to die, so the queue stays among the busy ones.
    if (was_full && dying_.empty()) work_.join_line(BackgroundWork::kLetters);
  }
  old_dying_runs_ = dying_.size();
  if (to_trash_.backlog() > 0 && dying_.empty() && may_take_backlog()) queue_.schedule();
}

/// The backlog leaves most of the stage to the queue's other messages. It waits while writes fail,
/// and a full disk closes the trash.
bool DeadLetterStage::may_take_backlog() {
  if (!drops_.is_trash_open(TrashKind::discarded) ||
      (!queue_.disk_refuses() && to_trash_.may_leave()))
    return moving_count_ < kMovesMax / 4;
  queue_.watch_disk();
  return false;
}

void DeadLetterStage::take_from_backlog() {
  constexpr size_t kLettersAtOnce = 1024;
  for (size_t taken = dying_.size(); taken < kLettersAtOnce && to_trash_.backlog() > 0; ++taken) {
    LoggedLetter letter = to_trash_.take_first();
    Lane& lane = lanes_.at(letter.lane);
    // A job that was cancelled or replaced while it was out ends here instead.
    if (!lane.log->live(letter.position) || lane.release_withdrawn(letter.position)) {
      to_trash_.leave();
      if (letter.reason == DeathReason::deleted) uncount_kept(queue_, 1);
      continue;
    }
    letter.discarded = letter.reason != DeathReason::deleted ||
                       !is_harmed_by_policy(letter.lane, letter.position, letter.reason);
    DyingRun dying = dying_run_of(letter, true);
    dying.ticket = lanes_.arrival_ticket(lane, dying.run);
    push_dying(std::move(dying));
  }
}

/// Returns false if the first dying message has to wait. A turn follows when it can go on.
bool DeadLetterStage::start_move() {
  DyingRun& dying = dying_.front();
  Lane& lane = lanes_.at(dying.lane);
  const Position position = dying.run.first;
  if (dying.ticket != 0 && !queue_.store.passed(dying.ticket)) {
    queue_.schedule_after_barrier();
    return false;
  }
  if (lane.open_arrivals.contains(position_key(position)) && queue_.waits_for_sources())
    return false;
  if (keeps_state(queue_, dying.reason) && drops_.is_trash_open(TrashKind::discarded) &&
      !to_trash_.read_park(lane, position))
    return false;
  thread_local std::string attempts;
  if (read_attempts(lane, position, attempts) == Fetch::pending) return false;
  Fetched fetched;
  const Fetch fetch = lane.log->read(position, fetched);
  if (fetch == Fetch::pending) return false;
  // A retry is owed on time and a letter is not, until so many wait that they would stop retries.
  const bool yields = lane.came_back().count(Place::due) > 0 && dying_count_ < kMovesMax / 2;
  work_.count_letter(fetched.record.body.size() + (yields ? kYieldingLetterCost : 0));
  if (queue_.serves_delayed_exchange() && !is_removal(dying.reason)) {
    dying.reason = DeathReason::unused;  // A start does not know this one.
  } else if (dying.guessed && fetch == Fetch::ok) {
    guess_death(dying, fetched);
  }

  Move move{{lane.number, position, dying.reason, dying.delivery_count, dying.was_held,
             dying.dropped, dying.discarded, dying.removed_ms}};
  // A delayed message is parked in the log, which already says that it has to leave.
  move.logged = dying.logged || queue_.serves_delayed_exchange();
  std::vector<QueueId> holders = dying.holders;
  --dying_count_;
  if (dying.run.count == 1) {
    dying_.pop_front();
  } else {
    dying.run = {nth_of(dying.run, 1), dying.run.count - 1};
  }
  if (fetch == Fetch::ok) {
    send_record(lane, move, fetched, attempts, std::move(holders));
  } else {
    end_try(move, false);  // The record is damaged, and the log has reported it.
    if (move.letter.dropped) to_trash_.leave();
  }
  return true;
}

void DeadLetterStage::send_record(Lane& lane, Move move, const Fetched& fetched,
                                  std::string_view attempts, std::vector<QueueId> holders) {
  const RecordView& record = fetched.record;
  const Position position = move.letter.position;
  std::optional<OutgoingLetter> out;
  const bool dropped = move.letter.dropped;
  if (dropped && !drops_.trash_takes(1, *move.letter.trash())) {
    miss_trash(move.letter);
    end_try(move, true);
    return end_move(move);
  }
  if (queue_.serves_delayed_exchange() && !dropped) {
    out = make_delayed_letter(queue_, record);
    if (!out) {
      end_try(move, false);
      return lane.settle({position, 1}, EndCause::delay_over);
    }
  } else if (queue_.settings().dead_letter_exchange || dropped) {
    const std::string error = fetched.has_error ? lane.log->park_error(position) : std::string();
    out = make_dead_letter(queue_, record, move.letter.reason, move.letter.delivery_count, error,
                           attempts, move.letter.trash(), move.letter.removed_ms);
    if (keeps_state(queue_, move.letter.reason))
      add_state(*out, lane, fetched, attempts, to_trash_.parks().get(*lane.log, position));
    out->letter.one_target_only =
        !stores_reasons_ && queue_.identity.durable && record.persistent && holders.empty();
  } else {  // A policy has removed the exchange, or a restart came before the move to the trash.
    end_try(move, !holds_refused_letters());
    if (holds_refused_letters()) return hold(move, kNoExchange, false);
    return drop(move, kNoExchange);
  }
  out->letter.origin = {queue_.id, lane.number, position.segment, position.ordinal};
  out->letter.origin.birthmark = birthmark_of(record, queue_.id, lane.number, position);
  out->letter.already_in = std::move(holders);
  move.bytes = record.body.size() + out->header.size();
  send(*out, std::move(move));
}

void DeadLetterStage::send(OutgoingLetter& out, Move move) {
  const uint64_t token = next_token_++;
  moving_bytes_ += move.bytes;
  ++moving_count_;
  moves_.emplace_back(std::move(move));
  out.send(queue_, token);
}

void DeadLetterStage::move_done(uint64_t token, DeadLetterResult result) {
  const uint64_t index = token - (next_token_ - moves_.size());
  TARRY_INVARIANT(index < moves_.size());
  std::optional<Move>& open = *(moves_.begin() + static_cast<ptrdiff_t>(index));
  TARRY_INVARIANT(open.has_value());
  const Move move = std::move(*open);
  open.reset();
  while (!moves_.empty() && !moves_.front()) moves_.pop_front();
  --moving_count_;
  moving_bytes_ -= move.bytes;
  if (move.duplicate) return end_duplicate(*move.duplicate, result);
  if (result == DeadLetterResult::several_targets) return begin_storing_reasons(move);
  end_try(move, !must_hold(move, result));
  if (move.has_source && !queue_.has_ended() && must_hold(move, result))
    return hold(move, dead_letter_failure(result), result == DeadLetterResult::no_room);

  const bool stored = result == DeadLetterResult::stored;
  const bool delayed = queue_.serves_delayed_exchange();
  if (move.letter.dropped) {
    if (!stored && !move.letter.discarded) drops_.lost(1, kTrashIsFull);
    if (!stored) miss_trash(move.letter);
  } else if (!stored) {
    return drop(move, dead_letter_failure(delayed ? DeadLetterResult::no_route : result));
  } else if (!delayed) {
    queue_.counts.add(Figure::dead_lettered, move.letter.reason);
  }
  end_move(move);
  if (stored && move.has_source) answers_.report_drop_when_durable(token);
}

void DeadLetterStage::end_move(const Move& move) {
  if (move.letter.dropped) to_trash_.leave();
  if (queue_.has_ended()) return;
  if (move.has_source)
    lanes_.at(move.letter.lane).settle({move.letter.position, 1}, cause_of(move.letter.reason));
  queue_.schedule();
}

void DeadLetterStage::miss_trash(const LoggedLetter& letter) {
  if (letter.discarded) drops_.not_kept(letter.reason, 1);
  if (letter.reason == DeathReason::deleted) uncount_kept(queue_, 1);
}

void DeadLetterStage::lose_deleted(uint64_t count) {
  drops_.not_kept(DeathReason::deleted, count);
  uncount_kept(queue_, count);
}

// -- Holding

/// Nobody has chosen to lose messages to a full disk, so those are held under every strategy.
bool DeadLetterStage::must_hold(const Move& move, DeadLetterResult result) const {
  if (result == DeadLetterResult::stored) return false;
  if (move.letter.dropped) return result == DeadLetterResult::no_room;
  // A delayed message is a publish, and an exchange drops those that no queue is bound for.
  if (queue_.serves_delayed_exchange())
    return result == DeadLetterResult::no_room || result == DeadLetterResult::refused;
  return result == DeadLetterResult::no_room || holds_refused_letters();
}

void DeadLetterStage::hold(const Move& move, const char* why, bool for_disk) {
  DyingRun dying = dying_run_of(move.letter, move.logged);
  log_death(dying);
  held_.hold(move.letter, why, for_disk);
}

void DeadLetterStage::hold_for_disk(const HeldLetters::Letter& letter) {
  hold({letter}, dead_letter_failure(DeadLetterResult::no_room), true);
}

bool DeadLetterStage::erase_held(Lane& lane, const Position& position) {
  const auto letter = held_.take(lane.number, position);
  if (!letter) return false;
  if (letter->dropped) to_trash_.leave();
  lane.settle({position, 1}, EndCause::erased);
  return true;
}

void DeadLetterStage::try_held() {
  if (!held_.in_use()) return;
  for (const auto& letter : held_.take_due(has_room())) {
    DyingRun dying = dying_run_of(letter, true);
    // This may be its first try.
    if (letter.dropped) dying.ticket = lanes_.arrival_ticket(lanes_.at(dying.lane), dying.run);
    push_dying(std::move(dying));
  }
}

void DeadLetterStage::end_try(const Move& move, bool got_through) {
  if (move.letter.was_held) held_.try_ended(got_through);
}

// -- Logging deaths

void DeadLetterStage::log_death(DyingRun& dying, std::string_view error) {
  if (dying.guessed || std::exchange(dying.logged, true)) return;
  MessageLog& log = *lanes_.at(dying.lane).log;
  const DyingEvent event{logged_reason(dying.reason, dying.discarded), dying.delivery_count,
                         is_removal(dying.reason) ? dying.removed_ms : queue_.now_ms(), error};
  for (uint32_t i = 0; i < dying.run.count; ++i) log.mark_dying(nth_of(dying.run, i), event);
}

void DeadLetterStage::log_new_deaths() {
  if (!queue_.identity.durable) return;
  for (; old_dying_runs_ < dying_.size(); ++old_dying_runs_)
    log_death(*(dying_.begin() + static_cast<ptrdiff_t>(old_dying_runs_)));
}

void DeadLetterStage::log_all_deaths() {
  if (queue_.gone() || !queue_.identity.durable || queue_.serves_delayed_exchange()) return;
  for (DyingRun& dying : dying_) log_death(dying);
  for (std::optional<Move>& move : moves_) {
    if (!move || !move->has_source) continue;
    DyingRun dying = dying_run_of(move->letter, std::exchange(move->logged, true));
    log_death(dying);
  }
}

/// A crash can leave a letter in only some of its targets, and the others must get the same reason
/// and count afterwards. From its first letter with several targets on, a queue therefore stores
/// both before it sends a letter. Other queues save that sync.
void DeadLetterStage::begin_storing_reasons(const Move& move) {
  dying_.push_front(dying_run_of(move.letter, move.logged));
  ++dying_count_;
  stores_reasons_ = true;
  for (DyingRun& dying : dying_) store_reason(dying);
}

void DeadLetterStage::store_reason(DyingRun& dying) {
  if (dying.guessed || queue_.disk_refuses() || !lanes_.may_hold_persistent()) return;
  log_death(dying);
  dying.ticket = queue_.store.ticket();
}

void DeadLetterStage::close() {
  held_.close();
  drops_.flush();
  dying_.clear();
  dying_count_ = 0;
  to_trash_.close();
}

}  // namespace tarry
