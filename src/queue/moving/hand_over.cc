#include "queue/moving/hand_over.h"

#include <algorithm>
#include <utility>

#include "queue/failures/attempt_history.h"
#include "queue/ids/job_ids.h"
#include "queue/moving/recorded_state.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/queue/convoy.h"
#include "tarrymq/storage/job_log.h"

namespace tarry {
namespace {

constexpr size_t kEntriesPerRound = 65536, kHandedAtOnce = 1024, kHandedFlightsMax = 8192;
constexpr uint64_t kHandedBytesMax = 4 << 20;
// A message leaves when it is this old, and a cancel is dated back by less than that. So a cancel
// is later than each job that has left before it, and earlier than each that is published after it.
constexpr uint64_t kLeavingAgeMs = 5, kCancelEarlierMs = 2;

uint64_t place_of_found(const DueFound& found) {
  return message_id(found.entry.lane, found.entry.position);
}

bool keeps_order(const QueueContext& queue) {
  return queue.has_groups() && queue.settings().flow->group_order != GroupOrder::none;
}

/// Returns what a record needs that is no message.
RecordView without_content() {
  static const std::string kRoute = make_route("", ""), kHeader = PropertiesBuilder().build(0);
  RecordView content;
  content.route = as_bytes(kRoute);
  content.header = as_bytes(kHeader);
  return content;
}

}  // namespace

bool HandOver::step() {
  if (queue_.settings().moving != Moving::out) {
    rest(0);
    return flights_.empty();
  }
  if (convoy_ == 0) {
    if (state_ == State::walking) state_ = State::resting;
    if (!flights_.empty() || queue_.now_ms() < rest_until_ms_) return false;
    convoy_ = new_convoy();
  }
  day_ = meter_.read(queue_.shard.clock());
  // An id goes ahead of its message, so that the other broker knows duplicates as soon as it can.
  const bool has_sent_ids = send_ids();
  if (has_sent_ids) queue_.figures().move_has_news.store(false, std::memory_order_relaxed);
  if (state_ == State::resting && has_sent_ids && queue_.now_ms() >= rest_until_ms_) begin_round();
  if (state_ == State::walking && walk()) rest(found_all_ ? kLeavingAgeMs : 0);
  return false;
}

bool HandOver::has_room() const {
  return convoy_ != 0 && flights_.size() < kHandedFlightsMax && flying_bytes_ < kHandedBytesMax &&
         parts_.work.may_send();
}

void HandOver::rest(uint64_t ms) {
  state_ = State::resting;
  found_ = {};
  rest_until_ms_ = std::max(rest_until_ms_, queue_.now_ms() + ms);
  if (queue_.settings().moving == Moving::out) queue_.schedule_at(timer_, rest_until_ms_);
}

// -- Ids

/// Returns true if nothing is left.
bool HandOver::send_ids() {
  if (!queue_.has_ids() || !queue_.ids) return true;
  while (const auto job = queue_.ids->failed().job_from(failed_from_)) {
    if (!has_room()) return false;
    failed_from_ = job->number + 1;
    send({.kind = MessageRecord::Kind::failed_job,
          .series = job->key,
          .birthmark = job->birthmark,
          .is_superseded = job->is_superseded},
         without_content(), {}, {});
  }
  return queue_.window_ms() == 0 || std::ranges::all_of(lanes_.all(), [this](Lane* lane) {
           return send_remembered_ids(*lane);
         });
}

bool HandOver::send_remembered_ids(Lane& lane) {
  while (has_room()) {
    Fetched fetched;
    const Fetch fetch = JobLog(*lane.log).next_remembered(ids_from_[lane.number], fetched);
    if (fetch != Fetch::ok) return fetch == Fetch::none;
    RecordView& content = fetched.record;
    parts_.work.count_letter(0);
    KnownIds& known = queue_.ids->known();
    if (!known.is_in_window({.arrived_ms = content.first_published_ms()}) ||
        !known.id_in(content.header))
      continue;
    MessageRecord record = record_of(queue_, lane, fetched, nullptr, day_);
    record.kind = MessageRecord::Kind::remembered_id;
    content.body = {};
    send(record, content, {}, {});
  }
  return false;
}

void HandOver::send_cancel(const CancelRequest& request, Answers::Verdict verdict) {
  const uint64_t now_ms = meter_.read(queue_.shard.clock()).from_broker_ms(queue_.now_ceil_ms());
  send({.kind = MessageRecord::Kind::cancel,
        .published_ms = now_ms - kCancelEarlierMs,
        .job_id = request.id},
       without_content(), {}, {.cancel = Cancel{request, verdict}});
}

// -- A round

void HandOver::begin_round() {
  if (lanes_.ready() + parts_.waiting.count() == 0) return;
  // The successors of a job must not overtake it while a worker of this broker has it.
  if (keeps_order(queue_) && (parts_.settlement.unacked() > 0 || parts_.retries.has_undecided()))
    return;
  state_ = State::scanning;
  Companion* companion = parts_.waiting.companion();
  if (!companion) return take_scan({});
  companion->look_at_gate();
  companion->scan({}, 0, kEntriesPerRound,
                  [this, alive = weak_from_this()](std::vector<DueFound> found, bool whole) {
                    if (alive.expired() || state_ != State::scanning) return;
                    if (!whole) return rest(kDiskCheckMs);
                    take_scan(std::move(found));
                    again();
                  });
}

void HandOver::take_scan(std::vector<DueFound> found) {
  found_all_ = found.size() < kEntriesPerRound;
  const auto stale = std::ranges::partition(
      found, [this](const DueFound& one) { return !parts_.waiting.is_stale(one.entry); });
  if (!stale.empty()) parts_.waiting.companion()->erase(stale);
  for (const DueFound& one : stale) {
    if (!one.gone) parts_.waiting.lane_of_taken(one.entry);
  }
  found.erase(stale.begin(), stale.end());
  std::ranges::sort(found, {}, place_of_found);
  found_ = std::move(found);
  stretches_.clear();
  for (Lane* lane : lanes_.all()) {
    const FailureLog log(*lane->log);
    for (auto segment = log.latest_segment(); segment;
         segment = segment->number() == 0 ? std::nullopt
                                          : log.latest_segment(segment->number() - 1))
      stretches_.push_back({lane->number, segment->number()});
  }
  next_ = {};
  state_ = State::walking;
}

/// Returns true at the end of the round.
bool HandOver::walk() {
  std::vector<Candidate> group;
  const bool has_ended = gather(group);
  // To take entries out of the companion costs a pass over its heap, so they go together.
  std::vector<DueFound> entries;
  for (const Candidate& one : group) {
    if (one.found) entries.push_back(*one.found);
  }
  if (!entries.empty()) parts_.waiting.companion()->erase(entries);
  auto entry = entries.begin();
  for (const Candidate& one : group) {
    if (!one.found || !(entry++)->gone) send(one);
  }
  if (group.size() == kHandedAtOnce) again();
  return has_ended;
}

bool HandOver::gather(std::vector<Candidate>& group) {
  constexpr uint32_t kRecordsPerStep = 64;
  uint64_t bytes = 0;
  for (; !stretches_.empty(); stretches_.pop_back(), next_ = {}) {
    const auto [lane_number, number] = stretches_.back();
    Lane& lane = lanes_.at(lane_number);
    const auto segment = FailureLog(*lane.log).latest_segment(number);
    if (!segment || segment->number() != number) continue;
    if (next_.ordinal < segment->begin()) next_ = {number, segment->begin(), 0};
    for (next_.segment = number; next_.ordinal < segment->end();) {
      if (next_.ordinal % kRecordsPerStep == 0) {
        if (!parts_.work.may_step()) return false;
        parts_.work.count_steps(1);
      }
      if (group.size() == kHandedAtOnce) return false;
      if (bytes >= kHandedBytesMax) return false;  // Their answers ask for the next step.
      Candidate candidate;
      const Fetch fetch = read(lane, *segment, candidate);
      if (fetch == Fetch::pending) return stretches_.empty();
      if (fetch == Fetch::none) continue;
      const RecordView& record = candidate.fetched.record;
      bytes += record.header.size() + record.body.size();
      parts_.work.count_letter(record.header.size() + record.body.bytes().size());
      group.push_back(std::move(candidate));
    }
  }
  return true;
}

/// Reads the message at next_, and passes it unless the result is `pending`. With that result, it
/// may also end the round.
Fetch HandOver::read(Lane& lane, const SegmentView& segment, Candidate& out) {
  const Standing standing = segment.standing(next_.ordinal);
  if (standing == Standing::waiting || standing == Standing::planned) {
    const uint64_t place = message_id(lane.number, next_);
    const auto found = std::ranges::lower_bound(found_, place, {}, place_of_found);
    if (found != found_.end() && place_of_found(*found) == place) {
      out.found = *found;
      if (next_.offset == 0) next_.offset = found->entry.position.offset;
    } else if (found_all_ && keeps_order(queue_)) {
      stretches_.clear();  // It has begun to wait since the scan.
      return Fetch::pending;
    }
  }
  // A delayed exchange has yet to work out when a ready message is due.
  if (!out.found && (standing != Standing::ready || queue_.serves_delayed_exchange())) {
    next_ = {next_.segment, next_.ordinal + 1, 0};
    return Fetch::none;
  }
  std::string error, history;
  if (!has_room() || segment.error(next_.ordinal, error) == Fetch::pending ||
      read_attempts(lane, next_, history) == Fetch::pending)
    return Fetch::pending;
  uint32_t behind = 0;
  const Fetch fetch = segment.read(next_, out.fetched, behind);
  if (fetch == Fetch::pending) return fetch;
  next_ = {next_.segment, next_.ordinal + 1, fetch == Fetch::ok ? behind : 0};
  if (fetch == Fetch::none) return fetch;
  const RecordView& stored = out.fetched.record;
  if (stored.published_ms + kLeavingAgeMs > queue_.now_ms()) {
    next_.ordinal = segment.end();  // The rest of the lane is younger still.
    return Fetch::none;
  }
  out.lane = &lane;
  MessageRecord& record = out.record;
  record = record_of(queue_, lane, out.fetched, out.found ? &out.found->entry : nullptr, day_);
  record.is_publish = stored.birthmark == 0 && stored.hops == 0 && record.counter == 0 &&
                      stored.published_ms >= queue_.settings().moving_since_ms;
  record.error = std::move(error);
  record.history = std::move(history);
  return Fetch::ok;
}

// -- Moves

void HandOver::send(const Candidate& candidate) {
  Lane& lane = *candidate.lane;
  const Fetched& fetched = candidate.fetched;
  const Position& position = fetched.position;
  Flight flight{.lane = lane.number};
  if (candidate.found) {
    lane.log->take_back(position);
    flight.waiting = candidate.found->entry;
  } else {
    flight.ready = lane.take(position, fetched.record.body.size());
    if (!flight.ready) return;
    flight.ready->body_bytes = fetched.record.body.size();
    if (flight.ready->place == Place::fresh) {
      flight.ready->counter = fetched.counter;
      lane.note_no_delivery(flight.ready->run, fetched.counter);
    }
    ++lane.borrowed;
  }
  Origin origin{queue_.id, lane.number, position.segment, position.ordinal, true};
  origin.birthmark = birthmark_of(fetched.record, queue_.id, lane.number, position);
  send(candidate.record, fetched.record, origin, std::move(flight));
}

void HandOver::send(const MessageRecord& record, const RecordView& content, const Origin& origin,
                    Flight flight) {
  MessageRecord moved = record;
  moved.is_moved = true;
  moved.source = {.ordinal = record.source.ordinal};
  OutgoingLetter out;
  out.header = with_record(content.header, moved, content.body.size());
  DeadLetter& letter = out.letter;
  letter.routing_keys = {outbox_name(queue_.identity.name)};
  letter.errand = Errand::hand_over;
  letter.body = content.body;
  letter.persistent = content.persistent || !content.body.in_file();
  letter.convoy = flight.cancel ? 0 : convoy_;
  letter.shown_route = content.route;
  letter.origin = origin;
  flying_bytes_ += flight.bytes = out.header.size() + content.body.size();
  const uint64_t token =
      parts_.jobs.begin_move(shared_from_this(), origin.lane, {origin.segment, origin.ordinal, 0});
  flights_.emplace_hint(flights_.end(), token, std::move(flight));
  out.send(queue_, token);
}

void HandOver::move_done(uint64_t token, DeadLetterResult result) {
  const auto node = flights_.extract(token);
  if (!node) return;
  const Flight& flight = node.mapped();
  const bool is_stored = result == DeadLetterResult::stored;
  flying_bytes_ -= flight.bytes;
  again();
  if (flight.cancel) {
    return answers_.confirm(flight.cancel->request,
                            is_stored ? flight.cancel->verdict : Answers::Verdict::no_room,
                            answers_.when_stored(is_stored));
  }
  if (flight.ready) --lanes_.at(flight.lane).borrowed;
  if (!is_stored) return put_back(flight);
  if (!flight.ready && !flight.waiting) return;
  parts_.jobs.drop_source(token, flight.lane,
                          flight.ready ? flight.ready->run.first : flight.waiting->position);
  queue_.figures().handed_over.fetch_add(1, std::memory_order_relaxed);
}

/// The disk is full, or somebody has deleted the outbox.
void HandOver::put_back(const Flight& flight) {
  convoy_ = 0;
  rest_until_ms_ = queue_.now_ms() + kDiskCheckMs;
  queue_.schedule_at(timer_, rest_until_ms_);
  if (flight.ready) return lanes_.at(flight.lane).put_back(*flight.ready);
  if (!flight.waiting) {
    ids_from_.clear();
    failed_from_ = 0;
    queue_.figures().move_has_news.store(true, std::memory_order_relaxed);
    return;
  }
  Lane& lane = lanes_.at(flight.lane);
  if (lane.release_withdrawn(flight.waiting->position)) return;
  lane.log->requeue({flight.waiting->position, 1}, flight.waiting->counter, false);
  parts_.waiting.park_at_once(*flight.waiting);
}

void HandOver::queue_gone() {
  timer_.cancel();
  for (const auto& [token, flight] : std::exchange(flights_, {})) {
    if (flight.cancel) answers_.confirm(flight.cancel->request, Answers::Verdict::refused);
  }
}

}  // namespace tarry
