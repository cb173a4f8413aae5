// What waits in a queue's companion: list, redeliver, dead-letter, drop, and park more (retry-spec
// 37).
#include "http/api/common.h"
#include "http/failures/action_words.h"
#include "http/json/filter_json.h"
#include "http/json/message_json.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/retries.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace {

constexpr size_t kParkedAtOnceMax = 1000;
constexpr size_t kIdsMax = 10'000;

Json instant_json(const std::optional<uint64_t>& ms, TimeOfDay day) {
  return ms ? Json(day.from_broker_ms(*ms)) : Json();
}

/// The fields of a page beside its items and their count.
Json about_page(const WaitingPage& page, uint64_t number, uint64_t size, TimeOfDay day) {
  Json rows = Json::array();
  for (const auto& row : page.histogram)
    rows.push_back({{"from", day.from_broker_ms(row.from_ms)},
                    {"to", day.from_broker_ms(row.to_ms)},
                    {"count", row.count}});
  return Json{{"page", number},
              {"page_size", size},
              {"page_count", std::max<uint64_t>(1, (page.matching + size - 1) / size)},
              {"filtered_count", page.matching},
              {"total_count", page.total},
              {"next_due_at", instant_json(page.next_due_ms, day)},
              {"last_due_at", instant_json(page.last_due_ms, day)},
              {"histogram", std::move(rows)}};
}

BodyWriter waiting_writer(std::vector<WaitingMessage> messages, TimeOfDay day, std::string end) {
  const size_t count = messages.size();
  auto show = [day, messages = std::move(messages)](size_t i) mutable {
    return shown_waiting(messages[i], day);
  };
  return messages_writer(count, std::move(show), std::move(end));
}

/// Sends a page of waiting messages. It asks the queue for the next part only when the client has
/// taken the one before it.
struct WaitingPageTask : std::enable_shared_from_this<WaitingPageTask> {
  void ask(const WaitingQuery& query, const Responder& responder) {
    const auto then = [self = shared_from_this(), responder](WaitingPage part) {
      self->send(std::move(part), responder);
    };
    operations->list_waiting(login_of(*request), request->capture(0), request->capture(1), query,
                             answer_later<WaitingPage>(responder, then));
  }

  void send(WaitingPage part, const Responder& responder) {
    Response start;
    if (about.is_null()) {
      about = about_page(part, number, size, day);
      start.body = R"({"items":[)";
    }
    if (items > 0 && !part.messages.empty()) start.body = ",";
    items += part.messages.size();
    about["item_count"] = items;
    if (part.rest)
      start.rest = [self = shared_from_this(), rest = *part.rest](const Responder& to) {
        self->ask(rest, to);
      };
    std::string end = part.rest ? "" : "]," + json_text(about).substr(1);
    send_in_pieces(responder, std::move(start),
                   waiting_writer(std::move(part.messages), day, std::move(end)));
  }

  RetryOperations* operations = nullptr;
  std::shared_ptr<Request> request;
  TimeOfDay day;
  uint64_t number = 0, size = 0, items = 0;
  Json about;
};

void list_delayed(Context& context, std::shared_ptr<Request> request, Responder responder) {
  std::optional<uint64_t> page = 1, size = 100, payload = kPayloadBytesDefault, due_before;
  std::string error;
  if (!query_number(*request, "page", 1, INT64_MAX / kWaitingPageMax, page, error) ||
      !query_number(*request, "page_size", 1, kWaitingPageMax, size, error) ||
      !query_number(*request, "payload_bytes", 0, kWaitingPayloadBytesMax, payload, error) ||
      !query_instant(context, *request, "due_before", Towards::future, due_before, error)) {
    return responder.send(Response::bad_request(error));
  }
  WaitingQuery query;
  query.offset = (*page - 1) * *size;
  query.count = *size;
  query.payload_bytes = static_cast<uint32_t>(*payload);
  const TimeOfDay day = context.broker.node->time_of_day();
  if (due_before) query.due_before_ms = day.to_broker_ms(*due_before);
  query.part_bytes = kPieceBytes;
  const auto task = std::make_shared<WaitingPageTask>();
  task->operations = context.broker.retries.get();
  task->request = std::move(request);
  task->day = day;
  task->number = *page;
  task->size = *size;
  task->ask(query, responder);
}

