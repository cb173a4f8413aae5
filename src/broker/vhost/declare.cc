#include "broker/vhost/declare.h"

#include <optional>

#include "broker/vhost/holding.h"
#include "broker/vhost/retry_arguments.h"
#include "broker/wording.h"

namespace tarry {
namespace {

/// These arguments count when a queue is declared again. Any other one is only stored.
bool has_effect_on_queue(const QueueArgument& row) {
  return row.is_argument() && !row.has(QueueArgument::kNoEffect);
}

std::optional<std::string> argument_complaint(const QueueArgument& row, const FieldValue& value,
                                              const QueueDeclare& declare) {
  const bool is_type = row.name == "x-queue-type";
  if (is_type && asks_for_stream(declare.arguments)) return std::nullopt;  // That gets 540.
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

/// Needs the queue's retry settings and priorities in `queue` (flow-spec 1 and 2).
std::optional<ArgumentComplaint> check_flow_arguments(const FieldTable& arguments,
                                                      CheckedQueue& queue) {
  for (const FlowKey& key : flow_keys()) {
    const FieldValue* value = arguments.find(key.argument);
    if (!value) continue;
    if (auto set = key.set(queue.flow, *value); !set) return {{key.argument, set.error()}};
  }
  const auto skipped = drop_skipped(queue.flow, queue.settings.retry_enabled,
                                    queue.identity.max_priority > 0, &FlowKey::argument);
  if (skipped.empty()) return std::nullopt;
  return {{skipped[0].key->argument, skipped[0].reason}};
}

/// No x-queue-type is classic.
bool same_queue_type(const FieldValue* a, const FieldValue* b) {
  static const FieldValue classic = FieldValue::text("classic");
  return (a ? *a : classic).equivalent(b ? *b : classic);
}

bool is_integer_as_float(const FieldValue& value, const FieldValue& integer) {
  const auto number = integer.integer();
  return number && value.equivalent({'d', static_cast<double>(*number)});
}

}  // namespace

QueueType queue_type_of(const FieldTable& arguments) {
  const FieldValue* name = arguments.find("x-queue-type");
  if (!name || !name->text()) return QueueType::classic;
  return declarable_queue_type(*name->text()).value_or(QueueType::classic);
}

bool asks_for_stream(const FieldTable& arguments) {
  const FieldValue* name = arguments.find("x-queue-type");
  return name && name->text() && *name->text() == "stream";
}

Result<CheckedQueue, PeerError> check_queue(const std::string& vhost, const QueueDeclare& declare) {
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
  for (const QueueArgument& row : queue_arguments()) {
    if (!has_effect_on_queue(row) || row.has(QueueArgument::kRetry) ||
        row.has(QueueArgument::kFlow))
      continue;
    const FieldValue* value = declare.arguments.find(row.name);
    if (!value) continue;
    if (auto complaint = argument_complaint(row, *value, declare))
      return refuse({std::string(row.name), *complaint});
    if (row.store) row.store(*value, out);
  }
  if (auto complaint = check_retry_arguments(declare, out.settings)) return refuse(*complaint);
  if (auto complaint = check_flow_arguments(declare.arguments, out)) return refuse(*complaint);
  auto deduplication = deduplication_of(declare.arguments);
  if (!deduplication) return refuse(deduplication.error());
  if (*deduplication)
    out.identity.deduplication = std::make_shared<Deduplication>(std::move(**deduplication));
  if (asks_for_stream(declare.arguments)) {
    return PeerError::connection(540, "x-queue-type 'stream' is not implemented for " +
                                          queue_named(declare.name, vhost) +
                                          ": expected classic or quorum");
  }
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
  const bool quorum = type == QueueType::quorum;
  if (!row->has(quorum ? QueueArgument::kQuorum : QueueArgument::kClassic))
    return quorum ? " of queue type rabbit_quorum_queue" : " of queue type rabbit_classic_queue";
  const ArgumentValues& values = row->values;
  if (has_effect_on_queue(*row) || values.include(value)) return std::nullopt;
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

Result<void, PeerError> check_queue_equivalent(const std::string& vhost,
                                               const QueueDeclare& declare,
                                               const ExistingQueue& existing) {
  std::string whose = queue_named(declare.name, vhost);
  // An exclusive queue ends with its connection in any case.
  if (declare.durable != existing.durable && !declare.exclusive)
    return inequivalent_flag("durable", whose, declare.durable);
  if (declare.auto_delete != existing.auto_delete)
    return inequivalent_flag("auto_delete", whose, declare.auto_delete);
  for (const QueueArgument& row : queue_arguments()) {
    if (!has_effect_on_queue(row)) continue;
    const FieldValue* received = declare.arguments.find(row.name);
    const FieldValue* current = existing.arguments.find(row.name);
    if (!received && !current) continue;
    // check_queue() refuses 10.0 in place of 10 with a clearer text.
    if (received && current && is_integer_as_float(*received, *current)) continue;
    bool same = row.name == "x-queue-type" ? same_queue_type(received, current)
                                           : received && current && received->equivalent(*current);
    if (!same) return inequivalent_argument(row.name, whose, received, current);
  }
  return {};
}

}  // namespace tarry
