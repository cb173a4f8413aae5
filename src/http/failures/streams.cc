// The readers of a stream, and trimming it. messages.cc looks into it, and redrives.cc replays it.
#include "tarrymq/broker/management/streams.h"

#include "http/api/common.h"
#include "http/json/retry_json.h"
#include "http/json/stream_json.h"
#include "tarrymq/broker/management/queues.h"

namespace tarry::http {
namespace {

void list_readers(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const std::string& vhost = request->capture(0);
  if (auto refusal = vhost_refusal(context, *request, vhost))
    return responder.send(std::move(*refusal));
  const auto queue = context.broker.queues->find(vhost, request->capture(1));
  if (!queue) return responder.send(Response::not_found());
  if (queue->type != QueueType::stream)
    return responder.send(Response::bad_request("queue '" + queue->name + "' is not a stream"));
  context.broker.queues->look_at(vhost, queue->name, [request, responder](QueueLook look) {
    responder.send_later([request, readers = std::move(look.readers)] {
      return list_response(*request, readers_json(readers));
    });
  });
}

void change_stream(Context& context, std::shared_ptr<Request> request, Responder responder,
                   StreamChange::Kind kind) {
  const bool trims = kind == StreamChange::Kind::trim;
  const bool forgets = kind == StreamChange::Kind::forget_reader;
  const char* key = trims ? "before" : "offset";
  BodyReader reader(*request);
  StreamChange change{kind, trims ? "" : request->capture(2)};
  if (!trims && (change.name.empty() || change.name.size() > 255))
    reader.fail("the name of a reader or a queue must have 1 to 255 bytes");
  // None of these has a dry run, and they must not act on a request for one.
  if (request->query_value("dry_run") != nullptr) reader.fail("this action has no dry run");
  if (only_known(reader.body(), {key}, "the body", reader) && !forgets)
    change.to = read_point(reader, key);
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  context.broker.streams->change(
      login_of(*request), request->capture(0), request->capture(1), std::move(change),
      answer_by(responder, [trims, forgets](const StreamOutcome& done) {
        if (forgets) return Response::no_content();
        return Response::json(
            trims ? Json{{"first_offset", done.offset}, {"message_count", done.messages}}
                  : Json{{"offset", done.offset}});
      }));
}

}  // namespace

void add_stream_routes(Router& router, Context& context) {
  const std::string stream = "/api/queues/{vhost}/{name}/";
  const auto add = [&](Method method, const char* rest, StreamChange::Kind kind) {
    router.add(method, stream + rest, Access::management, bound(context, change_stream, kind));
  };
  router.add(Method::get, stream + "readers", Access::management, Work::listing,
             bound(context, list_readers));
  for (const char* path : {"reader?name", "readers/{reader}"}) {
    add(Method::put, path, StreamChange::Kind::move_reader);
    add(Method::del, path, StreamChange::Kind::forget_reader);
  }
  for (const char* path : {"feed?queue", "feeds/{queue}"})
    add(Method::put, path, StreamChange::Kind::move_feed);
  add(Method::post, "trim", StreamChange::Kind::trim);
}

}  // namespace tarry::http