void get_delayed(Context& context, std::shared_ptr<Request> request, Responder responder) {
  std::optional<uint64_t> payload = kWaitingPayloadBytesMax;
  std::string error;
  if (!query_number(*request, "payload_bytes", 0, kWaitingPayloadBytesMax, payload, error))
    return responder.send(Response::bad_request(error));
  const std::string& id = request->capture(2);
  const Response missing = Response::not_found("no message '" + id + "' is waiting in this queue");
  WaitingQuery query;
  query.id = WaitingId::parse(id);
  if (!query.id) return responder.send(missing);
  query.payload_bytes = static_cast<uint32_t>(*payload);
  const auto send = [=, day = context.broker.node->time_of_day()](WaitingPage page) {
    if (page.messages.empty()) return responder.send(missing);
    send_in_pieces(responder, {}, waiting_writer(std::move(page.messages), day, ""));
  };
  context.broker.retries->list_waiting(login_of(*request), request->capture(0), request->capture(1),
                                       query, answer_later<WaitingPage>(responder, send));
}

MessageFilter read_selection(Context& context, BodyReader& reader) {
  const Json& body = reader.body();
  MessageFilter filter;
  const bool all = reader.flag("all", false);
  const int said =
      (body.contains("ids") ? 1 : 0) + (body.contains("filter") ? 1 : 0) + (all ? 1 : 0);
  if (said != 1) {
    reader.fail(
        "the body must select messages with exactly one of {\"ids\": [...]}, {\"filter\": {...}} "
        "and {\"all\": true}");
    return filter;
  }
  if (body.contains("filter")) {
    const FilterTerms terms = filter_terms(reader, true);
    if (terms.empty()) reader.fail(kNoCondition);
    return filter_of_terms(context, terms, reader);
  }
  if (all) return filter;
  const Json& ids = body["ids"];
  if (!ids.is_array() || ids.empty() || ids.size() > kIdsMax) {
    reader.fail("'ids' must be a list of 1 to " + std::to_string(kIdsMax) +
                " ids from the list of waiting messages");
    return filter;
  }
  for (const Json& text : ids) {
    const auto id = text.is_string() ? MessageId::parse(text.get<std::string>()) : std::nullopt;
    if (!id) reader.fail("'ids': " + text.dump() + " is not the id of a waiting message");
    filter.ids.push_back(id.value_or(MessageId()));
  }
  std::ranges::sort(filter.ids);
  return filter;
}

/// It is an action on messages, for those that wait in one queue.
void act_on_delayed(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const auto act = read_action(*request, "redeliver, dead-letter or drop");
  if (!act) return responder.send(act.error());
  BodyReader reader(*request);
  const FailureOrder order{
      .act = *act, .filter = read_selection(context, reader), .waiting_in = request->capture(1)};
  // This route has no dry run, so the call only refuses one in the query.
  read_dry_run(*request, reader);
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  const auto answer = [request, order](const FailureOutcome& outcome) {
    request->audit.count = outcome.affected;
    Json out{{"affected", outcome.affected}};
    if (outcome.failed > 0) out["failed"] = outcome.failed;
    if (!is_complete(order, outcome)) {
      out["reason"] =
          outcome.problems.empty() ? left_text(order, outcome).substr(1) : outcome.problems.front();
    }
    return Response::json(out);
  };
  context.broker.failures->act(login_of(*request), request->capture(0), order,
                               answer_by(responder, answer));
}

// -- Parking

constexpr Field kGivenFields[] = {"exchange routing_key payload_encoding headers_table last_error",
                                  {"payload", Field::text, kRequired},
                                  {"properties", Field::object},
                                  {"delay_ms", Field::duration, kRequired},
                                  {"delivery_count", Field::integer}};

