// Redrives: dead letters back to where they died, or elsewhere (retry-spec 38). A replay is a
// redrive that copies a stretch of a stream.
#include "http/api/common.h"
#include "http/failures/action_words.h"
#include "http/json/filter_json.h"
#include "http/json/stream_json.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/permissions.h"
#include "tarrymq/broker/management/retries.h"
#include "tarrymq/broker/redrive_words.h"
#include "tarrymq/monitor/concerns.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry::http {

namespace {

ReplayRange read_replay(Context& context, BodyReader& reader) {
  ReplayRange range{read_point(context, reader, "from", StreamPoint::Kind::first),
                    read_point(context, reader, "to", StreamPoint::Kind::next),
                    reader.optional_text("exchange"), reader.optional_text("routing_key")};
  const bool counts_back =
      range.to.kind == StreamPoint::Kind::age || range.to.kind == StreamPoint::Kind::back;
  if (range.from.kind == range.to.kind &&
      (counts_back ? range.from.value < range.to.value : range.from.value > range.to.value))
    reader.fail("'from' must not be later than 'to'");
  if (range.exchange && reader.has("target")) reader.fail("give 'target' or 'exchange', not both");
  if (range.routing_key && !range.exchange) reader.fail("'routing_key' needs an 'exchange'");
  if (range.exchange.value_or("").size() > 255 || range.routing_key.value_or("").size() > 255)
    reader.fail("'exchange' and 'routing_key' must have at most 255 bytes");
  if (range.exchange) range.exchange = exchange_of_path(*range.exchange);
  return range;
}

RedriveRequest read_redrive(Context& context, BodyReader& reader, bool is_replay,
                            std::optional<uint64_t> as_of_ms) {
  RedriveRequest request;
  if (is_replay) request.replay = read_replay(context, reader);
  request.target = reader.text("target", "origin");
  if (request.target.empty()) reader.fail("'target' must be \"origin\" or the name of a queue");
  if (request.target == "origin") request.target.clear();
  if (reader.has("limit"))
    request.limit = static_cast<uint64_t>(reader.integer("limit", 1, 1, INT64_MAX));
  request.rate = read_rate(reader);
  request.filter = filter_of_terms(context, filter_terms(reader, true), reader, as_of_ms);
  request.reset_budget = reader.flag("reset_budget", true);
  return request;
}

/// A dry run's: {"matched": 3}, and what would be in the way.
Response counted_response(const RedriveStarted& counted) {
  Json out{{"matched", counted.matched}};
  if (!counted.reason.empty()) out["reason"] = counted.reason;
  if (counted.missing.empty()) return Response::json(out);
  out["missing"] = counted.missing;
  std::string names;
  for (const auto& [name, count] : counted.missing) add_listed(names, "'" + name + "'");
  out["reason"] =
      "no such queue: " + names + "; the messages for a missing queue stay where they are";
  return Response::json(out);
}

/// Keeps a redrive to what was there at the instant of its dry run, which is in broker time.
void pin_redrive(Context& context, const Request& request, uint64_t as_of_ms,
                 RedriveRequest& redrive, BodyReader& reader) {
  MessageFilter& filter = redrive.filter;
  // With a target, only no filter at all or such a one takes the messages of a framework too.
  if (!redrive.replay && !redrive.target.empty() && filter.terms().empty())
    filter.stored_in = request.capture(1);
  filter.failed_before_ms = std::min(as_of_ms, filter.failed_before_ms.value_or(UINT64_MAX));
  if (request.confirmed) {
    redrive.limit = std::min(request.confirmed->messages, redrive.limit.value_or(INT64_MAX));
    redrive.patience_ms = redrive.rate ? 0 : kRedrivePatienceMs;
    if (redrive.limit == 0U) reader.fail("the dry run has found nothing to move");
  }
  if (!redrive.replay) return;
  using enum StreamPoint::Kind;
  if (redrive.replay->from.kind == back && redrive.replay->to.kind == back)
    reader.fail("the end of the stream moves, so give 'from' or 'to' as an offset or a time");
  const uint64_t now_ms = context.broker.node->time_of_day().from_broker_ms(as_of_ms);
  for (StreamPoint* point : {&redrive.replay->from, &redrive.replay->to}) {
    if (point->kind == age) *point = {time, now_ms - std::min(point->value, now_ms)};
  }
}

void report_count(Request& request, const RedriveRequest& redrive, const RedriveStarted& found) {
  Report& report = request.report;
  report.messages = found.missing.contains(redrive.target) ? 0 : found.matched;
  report.summary = std::string(redrive.replay ? "This will copy " : "This will move ") +
                   counted(report.messages, "message ", "messages ") +
                   redrive_way(request.capture(1), redrive) + " in vhost '" + request.capture(0) +
                   "'.";
  if (!found.reason.empty()) report.warnings.push_back(as_sentence(found.reason));
  for (const auto& [name, count] : found.missing) {
    report.warnings.push_back("Queue '" + name + "' does not exist, so it cannot take its " +
                              counted(count, "message.", "messages."));
  }
  if (report.messages == 0) return;
  report.notes = {redrive.replay ? "The stream keeps its messages, and no copy can be called back."
                                 : "A message stays where it is until its target has stored it.",
                  "The oldest go first, and none that arrive later."};
}

/// A redrive that has ended in any other way than with all its messages has its own entry.
void report_start(Request& request, const RedriveInfo& info, bool has_ended) {
  Report& report = request.report;
  const std::string place = " in vhost '" + info.vhost + "'.";
  if (!has_ended) {
    report.summary = std::string(info.request.replay ? "Started to copy " : "Started to move ") +
                     counted(info.request.limit.value_or(0), "message ", "messages ") +
                     redrive_way(info.queue, info.request) + place;
    return;
  }
  report.summary = as_sentence(redrive_deed(info) + place);
  if (!has_moved_all(info) || info.matched == 0) {
    report.warnings = {redrive_end(info) + redrive_remarks(info)};
    request.audit.objects.emplace();
    return;
  }
  report.summary += redrive_remarks(info);
  request.audit.count = info.moved;
  request.audit.value["deed"] = redrive_deed(info);
}

void start_redrive(Context& context, std::shared_ptr<Request> request, Responder responder,
                   bool is_replay) {
  BodyReader reader(*request);
  const auto as_of_ms = pin_time(context, *request);
  RedriveRequest redrive = read_redrive(context, reader, is_replay, as_of_ms);
  if (as_of_ms) pin_redrive(context, *request, *as_of_ms, redrive, reader);
  redrive.dry_run = read_dry_run(*request, reader);
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  request->audit.is_dry_run = redrive.dry_run;
  request->audit.value = reader.body();
  context.broker.retries->start_redrive(
      login_of(*request), request->capture(0), request->capture(1), redrive,
      answer_by(responder, [&context, request, redrive](const RedriveStarted& result) {
        if (redrive.dry_run) {
          report_count(*request, redrive, result);
          return counted_response(result);
        }
        request->audit.value["id"] = result.id;
        if (const auto info = context.broker.retries->redrive(result.id))
          report_start(*request, *info, result.has_ended);
        return Response::json(Json{{"id", result.id}}, 202);
      }));
}

Json redrive_json(Context& context, const Request& asking, const RedriveInfo& info) {
  const RedriveRequest& request = info.request;
  const auto instant = [](uint64_t ms) { return ms == 0 ? Json() : Json(ms); };
  Json out{{"id", info.id},
           {"vhost", info.vhost},
           {"queue", info.queue},
           {"target", request.target.empty() ? "origin" : request.target},
           {"limit", or_null(request.limit)},
           {"rate", or_null(request.rate)},
           {"filter", filter_json(request.filter, context.broker.node->time_of_day())},
           {"reset_budget", request.reset_budget},
           {"state", info.state},
           {"matched", info.matched},
           {"moved", info.moved},
           {"skipped", info.skipped},
           {"failed", info.failed},
           {"started_at", instant(info.started_ms)},
           {"finished_at", instant(info.finished_ms)},
           {"reason", info.reason},
           {"summary", redrive_summary(info)}};
  // A filter tells what is in the messages.
  if (!asking.caller.administrator() &&
      !context.broker.permissions->may_read(login_of(asking), info.vhost, info.queue)) {
    for (Json& term : out["filter"])
      term = term.is_array() ? Json{kHiddenSecret} : Json(kHiddenSecret);
  }
  if (!request.replay) return out;
  const ReplayRange& range = *request.replay;
  out["from"] = point_json(range.from);
  out["to"] = point_json(range.to);
  out["exchange"] = or_null(range.exchange);
  out["routing_key"] = or_null(range.routing_key);
  if (range.exchange) out["target"] = nullptr;
  return out;
}

void list_redrives(Context& context, std::shared_ptr<Request> request, Responder responder) {
  VhostFilter visible(context, request->caller);
  std::vector<RedriveInfo> redrives = context.broker.retries->redrives();
  std::erase_if(redrives, [&](const RedriveInfo& info) { return !visible(info.vhost); });
  const auto render = [&context, request](const RedriveInfo& info) {
    return redrive_json(context, *request, info);
  };
  send_list(request, std::move(responder),
            listing_of(std::move(redrives), &RedriveInfo::queue, render));
}

/// The one that the path names, if the caller may see it. The error is the 404.
Result<RedriveInfo, Response> find_redrive(Context& context, const Request& request) {
  const std::string& text = request.capture(0);
  const auto id = whole_number<uint64_t>(text);
  auto info = id ? context.broker.retries->redrive(*id) : std::nullopt;
  if (info && VhostFilter(context, request.caller)(info->vhost)) return std::move(*info);
  return Response::not_found("no redrive '" + text + "'");
}

Response get_redrive(Context& context, const Request& request) {
  const auto info = find_redrive(context, request);
  return info ? Response::json(redrive_json(context, request, *info)) : info.error();
}

void cancel_redrive(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const auto info = find_redrive(context, *request);
  if (!info) return responder.send(info.error());
  if (request->audit.is_dry_run) {
    request->report.notes = {redrive_summary(*info),
                             "What has arrived stays in its target, and the rest in its source."};
    return responder.send(Response::no_content());
  }
  context.broker.retries->cancel_redrive(
      login_of(*request), info->id,
      [&context, request, id = info->id,
       done = no_content(responder)](const Result<void, PeerError>& result) {
        if (const auto end = result ? context.broker.retries->redrive(id) : std::nullopt)
          request->report.summary = redrive_summary(*end);
        done(result);
      });
}

/// Only a redrive that has moved all its messages before its answer has a count.
void word_redrive(AuditEvent& event, const Request& request, const Json&, bool) {
  if (!event.count) return;
  event.text = audit_text(request.audit.value, "deed");
  event.new_value.erase("deed");
}

void name_redriven_queue(AuditEvent& event, const Request&, const Json&, bool) {
  event.vhost = audit_text(event.old_value, "vhost");
  event.name = audit_text(event.old_value, "queue");
}

}  // namespace

