// Publishing, getting and looking into streams over HTTP.
#include "http/api/change_words.h"
#include "http/api/common.h"
#include "http/failures/removals.h"
#include "http/json/filter_json.h"
#include "http/json/message_json.h"
#include "http/json/stream_json.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/streams.h"
#include "tarrymq/monitor/concerns.h"

namespace tarry::http {
namespace {

constexpr int64_t kGetCountMax = 10'000;
constexpr const char* kGetModes =
    "ack_requeue_true, reject_requeue_true, ack_requeue_false or reject_requeue_false";

struct GetOptions {
  uint32_t count = 1;
  GetMode mode = GetMode::ack_requeue_true;
  bool base64 = false;
  std::optional<uint64_t> truncate;
};

std::optional<GetMode> get_mode(const std::string& text) {
  if (text == "ack_requeue_true" || text == "peek") return GetMode::ack_requeue_true;
  if (text == "reject_requeue_true") return GetMode::reject_requeue_true;
  if (text == "ack_requeue_false" || text == "get") return GetMode::ack_requeue_false;
  if (text == "reject_requeue_false") return GetMode::reject_requeue_false;
  return std::nullopt;
}

GetOptions get_options(BodyReader& reader) {
  GetOptions options;
  options.count = static_cast<uint32_t>(reader.integer("count", 1, 0, kGetCountMax));
  // RabbitMQ says ackmode, LavinMQ ack_mode; before both there was "requeue".
  std::string mode = reader.text("ackmode", reader.text("ack_mode"));
  if (mode.empty()) mode = reader.flag("requeue", true) ? "ack_requeue_true" : "ack_requeue_false";
  if (const auto known = get_mode(mode)) {
    options.mode = *known;
  } else {
    reader.fail(std::string("'ackmode' must be ") + kGetModes);
  }
  const std::string encoding = reader.text("encoding", "auto");
  if (encoding != "auto" && encoding != "base64") reader.fail("'encoding' must be auto or base64");
  options.base64 = encoding == "base64";
  if (reader.has("truncate")) {
    options.truncate = static_cast<uint64_t>(reader.integer("truncate", 0, 0, INT64_MAX));
  }
  return options;
}

/// The verbs of the modes, in their order.
constexpr std::pair<const char*, const char*> kGetVerbs[] = {
    {"This will show ", "Showed "},
    {"This will reject and requeue ", "Rejected and requeued "},
    {"This will remove ", "Removed "},
    {"This will reject ", "Rejected "}};

std::string get_summary(const Request& request, GetMode mode, uint64_t count) {
  const auto& [planned, done] = kGetVerbs[static_cast<size_t>(mode)];
  return (request.audit.is_dry_run ? planned : done) + counted(count, "message", "messages") +
         " from the head of " + object_words(request) + ".";
}

Response foresee_get(Context& context, Request& request, const GetOptions& options) {
  const auto queue = context.broker.queues->find(request.capture(0), request.capture(1));
  if (!queue || queue->internal || queue->type == QueueType::stream)
    return Response::bad_request("no messages can be taken from " + object_words(request));
  Report& report = request.report;
  const uint64_t count = std::min<uint64_t>(options.count, queue->numbers[Figure::ready]);
  report.facts = queue->id;
  report.summary = get_summary(request, options.mode, count);
  if (count == 0 || options.mode == GetMode::ack_requeue_true) return Response::no_content();
  report.messages = count;
  if (options.mode == GetMode::ack_requeue_false) {
    report.messages_lost = count;
    report.warnings.emplace_back("Each is shown once, and the trash does not keep it.");
  } else if (options.mode == GetMode::reject_requeue_true) {
    report.notes.emplace_back(
        "Each rejection counts as a failed delivery. The message waits if the queue has retries, "
        "and is dead-lettered beyond the delivery limit.");
  } else if (queue->flow && queue->flow->retry_rejected) {
    report.notes.emplace_back("The queue retries such rejections, up to its delivery limit.");
  } else if (queue->dead_letter_exchange) {
    report.notes.emplace_back("Each is sent on as a dead letter.");
  } else {
    foresee_trash(context, request, *queue, count);
  }
  return Response::no_content();
}

/// The answer to a confirmed request is an object, so that the report can join it.
void send_got(Request& request, const Responder& responder, const GetOptions& options,
              std::vector<GotMessage> got) {
  const size_t count = got.size();
  auto show = [options, messages = std::move(got)](size_t i) mutable {
    return shown_message(std::move(messages[i]), options.base64, options.truncate);
  };
  std::string start = "[", end = "]";
  if (request.confirmed) {
    request.report.summary = get_summary(request, options.mode, count);
    start = R"({"warnings":[],"summary":)" + json_text(request.report.summary) + R"(,"items":[)";
    end = "]}";
  }
  send_in_pieces(responder, Response::text(std::move(start)),
                 messages_writer(count, std::move(show), std::move(end)));
}

void get_messages(Context& context, std::shared_ptr<Request> request, Responder responder) {
  BodyReader reader(*request);
  GetOptions options = get_options(reader);
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  if (auto refusal = vhost_refusal(context, *request, request->capture(0), false))
    return responder.send(std::move(*refusal));
  if (request->audit.is_dry_run) {
    return when_may_take(context, *request, responder, false,
                         [&context, request, responder, options] {
                           responder.send(foresee_get(context, *request, options));
                         });
  }
  if (options.mode != GetMode::ack_requeue_true)
    options.count =
        static_cast<uint32_t>(std::min<uint64_t>(options.count, confirmed_messages(*request)));
  const auto send = [request, responder, options](std::vector<GotMessage> got) {
    send_got(*request, responder, options, std::move(got));
  };
  context.broker.queues->get_messages(login_of(*request), request->capture(0), request->capture(1),
                                      options.count, options.mode,
                                      options.truncate.value_or(UINT64_MAX),
                                      answer_later<std::vector<GotMessage>>(responder, send));
}

/// The body is LavinMQ's array of messages, so two headers say where the next page begins.
void send_stream_page(const Responder& responder, StreamPage page, const GetOptions& options,
                      uint64_t stored, TimeOfDay day) {
  Response start = Response::text("[");
  start.headers = {{"Tarry-Next-Offset", std::to_string(page.next_offset)},
                   {"Tarry-At-End", page.at_end ? "true" : "false"}};
  const size_t count = page.messages.size();
  auto show = [=, messages = std::move(page.messages)](size_t i) mutable {
    StreamMessage& message = messages[i];
    ShownMessage shown = shown_stored(message, options.base64);
    shown.fields.update({{"redelivered", false},
                         {"message_count", stored},
                         {"offset", message.offset},
                         {"stored_at", day.from_broker_ms(message.stored_ms)}});
    return shown;
  };
  send_in_pieces(responder, std::move(start), messages_writer(count, std::move(show), "]"));
}

void read_stream(Context& context, std::shared_ptr<Request> request, Responder responder) {
  BodyReader reader(*request);
  const GetOptions options = get_options(reader);
  StreamQuery query{read_point(context, reader, "offset", StreamPoint::Kind::first),
                    filter_of_terms(context, filter_terms(reader, true), reader), options.count,
                    options.truncate.value_or(UINT64_MAX)};
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  const auto stream = context.broker.queues->find(request->capture(0), request->capture(1));
  const uint64_t stored = stream ? stream->numbers[Figure::ready] : 0;
  const auto send = [=, day = context.broker.node->time_of_day()](StreamPage page) {
    send_stream_page(responder, std::move(page), options, stored, day);
  };
  context.broker.streams->read(login_of(*request), request->capture(0), request->capture(1),
                               std::move(query), answer_later<StreamPage>(responder, send));
}

/// A form keeps its fields after a refusal, so that is what a confirmed request gets.
Response answer_publish(const Request& request, bool routed) {
  if (routed || !request.confirmed) return Response::json(Json{{"routed", routed}});
  return Response::error(409, "not_routed", kNotRouted);
}

void publish(Context& context, std::shared_ptr<Request> request, Responder responder) {
  BodyReader reader(*request);
  PublishMessage message;
  message.vhost = request->capture(0);
  message.exchange = exchange_of_path(request->capture(1));
  message.routing_key = reader.required_text("routing_key");
  message.body = reader.required_text("payload");
  const std::string encoding = reader.required_text("payload_encoding");
  if (message.routing_key.size() > 255) reader.fail("'routing_key' must have at most 255 bytes");
  if (auto decoded = decode_payload(message.body, encoding); !decoded) reader.fail(decoded.error());
  if (!reader.body().contains("properties")) reader.fail("'properties' is missing");
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  const auto header = read_properties(reader.body()["properties"]);
  if (!header) return responder.send(Response::bad_request(header.error()));
  message.header = header->build(message.body.size());
  if (auto refusal = vhost_refusal(context, *request, message.vhost, false))
    return responder.send(std::move(*refusal));
  if (request->confirmed && message.exchange.empty()) {
    request->report.summary = "Published a message to the queue '" + message.routing_key +
                              "' in vhost '" + message.vhost + "'.";
  }
  if (message.exchange.empty() && is_companion_name(message.routing_key)) {
    return responder.send(answer_publish(*request, false));  // retry-spec 20
  }
  context.broker.exchanges->publish(
      login_of(*request), std::move(message),
      answer_by(responder, [request](bool routed) { return answer_publish(*request, routed); }));
}

}  // namespace

bool get_only_looks(const Request& request) {
  BodyReader reader(request);
  return get_options(reader).mode == GetMode::ack_requeue_true || reader.refusal();
}

void add_message_routes(Router& router, Context& context) {
  const Routes queues{router, context, "Queues"}, streams{router, context, "Streams"};
  const Routes exchanges{router, context, "Exchanges and bindings"};
  const Field count{"count", Field::integer}, most_bytes{"truncate", Field::integer};
  const Field encoding{"encoding", Field::text, kOptional, "auto or base64"};
  const Field mode{"ackmode", Field::text, kOptional, kGetModes};
  queues(kPost, "/api/queues/{vhost}/{name}/get", get_messages,
         "Gets, and requeues or removes messages", "200")
      .on(Work::taking)
      .body({count, mode, encoding, most_bytes})
      .unaudited()
      .says({"the queue {name}"})
      .dry_run(DryRun::checked);
  streams(kPost, "/api/queues/{vhost}/{stream}/stream", read_stream,
          "Lists messages of a stream; the next page begins at the header Tarry-Next-Offset", "200")
      .on(Work::listing)
      .body({{"offset", Field::point}, count, encoding, most_bytes, kFilter})
      .unaudited();
  exchanges(kPost, "/api/exchanges/{vhost}/{name}/publish", publish, "Publishes a message",
            "200 409 503")
      .body({{"properties", Field::object, kRequired},
             {"routing_key payload", Field::text, kRequired},
             {"payload_encoding", Field::text, kRequired, "string or base64"}})
      .large()
      .unaudited()
      .says({"a message to the exchange {name}", "publish", "Published"});
}

}  // namespace tarry::http
