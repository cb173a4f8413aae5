#include "queue/failures/message_facts.h"

#include <algorithm>

#include "queue/failures/attempt_history.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/queue/dead_letter_sink.h"
#include "tarrymq/retry/cause.h"

namespace tarry {
namespace {

std::string_view text_field(ByteSpan table, std::string_view name, std::string_view fallback = {}) {
  const auto field = find_field(table, name);
  return field && field->type == 'S' ? as_text(field->value) : fallback;
}

}  // namespace

bool keeps_dead_letters(const QueueContext& queue) {
  return !queue.serves_delayed_exchange() &&
         (queue.ttl_ms() == UINT64_MAX || !queue.settings().dead_letter_exchange);
}

Fetch MessageFacts::load(Lane& lane, const SegmentView& segment, Position position,
                         bool with_record, bool alone) {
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
    if (const Fetch fetch = segment.read(position, alone, fetched, behind); fetch != Fetch::ok)
      return fetch;
    next_ = {position.segment, position.ordinal + 1, behind};
    lane_ = lane.number;
  }
  describe(standing);
  return Fetch::ok;
}

void MessageFacts::describe_ready(Lane& lane, const Fetched& read, bool with_fault) {
  fetched = read;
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
  death = {{}, {}, route.exchange, route.routing_key, std::nullopt};
  error = stored_error_;
  bool has_been_here = false;
  TableReader fields(properties.has_death || properties.has_delivery_count ? properties.headers
                                                                           : ByteSpan());
  for (FieldView field; fields.next(field);) {
    if (field.name == "x-death" && field.type == 'A') has_been_here = read_deaths(field.value);
    if (field.name == "x-delivery-count") death.delivery_count = field_integer(field);
    if (field.name == "x-last-error" && field.type == 'S' && error.empty() &&
        standing != Standing::waiting && standing != Standing::planned)
      error = as_text(field.value);
  }
  // A message that has come back by way of a wait queue is at work again.
  const bool is_letter = home_.is_trash() || (record.hops > 0 && !death.queue.empty() &&
                                              !has_been_here && keeps_dead_letters(home_));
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
  fault = read_fault(home_, fetched.record, properties.headers);
  if (!fault) return;
  const std::string& origin = fault->origin.empty() ? home_.identity.name : fault->origin;
  const RouteParts route = fault->route.value_or(RouteParts{"", fault->origin});
  death = {origin, kFaultReason, route.exchange, route.routing_key, fault->retries};
  error = fault->error;
  state = MessageState::dead;
}

bool MessageFacts::stays(bool is_named, bool goes_to_origin, FaultsLeft& left) {
  if (!fault || (is_named && !goes_to_origin)) return false;
  if (!is_named || fault->origin.empty()) {
    ++(is_named ? left.without_origin : left.unnamed);
    return true;
  }
  // Otherwise anybody could have an operator's retry carry a message into any queue.
  constexpr size_t kCredibleMax = 1000;
  if (credible_.size() == kCredibleMax) credible_.clear();
  const std::string_view exchange = split_route(fetched.record.route).exchange;
  const auto [known, is_new] = credible_.try_emplace(make_route(exchange, fault->origin));
  if (DeadLetterSink* sink = home_.letter_sink(); is_new && sink)
    known->second = sink->writers_may_use(home_.identity.vhost, exchange, fault->origin);
  if (!known->second) ++left.doubtful;
  return !known->second;
}

/// Returns true if the message has died in this very queue before.
bool MessageFacts::read_deaths(ByteSpan history) {
  ArrayReader entries(history);
  FieldView entry;
  if (!entries.next(entry) || entry.type != 'F') return false;
  death.queue = text_field(entry.value, "queue");
  death.reason = text_field(entry.value, "reason");
  const std::string_view exchange = text_field(entry.value, "exchange", death.exchange);
  std::string_view routing_key = death.routing_key;
  if (const auto keys = find_field(entry.value, "routing-keys"); keys && keys->type == 'A') {
    if (FieldView key; ArrayReader(keys->value).next(key) && key.type == 'S')
      routing_key = as_text(key.value);
  }
  // A client may have written names that are too long for a route.
  if (exchange.size() <= UINT8_MAX && routing_key.size() <= UINT8_MAX) {
    death.exchange = exchange;
    death.routing_key = routing_key;
  }
  bool here = death.queue == home_.identity.name;
  while (!here && entries.next(entry))
    here = entry.type == 'F' && text_field(entry.value, "queue") == home_.identity.name;
  return here;
}

bool MessageFacts::is_snoozed() const {
  return !has_died() && last_attempt_kind({}, attempts) == AttemptKind::snooze;
}

std::string_view MessageFacts::cause_without_text() const {
  if (reason == "expired") return "Expired";
  if (reason == "maxlen") return "Queue was full";
  if (reason == "unroutable") return "No route";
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
  return reason == "expired" || reason == "maxlen" || reason == "unroutable" ? 0 : 1;
}

uint64_t MessageFacts::failed_ms() const {
  if (fault && fault->time_of_day_ms) {
    if (!day_) day_ = TimeOfDayMeter().read(home_.shard.clock());
    return std::min(day_->to_broker_ms(*fault->time_of_day_ms), fetched.record.published_ms);
  }
  if (has_died()) return fetched.record.published_ms;
  const uint64_t time_of_day_ms = last_attempt_time(attempts);
  if (time_of_day_ms == 0) return 0;
  if (!day_) day_ = TimeOfDayMeter().read(home_.shard.clock());
  return day_->to_broker_ms(time_of_day_ms);
}

uint64_t MessageFacts::bytes() const {
  return stored_error_.size() + fetched.record.header.size() + fetched.record.body.bytes().size();
}

}  // namespace tarry
