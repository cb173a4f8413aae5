// The life of a stream, its turn, and the commands that any queue has.
#include "queue/stream/stream_actor.h"

#include <algorithm>
#include <utility>

#include "queue/stream/feed.h"

namespace tarry {

StreamActor::~StreamActor() {
  // The last holder of a deleted stream may send a request and let go before the turn ends.
  if (home_is_open() && queue_.gone() && queue_.scheduled()) on_turn_end();
}

void StreamActor::attach(const std::shared_ptr<QueueHandle>& handle, QueueSettings settings) {
  queue_.set_settings(std::move(settings));
  queue_.attach(handle, weak_from_this(), weak_from_this());
  join_shard();
}

void StreamActor::begin_empty() {
  answers_.wait_for_definition();
  places_.recover({});
  queue_.figures().set(Figure::next_offset, queue_.identity.initial_offset);
  queue_.figures().set(Figure::first_offset, queue_.identity.initial_offset);
}

void StreamActor::recover(std::vector<std::pair<Origin, QueueId>>& origins,
                          std::vector<StreamPlace> places) {
  if (!contents_.open()) return;  // Store::unopened_log() says why, and the start is refused.
  MessageLog& files = *contents_.log().files();
  for (const RecoveredOrigin& found : files.recovered_origins())
    origins.emplace_back(found.origin, queue_.id);
  files.forget_recovered();
  places_.recover(std::move(places));
  contents_.end_turn();
  queue_.schedule();
}

bool StreamActor::hand_over_all() {
  if (queue_.gone()) return true;
  if (MessageLog* files = contents_.log().files()) files->hand_over_all();
  places_.store_for_stop();
  return true;
}

void StreamActor::close() {
  queue_.mark_gone();
  closed_ = true;
  jobs_.clear();
  readers_.close();
  places_.close();
  retention_.close();
  contents_.release();
}

// -- The turn

void StreamActor::on_turn_end() {
  if (closed_) return;
  queue_.begin_turn();
  queue_.refresh_time();
  queue_.take_disk_check();
  answers_.send_replies();  // A consume-ok has to precede the first delivery.
  if (!queue_.gone()) {
    contents_.begin_turn();
    readers_.deliver();
    run_jobs();
    retention_.end_turn();
  }
  for (const Removal& removal : std::exchange(removals_, {})) run_remove(removal);
  if (queue_.gone()) {
    answers_.refuse_late_replies();
    places_.close_late_moves();
  } else {
    places_.end_turn();
    answers_.ask_barrier();
  }
  contents_.end_turn();
  answers_.send_confirms();
  publish_figures();
}

void StreamActor::start(std::shared_ptr<StreamJob> job) {
  if (queue_.gone()) return job->stream_gone();
  jobs_.push_back(std::move(job));
  queue_.schedule();
}

/// The jobs share the stream's budget, so another one is first in each turn. A step may start a job
/// or replace one.
void StreamActor::run_jobs() {
  if (jobs_.empty()) return;
  std::rotate(jobs_.begin(), jobs_.begin() + 1, jobs_.end());
  for (size_t i = 0; i < jobs_.size();) {
    const std::shared_ptr<StreamJob> job = jobs_[i];
    if (job->step()) {
      std::erase(jobs_, job);
    } else {
      ++i;
    }
  }
}

void StreamActor::publish_figures() {
  QueueFigures& figures = queue_.figures();
  const QueueCounters& counts = queue_.counts;
  figures.set(Figure::consumers, readers_.count());
  const uint64_t activity = 1 + counts[Figure::published] + counts[Figure::delivered] +
                            counts[Figure::acked] + (uint64_t{readers_.count()} << 48);
  if (std::exchange(last_activity_, activity) != activity)
    figures.set(Figure::active_at_ns, static_cast<uint64_t>(queue_.time().ns));
  figures.publish(counts);
}

// -- The end

void StreamActor::remove(bool if_unused, bool if_empty, Requester from, uint64_t token,
                         uint64_t messages_max) {
  removals_.push_back({from, token, if_unused, if_empty, messages_max});
  queue_.schedule();
}

void StreamActor::run_remove(const Removal& removal) {
  const auto is_feed = [](const auto& one) { return one.second.kind == StreamPlaces::Kind::feed; };
  QueueReply reply{.error = {}, .message_count = contents_.log().count_from(0)};
  if (queue_.gone()) {
    reply.error = queue_.gone_error();
  } else if (removal.if_unused &&
             (readers_.count() > 0 || std::ranges::any_of(places_.all(), is_feed))) {
    reply.error = PeerError::precondition_failed(queue_.label(" in use"));
  } else if (removal.if_empty && reply.message_count > 0) {
    reply.error = PeerError::precondition_failed(queue_.label(" not empty"));
  } else if (reply.message_count > removal.messages_max) {
    reply.error = queue_.grown_error();
  } else {
    end();
  }
  answers_.reply(removal.from, removal.token, reply);
}

void StreamActor::end() {
  queue_.mark_gone();
  queue_.figures().gone.store(true, std::memory_order_release);
  readers_.end();
  const std::vector<PendingReply> succeeded = answers_.end();
  for (const auto& job : std::exchange(jobs_, {})) job->stream_gone();
  retention_.close();
  // The deliveries of this turn still point into the log. The shard owns it until the next one,
  // because the task may never run and the log must not outlive the store.
  QueueShard::Impl& shard = home().impl();
  const std::shared_ptr<void> files = contents_.release();
  if (files) shard.ended.insert(files);
  queue_.shard.post([&shard, weak = std::weak_ptr(files)] {
    if (const auto kept = weak.lock()) shard.ended.erase(kept);
  });
  if (DeadLetterSink* broker = queue_.letter_sink()) broker->queue_removed(queue_.handle());
  places_.end();
  answers_.reply_after_removal(succeeded, std::nullopt);
}

// -- Commands

void StreamActor::settle_by_word(const OwnWord& word) {
  readers_.settle(word.permanent ? Outcome::drop : Outcome::nack_requeue, {&word.delivery, 1});
  answers_.confirm(word, queue_.gone() ? Answers::Verdict::refused : Answers::Verdict::accepted);
}

void StreamActor::cancel(ConsumerId consumer, Requester from, uint64_t token) {
  readers_.remove(consumer);
  answers_.reply_at_turn_end(from, token, {});
}

void StreamActor::refuse(const char* method, Requester from, uint64_t token) {
  const std::string text = std::string(method) + " not supported by stream " + queue_.label();
  answers_.reply_at_turn_end(
      from, token,
      {.error = queue_.gone() ? queue_.gone_error() : PeerError::connection(540, text)});
}

void StreamActor::stat(Requester from, uint64_t token) {
  QueueReply reply{{}, contents_.log().count_from(0), readers_.count()};
  if (queue_.gone()) reply.error = queue_.gone_error();
  answers_.reply_at_turn_end(from, token, std::move(reply));
}

/// What an acknowledgement changes here is the place of its reader.
void StreamActor::sync(Requester from, uint64_t token) {
  const auto reply = [this, from, token] {
    answers_.reply_when_durable({from, token});
    queue_.schedule();
  };
  const auto is_reader = [](const auto& one) {
    return one.second.kind == StreamPlaces::Kind::reader && one.second.durable;
  };
  !queue_.gone() && std::ranges::any_of(places_.all(), is_reader) ? places_.store(reply) : reply();
}

void StreamActor::close_move(const Origin& origin) {
  if (MessageLog* files = contents_.log().files()) files->close_move(origin);
}

void StreamActor::apply(QueueSettings settings) {
  // The difference tells which is newer even after the revisions have wrapped.
  if (static_cast<int32_t>(settings.revision - queue_.settings().revision) < 0) return;
  queue_.set_settings(std::move(settings));
  queue_.schedule();
}

QueueLook StreamActor::look() {
  QueueLook look{.consumers = readers_.infos()};
  queue_.schedule();  // Feeds whose queues have ended leave in that turn.
  const auto add = [&](const std::string& name, const KeptPlace& place, bool connected) {
    look.readers.push_back({name, place.kind == StreamPlaces::Kind::feed, connected, place.offset,
                            contents_.log().count_from(place.offset), place.missed()});
  };
  for (const auto& [key, place] : places_.all()) {
    if (place.kind == StreamPlaces::Kind::reader) add(place.name, place, !place.consumers.empty());
  }
  for (const auto& job : jobs_) {
    const auto* feed = dynamic_cast<const StreamFeed*>(job.get());
    if (feed && feed->queue()) add(feed->place().queue_name, feed->place(), true);
  }
  std::ranges::stable_sort(look.readers, {}, &StreamReaderInfo::name);
  return look;
}

}  // namespace tarry
