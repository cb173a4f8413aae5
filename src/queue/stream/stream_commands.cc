// The commands of operators and of the broker, which start or steer a stream's jobs.
#include <algorithm>
#include <utility>

#include "queue/stream/feed.h"
#include "queue/stream/page_reading.h"
#include "queue/stream/replay.h"
#include "queue/stream/stream_actor.h"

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

void StreamActor::answer_when_stored(uint64_t offset, Done done) {
  places_.store([offset, done = std::move(done)] { done({.offset = offset}); });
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
  if (change.kind == Kind::move_feed) return move_feed(change.name, offset, done);
  if (change.kind == Kind::trim) {
    contents_.begin_turn();
    const uint64_t dropped = retention_.drop(contents_.count_before(offset));
    const StreamOutcome outcome{contents_.log().first_offset(), dropped};
    // A full disk may need the space before it can store anything.
    if (queue_.disk_refuses()) return done(outcome);
    return queue_.store.when_durable([outcome, done] { done(outcome); });
  }
  KeptPlace* place = places_.find(StreamPlaces::Kind::reader, change.name);
  const std::string reader = "reader '" + change.name + "' of " + queue_.label();
  if (change.kind == Kind::forget_reader) {
    if (!place) return done({.error = PeerError::not_found("no " + reader)});
    if (!place->consumers.empty())
      return done(
          {.error = PeerError::soft(409, reader + " is connected; stop its consumers first")});
    readers_.restart(*place);
    places_.erase(*place);
  } else if (place) {
    places_.reset(*place, offset);
    readers_.restart(*place);
  } else {
    if (find_feed(change.name)) {
      return done(
          {.error = PeerError::soft(
               409,
               "'" + change.name +
                   "' is a fed queue and no reader; move it with --fed-queue, or below /feeds")});
    }
    if (auto full = places_.check_room()) return done({.error = std::move(full)});
    places_.add(StreamPlaces::Kind::reader, change.name, offset);
  }
  answer_when_stored(offset, done);
}

// -- Feeds

std::shared_ptr<StreamJob>* StreamActor::find_feed(const std::string& queue) {
  return find_job<StreamFeed>(jobs_, [&](const StreamFeed& feed) {
    return feed.queue() != nullptr && feed.place().queue_name == queue;
  });
}

/// The copies get other origins, because the queue would refuse those that it still remembers.
void StreamActor::move_feed(const std::string& queue, uint64_t offset, const Done& done) {
  auto* slot = find_feed(queue);
  if (!slot) {
    return done({.error = PeerError::not_found(queue_.label(" feeds no queue '") + queue + "'")});
  }
  const auto old = std::static_pointer_cast<StreamFeed>(*slot);
  KeptPlace& place = old->place();
  places_.reset(place, offset);
  places_.give_up_moves(place);
  const auto feed = std::make_shared<StreamFeed>(parts_, place, old->order());
  *slot = feed;
  feed->start_when_stored([offset, done] { done({.offset = offset}); });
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
  if (place && !place->queue_name.empty()) return answer_when_stored(place->offset, done);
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
  if (order.discard)
    return events.ended(RedriveEnd::stopped, "single messages cannot be removed from a stream");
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
