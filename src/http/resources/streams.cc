// The readers of a stream, and trimming it. messages.cc looks into it, and redrives.cc replays it.
#include "tarrymq/broker/management/streams.h"

#include "http/api/change_words.h"
#include "http/api/common.h"
#include "http/failures/removals.h"
#include "http/json/filter_json.h"
#include "http/json/stream_json.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/monitor/concerns.h"
#include "tarrymq/runtime/text.h"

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

void report_trim(Request& request, const StreamOutcome& done) {
  constexpr size_t kReadersNamedMax = 10;
  const bool is_planned = request.audit.is_dry_run;
  Report& report = request.report;
  request.audit.count = report.messages = report.messages_lost = done.messages;
  report.summary = (is_planned ? "This will erase " : "Erased ") +
                   counted(done.messages, "message", "messages") + " of " + object_words(request) +
                   " for good. The stream " + (is_planned ? "will begin" : "begins") +
                   " at offset " + std::to_string(done.offset) + ".";
  report.notes.emplace_back("Only whole segments are erased, and never the newest.");
  std::string readers;
  const size_t named = std::min(done.overtaken.size(), kReadersNamedMax);
  for (size_t i = 0; i < named; ++i) add_listed(readers, done.overtaken[i]);
  if (named < done.overtaken.size())
    readers += " and " + std::to_string(done.overtaken.size() - named) + " more";
  if (named > 0) report.warnings.push_back("These have not read them all: " + readers + ".");
}

/// Returns the request that puts a reader or a feed back to its place.
Json place_undo(const Request& request, uint64_t offset) {
  return {{"method", "PUT"}, {"path", encoded_path(request)}, {"body", {{"offset", offset}}}};
}

void report_move(Request& request, const StreamOutcome& done) {
  Report& report = request.report;
  const std::string to = " offset " + std::to_string(done.offset) + ".";
  const bool is_planned = request.audit.is_dry_run;
  if (!done.from) {
    report.summary =
        (is_planned ? "This will create " : "Created ") + object_words(request) + " at" + to;
    return;
  }
  report.summary = (is_planned ? "This will move " : "Moved ") + object_words(request) +
                   " from offset " + std::to_string(*done.from) + " to" + to;
  if (done.messages == 0) return;
  const bool skips = done.offset > *done.from;
  report.summary +=
      (skips ? " It skips " : " It repeats ") + counted(done.messages, "message", "messages") + ".";
  if (skips) report.undo = place_undo(request, *done.from);
}

void report_forgetting(Request& request, const StreamOutcome& done) {
  Report& report = request.report;
  report.summary = (request.audit.is_dry_run ? "This will forget " : "Forgot ") +
                   object_words(request) + ", at offset " + std::to_string(done.from.value_or(0)) +
                   " with " + counted(done.messages, "message", "messages") + " unread.";
  report.notes.emplace_back("If it returns, it begins at its x-stream-offset.");
  report.undo = place_undo(request, done.from.value_or(0));
}

Response answer_change(Request& request, StreamChange::Kind kind, const StreamOutcome& done) {
  // A word such as "next" means another offset by the time of the confirmation.
  request.report.at_ms = static_cast<int64_t>(done.offset);
  if (kind == StreamChange::Kind::forget_reader) {
    report_forgetting(request, done);
    return Response::no_content();
  }
  if (kind == StreamChange::Kind::trim) {
    report_trim(request, done);
    return Response::json({{"first_offset", done.offset}, {"message_count", done.messages}});
  }
  report_move(request, done);
  Json answer{{"offset", done.offset}};
  if (done.messages > 0) answer[done.offset > done.from ? "skipped" : "repeated"] = done.messages;
  return Response::json(answer);
}

void change_stream(Context& context, std::shared_ptr<Request> request, Responder responder,
                   StreamChange::Kind kind) {
  const bool trims = kind == StreamChange::Kind::trim;
  const bool forgets = kind == StreamChange::Kind::forget_reader;
  BodyReader reader(*request);
  StreamChange change{kind, trims ? "" : request->capture(2)};
  if (!trims && (change.name.empty() || change.name.size() > 255))
    reader.fail("the name of a reader or a queue must have 1 to 255 bytes");
  if (!forgets) change.to = read_point(context, reader, trims ? "before" : "offset");
  if (is_time_as_offset(context, *request, change.to)) {
    reader.fail(change.to.text() +
                " is an offset far beyond the end of the stream; if it is a time, write " +
                instant_text(static_cast<int64_t>(change.to.value)));
  }
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  change.is_dry_run = request->audit.is_dry_run;
  if (const auto stream = context.broker.queues->find(request->capture(0), request->capture(1)))
    request->report.facts = stream->id;
  if (confirmed_messages(*request) != UINT64_MAX)
    change.to = {StreamPoint::Kind::offset, static_cast<uint64_t>(request->confirmed->at_ms)};
  context.broker.streams->change(login_of(*request), request->capture(0), request->capture(1),
                                 std::move(change),
                                 answer_by(responder, [request, kind](const StreamOutcome& done) {
                                   return answer_change(*request, kind, done);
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
      .audit(reader_place)
      .says({"the reader {name} of the stream {stream}"})
      .dry_run(DryRun::checked);
  add(kDelete, stream + "reader?name", bound(change_stream, forget_reader),
      "Forgets a named reader that is not connected", "204 409")
      .strict_body({offset})
      .audit(reader_place)
      .says({"the reader {name} of the stream {stream}"})
      .dry_run(DryRun::checked);
  add(kPut, stream + "feed?queue", bound(change_stream, move_feed),
      "Moves the place from which a queue is fed", "200")
      .strict_body({offset})
      .audit({"queue", "change", "the place of the fed queue '{}'"})
      .says({"the feed of the queue {queue} from the stream {stream}"})
      .dry_run(DryRun::checked);
  add(kPost, stream + "trim", bound(change_stream, trim),
      "Erases the whole segments before an offset or a time, but never the newest", "200")
      .strict_body({{"before", Field::point, kRequired}})
      .audit({"queue", "trim", "trimmed #"})
      .says({"the stream {stream}"})
      .dry_run(DryRun::checked);
}

}  // namespace tarry::http