void add_redrive_routes(Router& router, Context& context) {
  const Routes add{router, context, "Retries"}, streams{router, context, "Streams"};
  const Field options[] = {"target", {"limit", Field::integer},     {"rate", Field::rate},
                           kFilter,  {"reset_budget", Field::flag}, kDryRun};
  add(kPost, "/api/queues/{vhost}/{queue}/redrive", bound(start_redrive, false),
      "Moves dead letters back to their original queue, or to another queue", "200 202 409")
      .strict_body(options)
      .says({"the messages of {queue}"})
      .dry_run(DryRun::bounded)
      .audit({.kind = "queue",
              .action = "redrive",
              .text = "started a redrive",
              .amend = word_redrive});
  streams(kPost, "/api/queues/{vhost}/{stream}/replay", bound(start_redrive, true),
          "Copies a stretch of a stream to a queue or an exchange, as a redrive", "200 202 409")
      .body({{"from to", Field::point}, "exchange", "routing_key"})
      .strict_body(options)
      .says({"the messages of {stream}"})
      .dry_run(DryRun::bounded)
      .audit(
          {.kind = "queue", .action = "replay", .text = "started a replay", .amend = word_redrive});
  add.list("/api/redrives", list_redrives, "Lists redrives");
  const char* one = "/api/redrives/{id}";
  add(kGet, one, get_redrive, "Shows a redrive");
  add(kDelete, one, cancel_redrive, "Cancels a redrive")
      .says({"redrive {id}", "cancel", "Cancelled"})
      .dry_run(DryRun::checked)
      .audit({"queue", "cancel_redrive", "cancelled a redrive", one, "",
              "id vhost queue target state", name_redriven_queue});
}

}  // namespace tarry::http
