#include "broker/vhost/declare.h"

#include <optional>

#include "broker/vhost/holding.h"
#include "broker/wording.h"
#include "tarrymq/amqp/line_ends.h"
#include "tarrymq/broker/setting_values.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/retry_names.h"

namespace tarry {
namespace {

constexpr ArgumentValues kInitialOffsets{ArgumentValues::Type::integer, 0, (int64_t{1} << 62) - 1};

/// These arguments count when a queue is declared again. Any other one is only stored.
bool is_compared(const QueueArgument& row, QueueType type, bool is_fed) {
  if (row.has(QueueArgument::kFeed)) return is_fed;
  const bool as_in_rabbitmq = type == QueueType::stream && row.is_argument_of(type) &&
                              (row.is_only_for_streams() || row.name == "x-queue-leader-locator");
  return as_in_rabbitmq || row.has_effect_on(type);
}

/// Says what to use instead of an argument that streams do not have, or returns "".
std::string instead_on_stream(const QueueArgument& row) {
  if (row.name == "x-message-ttl") return ": use x-max-age to limit how long it keeps messages";
  if (row.name == kStreamSource) return ": set x-queue-type to classic or quorum";
  if (row.has(QueueArgument::kNoEffect) || row.name == "x-expires") return {};
  return ": x-queue-type stream keeps every message; put it on a queue with x-stream-source";
}

Result<void, PeerError> check_stream(const std::string& vhost, const QueueDeclare& declare) {
  const char* property = declare.exclusive     ? "exclusive-owner"
                         : declare.auto_delete ? "auto-delete"
                         : !declare.durable    ? "non-durable"
                                               : nullptr;
  if (!property) return check_foreign_arguments(vhost, declare);
  return PeerError::precondition_failed(
      "invalid property '" + std::string(property) + "' for " + queue_named(declare.name, vhost) +
      ": x-queue-type stream must be durable, not exclusive and not auto-delete");
}

std::optional<ArgumentComplaint> check_feed_arguments(const QueueDeclare& declare) {
  const FieldValue* source = declare.arguments.find(kStreamSource);
  if (!source) return std::nullopt;
  const std::string& name = *source->text();
  if (name.empty() || name.size() > kNameBytesMax || has_line_end(name) || name == declare.name) {
    return {{std::string(kStreamSource),
             "expected the name of a stream: 1 to 255 bytes without line ends, and not the "
             "queue's own"}};
  }
  const auto options = feed_options_of(declare.arguments);
  return options ? std::nullopt : std::optional(options.error());
}

std::optional<std::string> argument_complaint(const QueueArgument& row, const FieldValue& value,
                                              const QueueDeclare& declare) {
  const bool is_type = row.name == "x-queue-type";
  if (!row.values.include(value)) {
    const bool no_integer = row.values.type == ArgumentValues::Type::integer && !value.is_integer();
    return (no_integer ? "expected an integer" : row.values.expected()) + ", got " +
           value_in_words(&value);
  }
  if (is_type && *value.text() == "quorum" && !declare.durable)
    return "a queue of type quorum must be durable, got durable = false";
  if (row.name == "x-dead-letter-routing-key" && !declare.arguments.find("x-dead-letter-exchange"))
    return "requires x-dead-letter-exchange, which is missing";
  return std::nullopt;
}

/// Needs the queue's retry settings and identity in `queue` (flow-spec 1 and 2).
std::optional<ArgumentComplaint> check_flow_arguments(const FieldTable& arguments,
                                                      RetriesFrom retries, CheckedQueue& queue) {
  auto values = read_settings(kFlowRows, arguments, &SettingKey::argument);
  if (!values) return values.error();
  queue.flow = std::move(*values);
  const auto skipped =
      drop_skipped(queue.flow, queue.settings.retry_enabled || retries == RetriesFrom::anywhere,
                   queue.identity, &SettingKey::argument);
  if (skipped.empty()) return std::nullopt;
  return {{skipped[0].key->argument, skipped[0].reason}};
}

/// No x-queue-type is classic.
bool same_queue_type(const FieldValue* a, const FieldValue* b) {
  static const FieldValue classic = FieldValue::text("classic");
  return (a ? *a : classic).equivalent(b ? *b : classic);
}

bool is_same_age(const FieldValue& a, const FieldValue& b) {
  const auto ms = a.text() ? parse_stream_age(*a.text()) : std::nullopt;
  return ms && b.text() && ms == parse_stream_age(*b.text());
}

bool is_integer_as_float(const FieldValue& value, const FieldValue& integer) {
  const auto number = integer.integer();
  return number && value.equivalent({'d', static_cast<double>(*number)});
}

constexpr const SettingKey& kLimitKey = *find_setting(kRetryRows, "limit");
constexpr const char* kRetryMin = "x-delayed-retry-min";
constexpr const char* kNeedsRetryMin =
    "requires x-delayed-retry-min or x-delayed-retry-delays, and both are missing";

/// Returns what keeps this queue from having retries (retry-spec 5).
std::optional<ArgumentComplaint> conflict_with_retries(const QueueDeclare& declare,
                                                       const std::string& enabler) {
  if (const FieldValue* on = declare.arguments.find("x-message-deduplication");
      on && on->boolean() == true) {
    return {{"x-message-deduplication",
             "a queue with " + enabler + " does not support message deduplication"}};
  }
  if (declare.name.size() <= kRetryQueueNameBytesMax) return std::nullopt;
  return {{enabler, "the queue name has " + std::to_string(declare.name.size()) +
                        " bytes, but at most " + std::to_string(kRetryQueueNameBytesMax) +
                        " are allowed, because waiting messages are kept in '" +
                        companion_name("<queue>'")}};
}

}  // namespace

QueueType queue_type_of(const FieldTable& arguments) {
  const FieldValue* name = arguments.find("x-queue-type");
  if (!name || !name->text()) return QueueType::classic;
  return declarable_queue_type(*name->text()).value_or(QueueType::classic);
}

Result<ReaderOptions, ArgumentComplaint> feed_options_of(const FieldTable& arguments) {
  return ReaderOptions::parse(as_bytes(arguments.encode()));
}

Result<CheckedQueue, PeerError> check_queue(const std::string& vhost, const QueueDeclare& declare,
                                            RetriesFrom retries) {
  if (declare.name.size() > kNameBytesMax) return name_too_long("queue name", declare.name);
  CheckedQueue out;
  out.identity.vhost = vhost;
  out.identity.name = declare.name;
  // An exclusive queue ends with its connection, so nothing of it is worth keeping over a restart.
  out.identity.durable = declare.durable && !declare.exclusive;
  out.identity.exclusive = declare.exclusive;
  out.identity.auto_delete = declare.auto_delete;
  out.identity.type = queue_type_of(declare.arguments);
  const auto refuse = [&](const ArgumentComplaint& complaint) {
    return invalid_argument(complaint.argument, queue_named(declare.name, vhost), complaint.text);
  };
  if (out.identity.type == QueueType::stream) {
    if (auto suits = check_stream(vhost, declare); !suits) return suits.error();
    const FieldValue* offset = declare.arguments.find(kInitialOffset);
    if (offset && kInitialOffsets.include(*offset))
      out.identity.initial_offset = static_cast<uint64_t>(*offset->integer());
  }
  for (const QueueArgument& row : queue_arguments()) {
    if (!row.has_effect_on(out.identity.type) || row.has(QueueArgument::kSetting)) continue;
    const FieldValue* value = declare.arguments.find(row.name);
    if (!value) continue;
    if (auto complaint = argument_complaint(row, *value, declare))
      return refuse({std::string(row.name), *complaint});
    if (row.store) row.store(*value, out);
  }
  if (auto complaint = check_retry_arguments(declare, out.settings)) return refuse(*complaint);
  auto deduplication = deduplication_of(declare.arguments);
  if (!deduplication) return refuse(deduplication.error());
  if (*deduplication)
    out.identity.deduplication = std::make_shared<Deduplication>(std::move(**deduplication));
  if (auto complaint = check_flow_arguments(declare.arguments, retries, out))
    return refuse(*complaint);
  if (auto complaint = check_feed_arguments(declare)) return refuse(*complaint);
  if (is_holding_name(declare.name)) {
    out.identity.type = QueueType::holding;
    out.identity.holds_for = declare.name.substr(kHoldingPrefix.size());
  }
  return out;
}

std::optional<std::string> foreign_complaint(std::string_view argument, const FieldValue& value,
                                             QueueType type) {
  const QueueArgument* row = find_queue_argument(argument);
  if (!row) return std::nullopt;
  if (!row->is_argument_of(type)) {
    return " of queue type rabbit_" + std::string(queue_type_name(type)) + "_queue" +
           (type == QueueType::stream ? instead_on_stream(*row) : "");
  }
  const ArgumentValues& values = row->values;
  if (row->has_effect_on(type) || values.include(value)) return std::nullopt;
  const bool two_numbers = values.max - 1 == values.min;
  return ": " +
         (two_numbers
              ? "expected " + std::to_string(values.min) + " or " + std::to_string(values.max)
              : values.expected()) +
         ", got " + value_in_words(&value);
}

Result<void, PeerError> check_foreign_arguments(const std::string& vhost,
                                                const QueueDeclare& declare) {
  const QueueType type = queue_type_of(declare.arguments);
  for (const auto& [argument, value] : declare.arguments.entries) {
    if (auto complaint = foreign_complaint(argument, value, type)) {
      return PeerError::precondition_failed("invalid arg '" + argument + "' for " +
                                            queue_named(declare.name, vhost) + *complaint);
    }
  }
  return {};
}

Result<void, PeerError> check_initial_offset(const std::string& vhost,
                                             const QueueDeclare& declare) {
  const FieldValue* offset = declare.arguments.find(kInitialOffset);
  if (!offset || queue_type_of(declare.arguments) != QueueType::stream ||
      kInitialOffsets.include(*offset))
    return {};
  return invalid_argument(kInitialOffset, queue_named(declare.name, vhost),
                          kInitialOffsets.expected() + ", got " + value_in_words(offset));
}

Result<void, PeerError> check_queue_equivalent(const std::string& vhost,
                                               const QueueDeclare& declare,
                                               const ExistingQueue& existing) {
  const auto whose = [&] { return queue_named(declare.name, vhost); };
  // An exclusive queue ends with its connection in any case.
  if (declare.durable != existing.durable && !declare.exclusive)
    return inequivalent_flag("durable", whose(), declare.durable);
  if (declare.auto_delete != existing.auto_delete)
    return inequivalent_flag("auto_delete", whose(), declare.auto_delete);
  if (declare.arguments == existing.arguments) return {};
  const QueueType type = queue_type_of(existing.arguments);
  const bool is_fed = existing.arguments.find(kStreamSource) != nullptr;
  for (const QueueArgument& row : queue_arguments()) {
    if (!is_compared(row, type, is_fed)) continue;
    const FieldValue* received = declare.arguments.find(row.name);
    const FieldValue* current = existing.arguments.find(row.name);
    if (!received && !current) continue;
    // check_queue() refuses 10.0 in place of 10 with a clearer text.
    if (received && current && is_integer_as_float(*received, *current)) continue;
    bool same = row.name == "x-queue-type" ? same_queue_type(received, current)
                                           : received && current && received->equivalent(*current);
    if (!same && received && current) same = is_same_setting(row.name, *received, *current);
    if (!same && received && current && row.values.type == ArgumentValues::Type::age)
      same = is_same_age(*received, *current);
    if (!same) return inequivalent_argument(row.name, whose(), received, current);
  }
  return {};
}

bool has_retry_type_alone(const FieldTable& arguments) {
  const FieldValue* type = arguments.find(kRetryTypeArgument);
  return type && type->to_text() != "disabled" && !arguments.find(kRetryMin) &&
         !arguments.find(kRetryDelaysArgument);
}

std::optional<ArgumentComplaint> check_retry_arguments(const QueueDeclare& declare,
                                                       QueueSettings& settings) {
  FieldTable arguments = declare.arguments;
  arguments.erase(kLimitKey.argument);
  const auto values = read_settings(kRetryRows, arguments, &SettingKey::argument);
  if (!values) return values.error();
  const RetryOverride given = retry_override_of(*values);
  // In RabbitMQ, a policy may supply the minimum for a type, as a rule does here (retry-spec 4).
  for (const auto& [name, value] : values->entries) {
    if (name != "type" && !given.has_first_delay() && !given.disables())
      return {{find_setting(kRetryRows, name)->argument, kNeedsRetryMin}};
  }
  const bool enabled = settings.retry_enabled = given.has_first_delay() && !given.disables();
  settings.retry = with_override({}, given);

  // Clients that were written for RabbitMQ send -1 for "no limit" (retry-spec 3).
  const FieldValue* limit = declare.arguments.find(kLimitKey.argument);
  if (limit && !is_same_setting(kLimitKey.argument, *limit, FieldValue::int64(-1))) {
    SettingKey key = kLimitKey;
    key.values.advice = "give -1 for no limit";
    const auto read = read_setting(key, *limit);
    if (!read) return {{kLimitKey.argument, read.error()}};
    settings.delivery_limit = static_cast<uint64_t>(*read->integer());
  }
  if (!enabled) return std::nullopt;
  // No other broker takes this on a classic queue, so there it is more likely a mistake.
  if (limit && !settings.delivery_limit && queue_type_of(declare.arguments) != QueueType::quorum) {
    return {{kLimitKey.argument,
             "got -1, expected an integer >= 0; retries without a limit need a quorum queue or a "
             "policy"}};
  }
  return conflict_with_retries(declare, given.delays ? kRetryDelaysArgument : kRetryMin);
}

}  // namespace tarry
