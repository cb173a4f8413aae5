#include "queue/core/answers.h"

#include <algorithm>

#include "queue/shard/queue_shard_impl.h"

namespace tarry {
namespace {

bool send_reply(QueueShard& home, QueueContext* from, Requester to, uint64_t token,
                const QueueReply& reply) {
  if (!to.home) return true;  // Nobody waits for this reply.
  if (RemoteBatch* batch = home.impl().addresses.batch_for(to)) {
    // The other shard needs the actor to give back a message that it cannot hand over.
    batch->reply(from ? from->shared_actor() : nullptr, to.connection, token, reply);
    return true;
  }
  DeliverySink* sink = home.find_sink(to.connection);
  if (sink) sink->on_reply(token, reply);
  return sink != nullptr;
}

QueueReply reply_of(const PendingReply& pending) {
  QueueReply reply;
  reply.message_count = pending.message_count;
  return reply;
}

}  // namespace

bool Answers::reply(Requester to, uint64_t token, const QueueReply& reply) {
  return send_reply(queue_.home, &queue_, to, token, reply);
}

void Answers::reply_at_turn_end(Requester to, uint64_t token, QueueReply reply) {
  replies_.push_back({to, token, std::move(reply)});
  queue_.schedule();
}

void Answers::send_replies() {
  while (!replies_.empty()) {
    const EarlyReply first = std::move(replies_.front());
    replies_.pop_front();
    reply(first.to, first.token, first.reply);
  }
}

void send_note(QueueShard& home, Requester to, RemoteBatch::Note what, ConsumerId consumer,
               uint32_t count) {
  if (RemoteBatch* batch = home.impl().addresses.batch_for(to))
    return batch->note(to.connection, what, consumer, count);
  if (DeliverySink* sink = home.find_sink(to.connection)) pass_note(*sink, what, consumer, count);
}

void Answers::stop_convoy(uint32_t convoy, Verdict verdict) {
  using Cause = StoppedConvoys::Cause;
  const Cause cause = verdict == Verdict::no_room ? Cause::disk : Cause::queue;
  queue_.home.impl().stopped_convoys.add(queue_.id, convoy, cause);
}

bool Answers::refuse_if_convoy_stopped(const PublishRequest& publish) {
  const auto cause = queue_.home.impl().stopped_convoys.find(queue_.id, publish.convoy);
  if (!cause) return false;
  confirm(publish, cause == StoppedConvoys::Cause::disk ? Verdict::no_room : Verdict::refused);
  return true;
}

void Answers::send_turn_confirms() {
  // A sink may publish again while it is told, which adds to confirms_.
  std::vector<PendingConfirm> confirms;
  confirms.swap(confirms_);
  send(confirms);
  confirms.clear();
  if (confirms_.empty()) confirms_.swap(confirms);  // This keeps the capacity.
}

void Answers::send(std::span<const PendingConfirm> confirms) {
  const bool ahead = headway_.is_just_behind(
      queue_.counts[Figure::delivered] + queue_.counts[Figure::delivered_no_ack], queue_.now_ms());
  for (size_t i = 0; i < confirms.size();) {
    const Requester to = confirms[i].to;
    ranges_.clear();
    for (; i < confirms.size() && confirms[i].to == to; ++i) {
      const ConfirmRange& range = confirms[i].range;
      ranges_.emplace_back(range).ahead = ahead && !range.refused;
      if (!range.refused) queue_.counts.add(Figure::confirmed, range.last - range.first + 1);
    }
    if (RemoteBatch* batch = queue_.home.impl().addresses.batch_for(to)) {
      batch->confirm(to.connection, ranges_);
    } else if (DeliverySink* sink = queue_.home.find_sink(to.connection)) {
      sink->on_confirm(ranges_);
    }
  }
}

void Answers::report_drop_when_durable(uint64_t token) {
  if (!queue_.gone()) return next_batch_.dropped_moves.push_back(token);
  // No turn starts a batch any more, but the targets should still forget the move.
  queue_.store.when_durable([sink = queue_.letter_sink(), handle = queue_.shared_handle(), token] {
    if (handle) sink->source_dropped(*handle, token);
  });
}

bool Answers::has_unreported_drops() {
  const auto drops = [](const Batch& batch) { return !batch.dropped_moves.empty(); };
  return drops(next_batch_) || std::any_of(batches_.begin(), batches_.end(), drops);
}

void Answers::start_batch(Batch&& batch) {
  batches_.push_back(std::move(batch));
  queue_.store.when_durable(queue_.while_alive([this] { on_batch_durable(); }));
}

void Answers::on_batch_durable() {
  DeadLetterSink* broker = queue_.letter_sink();
  if (waits_for_definition() && broker && !batches_.empty()) [[unlikely]] {
    // Without the definition, recovery would not find the queue's messages. It is usually stored by
    // now. Each batch that becomes durable meanwhile waits here too, and they finish in order.
    return broker->when_definitions_stored(queue_.while_alive([this, owed = definitions_owed_] {
      definitions_stored_ = std::max(definitions_stored_, owed);
      finish_first_batch();
    }));
  }
  finish_first_batch();
}

void Answers::finish_first_batch() {
  if (batches_.empty()) return;  // The queue has ended, and end() has answered.
  Batch batch = std::move(batches_.front());
  batches_.pop_front();
  if (std::exchange(batch.waits_twice, false)) return start_batch(std::move(batch));
  finish(batch);
  queue_.schedule();  // The figures have changed.
}

void Answers::finish(const Batch& batch) {
  send(batch.confirms);
  for (const PendingReply& pending : batch.replies)
    reply(pending.to, pending.token, reply_of(pending));
  if (DeadLetterSink* sink = queue_.letter_sink()) {
    for (uint64_t token : batch.dropped_moves) sink->source_dropped(queue_.handle(), token);
  }
}

void Answers::hold_replies_for_sources(const Lanes& lanes) {
  if (!next_batch_.replies.empty()) {
    HeldReplies held{{}, {}, queue_.now_ms() + kSourcePatienceMs};
    for (const Lane* lane : lanes.all()) {
      if (const auto last = lane->open_arrivals.last())
        held.last_arrivals.emplace_back(lane->number, *last);
    }
    if (held.last_arrivals.empty() && held_replies_.empty()) return;
    held.replies.swap(next_batch_.replies);
    held_replies_.push_back(std::move(held));
  }
  const auto is_open = [&](const auto& last) {
    return lanes.at(last.first).open_arrivals.first().value_or(UINT64_MAX) <= last.second;
  };
  while (!held_replies_.empty()) {
    const HeldReplies& first = held_replies_.front();
    if (queue_.now_ms() < first.until_ms && !lanes.disk_error() &&
        std::ranges::any_of(first.last_arrivals, is_open))
      return queue_.watch_disk();
    release_first_held();
  }
}

void Answers::release_first_held() {
  for (const PendingReply& pending : held_replies_.front().replies) reply_when_durable(pending);
  held_replies_.pop_front();
}

std::vector<PendingReply> Answers::end() {
  while (!held_replies_.empty()) release_first_held();
  std::vector<PendingReply> succeeded;
  batches_.push_back(std::exchange(next_batch_, {}));
  for (Batch& batch : batches_) {
    succeeded.insert(succeeded.end(), batch.replies.begin(), batch.replies.end());
    batch.replies.clear();
    for (PendingConfirm& pending : batch.confirms) pending.range.refused = true;
    finish(batch);
  }
  batches_.clear();
  return succeeded;
}

void Answers::reply_after_removal(std::span<const PendingReply> replies,
                                  std::optional<PeerError> error) {
  DeadLetterSink* broker = queue_.identity.durable ? queue_.letter_sink() : nullptr;
  for (const PendingReply& pending : replies) {
    QueueReply reply = error ? QueueReply{.error = error} : reply_of(pending);
    // The task may outlive this queue.
    auto send_it = [&home = queue_.home, pending, reply = std::move(reply)] {
      send_reply(home, nullptr, pending.to, pending.token, reply);
    };
    if (broker) {
      broker->when_definitions_stored(std::move(send_it));
    } else {
      send_it();
    }
  }
}

void Answers::refuse_late_replies() {
  reply_after_removal(std::exchange(next_batch_.replies, {}), queue_.gone_error());
}

}  // namespace tarry
