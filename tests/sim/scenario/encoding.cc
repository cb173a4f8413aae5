#include "sim/scenario/encoding.h"

#include <algorithm>
#include <stdexcept>

#include "support/manual_clock.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/runtime/clock.h"

namespace tarry::scenario {
namespace {

constexpr int kBodyBytesMin = 10;

// A policy's key is the argument without "x-".
constexpr std::pair<Option, std::string_view> kIntegerArguments[] = {
    {Option::min, "x-delayed-retry-min"},
    {Option::multiplier, "x-delayed-retry-multiplier"},
    {Option::max, "x-delayed-retry-max"},
    {Option::max_age, "x-delayed-retry-max-age"},
    {Option::limit, "x-delivery-limit"},
    {Option::ttl, "x-message-ttl"},
    {Option::expires, "x-expires"},
    {Option::max_length, "x-max-length"},
    {Option::max_bytes, "x-max-length-bytes"},
    {Option::priorities, "x-max-priority"},
    {Option::group_limit, "x-group-limit"},
    {Option::breaker, "x-breaker-failures"},
    {Option::probe_max, "x-breaker-probe-max"},
    {Option::hold_max, "x-breaker-hold-max"}};
constexpr std::pair<Option, std::string_view> kTextArguments[] = {
    {Option::type, "x-delayed-retry-type"}, {Option::delays, "x-delayed-retry-delays"},
    {Option::overflow, "x-overflow"},       {Option::group_by, "x-group-by"},
    {Option::group_order, "x-group-order"}, {Option::group_rate, "x-group-rate"},
    {Option::rate, "x-rate-limit"}};

const FieldValue& required(const FieldTable& table, const std::string& name) {
  const FieldValue* value = table.find(name);
  if (!value) throw std::runtime_error("a message lacks the field " + name);
  return *value;
}

const std::string& text_in(const FieldTable& table, const std::string& name) {
  return std::get<std::string>(required(table, name).value);
}

/// Reads an integer, or a text that holds one.
int number_in(const FieldTable& table, const std::string& name, int if_missing = 0) {
  const FieldValue* value = table.find(name);
  if (!value) return if_missing;
  const int number =
      value->text() ? std::stoi(*value->text()) : static_cast<int>(value->integer().value());
  if (number == if_missing) throw std::runtime_error("the field " + name + " should be absent");
  return number;
}

Death decode_death(const FieldTable& entry) {
  const auto reason = std::find(kReasonNames.begin(), kReasonNames.end(), text_in(entry, "reason"));
  if (reason == kReasonNames.end()) throw std::runtime_error("x-death has an unknown reason");
  const auto& keys = std::get<FieldArray>(required(entry, "routing-keys").value);
  return {std::stoi(text_in(entry, "queue").substr(1)),
          static_cast<int>(reason - kReasonNames.begin()), number_in(entry, "count"),
          route_of(text_in(entry, "exchange"), std::get<std::string>(keys.at(0).value)),
          number_in(entry, "original-expiration", kUnset)};
}

}  // namespace

FieldTable queue_arguments(const Step& declare) {
  FieldTable table;
  for (const auto& [option, name] : kIntegerArguments) {
    if (declare.has(option)) table.set(name, FieldValue::int32(declare[option]));
  }
  for (const auto& [option, name] : kTextArguments) {
    if (declare.has(option)) table.set(name, FieldValue::text(value_name(option, declare[option])));
  }
  if (const int to = declare[Option::dead_letter]; to != kUnset) {
    table.set("x-dead-letter-exchange", FieldValue::text(exchange_name(to)));
    if (to < kQueues) table.set("x-dead-letter-routing-key", FieldValue::text(queue_name(to)));
  }
  if (declare.has(Option::at_least_once))
    table.set("x-dead-letter-strategy", FieldValue::text("at-least-once"));
  if (declare.has(Option::single_active))
    table.set("x-single-active-consumer", FieldValue::boolean(true));
  if (declare.has(Option::isolate))
    table.set("x-isolate-suspects", FieldValue::boolean(declare[Option::isolate] != 0));
  return table;
}

FieldTable policy_definition(const Step& policy) {
  FieldTable table;
  for (const auto& [option, name] : kIntegerArguments) {
    if (policy.has(option)) table.set(name.substr(2), FieldValue::int64(policy[option]));
  }
  return table;
}

Publish make_publish(const Step& step, int id) {
  const int destination = step.get(Option::exchange, step.queue);
  Message message;
  message.id = id;
  message.bytes = kBodyBytesMin + step.get(Option::padding, 0);
  message.priority = step.get(Option::priority, 0);
  message.persistent = !step.has(Option::transient);
  message.route = route_of(exchange_name(destination), queue_name(step.queue));
  message.ttl = step[Option::ttl];
  message.delay = step.get(Option::delay, 0);
  message.delivery_count = step.get(Option::own_count, 0);
  message.key = step.get(Option::key, 0);
  return {message, destination};
}

std::string header_of(const Message& message) {
  PropertiesBuilder properties;
  properties.delivery_mode = message.persistent ? 2 : 1;
  if (message.priority > 0) properties.priority = static_cast<uint8_t>(message.priority);
  if (message.ttl != kUnset) properties.expiration = std::to_string(message.ttl);
  FieldTable headers;
  if (message.delay > 0) headers.set("x-delay", FieldValue::int32(message.delay));
  if (message.delivery_count > 0)
    headers.set("x-delivery-count", FieldValue::int32(message.delivery_count));
  if (message.key > 0) headers.set("key", FieldValue::text(kKeyNames.at(message.key)));
  if (!headers.empty()) properties.headers = headers;
  return properties.build(message.bytes);
}

std::string body_of(const Message& message) {
  std::string body = std::to_string(message.id);
  body.resize(message.bytes, static_cast<char>('a' + message.id % 26));
  return body;
}

std::string header_of(const Settlement& settlement) {
  PropertiesBuilder properties;
  FieldTable& headers = properties.headers.emplace();
  if (settlement.delay != kUnset) headers.set("x-retry-delay", FieldValue::int32(settlement.delay));
  if (settlement.error > 0)
    headers.set("x-retry-error", FieldValue::text(std::to_string(settlement.error)));
  if (settlement.verdict == Verdict::permanent)
    headers.set("x-retry-permanent", FieldValue::boolean(true));
  return properties.build(0);
}

Message decode_message(std::string route, std::string_view header, const std::string& body) {
  const auto view = PropertiesView::parse(as_bytes(header));
  if (!view) throw std::runtime_error("a header is malformed: " + view.error());
  Message message;
  message.id = std::stoi(body);
  message.bytes = static_cast<int>(view->body_size);
  if (body != body_of(message)) throw std::runtime_error("a body has changed: " + body);
  message.priority = view->priority.value_or(0);
  message.persistent = view->delivery_mode == 2;
  message.route = std::move(route);
  if (view->expiration) message.ttl = std::stoi(std::string(*view->expiration));
  if (view->headers.empty()) return message;
  const FieldTable headers = *FieldTable::decode(view->headers);
  message.delay = number_in(headers, "x-delay");
  message.delivery_count = number_in(headers, "x-delivery-count");
  message.error = number_in(headers, "x-last-error");
  if (headers.find("key")) message.key = std::stoi(text_in(headers, "key").substr(1)) + 1;
  if (!view->has_death) return message;
  for (const FieldValue& entry : std::get<FieldArray>(required(headers, "x-death").value))
    message.deaths.push_back(decode_death(std::get<FieldTable>(entry.value)));
  const Death& newest = message.deaths.at(0);
  if (text_in(headers, "x-last-death-queue") != queue_name(newest.queue) ||
      text_in(headers, "x-last-death-reason") != kReasonNames.at(newest.reason)) {
    throw std::runtime_error("the x-last-death headers differ from x-death");
  }
  return message;
}

std::string route_of(std::string_view exchange, std::string_view key) {
  return std::string(exchange).append("/").append(key);
}

int scenario_time(uint64_t broker_ms) {
  return static_cast<int>(broker_ms - ManualClock().wall_now().floor_ms());
}

void set_answer(Request& request, std::string answer) {
  if (request.answer) throw std::runtime_error("a second answer came to " + describe(request.step));
  request.answer = std::move(answer);
}

}  // namespace tarry::scenario
