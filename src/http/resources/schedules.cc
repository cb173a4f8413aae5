// Schedules, and the preview of their turns.
#include "tarrymq/broker/management/schedules.h"

#include "http/api/common.h"
#include "http/failures/removals.h"
#include "http/json/filter_json.h"
#include "http/resources/owned.h"
#include "tarrymq/broker/cron.h"
#include "tarrymq/runtime/duration.h"

namespace tarry::http {
namespace {

void put_schedule(JsonWriter& out, const ScheduleInfo& info, bool with_content) {
  const ScheduleState& state = info.state;
  put_fields(out, to_json(*info.spec, with_content));
  out.put("vhost", info.spec->vhost);
  out.put("name", info.spec->name);
  out.put("payload_bytes", info.spec->payload.size());
  out.put_name_or_null("owner", state.owner);
  out.put("paused", state.paused);
  out.put("paused_as_copy", state.held);
  out.put("changed_at", state.changed_ms);
  out.put("next_at", info.next_ms && !state.held && !state.paused ? Json(*info.next_ms) : Json());
  out.put("last_at", state.last_result ? Json(state.done_ms) : Json());
  out.put_name_or_null("last_result", state.last_result.value_or(""));
  out.put_name_or_null("problem", info.problem);
}

Listing list_schedules(Context& context, const Request& request) {
  const Scope scope = VhostFilter::for_totals(context, request.caller).scope(request.scope_vhost);
  return listing_of(
      context.broker.schedules->list(scope, SIZE_MAX),
      [](const ScheduleInfo& one) -> std::string_view { return one.spec->name; },
      [](JsonWriter& out, const ScheduleInfo& one) { put_schedule(out, one, false); });
}

Response no_schedule(const Request& request) {
  return Response::not_found("no schedule '" + request.capture(1) + "' in vhost '" +
                             request.capture(0) + "'");
}

/// Its message may have secrets, and is published with the owner's rights.
bool may_use_message(const Request& request, const ScheduleInfo& info) {
  return request.caller.administrator() || request.caller.is(info.state.owner);
}

Response get_schedule(Context& context, const Request& request) {
  const auto found = context.broker.schedules->find(request.capture(0), request.capture(1));
  if (!found) return no_schedule(request);
  const bool may_read = may_use_message(request, *found);
  return object_response(request, [&](JsonWriter& out) { put_schedule(out, *found, may_read); });
}

void set_schedule(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const auto owner = owner_for(context, *request);
  if (!owner) return responder.send(owner.error());
  BodyReader reader(*request, JsonReader::lenient);
  ScheduleRequest wanted = read_schedule(reader);
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  wanted.spec.vhost = request->capture(0);
  wanted.spec.name = request->capture(1);
  wanted.owner = *owner;
  wanted.is_dry_run = request->audit.is_dry_run;
  const auto old = wanted.is_dry_run
                       ? context.broker.schedules->find(wanted.spec.vhost, wanted.spec.name)
                       : std::nullopt;
  if (old) warn_of_new_owner(request->report, old->state.owner, *owner);
  if (old && !may_use_message(*request, *old))
    request->report.warnings.emplace_back("This replaces its message, which you may not see.");
  // The record must never fall back on the body.
  request->audit.value = to_json(wanted.spec, false);
  context.broker.schedules->put(std::move(wanted), created_or_updated(responder));
}

void delete_schedule(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const auto old = context.broker.schedules->find(request->capture(0), request->capture(1));
  if (old && !old->state.held && may_put_back(*request, old->state.owner)) {
    Json body = to_json(*old->spec, true);
    body["paused"] = old->state.paused;
    request->report.undo = put_back(*request, old->state.owner, body);
  }
  context.broker.schedules->remove(request->capture(0), request->capture(1), no_content(responder));
}

template <bool Paused>
void set_schedule_paused(Context& context, std::shared_ptr<Request> request, Responder responder) {
  context.broker.schedules->set_paused(request->capture(0), request->capture(1), Paused,
                                       no_content(std::move(responder)));
}

void run_schedule(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const auto found = context.broker.schedules->find(request->capture(0), request->capture(1));
  if (!found) return responder.send(no_schedule(*request));
  if (!may_use_message(*request, *found))
    return responder.send(
        Response::forbidden("only its owner and administrators may run a schedule"));
  context.broker.schedules->run(
      request->capture(0), request->capture(1),
      answer_by(std::move(responder), [request](const ScheduleRun& run) {
        if (request->confirmed && !run.routed)
          return Response::error(409, "not_routed", kNotRouted);
        return Response::json(Json{{"message_id", run.message_id}, {"routed", run.routed}});
      }));
}

Response preview_schedule(Context& context, const Request& request) {
  const auto cron = Cron::parse(request.query_text("cron"), request.query_text("time_zone"));
  if (!cron) return Response::bad_request(cron.error());
  std::optional<uint64_t> count;
  if (std::string error; !query_number(request, "count", 1, 100, count, error))
    return Response::bad_request(error);
  const std::string after = request.query_text("after");
  auto at =
      parse_instant_ms(after.empty() ? "now" : after, present_ms(context.monitor), Towards::future);
  if (!at) return Response::bad_request("'after' must be " + std::string(kInstantForm));
  Json turns = Json::array(), local_times = Json::array();
  for (at = cron->next_after(*at); at && turns.size() < count.value_or(5);
       at = cron->next_after(*at)) {
    turns.push_back(*at);
    local_times.push_back(cron->local_text(*at));
  }
  return Response::json(Json{{"turns", std::move(turns)}, {"local_times", std::move(local_times)}});
}

}  // namespace

void add_schedule_routes(Router& router, Context& context) {
  const Routes sees{router, context, "Schedules", Access::monitoring_or_policymaker};
  const Routes changes{router, context, "Schedules", Access::policymaker};
  const char* path = "/api/schedules/{vhost}/{name}";
  const char* recorded =
      "cron time_zone late_max exchange routing_key id_header payload_bytes owner paused "
      "changed_at";
  const char* ignored = "ignored, so that an answer can be sent back";
  const Audit audit{"schedule", nullptr, "the schedule", path, "", recorded};
  sees.list("/api/schedules", in_vhost(list_schedules, SeesAll::monitoring), "Lists schedules")
      .also("/api/schedules/{vhost}");
  sees(kGet, path, in_vhost(get_schedule, SeesAll::monitoring),
       "Shows a schedule, and its message to its owner and administrators")
      .query({"columns"});
  changes(kPut, path, in_vhost(set_schedule),
          "Sets a schedule, which the caller owns unless an administrator names another user",
          "201 204")
      .query({"owner"})
      .strict_body(
          {{"cron", Field::text, kRequired},
           "time_zone exchange routing_key payload id_header",
           {"paused", Field::flag, kOptional, "without it, a pause stays as it is"},
           {"late_max", Field::duration},
           {"properties", Field::object},
           {"payload_encoding", Field::text, kOptional, "string or base64"},
           {"vhost name owner last_result problem", Field::text, kOptional, ignored},
           {"payload_bytes changed_at next_at last_at", Field::integer, kOptional, ignored},
           {"paused_as_copy", Field::flag, kOptional, ignored}})
      .audit(audit)
      .says({"the schedule {name}"})
      .dry_run(DryRun::checked);
  changes(kDelete, path, in_vhost(delete_schedule), "Deletes a schedule")
      .audit(audit)
      .says({"the schedule {name}"});
  const std::string at = path;
  changes(kPut, at + "/pause", in_vhost(set_schedule_paused<true>), "Pauses a schedule")
      .audit({"schedule", "pause", "paused the schedule"})
      .says({"the schedule {name}", "pause", "Paused"});
  changes(kPut, at + "/resume", in_vhost(set_schedule_paused<false>),
          "Lets a paused schedule go on with its next run")
      .audit({"schedule", "resume", "resumed the schedule"})
      .says({"the schedule {name}", "resume", "Resumed"});
  changes(kPost, at + "/run", in_vhost(run_schedule),
          "Publishes a schedule's message now, for its owner or an administrator", "200 409 503")
      .audit({"schedule", "run", "started a run of the schedule"})
      .says({"one message of the schedule {name}", "publish", "Published"});
  sees(kGet, "/api/schedule-preview", preview_schedule, "Lists the next runs of a cron line")
      .needs(Access::management)
      .query({{"cron", Field::text, kRequired},
              "time_zone",
              {"after", Field::instant},
              {"count", Field::integer}});
}

}  // namespace tarry::http
