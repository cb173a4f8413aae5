// The commands of operators and of the broker, which start or steer a stream's jobs.
#include <algorithm>
#include <utility>

#include "queue/jobs/message_match.h"
#include "queue/stream/feed.h"
#include "queue/stream/replay.h"
#include "queue/stream/stream_actor.h"
#include "tarrymq/amqp/origin_note.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/queue/stream_page.h"

namespace tarry {
namespace {

/// Returns the slot of the first job of this type that `is_it` accepts, or null.
template <class Job, class IsIt>
std::shared_ptr<StreamJob>* find_job(std::vector<std::shared_ptr<StreamJob>>& jobs, IsIt is_it) {
  const auto found = std::ranges::find_if(jobs, [&](const auto& one) {
    const auto* job = dynamic_cast<const Job*>(one.get());
    return job != nullptr && is_it(*job);
  });
  return found == jobs.end() ? nullptr : &*found;
}

constexpr uint64_t kPageSearchMs = 1000;

/// Answers a StreamQuery from the messages that the stream had when it was asked.
class PageReading final : public StreamJob {
 public:
  PageReading(StreamParts& parts, StreamQuery query, std::function<void(StreamPage)> done);

  bool step() override;
  void stream_gone() override { fail(parts_.queue.gone_error()); }

 private:
  void add(const StreamRecord& found);
  bool fail(PeerError error);

