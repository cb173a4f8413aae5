// A queue's flow settings, pause, breakers and groups.
#include "http/api/change_words.h"
#include "http/api/common.h"
#include "http/failures/lost_settings.h"
#include "http/failures/removals.h"
#include "http/json/filter_json.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/broker/management/flows.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/monitor/concerns.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/queue/undo.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/utf8.h"

namespace tarry::http {
namespace {

/// In the order of GroupState.
constexpr std::string_view kGroupStates[] = {"paused", "halted", "breaker", "retrying", "planned",
                                             "busy",   "rate",   "ready",   "idle"};

QueueRequest queue_request(const Request& request) {
  return {login_of(request), request.capture(0), request.capture(1)};
}

std::string time_in_words(uint64_t ms) {
  return utc_text(static_cast<int64_t>(ms)).substr(0, 19).replace(10, 1, " ") + " UTC";
}

/// Returns one sentence that says why the queue does not deliver, or null.
Json held_json(const FlowInfo& info, TimeOfDay day) {
  if (const auto& pause = info.pause) {
    return "The queue is paused" +
           (pause->until_ms ? " until " + time_in_words(day.from_broker_ms(*pause->until_ms))
                            : "") +
           (pause->note.empty() ? "." : ", with the note \"" + printable(pause->note) + "\".");
  }
  if (info.numbers[Figure::feed_stalled_ms] != 0 && !info.look.breaker.open) {
    return "The queue is full of messages that it holds back, so " +
           counted(info.numbers[Figure::feed_backlog], "other waits", "others wait") +
           " in its stream. Release their groups, or raise the length limit.";
  }
  if (info.look.breaker.open) {
    return "The breaker has been open since " +
           time_in_words(day.from_broker_ms(info.look.breaker.opened_ms)) +
           ", so only probes are delivered until one succeeds.";
  }
  if (const FieldValue* rate = info.effective.find("rate"); rate && info.look.rate_reached)
    return "The queue has reached its rate of " + *rate->text() + ".";
  const auto groups = [&](Figure figure) {
    return std::to_string(info.numbers[figure]) +
           (info.numbers[figure] == 1 ? " group is" : " groups are");
  };
  if (info.numbers[Figure::groups_halted] > 0)
    return groups(Figure::groups_halted) +
           " halted until an operator redelivers or removes the message that failed.";
  if (!info.look.failing_workers.empty())
    return "Only probes go to " + printable(info.look.failing_workers) +
           ", because jobs fail there that other workers finish.";
  if (info.numbers[Figure::groups_breaker_open] > 0)
    return groups(Figure::groups_breaker_open) +
           " held back by an open breaker until a probe succeeds.";
  if (info.numbers[Figure::groups_planned] > 0)
    return groups(Figure::groups_planned) + " held back by a job that is planned for later.";
  if (info.paused_keys > 0)
    return std::to_string(info.paused_keys) +
           (info.paused_keys == 1 ? " group is" : " groups are") + " paused.";
  return {};
}

Json breaker_json(const BreakerLook& breaker, TimeOfDay day) {
  const auto instant = [&](uint64_t ms) {
    return breaker.open && ms != 0 ? Json(day.from_broker_ms(ms)) : Json();
  };
  return {{"state", breaker.open ? "open" : "closed"},
          {"opened_at", instant(breaker.opened_ms)},
          {"next_probe_at", instant(breaker.next_probe_ms)},
          {"last_error", text_or_null(breaker.last_error)},
          {"spares", breaker.spares}};
}

void put_flow_settings(JsonWriter& out, const FlowInfo& info) {
  const FlowSettings defaults;
  Json declared = to_json(info.declared), sources;
  Json effective{{"group_order", "none"},
                 {"breaker_probe_max", defaults.breaker_probe_max_ms},
                 {"breaker_hold_max", defaults.breaker_hold_max_ms},
                 {"isolate_suspects", false},
                 {"job_keep", "last"},
                 {"retry_rejected", false}};
  effective.update(to_json(info.effective));
  for (const SettingKey& key : kFlowRows) {
    // As for retries, these two have every key, and a setting without a value has no source.
    declared.emplace(key.name, nullptr);
    if (effective[key.name].is_null()) continue;
    const QueueSetting* setting = find_in_effect(info.settings, key.name);
    sources[key.name] = setting ? setting->source_word() : "default";
  }
  out.put("declared", declared);
  out.put("effective", effective);
  out.put("sources", sources);
}

void put_flow_fields(JsonWriter& out, const FlowInfo& info, TimeOfDay day) {
  if (out.wants("declared") || out.wants("effective") || out.wants("sources"))
    put_flow_settings(out, info);
  out.put("override", info.changes);
  Json rule = info.rule.empty() ? Json() : to_json(info.rule_values);
  if (!info.rule.empty()) rule["name"] = info.rule;
  out.put(info.is_policy ? "policy" : "rule", rule);
  out.put(info.is_policy ? "rule" : "policy", nullptr);
  out.put_name_or_null("protection", info.protection);
  out.array("skipped", [&] {
    for (const auto& [key, reason] : info.skipped)
      out.value(Json{{"setting", key->name}, {"reason", key->name + (" " + reason)}});
  });
  const auto& pause = info.pause;
  out.put("paused", pause.has_value());
  if (!pause) {
    out.put("pause", nullptr);
  } else {
    out.object("pause", [&] {
      out.put_name_or_null("note", pause->note);
      out.put("since", pause->since_ms);
      out.put("until", pause->until_ms ? Json(day.from_broker_ms(*pause->until_ms)) : Json());
    });
  }
  out.put("groups", info.numbers[Figure::groups]);
  out.put("groups_halted", info.numbers[Figure::groups_halted]);
  out.put("groups_planned", info.numbers[Figure::groups_planned]);
  out.put("groups_breaker_open", info.numbers[Figure::groups_breaker_open]);
  out.put("workers_failing", info.numbers[Figure::workers_failing]);
  out.put("without_key", info.look.without_key);
  out.put("held_back", info.numbers[Figure::held_back]);
  out.put("unsorted", info.numbers[Figure::unsorted]);
  out.put("suspects", info.numbers[Figure::suspects]);
  out.put("exceptions", info.exceptions);
  out.put("rate_reached", info.look.rate_reached);
  out.lazy("breaker", [&] { return breaker_json(info.look.breaker, day); });
  out.lazy("held", [&] { return held_json(info, day); });
}

Json group_json(const GroupLook& group) {
  Json out{{"key", group.key},
           {"ready", group.ready},
           {"unacked", group.unacked},
           {"delayed", group.delayed},
           {"state", kGroupStates[static_cast<size_t>(group.state)]},
           {"exception", group.exception ? to_json(*group.exception) : Json()}};
  if (!is_utf8(group.key)) out["key_base64"] = base64_encode(group.key);
  return out;
}

void get_flow(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const TimeOfDay day = context.broker.node->time_of_day();
  context.broker.flows->show(
      queue_request(*request),
      answer_by(std::move(responder), [request, day](const FlowInfo& info) {
        return object_response(*request, [&](JsonWriter& out) { put_flow_fields(out, info, day); });
      }));
}

/// Returns the body of a change, which is {} for a DELETE. A parameter such as dry_run is refused,
/// because it would make the caller believe that nothing changes.
template <class T>
Result<T, Response> read_change(const Request& request,
                                Result<T, std::string> (*convert)(const Json&)) {
  if (!request.query.empty())
    return Response::bad_request(
        "this route takes no parameters; its dry run has the prefix /api/dry-run/");
  if (request.method == Method::del) return T();
  const auto body = body_object(request);
  if (!body) return body.error();
  auto change = convert(*body);
  if (!change) return Response::bad_request(change.error());
  return std::move(*change);
}

void change_flow(Context& context, std::shared_ptr<Request> request, Responder responder) {
  auto changes = read_change(*request, flow_values_from_json);
  if (!changes) return responder.send(changes.error());
  FlowOperations& flows = *context.broker.flows;
  const QueueRequest of = queue_request(*request);
  change_override(
      request, responder, flows.preview_override(of, *changes),
      [&](Answer<void> answer) { flows.put_override(of, *changes, std::move(answer)); });
}

void change_exception(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const auto exception = read_change(*request, exception_from_json);
  if (!exception) return responder.send(exception.error());
  context.broker.flows->put_exception(queue_request(*request), request->capture(2), *exception,
                                      no_content(std::move(responder)));
}

void pause_queue(Context& context, std::shared_ptr<Request> request, Responder responder) {
  constexpr size_t kNoteBytesMax = 1024;
  BodyReader reader(*request);
  Pause pause{reader.text("note"), present_ms(context.monitor)};
  if (pause.note.size() > kNoteBytesMax) reader.fail("'note' must have at most 1024 bytes");
  if (reader.has("duration")) {
    pause.until_ms = pause.since_ms + read_duration_ms(reader, "duration", {.bare_unit_ms = 1});
    if (reader.has("until")) reader.fail("give either 'duration' or 'until'");
  } else if (reader.has("until")) {
    pause.until_ms = parse_instant_ms(typed_text(reader, "until"), pause.since_ms, Towards::future);
    if (pause.until_ms < pause.since_ms || pause.until_ms > pause.since_ms + kDurationMsMax)
      reader.fail("'until' must be in the next 49 days: " + std::string(kInstantForm));
  }
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  if (pause.until_ms)
    pause.until_ms = context.broker.node->time_of_day().to_broker_ms(*pause.until_ms);
  context.broker.flows->put_pause(queue_request(*request), std::move(pause),
                                  no_content(std::move(responder)));
}

void resume_queue(Context& context, std::shared_ptr<Request> request, Responder responder) {
  context.broker.flows->put_pause(queue_request(*request), std::nullopt,
                                  no_content(std::move(responder)));
}

void close_breakers(Context& context, std::shared_ptr<Request> request, Responder responder) {
  context.broker.flows->close_breakers(queue_request(*request), no_content(std::move(responder)));
}

void list_groups(Context& context, std::shared_ptr<Request> request, Responder responder) {
  GroupQuery query;
  if (const std::string* count = request->query_value("count"); count && !count->empty()) {
    query.count = whole_number<size_t>(*count).value_or(0);
    if (query.count < 1 || query.count > kGroupsListedMax)
      return responder.send(Response::bad_request("'count' must be an integer from 1 to 1000"));
  }
  if (const std::string* state = request->query_value("state"); state && !state->empty()) {
    const auto* known = std::ranges::find(kGroupStates, *state);
    if (known == std::end(kGroupStates)) {
      return responder.send(Response::bad_request(
          "'state' must be paused, halted, breaker, retrying, planned, busy, rate, ready or idle"));
    }
    query.state = static_cast<GroupState>(known - kGroupStates);
  }
  const auto send = [responder](const GroupAnswer& found) {
    Json out = Json::array();
    for (const GroupLook& group : found.groups) out.push_back(group_json(group));
    responder.send(Response::json(out));
  };
  context.broker.flows->list_groups(queue_request(*request), query,
                                    answer_later<GroupAnswer>(responder, send));
}

void get_group(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const std::string& key = request->capture(2);
  context.broker.flows->list_groups(
      queue_request(*request), {.key = key},
      answer_by(std::move(responder), [key](const GroupAnswer& found) {
        return Response::json(group_json(found.groups.empty() ? GroupLook{key} : found.groups[0]));
      }));
}

Response foresee_group_purge(Context& context, Request& request, const GroupLook& group) {
  const auto queue = context.broker.queues->find(request.capture(0), request.capture(1));
  if (!queue) return Response::not_found();
  const uint64_t messages = group.ready + group.delayed;
  Report& report = request.report;
  report.facts = queue->id;
  report.summary = "This will purge " + counted(messages, "message", "messages") + " (" +
                   counted(group.ready, "ready, ", "ready, ") +
                   counted(group.delayed, "waiting or planned", "waiting or planned") + ") from " +
                   object_words(request) + ".";
  foresee_trash(context, request, *queue, messages);
  note_unacked(report, group.unacked);
  return Response::no_content();
}

void purge_group(Context& context, std::shared_ptr<Request> request, Responder responder) {
  if (request->audit.is_dry_run) {
    const auto describe = [&context, request, responder](const GroupAnswer& found) {
      responder.send(foresee_group_purge(context, *request,
                                         found.groups.empty() ? GroupLook() : found.groups[0]));
    };
    return context.broker.flows->list_groups(queue_request(*request), {.key = request->capture(2)},
                                             answer_later<GroupAnswer>(responder, describe));
  }
  context.broker.flows->purge_group(
      queue_request(*request), request->capture(2),
      answer_by(std::move(responder),
                [request](const GroupAnswer& done) {
                  request->audit.count = done.purged;
                  if (done.kept > 0) {
                    const Undo undo{request->capture(0), request->capture(1), DeathReason::purged,
                                    done.removed_ms, done.kept};
                    request->report.undo = undo_request(undo);
                    request->audit.value = undo_value(undo, done.kept);
                  }
                  request->report.summary =
                      "Purged " + counted(done.purged, "message", "messages") + " from " +
                      object_words(*request) + "." + trash_in_words(done.purged, done.kept);
                  return Response::json({{"message_count", done.purged}});
                }),
      confirmed_messages(*request));
}

}  // namespace

void add_flow_routes(Router& router, Context& context) {
  const Routes add{router, context, "Flow"};
  const std::string queue = "/api/queues/{vhost}/{queue}/", group = queue + "group?key";
  const char* flow = "/api/queues/{vhost}/{queue}/flow";
  const char* shown = "/api/queues/{vhost}/{queue}/group";
  const Audit changes{"queue", "change", "the flow override", flow, "/override"};
  const Audit exception{"queue", "change", "the exception of the group '{}'", shown, "/exception"};
  add(kGet, flow, get_flow, "Shows the flow settings, their sources and what holds deliveries");
  add(kPut, flow, change_flow, "Sets or replaces the flow override")
      .strict_body(fields_of(kFlowRows))
      .audit(changes)
      .says({"the flow override of the queue {queue}", "set", "Set"})
      .dry_run(DryRun::checked);
  add(kDelete, flow, change_flow, "Removes the flow override")
      .audit(changes)
      .says({"the flow override of the queue {queue}", "remove", "Removed"})
      .dry_run(DryRun::checked)
      .undone_by_put();
  add(kPut, queue + "pause", pause_queue, "Pauses the deliveries of a queue")
      .strict_body({"note", {"duration", Field::duration}, {"until", Field::instant}})
      .audit({"queue", "pause", "paused the queue", flow, "/pause"})
      .says({"the queue {queue}", "pause", "Paused"});
  add(kPut, queue + "resume", resume_queue, "Ends the pause of a queue")
      .audit({"queue", "resume", "resumed the queue", flow, "/pause"})
      .says({"the queue {queue}", "resume", "Resumed"});
  add(kDelete, queue + "breaker", close_breakers,
      "Closes the breakers of a queue, its groups and its workers")
      .audit({"queue", "close_breakers", "closed the breakers"})
      .says({"the breakers of the queue {queue}", "close", "Closed"});
  add(kGet, queue + "groups", list_groups, "Lists the groups with the most messages")
      .on(Work::listing)
      .query({{"count", Field::integer}, "state"});
  const char* own_settings = "the settings of the group {key} of the queue {queue}";
  add(kGet, group, get_group, "Shows a group");
  add(kPut, group, change_exception, "Gives a group its own limit or rate, or pauses it")
      .strict_body(fields_of(kExceptionRows))
      .audit(exception)
      .says({own_settings, "set", "Set"});
  add(kDelete, group, change_exception, "Removes a group's exception")
      .audit(exception)
      .says({own_settings, "remove", "Removed"})
      .undone_by_put();
  add(kDelete, queue + "group/contents?key", purge_group, "Purges its ready and waiting messages",
      "200")
      .audit({"queue", "purge", "purged # of the group '{}'"})
      .says({"the group {key} of the queue {queue}"})
      .dry_run(DryRun::checked);
}

}  // namespace tarry::http
