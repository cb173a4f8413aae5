#include "queue/stream/feed.h"

#include <algorithm>
#include <utility>

#include "queue/failures/message_facts.h"
#include "queue/shard/queue_shard_impl.h"
#include "tarrymq/amqp/table_view.h"

namespace tarry {
namespace {

constexpr uint64_t kFeedRetryMs = 1000, kNeedMs = 250;

std::set<std::string_view> queues_of_deaths(const PropertiesView& properties) {
  std::set<std::string_view> queues;
  ArrayReader deaths(deaths_in(properties.headers));
  for (FieldView death; deaths.next(death);) {
    const auto name = death.type == 'F' ? find_field(death.value, "queue") : std::nullopt;
    if (name) queues.insert(as_text(name->value));
  }
  return queues;
}

}  // namespace

StreamFeed::StreamFeed(StreamParts& parts, KeptPlace& place, FeedOrder order)
    : StreamJob(parts), place_(place), order_(std::move(order)), copier_(parts, place) {
  for (const KeptPlace::OpenMove& move : place.moves) found_.insert(move.offset);
}

void StreamFeed::start_when_stored(Task then) {
  parts_.places.store([weak = weak_from_this(), then = std::move(then)]() mutable {
    if (const auto self = weak.lock()) static_cast<StreamFeed&>(*self).waiting_ = false;
    then();
  });
}

bool StreamFeed::step() {
  const auto target = queue();
  if (!target) {
    parts_.places.erase(place_);
    return true;
  }
  if (copier_.advance() > 0) warned_ = false;
  if (waits_after_failure()) return false;
  if (parts_.queue.now_ms() >= need_ends_ms_) need_ = {};
  while (!waiting_ && send_next(*target)) {
  }
  copier_.advance();
  report_backlog(*target);
  return false;
}

void StreamFeed::report_backlog(QueueHandle& queue) {
  if (reported_ == 0 && !waiting_) return;  // The queue keeps up.
  const uint64_t count =
      unsent_since_ms_ == 0 ? 0 : parts_.contents.log().count_from(copier_.cursor.offset);
  if (count == reported_) return;
  if (count > 0 && parts_.queue.now_ms() < next_report_ms_) {
    if (!report_timer_.scheduled()) parts_.queue.schedule_at(report_timer_, next_report_ms_);
    return;
  }
  next_report_ms_ = parts_.queue.now_ms() + kNeedMs;
  reported_ = count;
  queue.note_feed_backlog(count, unsent_since_ms_);
}

bool StreamFeed::waits_after_failure() {
  if (!copier_.failure) return false;
  if (!copier_.landed()) return true;
  if (retry_ms_ == 0) {
    retry_ms_ = parts_.queue.now_ms() + kFeedRetryMs;
    parts_.queue.schedule_at(retry_timer_, retry_ms_);
  }
  if (parts_.queue.now_ms() < retry_ms_) return true;
  // A queue that refused because it was being deleted is gone by now.
  if (!std::exchange(warned_, true)) {
    parts_.queue.home.impl().log->warn("{}: {} takes no messages, and the stream keeps trying: {}",
                                       parts_.queue.label(), place_.label(),
                                       dead_letter_failure(copier_.failure->result));
  }
  retry_ms_ = 0;
  need_ = {};
  copier_.rewind();
  return false;
}

/// The answer must take all copies into account, so it asks only when they have arrived.
void StreamFeed::ask(QueueHandle& queue, uint64_t bytes) {
  need_ = {};
  if (!copier_.landed()) return;
  waiting_ = true;
  queue.await_need(bytes, [weak = weak_from_this(), &shard = parts_.queue.shard](QueueNeed need) {
    shard.post([weak, need] {
      const auto feed = std::static_pointer_cast<StreamFeed>(weak.lock());
      if (!feed) return;
      feed->waiting_ = false;
      feed->need_ = need;
      feed->need_ends_ms_ = UINT64_MAX;
      feed->parts_.queue.schedule();
    });
  });
}

/// A queue that got its own dead letters would try them for ever. Queues that got all those of the
/// others would make a copy for each order in which a message can visit them.
bool StreamFeed::would_loop(const PropertiesView& letter) {
  constexpr size_t kPlacesPerStep = 16;
  const auto queues = queues_of_deaths(letter);
  if (queues.contains(place_.queue_name)) return true;
  if (queues.size() < 2) return false;
  parts_.work.count_steps(parts_.places.all().size() / kPlacesPerStep);
  const auto has_died_there = [&](const auto& one) {
    return queues.contains(one.second.queue_name);
  };
  return std::ranges::count_if(parts_.places.all(), has_died_there) >= 2;
}

/// Returns false if the feed has to wait.
bool StreamFeed::send_next(QueueHandle& queue) {
  StreamCursor& cursor = copier_.cursor;
  const uint64_t end = parts_.contents.log().next_offset();
  StreamRecord message;
  if (cursor.offset >= end || !copier_.may_send() || read(cursor, end, message) != Fetch::ok)
    return false;
  const RecordView& record = message.record;
  if (found_.erase(message.offset) > 0 || !order_.options.filter.passes(record.header)) return true;
  const auto properties = PropertiesView::parse(record.header);
  if (!properties || (record.hops > 0 && would_loop(*properties))) return true;
  const uint64_t bytes = record.body.size();
  if (need_.messages == 0 || (bytes > need_.bytes && !need_.is_empty)) {
    cursor.offset = message.offset;
    cursor.place = message.position;
    unsent_since_ms_ = record.published_ms;
    ask(queue, bytes);
    return false;
  }
  need_ends_ms_ = std::min(need_ends_ms_, parts_.queue.now_ms() + kNeedMs);
  need_ = {need_.messages - 1, need_.bytes - std::min(need_.bytes, bytes), false};
  if (found_.upper_bound(message.offset) != found_.end() &&
      !std::exchange(warned_of_order_, true)) {
    parts_.queue.home.impl().log->warn(
        "{}: {} gets some of the offsets {} to {} out of order, because its disk has kept later "
        "copies and lost earlier ones",
        parts_.queue.label(), place_.label(), message.offset, *found_.rbegin());
  }
  OutgoingLetter out;
  out.letter.routing_keys = {place_.queue_name};  // through the default exchange
  out.letter.shown_route = record.route;
  copier_.send(message, *properties, std::move(out));
  return true;
}

}  // namespace tarry
