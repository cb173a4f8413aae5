#include "broker/definitions/risks.h"

#include <algorithm>
#include <cmath>
#include <nlohmann/json.hpp>

#include "broker/definitions/definitions.h"
#include "broker/moves/desk.h"
#include "broker/moves/trashes.h"
#include "broker/policy/dead_letter_way.h"
#include "tarrymq/broker/json_values.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

using LimitInForce = std::optional<uint64_t>;
using DepartureCause = Departure::Cause;

bool is_lower(const LimitInForce& to, const LimitInForce& from) {
  return to && (!from || *to < *from);
}
bool has_length_limit(const QueueSettings& of) { return of.max_length || of.max_length_bytes; }
bool drops_head(const QueueSettings& of) {
  return has_length_limit(of) && of.overflow == Overflow::drop_head;
}

bool limits_more(const QueueSettings& before, const QueueSettings& after) {
  return is_lower(after.message_ttl_ms, before.message_ttl_ms) ||
         (drops_head(after) &&
          (!drops_head(before) || is_lower(after.max_length, before.max_length) ||
           is_lower(after.max_length_bytes, before.max_length_bytes)));
}

class RiskList {
 public:
  RiskList(const QueueSettings& before, const QueueSettings& after)
      : before_(before), after_(after) {}

  std::vector<std::string> find() && {
    add_if_lower("message-ttl", before_.message_ttl_ms, after_.message_ttl_ms,
                 " for later messages");
    add_if_lower("expires", before_.expires_ms, after_.expires_ms);
    add_if_lower("max-length", before_.max_length, after_.max_length);
    add_if_lower("max-length-bytes", before_.max_length_bytes, after_.max_length_bytes);
    add_if_lower("max-age", before_.max_age_ms, after_.max_age_ms);
    // Whoever adds retries together with a place for the rest loses nothing by their end.
    if (!after_.retry_enabled || !after_.dead_letter_exchange) check_retries();
    if (has_length_limit(before_) && !drops_head(before_) && drops_head(after_)) {
      const bool has_letters = before_.overflow == Overflow::reject_publish_dlx;
      add("overflow", has_letters ? "reject-publish-dlx" : "reject-publish", "drop-head");
    }
    if (before_.dead_letter_exchange) check_dead_letters();
    // It would no longer store every message, nor keep what is removed in its trash.
    if (before_.keeps_jobs && !after_.keeps_jobs) add("keeps_jobs", true, false);
    return std::move(found_);
  }

 private:
  template <class Value>
  static nlohmann::json or_none(const std::optional<Value>& value) {
    return value ? nlohmann::json(*value) : nlohmann::json();
  }

  void add(const char* key, const nlohmann::json& from, const nlohmann::json& to,
           const char* end = "") {
    const auto shown = [](const nlohmann::json& one) {
      return one.is_null() ? "none" : json_text(one);
    };
    found_.push_back(key + (" would be " + shown(to)) + " instead of " + shown(from) + end);
  }
  void add_if_lower(const char* key, const LimitInForce& from, const LimitInForce& to,
                    const char* end = "") {
    if (is_lower(to, from)) add(key, or_none(from), *to, end);
  }

  void check_retries() {
    const auto age = [](const QueueSettings& of) {
      return of.retry_enabled ? of.retry.max_age_ms : std::nullopt;
    };
    if (after_.delivery_limit < kEndlessLimit)
      add_if_lower("delivery-limit", before_.delivery_limit, after_.delivery_limit);
    add_if_lower("max_age", age(before_), age(after_));
  }

  void check_dead_letters() {
    const auto &exchange = after_.dead_letter_exchange, &key = after_.dead_letter_routing_key;
    if (exchange != before_.dead_letter_exchange)
      return add("dead-letter-exchange", or_none(before_.dead_letter_exchange), or_none(exchange));
    if (key != before_.dead_letter_routing_key)
      add("dead-letter-routing-key", or_none(before_.dead_letter_routing_key), or_none(key));
    if (before_.dead_letter_at_least_once && !after_.dead_letter_at_least_once)
      add("dead-letter-strategy", "at-least-once", "at-most-once");
  }

  const QueueSettings &before_, &after_;
  std::vector<std::string> found_;
};

// -- The messages that leave at once

uint64_t above(uint64_t amount, const LimitInForce& limit) {
  return amount - std::min(amount, limit.value_or(amount));
}

