#include "session/consume/rejections.h"

#include <algorithm>
#include <utility>

#include "session/connection_impl.h"

namespace tarry {
namespace {

// The shorter time is for a consumer that has nothing left to do meanwhile.
constexpr int64_t kPostponeMs = 200, kIdlePostponeMs = 50;

/// A worker may declare a wait queue for its copy.
bool may_lead_to_copy(uint32_t method) {
  return method == method_id::basic_publish || method == method_id::exchange_declare ||
         method == method_id::queue_declare || method == method_id::queue_bind;
}

/// Symfony Messenger changes the body of its copy, so that only its marks reveal it.
bool is_marked_as_retry(const PublishRequest& request) {
  constexpr std::string_view kStamp = "RedeliveryStamp";
  const std::string_view key = split_route(request.route).routing_key;
  return (key.starts_with("delay_") && key.ends_with("_retry")) ||
         as_text(request.header).find(kStamp) != key.npos ||
         as_text(request.body.bytes()).find(kStamp) != key.npos;
}

}  // namespace

Rejections::Rejections(ConnectionImpl& connection, Channel& channel)
    : connection_(connection), channel_(channel), timer_(connection, [this] { release(); }) {}

/// A link rejects without requeue only what can never succeed.
bool Rejections::needed_for(const QueueFigures& queue, const ConnectionImpl& connection) {
  if (queue.retries_rejected.load(std::memory_order_relaxed)) return !connection.login().of_link;
  return connection.rejects_before_cancel() &&
         queue.isolates_suspects.load(std::memory_order_relaxed);
}

bool Rejections::is_final(const UnackedRun& run) const {
  return (run.settle.consumer == ConsumerId{} && run.settle.role != MessageRole::job) ||
         connection_.vhost().keeps_own_retry_loop(run.queue->handle->identity.name);
}

bool Rejections::take_method(uint32_t method, ByteSpan payload) {
  uint64_t tag = 0;
  bool requeue = false;
  if (method::BasicReject m; method == method_id::basic_reject && parse_reject(payload, m)) {
    tag = m.delivery_tag;
    requeue = m.requeue;
  } else if (method::BasicNack n; method == method_id::basic_nack && parse_nack(payload, n)) {
    if (!n.multiple && !n.requeue) tag = n.delivery_tag;
  }
  if (!postponed_.empty()) {
    const bool goes_on_stopping =
        method == method_id::basic_cancel || (requeue && tag > postponed_.back());
    if (!(requeue_ ? goes_on_stopping : may_lead_to_copy(method))) release();
  }
  if (tag == 0 || !may_postpone(tag, requeue)) return false;
  postponed_.push_back(tag);
  requeue_ = requeue;
  const bool waits_for_work =
      channel_.consumer_count() > 0 && postponed_.size() == channel_.unacked_.count();
  const SteadyTime due =
      connection_.shard().steady_now().plus_ms(waits_for_work ? kIdlePostponeMs : kPostponeMs);
  if (!timer_.scheduled() || due < timer_.due()) timer_.schedule_at(due);
  return true;
}

/// pika rejects what it has prefetched, and only then cancels its consumer. The queue tells such
/// rejections from failures if it hears of the cancel first. Symfony Messenger rejects a
/// redelivered message first, and then publishes its copy.
bool Rejections::may_postpone(uint64_t tag, bool requeue) const {
  const UnackedRun* run = channel_.tx_ ? nullptr : channel_.unacked_.find_run(tag);
  if (!run) return false;
  const QueueFigures& queue = run->queue->handle->figures();
  if (!requeue) return queue.retries_rejected;
  return queue.isolates_suspects && connection_.rejects_before_cancel() &&
         connection_.find_consumer(run->settle.consumer);
}

void Rejections::carry_out(uint64_t tag) {
  if (channel_.unacked_.contains(tag))
    channel_.settle_tag(tag, false, requeue_ ? Outcome::reject_requeue : Outcome::drop);
}

void Rejections::release() {
  timer_.cancel();
  for (const uint64_t tag : std::exchange(postponed_, {})) carry_out(tag);
}

/// A client that has its cancel-ok expects these messages to be back in their queue.
void Rejections::release(ConsumerId consumer) {
  for (const uint64_t tag : std::exchange(postponed_, {})) {
    const UnackedRun* run = channel_.unacked_.find_run(tag);
    run && run->settle.consumer != consumer ? postponed_.push_back(tag) : carry_out(tag);
  }
  if (postponed_.empty()) timer_.cancel();
  connection_.queues().flush();
}

void Rejections::note_publish(const PublishRequest& request, const RouteTargets& targets) {
  if (targets.empty() || (channel_.tx_ ? channel_.tx_->committing : channel_.unacked_.count() == 0))
    return;
  const auto first_of = [](Latest& latest) -> Published& {
    std::rotate(latest.begin(), latest.end() - 1, latest.end());
    return latest[0];
  };
  Published& one = first_of(published_);
  one.after_tag = channel_.delivery_tag_;
  one.hash = body_hash(request.body);
  one.targets.clear();
  for (const auto& queue : targets) one.targets.push_back(queue->id);
  if (is_marked_as_retry(request)) first_of(marked_) = one;
}

bool Rejections::may_come_back(const Published& one, const UnackedRun& run) const {
  return run.first_tag <= one.after_tag &&
         connection_.vhost().may_lead_to(one.targets, *run.queue->handle);
}

void Rejections::retry(const UnackedRun& run) {
  std::vector<Published*> copies, marked;
  for (Published& one : published_) {
    if (may_come_back(one, run)) copies.push_back(&one);
  }
  for (Published& one : marked_) {
    if (may_come_back(one, run)) marked.push_back(&one);
  }
  if (copies.empty() && marked.empty()) return channel_.give_back(run, Outcome::reject_requeue);
  for (uint32_t i = 0; i < run.count(); ++i) {
    const auto follows = [&](const Published* one) { return run.first_tag + i <= one->after_tag; };
    OwnWord word;
    for (const Published* one : copies) {
      if (follows(one)) word.published_hashes.push_back(one->hash);
    }
    if (const auto mark = std::find_if(marked.rbegin(), marked.rend(), follows);
        mark != marked.rend()) {
      (*mark)->after_tag = 0;
      word.permanent = true;
      word.error = kCopiedByWorker;
    }
    channel_.send_word(part_of(run, i, 1), word);
  }
}

}  // namespace tarry