  const StreamQuery query_;
  const std::function<void(StreamPage)> done_;
  const uint64_t end_, deadline_ms_;
  StreamCursor cursor_;
  MessageFacts facts_{parts_.queue};
  StreamPage page_;
  uint64_t bytes_ = 0;
  bool has_read_ = false;
};

PageReading::PageReading(StreamParts& parts, StreamQuery query,
                         std::function<void(StreamPage)> done)
    : StreamJob(parts),
      query_(std::move(query)),
      done_(std::move(done)),
      end_(parts.contents.log().next_offset()),
      deadline_ms_(parts.queue.shard.now().floor_ms() + kPageSearchMs),
      cursor_(parts.contents.cursor_at(query_.from)) {}

bool PageReading::step() {
  StreamRecord found;
  Fetch fetch = Fetch::ok;
  while (page_.messages.size() < query_.count && bytes_ < kWaitingPayloadBytesMax &&
         (fetch = read(cursor_, end_, found)) == Fetch::ok) {
    has_read_ = true;
    facts_.describe_stored(found);
    if (!id_matches(query_.filter, parts_.queue.id, 0, position_for(found.offset))) continue;
    if (facts_match(query_.filter, parts_.queue, facts_)) {
      add(found);
    } else if (large_body_may_match(query_.filter, parts_.queue, facts_)) {
      ++page_.large_bodies;
    }
  }
  if (fetch == Fetch::pending) {
    if (auto error = parts_.contents.read_error()) return fail(std::move(*error));
    // Until it has read something, the cursor of a time does not say where the next page begins.
    const bool may_end = has_read_ || cursor_.offset >= parts_.contents.readable_end();
    if (!may_end || parts_.queue.now_ms() < deadline_ms_) {
      parts_.queue.watch_disk();
      return false;
    }
  }
  page_.next_offset = cursor_.offset;
  page_.at_end = parts_.contents.log().count_from(cursor_.offset) == 0;
  done_(std::move(page_));
  return true;
}

void PageReading::add(const StreamRecord& found) {
  const RecordView& record = found.record;
  const RouteParts route = split_route(record.route);
  StreamMessage& message = page_.messages.emplace_back();
  message.offset = found.offset;
  message.stored_ms = record.published_ms;
  message.exchange = route.exchange;
  message.routing_key = route.routing_key;
  message.header = as_text(without_hidden_headers(record.header));
  message.last_error = facts_.error;
  message.body_bytes = record.body.size();
  const uint64_t shown =
      std::min({query_.payload_bytes, message.body_bytes, kWaitingPayloadBytesMax});
  message.body = as_text(record.body.bytes()).substr(0, shown);
  message.body.resize(shown);
  if (record.body.in_file() && shown > 0) message.body_file = record.body.file().shared_from_this();
  bytes_ += sizeof message + record.header.size() + shown;
}

bool PageReading::fail(PeerError error) {
  done_({.messages = {}, .error = std::move(error)});
  return true;
}

}  // namespace

void StreamActor::read(StreamQuery query, std::function<void(StreamPage)> done) {
  start(std::make_shared<PageReading>(parts_, std::move(query), std::move(done)));
}

void StreamActor::resolve(const StreamPoint& point, const Done& done,
                          std::function<void(uint64_t)> then) {
  if (queue_.gone()) return done({.error = queue_.gone_error()});
  const StreamCursor cursor = contents_.cursor_at(point);
  if (cursor.from_ms == 0) return then(cursor.offset);
  read({.from = point}, [done, then = std::move(then)](const StreamPage& page) {
    if (page.error) return done({.error = page.error});
    then(page.messages.empty() ? page.next_offset : page.messages[0].offset);
  });
}

void StreamActor::answer_when_stored(StreamOutcome outcome, Done done) {
  places_.store([outcome = std::move(outcome), done = std::move(done)] { done(outcome); });
}

// -- Changes

void StreamActor::change(StreamChange change, Done done) {
  resolve(change.to, done,
          [this, change, done](uint64_t offset) { change_at(change, offset, done); });
}

void StreamActor::change_at(const StreamChange& change, uint64_t offset, const Done& done) {
  using Kind = StreamChange::Kind;
  queue_.refresh_time();
  queue_.schedule();
  if (change.kind == Kind::trim) return trim(offset, change.is_dry_run, done);
  if (change.kind == Kind::forget_reader) return forget_reader(change, done);
  // Such a place would pass over messages that do not exist yet, and show no lag meanwhile.
  if (const uint64_t next = contents_.log().next_offset(); offset > next) {
    return done({.error = PeerError::precondition_failed(
                     "offset " + std::to_string(offset) + " is beyond the end of " +
                     queue_.label(", whose next message gets the offset ") + std::to_string(next) +
                     "; to skip all present messages, give 'next'")});
  }
  if (change.kind == Kind::move_feed) return move_feed(change, offset, done);
  move_reader(change, offset, done);
}

void StreamActor::trim(uint64_t offset, bool is_dry_run, const Done& done) {
  contents_.begin_turn();
  const StreamLog& log = contents_.log();
  const size_t stretches = contents_.count_before(offset);
  StreamOutcome outcome{stretches == 0 ? log.first_offset()
                                       : log.stretches()[stretches].first_offset};
  outcome.messages = log.count_from(0) - log.count_from(outcome.offset);
  for (const auto& [key, place] : places_.all()) {
    if (place.kind != StreamPlaces::Kind::replay &&
        log.count_from(place.offset) > log.count_from(outcome.offset))
      outcome.overtaken.push_back(place.label());
  }
  if (is_dry_run) return done(outcome);
  retention_.drop(stretches);
  // A full disk may need the space before it can store anything.
  if (queue_.disk_refuses()) return done(outcome);
  queue_.store.when_durable([outcome, done] { done(outcome); });
}

StreamOutcome StreamActor::outcome_of_move(const KeptPlace* place, uint64_t offset) {
  if (!place) return {.offset = offset};
  const auto [low, high] = std::minmax(place->offset, offset);
  const uint64_t between = contents_.log().count_from(low) - contents_.log().count_from(high);
  return {.offset = offset, .messages = between, .from = place->offset};
}

void StreamActor::forget_reader(const StreamChange& change, const Done& done) {
  KeptPlace* place = places_.find(StreamPlaces::Kind::reader, change.name);
  const std::string reader = "reader '" + change.name + "' of " + queue_.label();
  if (!place) return done({.error = PeerError::not_found("no " + reader)});
  if (!place->consumers.empty())
    return done(
        {.error = PeerError::soft(409, reader + " is connected; stop its consumers first")});
  const StreamOutcome outcome = outcome_of_move(place, contents_.log().next_offset());
  if (change.is_dry_run) return done(outcome);
  readers_.restart(*place);
  places_.erase(*place);
  answer_when_stored(outcome, done);
}

void StreamActor::move_reader(const StreamChange& change, uint64_t offset, const Done& done) {
  KeptPlace* place = places_.find(StreamPlaces::Kind::reader, change.name);
  if (!place && find_feed(change.name)) {
    return done(
        {.error = PeerError::soft(
             409,
             "'" + change.name +
                 "' is a fed queue and no reader; move it with --fed-queue, or below /feeds")});
  }
  if (auto full = place ? std::nullopt : places_.check_room())
    return done({.error = std::move(full)});
  const StreamOutcome outcome = outcome_of_move(place, offset);
  if (change.is_dry_run) return done(outcome);
  if (place) {
    places_.reset(*place, offset);
    readers_.restart(*place);
  } else {
    places_.add(StreamPlaces::Kind::reader, change.name, offset);
  }
  answer_when_stored(outcome, done);
}

// -- Feeds

std::shared_ptr<StreamJob>* StreamActor::find_feed(const std::string& queue) {
  return find_job<StreamFeed>(jobs_, [&](const StreamFeed& feed) {
    return feed.queue() != nullptr && feed.place().queue_name == queue;
  });
}

/// The copies get other origins, because the queue would refuse those that it still remembers.
void StreamActor::move_feed(const StreamChange& change, uint64_t offset, const Done& done) {
  const std::string& queue = change.name;
  auto* slot = find_feed(queue);
  if (!slot) {
    return done({.error = PeerError::not_found(queue_.label(" feeds no queue '") + queue + "'")});
  }
  const auto old = std::static_pointer_cast<StreamFeed>(*slot);
  KeptPlace& place = old->place();
  const StreamOutcome outcome = outcome_of_move(&place, offset);
  if (change.is_dry_run) return done(outcome);
  places_.reset(place, offset);
  places_.give_up_moves(place);
  const auto feed = std::make_shared<StreamFeed>(parts_, place, old->order());
  *slot = feed;
  feed->start_when_stored([outcome, done] { done(outcome); });
}

void StreamActor::feed(FeedOrder order, Done done) {
  const auto queue = order.queue.lock();
  const bool has_place =
      queue && places_.find(StreamPlaces::Kind::feed, std::to_string(queue->id.value));
  resolve(has_place ? StreamPoint{} : order.options.from, done,
          [this, order, done](uint64_t offset) { start_feed(order, offset, done); });
}

void StreamActor::start_feed(const FeedOrder& order, uint64_t offset, const Done& done) {
  const auto queue = order.queue.lock();
  if (!queue) return done({});
  const std::string name = std::to_string(queue->id.value);
  KeptPlace* place = places_.find(StreamPlaces::Kind::feed, name);
  if (place && !place->queue_name.empty())
    return answer_when_stored({.offset = place->offset}, done);
  if (!place) {
    if (auto full = places_.check_room()) return done({.error = std::move(full)});
    place = &places_.add(StreamPlaces::Kind::feed, name, offset);
    place->durable = queue->identity.durable;
  }
  place->queue_name = queue->identity.name;
  const auto feed = std::make_shared<StreamFeed>(parts_, *place, order);
  start(feed);
  feed->start_when_stored([first = place->offset, done] { done({.offset = first}); });
}

// -- Replays

void StreamActor::redrive(RedriveOrder order, std::shared_ptr<RedriveProgress> progress,
                          RedriveEvents events) {
  if (queue_.gone()) return events.ended(RedriveEnd::stopped, queue_.gone_error().text);
  start(std::make_shared<Replay>(parts_, std::move(order), std::move(progress), std::move(events)));
}

void StreamActor::steer_redrive(uint64_t id, bool cancel) {
  auto* slot = find_job<Replay>(jobs_, [id](const Replay& replay) { return replay.id() == id; });
  if (!slot) return;
  auto& replay = static_cast<Replay&>(**slot);
  cancel ? replay.stop(RedriveEnd::cancelled, "cancelled") : replay.go();
}

void StreamActor::dead_letter_done(uint64_t token, DeadLetterResult result) {
  Copier::take_result(parts_, token, result);
}

void StreamActor::adopt_moves(const Origin& origin, const std::vector<QueueId>& holders) {
  for (QueueId holder : holders) Copier::adopt_move(parts_, origin, holder);
}

}  // namespace tarry