/// Returns how many of `count` messages of equal size, which have `all_bytes`, make up `bytes`.
uint64_t messages_in(uint64_t bytes, uint64_t count, uint64_t all_bytes) {
  if (bytes >= all_bytes) return bytes == 0 ? 0 : count;
  return static_cast<uint64_t>(std::ceil(static_cast<double>(bytes) * static_cast<double>(count) /
                                         static_cast<double>(all_bytes)));
}

/// Returns the ready messages that are over the length limits.
Departure overflow_of(const QueueSettings& settings, const QueueNumbers& now) {
  if (!drops_head(settings)) return {};
  const uint64_t ready = now[Figure::ready], bytes = now[Figure::ready_bytes];
  const uint64_t waiting = settings.limits_waiting ? now[Figure::delayed] : 0,
                 waiting_bytes = settings.limits_waiting ? now[Figure::delayed_bytes] : 0;
  const uint64_t by_length = std::min(ready, above(ready + waiting, settings.max_length));
  const uint64_t by_bytes =
      messages_in(above(bytes + waiting_bytes, settings.max_length_bytes), ready, bytes);
  return {by_bytes > 0 || waiting > 0 ? DepartureCause::size : DepartureCause::length,
          std::max(by_length, by_bytes), ready};
}

/// A stream drops whole segments, and only it knows their sizes and ages.
Departure retention_of(const QueueSettings& before, const QueueSettings& after,
                       const QueueNumbers& now, uint64_t now_ms) {
  const uint64_t held = now[Figure::stream_messages];
  const auto exceeds = [](uint64_t amount, const LimitInForce& from, const LimitInForce& to) {
    return is_lower(to, from) && amount > *to;
  };
  const bool drops =
      exceeds(held, before.max_length, after.max_length) ||
      exceeds(now[Figure::stream_bytes], before.max_length_bytes, after.max_length_bytes) ||
      exceeds(above(now_ms, now[Figure::first_stored_ms]), before.max_age_ms, after.max_age_ms);
  return {DepartureCause::retention, drops ? held : 0, held};
}

Departure departure_of(const QueueSettings& before, const QueueSettings& after,
                       const QueueNumbers& now) {
  if (is_lower(after.expires_ms, before.expires_ms) && now[Figure::consumers] == 0)
    return {DepartureCause::expiry, now[Figure::messages], now[Figure::messages]};
  // A queue may be over its present limits for a moment, which is not the change's doing.
  const Departure departure = overflow_of(after, now);
  return departure.count > overflow_of(before, now).count ? departure : Departure();
}

/// Returns where a message goes that a limit or a TTL removes, or that ends with its queue.
MessageFate fate_of(const Core& core, const QueueEntry& queue, const Vhost& routes,
                    const QueueSettings& settings, bool ends_with_queue) {
  const TrashBounds& trash = core.options.trash;
  const auto &exchange = settings.dead_letter_exchange, &key = settings.dead_letter_routing_key;
  const auto trash_if = [&](bool takes) {
    return MessageFate{takes && trash.bytes > 0 ? MessageFate::trash : MessageFate::lost};
  };
  if (queue.identity().type == QueueType::stream) return {};
  if (ends_with_queue || !exchange || settings.dead_letters_only_failures)
    return trash_if(settings.keeps_jobs && trash.keeps_discarded);
  const DeadLetterWay way{&*exchange, key ? &*key : nullptr};
  const bool returns = exchange->empty() && (!key || *key == queue.identity().name);
  // A letter that no queue takes is held, or else dropped.
  if (returns ||
      (!settings.dead_letter_at_least_once && !dead_letter_obstacle(routes, way).empty()))
    return trash_if(!queue.identity().exclusive);
  return {MessageFate::dead_letter,
          exchange->empty() ? "queue '" + *key + "'" : "exchange '" + *exchange + "'"};
}

uint64_t lost_of(const Core& core, const QueueIdentity& queue, const Departure& departure,
                 const QueueNumbers& now) {
  if (departure.fate.kind != MessageFate::trash)
    return departure.fate.kind == MessageFate::lost ? departure.count : 0;
  const uint64_t room = core.trashes->room_for(queue, TrashKind::discarded);
  const uint64_t bytes = now[Figure::message_bytes];
  return room >= bytes ? 0 : above(departure.count, messages_in(room, departure.held, bytes));
}

// -- The count afterwards

/// Queues remove messages in the background, so this looks at their figures until they are done.
class FigureWatch final : public RemovalCount, public std::enable_shared_from_this<FigureWatch> {
 public:
  explicit FigureWatch(const Core& core) : core_(core) {}

  void add(const QueueEntry& queue, const QueueSettings& settings, const QueueNumbers& now,
           const Departure& departure) {
    queues_.push_back({queue.handle, settings, departure.cause, departure.count,
                       progress_of(now, departure.cause), now[Figure::dead_lettering]});
  }

