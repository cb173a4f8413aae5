#include "queue/failures/message_facts.h"

#include <algorithm>
#include <array>
#include <utility>

#include "queue/dead_letters/removed_letter.h"
#include "queue/failures/attempt_history.h"
#include "tarrymq/amqp/origin_note.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/queue/named_origins.h"
#include "tarrymq/retry/cause.h"

namespace tarry {
namespace {

std::string_view text_field(ByteSpan table, std::string_view name, std::string_view fallback = {}) {
  const auto field = find_field(table, name);
  return field && field->type == 'S' ? as_text(field->value) : fallback;
}

}  // namespace

ByteSpan deaths_in(ByteSpan headers) {
  const auto history = find_field(headers, "x-death");
  return history && history->type == 'A' ? history->value : ByteSpan();
}

bool names_queue(ByteSpan deaths, std::string_view queue) {
  ArrayReader entries(deaths);
  for (FieldView entry; entries.next(entry);) {
    if (entry.type == 'F' && text_field(entry.value, "queue") == queue) return true;
  }
  return false;
}

LastDeath newest_death(ByteSpan deaths, RouteParts route) {
  LastDeath death{{}, {}, route.exchange, route.routing_key, std::nullopt};
  FieldView entry;
  if (!ArrayReader(deaths).next(entry) || entry.type != 'F') return death;
  death.queue = text_field(entry.value, "queue");
  death.reason = text_field(entry.value, "reason");
  route.exchange = text_field(entry.value, "exchange", route.exchange);
  if (const auto keys = find_field(entry.value, "routing-keys"); keys && keys->type == 'A') {
    if (FieldView key; ArrayReader(keys->value).next(key) && key.type == 'S')
      route.routing_key = as_text(key.value);
  }
  // A client may have written names that are too long for a route.
  if (route.exchange.size() <= UINT8_MAX && route.routing_key.size() <= UINT8_MAX) {
    death.exchange = route.exchange;
    death.routing_key = route.routing_key;
  }
  return death;
}

std::vector<NamedOrigin> named_origins(const QueueIdentity& holder, DeadLetterSink* router,
                                       ByteSpan route, const PropertiesView& properties) {
  std::vector<NamedOrigin> origins;
  const auto add = [&origins](std::string_view queue, std::optional<RouteParts> way) {
    if (!queue.empty() && queue.size() <= UINT8_MAX) origins.push_back({std::string(queue), way});
  };
  if (properties.has_death) {
    const LastDeath death = last_death(properties.headers, split_route(route));
    add(death.queue, RouteParts{death.exchange, death.routing_key});
  }
  if (properties.has_fault) {
    if (const auto fault = read_fault({holder, router}, route, properties))
      add(fault->origin, fault->route);
  }
  return origins;
}

bool keeps_dead_letters(const QueueContext& queue) {
  return !queue.serves_delayed_exchange() &&
         (queue.ttl_ms() == UINT64_MAX || !queue.expires_onward());
}

Fetch MessageFacts::load(Lane& lane, const SegmentView& segment, Position position,
                         bool with_record) {
  const Standing standing = segment.standing(position.ordinal);
  if (standing == Standing::gone) return Fetch::none;
  if (segment.error(position.ordinal, stored_error_) == Fetch::pending) return Fetch::pending;
  fetched = {};
  attempts.clear();
  if (with_record) {
    if (standing != Standing::waiting && read_attempts(lane, position, attempts) == Fetch::pending)
      return Fetch::pending;
    if (position == next_ && lane.number == lane_) position = next_;
    uint32_t behind = 0;
    if (const Fetch fetch = segment.read(position, fetched, behind); fetch != Fetch::ok)
      return fetch;
    next_ = {position.segment, position.ordinal + 1, behind};
    lane_ = lane.number;
  }
  describe(standing);
  return Fetch::ok;
}

void MessageFacts::describe_ready(Lane& lane, const Fetched& read, bool with_fault) {
  fetched = read;
  if (std::exchange(lane_, lane.number) != lane.number) next_ = {};
  attempts.clear();
  stored_error_ = read.has_error ? lane.log->park_error(read.position) : std::string();
  describe(Standing::ready, with_fault);
}

void MessageFacts::describe(Standing standing, bool with_fault) {
  const RecordView& record = fetched.record;
  std::string malformed;
  if (record.header.empty() || !PropertiesView::parse_into(record.header, properties, malformed))
    properties = {};
  const RouteParts route = record.route.empty() ? RouteParts{} : split_route(record.route);
  death = last_death(properties.has_death ? properties.headers : ByteSpan(), route);
  if (const auto removal = home_.is_trash() ? removal_reason(properties.headers) : "";
      !removal.empty())
    death = {home_.identity.name, removal, route.exchange, route.routing_key, {}};
  // The broker has written the newest death of what it has moved here as a dead letter.
  is_credible = home_.is_trash() || (record.hops > 0 && record.birthmark != 0) ||
                origin_note_allows(properties.headers, death.queue);
  if (!is_credible) death = {death.queue, death.reason, route.exchange, route.routing_key, {}};
  error = stored_error_;
  TableReader fields(properties.has_death || properties.has_delivery_count ? properties.headers
                                                                           : ByteSpan());
  for (FieldView field; fields.next(field);) {
    if (field.name == "x-delivery-count") death.delivery_count = field_integer(field);
    if (field.name == "x-last-error" && field.type == 'S' && error.empty() &&
        standing != Standing::waiting && standing != Standing::planned)
      error = as_text(field.value);
  }
  // A message that has come back by way of a wait queue is at work again.
  const bool is_letter =
      home_.is_trash() ||
      (record.hops > 0 && !death.queue.empty() && is_credible && keeps_dead_letters(home_) &&
       !has_died_in(properties.headers, home_.identity.name));
  state = standing == Standing::waiting   ? MessageState::waiting
          : standing == Standing::planned ? MessageState::planned
          : standing == Standing::dying   ? MessageState::moving
          : is_letter                     ? letter_state(home_)
          : standing == Standing::out     ? MessageState::unacked
                                          : MessageState::ready;
  fault.reset();
  // A framework publishes its faults, so one that the broker has moved here was sent on to work.
  if (with_fault && properties.has_fault && record.birthmark == 0 && keeps_dead_letters(home_) &&
      (state == MessageState::ready || state == MessageState::unacked))
    describe_fault();
  if (is_letter && error.empty() &&
      (death.reason == "rejected" || death.reason == "delivery_limit"))
    error = stored_error_ = dramatiq_trace(record);
  queue = has_died() ? death.queue : home_.identity.name;
  reason = has_died() ? death.reason : std::string_view();
}

void MessageFacts::describe_fault() {
  fault = read_fault({home_.identity, home_.letter_sink()}, fetched.record.route, properties);
  if (fault && fault->origin == home_.identity.name) fault.reset();
  if (!fault) return;
  is_credible = fault->origin.empty() || origin_note_allows(properties.headers, fault->origin);
  // Otherwise its text would show up among the failures and incidents of the queue that it names.
  if (!is_credible) {
    fault->origin.clear();
    fault->route = split_route(fetched.record.route);
  }
  const std::string& origin = fault->origin.empty() ? home_.identity.name : fault->origin;
  const RouteParts route = fault->route.value_or(RouteParts{"", fault->origin});
  death = {origin, kFaultReason, route.exchange, route.routing_key, fault->retries};
  error = fault->error;
  state = MessageState::dead;
}

bool MessageFacts::stays(bool is_named, bool goes_to_origin, FaultsLeft& left) const {
  if (!fault || (is_named && (!goes_to_origin || !fault->origin.empty()))) return false;
  ++(!is_named ? left.unnamed : is_credible ? left.without_origin : left.doubtful);
  return true;
}

bool MessageFacts::is_snoozed() const {
  return !has_died() && last_attempt_kind({}, attempts) == AttemptKind::snooze;
}

std::string_view MessageFacts::cause_without_text() const {
  if (reason == "expired") return "Expired";
  if (reason == "maxlen") return "Queue was full";
  if (reason == "unroutable") return "No route";
  if (reason == "purged") return "Purged";
  if (reason == "deleted") return "Queue was deleted";
  if (reason == "duplicate") return "Duplicate";
  const auto kind =
      has_died() ? last_attempt_kind(properties.headers, {}) : last_attempt_kind({}, attempts);
  if (kind == AttemptKind::snooze) return {};
  if (kind == AttemptKind::channel_closed) return "The consumer crashed or closed its channel";
  if (kind == AttemptKind::timeout) return "The consumer timeout has passed";
  const bool waits = state == MessageState::waiting && !home_.serves_delayed_exchange();
  return kind || waits || has_died() ? kNoErrorText : std::string_view();
}

const MessageFacts::Naming& MessageFacts::name_cause() {
  if (error == naming_.error && !naming_.line.empty()) return naming_;
  const std::string_view without_text = cause_without_text();
  if (error == naming_.error && without_text == naming_.without_text) return naming_;
  naming_.error = error;
  naming_.without_text = without_text;
  naming_.line = tarry::error_line(error);
  naming_.cause = naming_.line.empty() ? std::string(without_text) : cause_of_line(naming_.line);
  naming_.id = naming_.cause.empty() ? std::string() : tarry::cause_id(naming_.cause);
  return naming_;
}

uint64_t MessageFacts::failed_attempts() const {
  const bool dead = has_died();
  const auto history = attempts_of(dead ? properties.headers : ByteSpan(), dead ? "" : attempts);
  if (!history.empty()) return history.back().number;
  if (!dead) return fetched.counter;
  if (death.delivery_count)
    return static_cast<uint64_t>(std::max<int64_t>(*death.delivery_count, 0)) + 1;
  constexpr std::array<std::string_view, 6> kNoFailures{"expired", "maxlen",  "unroutable",
                                                        "purged",  "deleted", "duplicate"};
  return std::ranges::count(kNoFailures, reason) > 0 ? 0 : 1;
}

uint64_t MessageFacts::failed_ms() const {
  if (fault && fault->time_of_day_ms) {
    if (!day_) day_ = TimeOfDayMeter().read(home_.shard.clock());
    return std::min(day_->to_broker_ms(*fault->time_of_day_ms), fetched.record.published_ms);
  }
  if (has_died()) return fetched.record.first_published_ms();
  const uint64_t time_of_day_ms = last_attempt_time(attempts);
  if (time_of_day_ms == 0) return 0;
  if (!day_) day_ = TimeOfDayMeter().read(home_.shard.clock());
  return day_->to_broker_ms(time_of_day_ms);
}

uint64_t MessageFacts::bytes() const {
  return stored_error_.size() + fetched.record.header.size() + fetched.record.body.bytes().size();
}

}  // namespace tarry
