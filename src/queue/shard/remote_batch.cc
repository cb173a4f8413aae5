#include "queue/shard/remote_batch.h"

#include <algorithm>
#include <utility>

#include "queue/shard/queue_shard_impl.h"
#include "queue/shard/shard_actor.h"

namespace tarry {
namespace {

constexpr size_t kBlockBytesMin = 4096, kBlockBytesMax = 256 * 1024;
constexpr size_t kBlocksKept = 2, kSpareMax = 4;
constexpr uint64_t kPublishOverheadBytes = 64;
// Further copies of a fan-out lengthen the target's turn, but no consumer falls behind through
// them. At their full weight, the two shards would take turns instead of working at once.
constexpr uint64_t kFurtherCopiesPerPublish = 4;
constexpr uint64_t kReportedBytesMin = uint64_t{8} << 10;
constexpr uint64_t kGoldenRatio = 0x9e3779b97f4a7c15;  // for Fibonacci hashing
constexpr size_t kActorBytes = sizeof(uintptr_t);

size_t payload_bytes(const PublishRequest& request) {
  return request.route.size() + request.header.size() + request.body.bytes().size();
}

/// The addresses of the actors follow a payload, and must be aligned.
size_t padded(size_t bytes) { return (bytes + kActorBytes - 1) & ~(kActorBytes - 1); }

}  // namespace

std::byte* Arena::allocate_slowly(size_t bytes) {
  // Blocks that were kept come first; one that is too small for this is passed over.
  while (in_use_ < blocks_.size() && blocks_[in_use_].capacity < bytes) ++in_use_;
  if (in_use_ == blocks_.size()) {
    const size_t last = blocks_.empty() ? 0 : blocks_.back().capacity;
    const size_t capacity = std::max(std::clamp(last * 2, kBlockBytesMin, kBlockBytesMax), bytes);
    blocks_.push_back({std::make_unique_for_overwrite<std::byte[]>(capacity), capacity});
  }
  block_ = blocks_[in_use_].bytes.get();
  capacity_ = blocks_[in_use_].capacity;
  ++in_use_;
  used_ = bytes;
  return block_;
}

void Arena::reset() {
  files_.clear();
  std::erase_if(blocks_, [](const Block& block) { return block.capacity > kBlockBytesMax; });
  if (blocks_.size() > 1) {
    // Of those that grew, the large ones are worth keeping.
    const size_t least = blocks_.back().capacity;
    std::erase_if(blocks_, [least](const Block& block) { return block.capacity < least; });
  }
  if (blocks_.size() > kBlocksKept) blocks_.resize(kBlocksKept);
  in_use_ = used_ = capacity_ = 0;
  block_ = nullptr;
}

/// What of a record lies together, as it does in its log, is copied in one piece.
RecordView Arena::copy(const RecordView& record) {
  RecordView copied = record;
  const std::byte* route_end = record.route.data() + record.route.size();
  const std::byte* header_end = record.header.data() + record.header.size();
  if (record.header.data() == route_end &&
      (record.body.size() == 0 ||
       (!record.body.in_file() && record.body.bytes().data() == header_end))) {
    const size_t all = record.route.size() + record.header.size() + record.body.size();
    const ByteSpan whole = copy(ByteSpan(record.route.data(), all));
    copied.route = whole.first(record.route.size());
    copied.header = whole.subspan(record.route.size(), record.header.size());
    copied.body = whole.subspan(record.route.size() + record.header.size());
    return copied;
  }
  copied.route = copy(record.route);
  copied.header = copy(record.header);
  if (record.body.in_file())
    keep(record.body.file());
  else
    copied.body = copy(record.body.bytes());
  return copied;
}

std::span<const Delivery> Arena::copy_deep(std::span<const Delivery> batch) {
  std::span<Delivery> copied = copy(batch);
  for (Delivery& delivery : copied) {
    delivery.record = copy(delivery.record);
    if (!delivery.last_error.empty())
      delivery.last_error = as_text(copy(as_bytes(delivery.last_error)));
  }
  return copied;
}

ShardActor* RemoteBatch::keep(const std::shared_ptr<ShardActor>& actor) {
  const uint64_t hash = reinterpret_cast<uintptr_t>(actor.get()) * kGoldenRatio;
  uint32_t& hint = kept_hints_[hash >> (64 - kKeptHintBits)];
  if (hint >= kept_.size() || kept_[hint] != actor) {
    hint = static_cast<uint32_t>(kept_.size());
    kept_.push_back(actor);
  }
  return actor.get();
}

uint64_t RemoteBatch::publish(const std::shared_ptr<ShardActor>& actor,
                              const PublishRequest& request) {
  const PublishFields fields{.publish_number = request.publish_number,
                             .header_bytes = static_cast<uint32_t>(request.header.size()),
                             .ttl_ms = request.ttl_ms,
                             .counter = request.counter,
                             .convoy = request.convoy,
                             .channel_serial = request.channel_serial,
                             .route_bytes = static_cast<uint16_t>(request.route.size()),
                             .channel = request.channel,
                             .priority = request.priority,
                             .hops = request.hops,
                             .persistent = request.persistent,
                             .has_delivery_count = request.has_delivery_count,
                             .has_fault = request.has_fault,
                             .errand = request.errand};
  const size_t actors_before = kept_.size();
  ShardActor* const kept = keep(actor);
  const bool shared =
      request.header.data() == last_header_ && share_last_publish(kept, fields, request);
  if (!shared) pack_publish(kept, fields, request);
  if (request.origin) return 0;  // BackgroundWork limits moves
  uint64_t weight = kPublishOverheadBytes + payload_bytes(request);
  if (shared) weight /= kFurtherCopiesPerPublish;
  // The first message for a queue costs more, because the queue is rarely in the CPU's caches.
  constexpr uint64_t kFirstForQueueBytes = 2048;
  if (actors_before > 0 && kept_.size() > actors_before) weight += kFirstForQueueBytes;
  published_bytes_ += weight;
  return weight;
}

/// Returns the last entry if more publishes of this connection may join it.
RemoteBatch::Publishes* RemoteBatch::open_publishes(const Requester& from) {
  auto* last = entries_.empty() ? nullptr : std::get_if<Publishes>(&entries_.back());
  return last != nullptr && last->from == from ? last : nullptr;
}

/// Adds the actor to the last publish if that is the same message. The bytes are compared, because
/// a sender may use one buffer for different messages.
bool RemoteBatch::share_last_publish(ShardActor* actor, const PublishFields& fields,
                                     const PublishRequest& request) {
  Publishes* open = open_publishes(request.from);
  if (open == nullptr || request.origin != nullptr || request.body.in_file()) return false;
  Packed& last = *last_publish_;
  if (last.fields != fields || last.has_origin || last.body.in_file() ||
      last.body.size() != request.body.size())
    return false;
  const auto* copied = reinterpret_cast<const std::byte*>(&last + 1);
  for (const ByteSpan part : {request.route, request.header, request.body.bytes()}) {
    if (!part.empty() && std::memcmp(copied, part.data(), part.size()) != 0) return false;
    copied += part.size();
  }
  std::byte* at = arena_.allocate(kActorBytes, kActorBytes);
  if (at != open->end) return false;
  new (at) ShardActor*(actor);
  open->end += kActorBytes;
  ++last.actors;
  return true;
}

void RemoteBatch::pack_publish(ShardActor* actor, const PublishFields& fields,
                               const PublishRequest& request) {
  static_assert(alignof(Packed) == kActorBytes && alignof(Origin) <= kActorBytes &&
                sizeof(Origin) % kActorBytes == 0);
  const size_t payload = payload_bytes(request);
  const size_t payload_at = sizeof(Packed) + (request.origin != nullptr ? sizeof(Origin) : 0);
  const size_t actor_at = payload_at + padded(payload);
  std::byte* const at = arena_.allocate(actor_at + kActorBytes, kActorBytes);
  std::byte* to = at + payload_at;
  const ByteSpan body = request.body.bytes();
  last_header_ = request.header.data();
  last_publish_ = new (at) Packed{.fields = fields,
                                  .body = Body(to + payload - body.size(), body.size()),
                                  .actors = 1,
                                  .has_origin = request.origin != nullptr};
  if (request.body.in_file()) [[unlikely]] {
    last_publish_->body = request.body;
    arena_.keep(request.body.file());
  }
  if (request.origin != nullptr) new (at + sizeof(Packed)) Origin(*request.origin);
  for (const ByteSpan part : {request.route, request.header, body}) {
    if (part.empty()) continue;
    std::memcpy(to, part.data(), part.size());
    to += part.size();
  }
  new (at + actor_at) ShardActor*(actor);
  const std::byte* end = at + actor_at + kActorBytes;
  if (Publishes* open = open_publishes(request.from); open != nullptr && open->end == at) {
    open->end = end;
  } else {
    entries_.emplace_back(Publishes{request.from, at, end});
  }
}

void RemoteBatch::settle(const std::shared_ptr<ShardActor>& actor, Outcome outcome,
                         std::span<const SettleRun> runs) {
  entries_.emplace_back(Settle{keep(actor), outcome, arena_.copy(runs)});
}

void RemoteBatch::call(const std::shared_ptr<ShardActor>& actor, Task task) {
  keep(actor);
  call(std::move(task));
}

void RemoteBatch::deliver(const std::shared_ptr<ShardActor>& from, ConnectionId to,
                          ConsumerId consumer, std::span<const Delivery> batch, uint64_t bytes) {
  entries_.emplace_back(Deliver{keep(from), to, consumer, arena_.copy_deep(batch), bytes});
}

void RemoteBatch::confirm(ConnectionId to, std::span<const ConfirmRange> ranges) {
  entries_.emplace_back(Confirm{to, arena_.copy(ranges)});
}

void RemoteBatch::reply(const std::shared_ptr<ShardActor>& from, ConnectionId to, uint64_t token,
                        const QueueReply& reply) {
  auto copied = std::make_unique<QueueReply>(reply);
  if (reply.got) copied->got = arena_.copy_deep(std::span(reply.got, 1)).data();
  entries_.emplace_back(Reply{keep(from), to, token, std::move(copied)});
}

void RemoteBatch::note(ConnectionId to, Note what, ConsumerId consumer, uint32_t count) {
  entries_.emplace_back(Told{to, what, consumer, count});
}

void RemoteBatch::run() {
  for (auto& entry : entries_) {
    std::visit([this](auto& e) { run(e); }, entry);
  }
  if (from_ && published_bytes_ > 0) target_->impl().gate.report_taken(*from_, published_bytes_);
  entries_.clear();
  kept_.clear();
  arena_.reset();
  published_bytes_ = 0;
}

void RemoteBatch::run(Publishes& entry) {
  PublishRequest request;
  request.from = entry.from;
  for (const std::byte* at = entry.first; at != entry.end;) {
    const auto& packed = *reinterpret_cast<const Packed*>(at);
    const std::byte* part = at + sizeof(Packed);
    request.origin = packed.has_origin ? reinterpret_cast<const Origin*>(part) : nullptr;
    part += packed.has_origin ? sizeof(Origin) : 0;
    const PublishFields& fields = packed.fields;
    request.route = {part, fields.route_bytes};
    request.header = {part + fields.route_bytes, fields.header_bytes};
    request.body = packed.body;
    request.persistent = fields.persistent;
    request.priority = fields.priority;
    request.hops = fields.hops;
    request.counter = fields.counter;
    request.convoy = fields.convoy;
    request.ttl_ms = fields.ttl_ms;
    request.has_delivery_count = fields.has_delivery_count;
    request.has_fault = fields.has_fault;
    request.errand = fields.errand;
    request.publish_number = fields.publish_number;
    request.channel = fields.channel;
    request.channel_serial = fields.channel_serial;
    at = part + padded(payload_bytes(request));
    for (ShardActor* actor : std::span(reinterpret_cast<ShardActor* const*>(at), packed.actors))
      actor->publish(request);
    at += packed.actors * kActorBytes;
  }
}

void RemoteBatch::run(Settle& entry) { entry.actor->settle(entry.outcome, entry.runs); }

void RemoteBatch::run(Deliver& entry) {
  if (DeliverySink* sink = target_->find_sink(entry.to)) {
    sink->on_deliver(entry.consumer, entry.batch);
    if (entry.bytes == 0) return;
    // Behind what the sink had to say of it, a pause for example.
    target_->impl()
        .batches.to(entry.actor->home())
        .call(entry.actor->shared_from_this(),
              [actor = entry.actor, consumer = entry.consumer, bytes = entry.bytes] {
                actor->arrived(consumer, bytes);
              });
    return;
  }
  // The connection is gone, and these never reached its client.
  std::vector<SettleRun> runs;
  append_runs(runs, entry.consumer, entry.batch);
  target_->impl()
      .batches.to(entry.actor->home())
      .settle(entry.actor->shared_from_this(), Outcome::not_delivered, runs);
}

void RemoteBatch::run(Confirm& entry) {
  if (DeliverySink* sink = target_->find_sink(entry.to)) sink->on_confirm(entry.ranges);
}

void RemoteBatch::run(Reply& entry) {
  if (DeliverySink* sink = target_->find_sink(entry.to)) {
    sink->on_reply(entry.token, *entry.reply);
  } else if (entry.reply->got && entry.actor) {
    std::vector<SettleRun> runs;
    append_runs(runs, ConsumerId{}, std::span(entry.reply->got, 1));
    target_->impl()
        .batches.to(entry.actor->home())
        .settle(entry.actor->shared_from_this(), Outcome::not_delivered, runs);
  }
}

void RemoteBatch::run(Told& entry) {
  if (DeliverySink* sink = target_->find_sink(entry.to))
    pass_note(*sink, entry.what, entry.consumer, entry.count);
}

void RemoteBatch::run(Taken& entry) { target_->impl().gate.taken(entry.bytes); }

RemoteBatch& RemoteBatches::to(QueueShard& target) {
  for (auto& batch : open_) {
    if (&batch->target() == &target) return *batch;
  }
  shard_.at_turn_end(TurnStage::storage, *this);
  if (spare_.empty()) {
    open_.push_back(std::make_unique<RemoteBatch>(target, &home_));
  } else {
    open_.push_back(std::move(spare_.back()));
    spare_.pop_back();
    open_.back()->begin_anew(target, &home_);
  }
  return *open_.back();
}

/// A report that publishes were taken costs this shard a wake-up, so several small batches share
/// one. Batches run in order, so the report for the last of them is true for all.
void RemoteBatches::defer_small_report(RemoteBatch& batch) {
  uint64_t& bytes = batch.published_bytes();
  if (bytes == 0) return;
  PublishGate& gate = home_.impl().gate;
  uint64_t& uncounted = uncounted_bytes_[&batch.target()];
  if (uncounted + bytes < kReportedBytesMin) {
    gate.taken(bytes);
    uncounted += std::exchange(bytes, 0);
  } else {
    gate.sent(uncounted);
    bytes += std::exchange(uncounted, 0);
  }
}

void RemoteBatches::on_turn_end() {
  for (auto& batch : open_) {
    defer_small_report(*batch);
    send_batch(std::move(batch));
  }
  open_.clear();
}

void RemoteBatches::publish(QueueShard& target, const std::shared_ptr<ShardActor>& actor,
                            const PublishRequest& request) {
  home_.impl().gate.sent(to(target).publish(actor, request));
}

void RemoteBatches::give_back(std::unique_ptr<RemoteBatch> batch) {
  if (spare_.size() < kSpareMax) spare_.push_back(std::move(batch));
}

void send_batch(std::unique_ptr<RemoteBatch> batch) {
  Shard& shard = batch->target().shard();
  shard.post([owned = std::move(batch)]() mutable {
    owned->run();
    owned->target().impl().batches.give_back(std::move(owned));  // NOLINT(bugprone-use-after-move)
  });
}

void pass_note(DeliverySink& sink, RemoteBatch::Note what, ConsumerId consumer, uint32_t count) {
  switch (what) {
    case RemoteBatch::Note::cancelled:
      return sink.on_cancelled(consumer);
    case RemoteBatch::Note::credit_wanted:
      return sink.on_credit_wanted(consumer);
    case RemoteBatch::Note::credit_returned:
      return sink.on_credit_returned(consumer, count);
  }
}

void append_runs(std::vector<SettleRun>& out, ConsumerId consumer,
                 std::span<const Delivery> batch) {
  for (const Delivery& d : batch) {
    const SettleRun one = d.to_settle(consumer);
    if (out.empty() || !out.back().join(one, true)) out.push_back(one);
  }
}

}  // namespace tarry