GivenMessage read_given(const Json& object, BodyReader& outer) {
  GivenMessage message;
  if (!object.is_object()) {
    outer.fail("'messages' must be a list of objects");
    return message;
  }
  BodyReader reader(object);
  reader.refuse_unknown(kGivenFields, "a message");
  if (reader.reason()) outer.fail(*reader.reason());
  message.exchange = reader.text("exchange");
  message.routing_key = reader.text("routing_key");
  message.body = reader.required_text("payload");
  if (!reader.has("delay_ms")) reader.fail("'delay_ms' is missing");
  message.delay_ms = read_duration_ms(reader, "delay_ms", {1, 0, INT64_MAX});
  message.delivery_count =
      static_cast<uint32_t>(reader.integer("delivery_count", 0, 0, UINT32_MAX));
  message.last_error = reader.text("last_error");
  const std::string encoding = reader.text("payload_encoding", "string");
  if (message.exchange.size() > 255 || message.routing_key.size() > 255) {
    reader.fail("'exchange' and 'routing_key' must have at most 255 bytes");
  }
  if (auto decoded = decode_payload(message.body, encoding); !decoded) reader.fail(decoded.error());
  static const Json kNone = Json::object();
  const auto properties =
      read_properties(object.contains("properties") ? object["properties"] : kNone);
  if (properties) message.header = properties->build(message.body.size());
  if (!properties) {
    reader.fail(properties.error());
  } else if (auto view = PropertiesView::parse(as_bytes(message.header))) {
    message.persistent = view->delivery_mode == 2;
    message.priority = view->priority;
    if (view->expiration)
      reader.fail("a waiting message must not have an 'expiration'; use 'delay_ms' instead");
  }
  if (const std::string table = reader.text("headers_table"); !table.empty() && !reader.reason()) {
    const auto bytes = base64_decode(table);
    auto headers = bytes ? FieldTable::decode(as_bytes(*bytes))
                         : Result<FieldTable, std::string>(std::string("not base64"));
    if (headers)
      message.header = with_headers(as_bytes(message.header), *headers);
    else
      reader.fail("'headers_table' must be an AMQP field table in base64: " + headers.error());
  }
  if (reader.reason()) outer.fail("invalid message: " + *reader.reason());
  return message;
}

void park_messages(Context& context, std::shared_ptr<Request> request, Responder responder) {
  BodyReader reader(*request);
  std::vector<GivenMessage> messages;
  const auto given = reader.body().find("messages");
  if (given == reader.body().end() || !given->is_array() || given->empty() ||
      given->size() > kParkedAtOnceMax) {
    reader.fail("'messages' must be a list of 1 to " + std::to_string(kParkedAtOnceMax) +
                " messages");
  } else {
    for (const Json& object : *given) {
      messages.push_back(read_given(object, reader));
      if (reader.reason()) break;
    }
  }
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  context.broker.retries->park(login_of(*request), request->capture(0), request->capture(1),
                               std::move(messages),
                               answer_by(responder, [request](uint64_t result) {
                                 request->audit.count = result;
                                 return Response::json(Json{{"parked", result}});
                               }));
}

}  // namespace

void add_delayed_routes(Router& router, Context& context) {
  const Routes add{router, context, "Retries"};
  const std::string path = "/api/queues/{vhost}/{queue}/delayed";
  const Field payload_bytes{"payload_bytes", Field::integer};
  add(kGet, path, list_delayed, "Lists the messages waiting for retry, ordered by due time")
      .on(Work::listing)
      .query({{"page page_size", Field::integer}, {"due_before", Field::instant}, payload_bytes});
  add(kPost, path, park_messages, "Imports waiting messages, each with its remaining delay",
      "200 503")
      .body({{"messages", Field::objects, kRequired, kGivenFields}})
      .large()
      .audit({"queue", "import", "imported # to wait for a retry"});
  // The id and the action have one name, as OpenAPI wants it.
  add(kGet, path + "/{id}", get_delayed, "Shows a waiting message and its payload")
      .on(Work::listing)
      .query({payload_bytes});
  add(kPost, path + "/{id}", act_on_delayed,
      "Applies an action to waiting messages; {id} is redeliver, dead-letter or drop", "200")
      .strict_body({{"ids", Field::texts}, kFilter, {"all", Field::flag}})
      .audit({.kind = "queue", .amend = word_action});
}

}  // namespace tarry::http
