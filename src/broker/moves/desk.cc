#include "broker/moves/desk.h"

#include <algorithm>
#include <set>

#include "broker/core.h"
#include "broker/moves/trashes.h"
#include "broker/stored/definition_codec.h"
#include "broker/vhost/walk.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/runtime/invariant.h"
#include "tarrymq/runtime/retry_names.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/runtime/slices.h"
#include "tarrymq/runtime/whole_number.h"
#include "tarrymq/session/vhost_port.h"
#include "tarrymq/storage/store.h"
#include "tarrymq/storage/store_shard.h"

namespace tarry {
namespace {

constexpr ConnectionId kDesk{0};

/// Of a message that was held for its x-delay; a dead letter has no expiration any more.
uint32_t own_ttl_ms(const PropertiesView& properties) {
  const auto ttl_ms = whole_number<uint32_t>(properties.expiration.value_or(""));
  return ttl_ms ? std::min(*ttl_ms, kNoTtl - 1) : kNoTtl;
}

bool may_expire(ByteSpan header) {
  constexpr size_t kFlagsAt = 12;
  return header.size() < kFlagsAt + sizeof(uint16_t) ||
         (load_be<uint16_t>(&header[kFlagsAt]) & property_flag::expiration) != 0;
}

constexpr uint64_t kFanOutSliceBytes = uint64_t{2} << 20;

bool needs_persistent_file(const PublishRequest& request,
                           const std::vector<std::shared_ptr<QueueHandle>>& targets) {
  return request.body.in_transient_file() && any_stores_every_message(targets);
}

}  // namespace

ShardDesk::ShardDesk(Core& core, QueueShard& home) : core_(core), home_(home) {
  home_.set_dead_letter_sink(*this);
  home_.add_sink(kDesk, *this);
}

ShardDesk::~ShardDesk() { home_.remove_sink(kDesk); }

uint64_t ShardDesk::expect(std::function<void(const QueueReply&)> answer) {
  uint64_t token = next_token_++;
  replies_.emplace(token, std::move(answer));
  return token;
}

void ShardDesk::on_reply(uint64_t token, const QueueReply& reply) {
  auto it = replies_.find(token);
  if (it == replies_.end()) return;
  auto answer = std::move(it->second);
  replies_.erase(it);
  answer(reply);
}

void ShardDesk::run_later(uint32_t delay_ms, std::function<void()> work) {
  auto slot = std::make_shared<std::list<Delayed>::iterator>();
  delayed_.emplace_back([this, slot, work = std::move(work)] {
    // The timer ends with its entry, and this function with the timer.
    auto run = work;
    delayed_.erase(*slot);
    run();
  });
  *slot = std::prev(delayed_.end());
  Shard& shard = home_.shard();
  // The shard's own time may be from before the caller worked out the delay.
  shard.timers().schedule(delayed_.back().timer, shard.clock().steady_now().plus_ms(delay_ms));
}

// -- Publishing

uint64_t ShardDesk::add_pending(Pending pending) {
  pending_.push_back(std::move(pending));
  return first_number_ + pending_.size() - 1;
}

void ShardDesk::publish(PublishRequest request,
                        const std::vector<std::shared_ptr<QueueHandle>>& targets,
                        std::function<void(PublishOutcome)> answer) {
  if (targets.empty()) {
    answer(PublishOutcome::unroutable);
    return;
  }
  Pending pending;
  pending.left = static_cast<uint32_t>(targets.size());
  pending.answer = std::move(answer);
  const bool sliced = targets.size() > LetterFanOut::kCopiesAtOnce;
  pending.sliced_bytes = sliced ? LetterFanOut::bytes_of(request) : 0;
  request.publish_number = add_pending(std::move(pending));
  request.from = me();
  if (sliced) return fan_out_.add(request, targets);
  for (const auto& target : targets) target->publish(request);
}

void ShardDesk::cancel_job(QueueHandle& queue, std::string id, std::function<void(bool)> answer) {
  Pending pending;
  pending.left = 1;
  pending.answer = [answer = std::move(answer)](PublishOutcome outcome) {
    answer(outcome == PublishOutcome::stored);
  };
  queue.cancel_job(
      {.id = std::move(id), .publish_number = add_pending(std::move(pending)), .from = me()});
}

void ShardDesk::on_confirm(std::span<const ConfirmRange> ranges) {
  for (const ConfirmRange& range : ranges) {
    for (uint64_t number = range.first; number <= range.last; ++number) count_down(number, range);
  }
}

void ShardDesk::count_down(uint64_t number, const ConfirmRange& range) {
  TARRY_INVARIANT(number >= first_number_ && number - first_number_ < pending_.size());
  Pending& pending = pending_[number - first_number_];
  TARRY_INVARIANT(pending.left > 0);
  pending.stored = pending.stored || (!range.refused && !range.missed);
  pending.refused = pending.refused || range.refused;
  pending.no_room = pending.no_room || range.no_room;
  if (pending.sliced_bytes > 0) fan_out_.confirmed(pending.sliced_bytes);
  if (--pending.left > 0) return;
  Pending done = std::move(pending);
  while (!pending_.empty() && pending_.front().left == 0) {
    pending_.pop_front();
    ++first_number_;
  }
  finish(done);
}

void ShardDesk::finish(Pending& pending) {
  if (pending.answer) {
    pending.answer(pending.no_room   ? PublishOutcome::no_room
                   : pending.stored  ? PublishOutcome::stored
                   : pending.refused ? PublishOutcome::refused
                                     : PublishOutcome::needless);
    return;
  }
  home_.end_letter(pending.weight);
  // Those that have it already know it by its origin when it comes again.
  const DeadLetterResult result = pending.no_room ? DeadLetterResult::no_room
                                  : !pending.stored && !pending.refused
                                      ? DeadLetterResult::superseded
                                  : !pending.stored ? DeadLetterResult::refused
                                  : pending.refused ? DeadLetterResult::stored_in_part
                                                    : DeadLetterResult::stored;
  if (pending.no_room || !pending.stored) moves_.erase(pending.source->id.value, pending.token);
  pending.source->dead_letter_done(pending.token, result);
}

// -- The dead-letter router

namespace {

/// Removes the targets that the cycle rule bars (retry-spec 31). Returns true if there were any.
bool cut_cycles(const Registry& registry, const Vhost& vhost, const DeadLetter& letter,
                std::vector<QueueId>& targets) {
  if (letter.cycle_queues.empty()) return false;
  const size_t cut = std::erase_if(targets, [&](QueueId id) {
    const auto it = vhost.by_id.find(id);
    return it != vhost.by_id.end() &&
           std::ranges::count(letter.cycle_queues, it->second->identity.name) > 0;
  });
  const auto passes_on = [&](QueueId id) {
    const auto it = vhost.by_id.find(id);
    const auto entry =
        it == vhost.by_id.end() ? nullptr : vhost.find_queue(it->second->identity.name);
    if (!entry) return false;
    const QueueSettings its = registry.effective(it->second->identity, *entry);
    return its.dead_letter_exchange && !its.dead_letters_only_failures &&
           (its.message_ttl_ms || its.max_length || its.max_length_bytes);
  };
  // Otherwise there would be a copy for each order in which a message can visit these queues.
  if (cut >= 2 && std::ranges::count_if(targets, passes_on) >= 2) std::erase_if(targets, passes_on);
  return cut > 0;
}

}  // namespace

std::shared_ptr<const ShardDesk::Targets> ShardDesk::targets_of(const DeadLetter& letter) {
  LastRoute& last = last_route_;
  const bool usual = letter.target == QueueId{} && letter.already_in.empty() &&
                     !may_expire(as_bytes(letter.header));
  if (auto known = last.targets.lock();
      known && usual && known->source.get() == letter.source && last.exchange == letter.exchange &&
      last.routing_keys == letter.routing_keys && last.cycle_queues == letter.cycle_queues) {
    const auto vhost = last.vhost.lock();
    if (vhost && vhost->version.load(std::memory_order_acquire) == last.version) return known;
  }
  auto targets = std::make_shared<Targets>();
  targets->route = make_route(
      letter.exchange, letter.routing_keys.empty() ? std::string_view() : letter.routing_keys[0]);
  const std::shared_lock lock(core_.registry.mutex);
  const auto vhost = core_.registry.find_vhost(letter.source->identity.vhost);
  targets->exchange_missing = !vhost;
  const uint64_t version = vhost ? vhost->version.load(std::memory_order_acquire) : 0;
  if (vhost && find_targets(letter, *vhost, *targets) && usual) {
    last.targets = targets;
    last.vhost = vhost;
    last.version = version;
    last.exchange = letter.exchange;
    last.routing_keys = letter.routing_keys;
    last.cycle_queues = letter.cycle_queues;
  }
  return targets;
}

/// Returns true if the way does not depend on the letter's properties or on settings of queues.
bool ShardDesk::find_targets(const DeadLetter& letter, const Vhost& vhost, Targets& out) {
  out.source = core_.open_by_id(vhost, letter.source->id);
  if (letter.target != QueueId{}) {
    if (is_trash_id(letter.target) &&
        !core_.trashes->could_keep(letter.header.size() + letter.body.size()))
      return false;
    auto target = core_.open_by_id(vhost, letter.target);
    // A trash may be older than the queue that has its name now.
    if (const auto owner = target ? nullptr : vhost.find_queue(letter.source->identity.name);
        owner && !is_trash_id(letter.target))
      target = owner->handle;
    if (target) out.all = out.to_publish = {target};
    return false;
  }
  VhostWalk lookup(vhost);
  std::vector<std::string_view> more;
  for (size_t i = 1; i < letter.routing_keys.size(); ++i) more.push_back(letter.routing_keys[i]);
  RouteQuery query{letter.exchange,
                   letter.routing_keys.empty() ? std::string_view() : letter.routing_keys[0],
                   more,
                   {}};
  auto properties = PropertiesView::parse(as_bytes(letter.header));
  if (properties) {
    query.headers = properties->headers;
    query.properties = &*properties;
    out.ttl_ms = own_ttl_ms(*properties);
  }
  walk_route(lookup, query, walked_);
  out.exchange_missing = walked_.exchange_missing;
  out.cycle = cut_cycles(core_.registry, vhost, letter, walked_.queues);
  std::set<QueueId> other_holders(letter.already_in.begin(), letter.already_in.end());
  for (QueueId id : walked_.queues) {
    auto it = vhost.by_id.find(id);
    if (it == vhost.by_id.end()) continue;
    out.all.push_back(it->second);
    const bool holds_it = other_holders.erase(id) > 0;
    if (!holds_it) out.to_publish.push_back(it->second);
  }
  // Holders that are no longer routed to still keep the move open.
  for (QueueId id : other_holders) {
    if (auto holder = core_.open_by_id(vhost, id)) out.all.push_back(std::move(holder));
  }
  return walked_.cacheable && !out.cycle;
}

void ShardDesk::route(const DeadLetter& letter) {
  const auto shared = targets_of(letter);
  const Targets& targets = *shared;
  if (targets.all.empty() || !targets.source) {
    DeadLetterResult result = targets.exchange_missing ? DeadLetterResult::no_exchange
                              : targets.cycle          ? DeadLetterResult::cycle
                                                       : DeadLetterResult::no_route;
    letter.source->dead_letter_done(letter.token, result);
    return;
  }
  // A queue that the cycle rule cuts off counts too, because a guessed reason could let it in.
  if (letter.one_target_only && (targets.all.size() > 1 || targets.cycle))
    return letter.source->dead_letter_done(letter.token, DeadLetterResult::several_targets);
  bool has_source_record = letter.origin.queue != QueueId{};
  if (has_source_record) {
    const Origin& from = letter.origin;
    moves_.set(letter.source->id.value, letter.token,
               {shared, from.lane, from.segment, static_cast<uint32_t>(from.ordinal - letter.token),
                from.queue});
  }
  if (targets.to_publish.empty()) {
    letter.source->dead_letter_done(letter.token, DeadLetterResult::stored);
    return;
  }
  Pending& pending = pending_.emplace_back();
  pending.left = static_cast<uint32_t>(targets.to_publish.size());
  pending.stored = targets.to_publish.size() < targets.all.size();
  pending.source = targets.source;
  pending.token = letter.token;
  PublishRequest request;
  request.route = letter.shown_route.empty() ? as_bytes(targets.route) : letter.shown_route;
  request.counter = letter.counter;
  // The source does not keep a letter that another target took, so each must take what it can.
  if (targets.all.size() == 1) request.convoy = letter.convoy;
  request.ttl_ms = letter.errand == Errand::hand_over ? kNoTtl : targets.ttl_ms;
  request.header = as_bytes(letter.header);
  request.body = letter.body;
  request.persistent = letter.persistent;
  request.priority = letter.priority;
  request.hops = letter.hops;
  request.errand = letter.errand;
  request.has_delivery_count = letter.has_delivery_count;
  request.origin = has_source_record ? &letter.origin : nullptr;
  const uint64_t bytes = LetterFanOut::bytes_of(request);
  const bool sliced = fan_out_.must_slice(request, targets.to_publish);
  pending.sliced_bytes = sliced ? bytes : 0;
  pending.weight = home_.begin_letter(letter.source->id, bytes, pending.left);
  request.publish_number = first_number_ + pending_.size() - 1;
  request.from = me();
  if (sliced) return fan_out_.add(request, targets.to_publish);
  for (const auto& target : targets.to_publish) target->publish(request);
}

void ShardDesk::source_dropped(QueueHandle& source, uint64_t token) {
  const Move* move = moves_.find(source.id.value, token);
  if (move == nullptr) return;
  const auto targets = move->targets;
  const Origin origin{move->queue, move->lane, move->segment,
                      static_cast<uint32_t>(move->ordinal_less_token + token)};
  moves_.erase(source.id.value, token);
  if (targets->all.size() <= LetterFanOut::kCopiesAtOnce) {
    for (const auto& target : targets->all) target->close_move(origin);
    return;
  }
  repeat_in_slices(home_.shard(), Slice::kStepsOfCommand,
                   [targets, origin, left = targets->all.size()]() mutable {
                     targets->all[--left]->close_move(origin);
                     return left > 0;
                   });
}

void ShardDesk::queue_removed(QueueHandle& queue) { core_.queue_ended(queue); }

void ShardDesk::when_definitions_stored(Task then) { core_.when_durable(std::move(then)); }

bool ShardDesk::admit_priority_lane() {
  if (!core_.may_use_format(17)) return false;
  if (!core_.has_priority_lanes.exchange(true))
    core_.write({{{definition::priority_lanes_key(), definition::tombstone_value()}}, {}}, [] {});
  return true;
}

std::vector<std::string> ShardDesk::queues_behind(const std::string& vhost_name,
                                                  std::string_view exchange,
                                                  std::string_view routing_key,
                                                  const PropertiesView& properties) {
  constexpr size_t kNamedMax = 256;
  const std::shared_lock lock(core_.registry.mutex);
  const auto vhost = core_.registry.find_vhost(vhost_name);
  if (!vhost) return {};
  std::vector<std::string_view> more;
  (void)append_sender_keys(properties, false, more);
  VhostWalk lookup(*vhost);
  walk_route(lookup, {exchange, routing_key, more, properties.headers, &properties, true}, walked_);
  if (walked_.queues.size() > kNamedMax) return {};
  std::vector<std::string> names;
  for (const QueueId id : walked_.queues) {
    const auto found = vhost->by_id.find(id);
    if (found == vhost->by_id.end()) continue;
    const QueueIdentity& queue = found->second->identity;
    names.push_back(queue.type == QueueType::stream ? "" : queue.name);
  }
  return names;
}

bool ShardDesk::has_workers(const std::string& vhost, std::string_view queue) {
  const std::shared_lock lock(core_.registry.mutex);
  const auto entry = core_.registry.find_queue(vhost, queue);
  return entry &&
         entry->handle->figures()[Figure::consumers] + entry->handle->figures()[Figure::acked] > 0;
}

bool ShardDesk::has_caller_gone(const std::string& vhost_name, std::string_view reply_to) {
  if (core_.connections.is_former_reply_address(reply_to)) return true;
  const std::shared_lock lock(core_.registry.mutex);
  const auto vhost = core_.registry.find_vhost(vhost_name);
  return vhost && vhost->has_lost_reply_queue(reply_to);
}

/// One rule may change thousands of queues, and all connections have to look.
void ShardDesk::review_deadlines() {
  constexpr uint32_t kGatherMs = 250;
  if (std::exchange(reviews_deadlines_, true)) return;
  run_later(kGatherMs, [this] {
    reviews_deadlines_ = false;
    core_.connections.review_deadlines();
  });
}

TrashKeeper* ShardDesk::trashes() { return core_.trashes.get(); }

void ShardDesk::store_places(QueueId stream, std::vector<StreamPlace> changed,
                             std::vector<StreamPlace> erased, Task then) {
  DefinitionBatch batch;
  for (const StreamPlace& place : changed)
    batch.puts.emplace_back(definition::place_key(stream, place), definition::value_of(place));
  for (const StreamPlace& place : erased)
    batch.erases.push_back(definition::place_key(stream, place));
  core_.write(std::move(batch), std::move(then));
}

std::optional<TtlHistory> ShardDesk::take_ttls(QueueId queue) { return core_.ttls.take(queue); }

void ShardDesk::store_ttls(QueueId queue, const TtlHistory& ttls) {
  // The next start spares the backlog in any case.
  DefinitionBatch batch{.puts = {}, .erases = {}, .is_expendable = true};
  StoredTtls::put(queue, ttls, batch);
  core_.write(std::move(batch), {});
}

QueuePages ShardDesk::take_failed_jobs(QueueId queue) { return core_.failed_jobs.take(queue); }

void ShardDesk::leave_failed_jobs(QueueId queue, const QueuePages& pages) {
  core_.failed_jobs.put(queue, pages);
}

void ShardDesk::store_failed_jobs(QueueId queue, const QueuePages& pages, Task then) {
  core_.write(core_.failed_jobs.batch_of(queue, pages), std::move(then));
}

QueuePages ShardDesk::take_imports(QueueId queue) { return core_.imports.take(queue); }

void ShardDesk::store_imports(QueueId queue, const QueuePages& pages, Task then) {
  core_.write(core_.imports.batch_of(queue, pages), std::move(then));
}

// -- Publishing in slices

LetterFanOut::LetterFanOut(QueueShard& home)
    : home_(home), disk_timer_([this] { publish_slice(); }) {}

uint64_t LetterFanOut::bytes_of(const PublishRequest& request) {
  return request.route.size() + request.header.size() + request.body.bytes().size();
}

bool LetterFanOut::must_slice(const PublishRequest& request,
                              const std::vector<std::shared_ptr<QueueHandle>>& targets) const {
  const size_t copies = targets.size();
  return !letters_.empty() || copies > kCopiesAtOnce || needs_persistent_file(request, targets) ||
         (copies > 1 &&
          (bytes_of(request) * copies > kFanOutSliceBytes || home_.letters_held_up()));
}

void LetterFanOut::add(const PublishRequest& request,
                       std::vector<std::shared_ptr<QueueHandle>> targets) {
  Letter& letter = letters_.emplace_back(request);
  letter.needs_file = needs_persistent_file(request, targets);
  letter.targets = std::move(targets);
  publish_slice();
}

void LetterFanOut::confirmed(uint64_t bytes) {
  unconfirmed_bytes_ -= bytes;
  publish_slice();
}

void LetterFanOut::publish_slice() {
  if (letters_.empty() || resting_) return;
  if (home_.store().disk_is_behind() && !home_.store().store().refuses_appends()) {
    Shard& shard = home_.shard();
    if (!disk_timer_.scheduled())
      shard.timers().schedule(disk_timer_, shard.steady_now().plus_ms(1));
    return;
  }
  // A full target may dead-letter what it refuses, which calls add() from within publish().
  if (std::exchange(publishing_, true)) return;
  for (size_t copies = 0; !letters_.empty() && unconfirmed_bytes_ < kFanOutSliceBytes; ++copies) {
    if (copies == kCopiesAtOnce) {
      resting_ = true;
      home_.shard().spend(Slice::kSteps);
      home_.shard().post_slice([weak = std::weak_ptr(self_)] {
        const auto self = weak.lock();
        if (!self) return;
        (*self)->resting_ = false;
        (*self)->publish_slice();
      });
      break;
    }
    Letter& letter = letters_.front();
    if (letter.needs_file) {
      copy_first_body();
      break;
    }
    unconfirmed_bytes_ += bytes_of(letter.request);
    letter.targets.back()->publish(letter.request);
    letter.targets.pop_back();
    if (letter.targets.empty()) letters_.pop_front();
  }
  publishing_ = false;
}

void LetterFanOut::copy_first_body() {
  resting_ = true;
  BodyFile& body = letters_.front().request.body.file();
  const auto copy = home_.store().store().bodies().create(body.size(), {.persistent = true});
  body.copy_to(home_.shard(), copy, [weak = std::weak_ptr(self_), copy](const auto& failure) {
    if (const auto self = weak.lock()) (*self)->on_body_copied(copy, failure);
  });
}

void LetterFanOut::on_body_copied(std::shared_ptr<BodyFile> copy, const std::string& failure) {
  Letter& letter = letters_.front();
  if (failure.empty()) {
    letter.needs_file = false;
    letter.set_file(std::move(copy));
  } else {
    // The source keeps a letter for which the disk has no room, and sends it again.
    const uint64_t number = letter.request.publish_number;
    const std::vector<ConfirmRange> refusals(letter.targets.size(),
                                             ConfirmRange{0, 0, number, number, true, true});
    unconfirmed_bytes_ += bytes_of(letter.request) * refusals.size();
    DeliverySink& router = *home_.find_sink(letter.request.from.connection);
    letters_.pop_front();
    router.on_confirm(refusals);
  }
  resting_ = false;
  publish_slice();
}

}  // namespace tarry