  void then(std::function<void(uint64_t)> done) override {
    done_ = std::move(done);
    core_.shards[0]->post([self = shared_from_this()] { self->look_later(); });
  }

 private:
  static constexpr uint32_t kPauseMs = 100, kLooksMax = 20;
  struct Watched {
    std::shared_ptr<QueueHandle> handle;
    QueueSettings settings;
    DepartureCause cause;
    uint64_t expected, progress, dead_lettering;
  };

  /// Returns a figure that grows as messages leave for this cause.
  static uint64_t progress_of(const QueueNumbers& now, DepartureCause cause) {
    if (cause == DepartureCause::retention) return now[Figure::first_offset];
    if (cause == DepartureCause::expiry) return now[Figure::deleted_ms];
    return now.of_reason(Figure::dead_lettered, DeathReason::maxlen) +
           now.of_reason(Figure::dropped, DeathReason::maxlen);
  }

  /// A queue that is still at work counts with what it is bound to remove.
  static uint64_t removed_from(const Watched& queue, bool& is_done) {
    const QueueNumbers now = queue.handle->figures().read();
    const uint64_t progress = above(progress_of(now, queue.cause), queue.progress);
    if (queue.cause == DepartureCause::retention) return std::min(progress, queue.expected);
    if (queue.cause == DepartureCause::expiry)
      return progress > 0 || queue.handle->gone() ? queue.expected : 0;
    if (overflow_of(queue.settings, now).count == 0 &&
        now[Figure::dead_lettering] <= queue.dead_lettering)
      return progress;
    is_done = false;
    return std::max(progress, queue.expected);
  }

  void look_later() {
    core_.desks[0]->run_later(kPauseMs, [self = shared_from_this()] { self->look(); });
  }

  void look() {
    bool is_done = true;
    uint64_t removed = 0;
    for (const Watched& queue : queues_) removed += removed_from(queue, is_done);
    if (!is_done && ++looks_ < kLooksMax) return look_later();
    queues_.clear();
    std::exchange(done_, {})(removed);
  }

  const Core& core_;
  std::vector<Watched> queues_;
  std::function<void(uint64_t)> done_;
  uint32_t looks_ = 0;
};

void add_departure(Departure departure, MessageRisks& out) {
  ++out.queues;
  out.messages += departure.count;
  out.lost += departure.lost;
  out.digest +=
      stable_hash(departure.vhost + '\0' + departure.queue + '\0' + departure.fate.target);
  const auto place =
      std::ranges::upper_bound(out.largest, departure.count, std::greater(), &Departure::count);
  out.largest.insert(place, std::move(departure));
  if (out.largest.size() > MessageRisks::kShownMax) out.largest.pop_back();
}

void add_later_risk(const std::string& queue, LaterRisk risk, MessageRisks& out) {
  if (out.later.size() >= MessageRisks::kShownMax && !out.later.contains(risk)) {
    ++out.more_at_risk;
    return;
  }
  out.later[std::move(risk)].add(queue);
}

}  // namespace

std::vector<std::string> risks_between(const QueueSettings& before, const QueueSettings& after) {
  return RiskList(before, after).find();
}

void add_risks(const Core& core, const QueueEntry& queue, const Vhost& routes,
               const QueueSettings& before, const QueueSettings& after, MessageRisks& out) {
  const QueueIdentity& identity = queue.identity();
  const QueueNumbers now = queue.handle->figures().read();
  Departure departure = identity.type == QueueType::stream
                            ? retention_of(before, after, now, core.clock.wall_now().floor_ms())
                            : departure_of(before, after, now);
  LaterRisk later{identity.vhost};
  for (const std::string& risk : risks_between(before, after)) add_listed(later.changes, risk);
  // A departure says where the messages go.
  if (departure.count == 0 && limits_more(before, after))
    later.fate = fate_of(core, queue, routes, after, false);
  if (!later.changes.empty()) add_later_risk(identity.name, std::move(later), out);
  if (departure.count == 0) return;
  departure.vhost = identity.vhost;
  departure.queue = identity.name;
  departure.expires_ms = after.expires_ms.value_or(0);
  departure.fate = fate_of(core, queue, routes, after, departure.cause == DepartureCause::expiry);
  departure.lost = lost_of(core, identity, departure, now);
  if (!out.removals) out.removals = std::make_shared<FigureWatch>(core);
  static_cast<FigureWatch&>(*out.removals).add(queue, after, now, departure);
  add_departure(std::move(departure), out);
}

}  // namespace tarry
