// Redrives: dead letters back to where they died, or elsewhere (retry-spec 38). A replay is a
// redrive that copies a stretch of a stream.
#include "http/api/common.h"
#include "http/json/filter_json.h"
#include "http/json/stream_json.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/permissions.h"
#include "tarrymq/broker/management/retries.h"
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

RedriveRequest read_redrive(Context& context, BodyReader& reader, bool is_replay) {
  RedriveRequest request;
  if (is_replay) request.replay = read_replay(context, reader);
  request.target = reader.text("target", "origin");
  if (request.target.empty()) reader.fail("'target' must be \"origin\" or the name of a queue");
  if (request.target == "origin") request.target.clear();
  if (reader.has("limit"))
    request.limit = static_cast<uint64_t>(reader.integer("limit", 1, 1, INT64_MAX));
  request.rate = read_rate(reader);
  request.filter = filter_of_terms(context, filter_terms(reader, true), reader);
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

void start_redrive(Context& context, std::shared_ptr<Request> request, Responder responder,
                   bool is_replay) {
  BodyReader reader(*request);
  RedriveRequest redrive = read_redrive(context, reader, is_replay);
  redrive.dry_run = read_dry_run(*request, reader);
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  request->audit.is_dry_run = redrive.dry_run;
  request->audit.value = reader.body();
  context.broker.retries->start_redrive(
      login_of(*request), request->capture(0), request->capture(1), std::move(redrive),
      answer_by(responder, [&context, request](const RedriveStarted& result) {
        if (request->audit.is_dry_run) return counted_response(result);
        const auto info = context.broker.retries->redrive(result.id);
        request->audit.count =
            info ? std::min(info->matched, info->request.limit.value_or(UINT64_MAX)) : 0;
        request->audit.value["id"] = result.id;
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
           {"reason", info.reason}};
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
  const auto render = [&context, request](const RedriveInfo& info, const Fields&) {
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
  context.broker.retries->cancel_redrive(login_of(*request), info->id, no_content(responder));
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
      "Moves dead letters back to their original queue, or to another queue", "200 202")
      .strict_body(options)
      .audit({"queue", "redrive", "started a redrive of #"});
  streams(kPost, "/api/queues/{vhost}/{stream}/replay", bound(start_redrive, true),
          "Copies a stretch of a stream to a queue or an exchange, as a redrive", "200 202 409")
      .body({{"from to", Field::point}, "exchange", "routing_key"})
      .strict_body(options)
      .audit({"queue", "replay", "started a replay of #"});
  add.list("/api/redrives", list_redrives, "Lists redrives");
  const char* one = "/api/redrives/{id}";
  add(kGet, one, get_redrive, "Shows a redrive");
  add(kDelete, one, cancel_redrive, "Cancels a redrive")
      .audit({"queue", "cancel_redrive", "cancelled a redrive", one, "",
              "id vhost queue target state matched moved", name_redriven_queue});
}

}  // namespace tarry::http
