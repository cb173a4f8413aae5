// The readers of a stream, and trimming it. messages.cc looks into it, and redrives.cc replays it.
#include "tarrymq/broker/management/streams.h"

#include "http/api/common.h"
#include "http/json/filter_json.h"
#include "http/json/stream_json.h"
#include "tarrymq/broker/management/queues.h"

namespace tarry::http {
namespace {

void list_readers(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const std::string& vhost = request->capture(0);
  const auto queue = context.broker.queues->find(vhost, request->capture(1));
  if (!queue) return responder.send(Response::not_found());
  if (queue->type != QueueType::stream)
    return responder.send(Response::bad_request("queue '" + queue->name + "' is not a stream"));
  context.broker.queues->look_at(vhost, queue->name, [request, responder](QueueLook look) {
    responder.go_on_later([request, responder, readers = std::move(look.readers)]() mutable {
      send_list(request, responder, reader_listing(std::move(readers)));
    });
  });
}

/// Filters take a number as a time, but as an offset it would trim or skip the whole stream.
bool is_time_as_offset(Context& context, const Request& request, const StreamPoint& point) {
  const uint64_t now_ms = present_ms(context.monitor);
  if (point.kind != StreamPoint::Kind::offset || point.value < now_ms / 2 ||
      point.value > now_ms * 2)
    return false;
  const auto queue = context.broker.queues->find(request.capture(0), request.capture(1));
  return queue && queue->numbers[Figure::next_offset] < now_ms / 2;
}

void change_stream(Context& context, std::shared_ptr<Request> request, Responder responder,
                   StreamChange::Kind kind) {
  const bool trims = kind == StreamChange::Kind::trim;
  const bool forgets = kind == StreamChange::Kind::forget_reader;
  BodyReader reader(*request);
  StreamChange change{kind, trims ? "" : request->capture(2)};
  if (!trims && (change.name.empty() || change.name.size() > 255))
    reader.fail("the name of a reader or a queue must have 1 to 255 bytes");
  // None of these has a dry run, and they must not act on a request for one.
  if (request->query_value("dry_run") != nullptr) reader.fail("this action has no dry run");
  if (!forgets) change.to = read_point(context, reader, trims ? "before" : "offset");
  if (is_time_as_offset(context, *request, change.to)) {
    reader.fail(change.to.text() +
                " is an offset far beyond the end of the stream; if it is a time, write " +
                instant_text(static_cast<int64_t>(change.to.value)));
  }
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  context.broker.streams->change(
      login_of(*request), request->capture(0), request->capture(1), std::move(change),
      answer_by(responder, [request, trims, forgets](const StreamOutcome& done) {
        if (trims) request->audit.count = done.messages;
        if (forgets) return Response::no_content();
        return Response::json(
            trims ? Json{{"first_offset", done.offset}, {"message_count", done.messages}}
                  : Json{{"offset", done.offset}});
      }));
}

}  // namespace

void add_stream_routes(Router& router, Context& context) {
  using enum StreamChange::Kind;
  const Routes add{router, context, "Streams"};
  const std::string stream = "/api/queues/{vhost}/{stream}/";
  const Field offset{"offset", Field::point, kRequired};
  const Audit reader_place{"queue", "change", "the place of the reader '{}'"};
  add.list(stream + "readers", in_vhost(list_readers),
           "Lists the named readers and fed queues, with their lag");
  add(kPut, stream + "reader?name", bound(change_stream, move_reader), "Creates or moves a reader",
      "200")
      .strict_body({offset})
      .audit(reader_place);
  add(kDelete, stream + "reader?name", bound(change_stream, forget_reader),
      "Forgets a named reader that is not connected", "204 409")
      .strict_body({offset})
      .audit(reader_place);
  add(kPut, stream + "feed?queue", bound(change_stream, move_feed),
      "Moves the place from which a queue is fed", "200")
      .strict_body({offset})
      .audit({"queue", "change", "the place of the fed queue '{}'"});
  add(kPost, stream + "trim", bound(change_stream, trim),
      "Erases the whole segments before an offset or a time, but never the newest", "200")
      .strict_body({{"before", Field::point, kRequired}})
      .audit({"queue", "trim", "trimmed #"});
}

}  // namespace tarry::http
