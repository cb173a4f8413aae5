#include "queue/failures/frameworks.h"

#include <algorithm>
#include <vector>

#include "queue/core/json_field.h"
#include "tarrymq/queue/redrive.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/utf8.h"

namespace tarry {
namespace {

constexpr size_t kSearchedBytesMax = size_t{64} << 10;  // of a body, for what a framework has sent

std::string_view text_in(ByteSpan headers, std::string_view name) {
  const auto field = find_field(headers, name);
  return field && (field->type == 'S' || field->type == 'x') ? as_text(field->value) : "";
}

/// Parses only a body that has the word `sign`.
std::string text_in_body(const RecordView& record, std::string_view sign,
                         const std::vector<std::string>& path) {
  const std::string_view body = as_text(record.body.bytes()).substr(0, kSearchedBytesMax);
  JsonField field(path);
  if (body.find(sign) != std::string_view::npos) field.read(body);
  return field.text();
}

/// Returns the error as .NET prints it.
std::string dotnet_error(ByteSpan headers, const std::string& prefix) {
  const std::string type(text_in(headers, prefix + "ExceptionType"));
  const std::string_view trace = text_in(headers, prefix + "StackTrace");
  if (!type.empty() && trace.starts_with(type)) return std::string(trace);
  std::string error = type + (type.empty() ? "" : ": ");
  error.append(text_in(headers, prefix + "Message")).append(trace.empty() ? "" : "\n");
  return error.append(trace);
}

/// NServiceBus writes 2026-01-31 12:00:00:123456 Z.
std::optional<uint64_t> fault_time_ms(std::string text) {
  constexpr size_t kFractionAt = 19;
  if (text.size() <= kFractionAt || text[4] != '-') return std::nullopt;
  if (text[kFractionAt] == ':') text[kFractionAt] = '.';
  return parse_instant_ms(text, 0);
}

std::vector<std::string> queues_behind(const FaultHolder& home, RouteParts route,
                                       const PropertiesView& properties = {}) {
  if (!home.router) return {};
  return home.router->queues_behind(home.identity.vhost, route.exchange, route.routing_key,
                                    properties);
}

/// The address is rabbitmq://HOST/QUEUE or rabbitmq://HOST/VHOST/QUEUE, with an optional query.
/// Older versions write none. The name QUEUE_error counts for more, because no publisher chose it.
std::string masstransit_origin(const FaultHolder& home, std::string_view address) {
  address = address.substr(0, address.find('?'));
  const std::string_view named = address.substr(address.rfind('/') + 1);
  const std::string_view holder = home.identity.name;
  const std::string_view stem = holder.substr(0, holder.rfind("_error"));
  if (named == holder) return std::string(named);
  if (holder.ends_with("_error") && (named == stem || !queues_behind(home, {"", stem}).empty()))
    return std::string(stem);
  if (named.empty()) return std::string(holder);
  const std::string& vhost = home.identity.vhost;
  const bool is_here = std::ranges::count(address, '/') <= 3
                           ? vhost == "/"
                           : address.ends_with("/" + vhost + "/" + std::string(named));
  return is_here ? std::string(named) : "";
}

/// Spring names only the route, which may lead to several queues. Spring Cloud Stream also
/// publishes to QUEUE.dlq, with the queue's name as the key.
std::string spring_origin(const FaultHolder& home, RouteParts now, RouteParts first,
                          const PropertiesView& properties) {
  const std::string& holder = home.identity.name;
  std::string key(now.routing_key);
  if (holder == key + ".dlq") return key;
  if (now.exchange == first.exchange && key == first.routing_key) return holder;
  if (first.exchange.empty()) return std::string(first.routing_key);
  const std::vector<std::string> queues = queues_behind(home, first, properties);
  if (std::ranges::count(queues, holder) > 0) return holder;
  const auto found = std::ranges::find_if(queues, [&](const std::string& queue) {
    return queues.size() == 1 || holder == queue + ".dlq" ||
           (key == queue && key != first.routing_key);
  });
  return found == queues.end() ? "" : *found;
}

/// Symfony's default serializer writes the class into the body, with doubled backslashes.
std::string symfony_class(std::string_view body) {
  constexpr std::string_view kBefore = R"(Envelope\0message\";O:)";
  const size_t at = body.starts_with("O:") ? body.find(kBefore) : std::string_view::npos;
  if (at == std::string_view::npos) return {};
  body.remove_prefix(at + kBefore.size());
  body.remove_prefix(body.find('"') + 1);
  std::string name(body.substr(0, body.find("\\\"")));
  const auto is_doubled = [](char a, char b) { return a == '\\' && b == '\\'; };
  name.erase(std::unique(name.begin(), name.end(), is_doubled), name.end());
  return name;
}

}  // namespace

std::optional<Fault> read_fault(const FaultHolder& home, ByteSpan route,
                                const PropertiesView& properties) {
  const ByteSpan headers = properties.headers;
  const auto text = [headers](std::string_view name) { return text_in(headers, name); };
  Fault fault;
  if (find_field(headers, "MT-Fault-Message")) {
    if (text("MT-Reason") == "dead-letter") return std::nullopt;  // It was skipped later.
    fault.origin = masstransit_origin(home, text("MT-Fault-InputAddress"));
    fault.error = dotnet_error(headers, "MT-Fault-");
    fault.time_of_day_ms = fault_time_ms(std::string(text("MT-Fault-Timestamp")));
    if (const auto count = find_field(headers, "MT-Fault-RetryCount"))
      fault.retries = field_integer(*count);
  } else if (find_field(headers, "NServiceBus.FailedQ")) {
    fault.origin = text("NServiceBus.FailedQ");
    fault.error = dotnet_error(headers, "NServiceBus.ExceptionInfo.");
    fault.time_of_day_ms = fault_time_ms(std::string(text("NServiceBus.TimeOfFailure")));
    // The audit queue gets a copy of a message that has succeeded later.
    if (text("NServiceBus.ProcessingEnded") > text("NServiceBus.TimeOfFailure"))
      return std::nullopt;
  } else {
    if (!find_field(headers, "x-original-exchange")) return std::nullopt;
    const RouteParts first{text("x-original-exchange"), text("x-original-routingKey")};
    if (first.exchange.size() <= UINT8_MAX && first.routing_key.size() <= UINT8_MAX) {
      fault.route = first;
      fault.origin = spring_origin(home, split_route(route), first, properties);
    }
    fault.error = text("x-exception-stacktrace");
    // Spring cuts a long trace, perhaps before its cause.
    const std::string_view message = utf8_prefix(text("x-exception-message"), UINT8_MAX);
    if (fault.error.find("Caused by: ") == std::string::npos &&
        fault.error.find(message) == std::string::npos)
      add_listed(fault.error, message, "\nCaused by: ");
  }
  if (fault.origin.size() > UINT8_MAX) fault.origin.clear();
  return fault;
}

void erase_fault(TableWriter& headers, bool counts) {
  for (const char* prefix :
       {"MT-Fault-", "MT-Reason", "x-exception-", "x-original-exchange", "x-original-routingKey",
        "NServiceBus.ExceptionInfo.", "NServiceBus.FailedQ", "NServiceBus.TimeOfFailure"})
    headers.erase_prefixed(prefix);
  if (!counts) return;
  for (const char* prefix : {"MT-Redelivery-Count", "NServiceBus.Retries", "NServiceBus.FLRetries"})
    headers.erase_prefixed(prefix);
}

bool names_faults(const MessageFilter& filter) {
  return !filter.ids.empty() || !filter.cause_ids.empty() || filter.reason || filter.queue ||
         filter.stored_in || filter.header || filter.exchange || filter.routing_key ||
         filter.message_id || filter.correlation_id || filter.group || filter.error ||
         filter.body || filter.text;
}

std::string FaultsLeft::text() const {
  const auto sentence = [](uint64_t count, const std::string& rest) {
    if (count == 0) return std::string();
    return " This leaves " + std::to_string(count) + (count == 1 ? " message" : " messages") + rest;
  };
  const std::string of_framework = " that a framework has put into an error queue";
  return sentence(unnamed, of_framework +
                               ". To take these too, filter by the reason error_queue, "
                               "a queue or a cause.") +
         sentence(without_origin,
                  of_framework +
                      ", because the headers lead to no single queue. Redrive the error "
                      "queue with a filter and a target.") +
         sentence(doubtful,
                  " whose headers name a queue to which the publisher had no known right. "
                  "If the headers are right, redrive with a filter and a target.");
}

bool continues_celery_task(ByteSpan headers) {
  if (!find_field(headers, "task")) return false;
  const auto is_positive = [headers](std::string_view name) {
    const auto field = find_field(headers, name);
    return field && field_integer(*field) > 0;
  };
  const auto id = find_field(headers, "id"), parent = find_field(headers, "parent_id");
  return is_positive("retries") || is_positive("replaced_task_nesting") ||
         (id && parent && as_text(id->value) == as_text(parent->value));
}

/// A caller is flattened, and the compiler would never finish it with the parser inside.
[[gnu::noinline]] bool has_dramatiq_eta(const RecordView& record) {
  return !text_in_body(record, R"("eta":)", {"options", "eta"}).empty();
}

std::string dramatiq_trace(const RecordView& record) {
  return text_in_body(record, "actor_name\"", {"options", "traceback"});
}

std::string task_name(const RecordView& record) {
  const auto view = PropertiesView::parse(record.header);
  if (!view) return {};
  // .NET lists the message's class first, and then its assembly and its interfaces.
  std::string name(text_in(view->headers, "NServiceBus.EnclosedMessageTypes"));
  if (name.empty()) name = text_in(view->headers, "MT-MessageType");
  name.resize(std::min(name.size(), name.find_first_of(",;")));
  for (const char* header : {"task", "__TypeId__", "type"}) {  // Celery, Spring and Symfony
    if (name.empty()) name = text_in(view->headers, header);
  }
  if (name.empty()) name = view->type.value_or("");
  if (name.empty()) name = text_in_body(record, "urn:message:", {"messageType", "0"});
  if (name.empty()) name = text_in(view->headers, "MT-Fault-MessageType");
  if (name.empty()) name = text_in_body(record, "actor_name\"", {"actor_name"});  // Dramatiq
  if (name.empty()) name = text_in_body(record, "job\"", {"displayName"});        // Laravel
  if (name.empty()) name = text_in_body(record, "{\"pattern\"", {"pattern"});     // NestJS
  if (name.empty()) name = text_in_body(record, "{\"pattern\"", {"pattern", "cmd"});
  if (name.empty()) name = symfony_class(as_text(record.body.bytes()).substr(0, kSearchedBytesMax));
  if (constexpr std::string_view kUrn = "urn:message:"; name.starts_with(kUrn)) {
    name.erase(0, kUrn.size());
    std::ranges::replace(name, ':', '.');
  }
  return std::string(utf8_prefix(name, UINT8_MAX));
}

}  // namespace tarry
