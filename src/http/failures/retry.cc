// A queue's retries: what was declared, the override, the preview of a schedule (retry-spec 36 and
// section 8).
#include "http/api/common.h"
#include "http/failures/lost_settings.h"
#include "http/json/retry_json.h"
#include "tarrymq/broker/json_values.h"
#include "tarrymq/broker/management/retries.h"
#include "tarrymq/queue/setting_table.h"

namespace tarry::http {
namespace {

/// Unlike to_json(), this has a key for every queue argument.
Json settings_json(const RetryOverride& settings) {
  Json out = to_json(settings);
  for (const SettingKey& key : kRetryRows) {
    if (*key.argument) out.emplace(key.name, nullptr);
  }
  return out;
}

Json retry_json(const RetryInfo& info) {
  RetryOverride declared = info.declared;
  // A declaration with retries shows the default jitter, unless a rule replaces it.
  if (declared.has_first_delay() && !declared.jitter_percent && !info.rule_settings.jitter_percent)
    declared.jitter_percent = 0;
  const RetryOverride& effective = info.values;
  Json out{{"enabled", info.enabled},
           {"unavailable", text_or_null(info.obstacle)},
           {"declared", settings_json(declared)},
           {"override", to_json(info.changes)},
           {"rule", nullptr},
           {"effective", settings_json(effective)},
           {"sources", Json::object()},
           {"warnings", info.warnings},
           {"dead_letter_exchange", or_null(info.dead_letter_exchange)},
           {"dead_letter_problem", text_or_null(info.dead_letter_obstacle)}};
  out["policy"] = nullptr;
  if (!info.rule.empty()) {
    Json& rule = out[info.is_policy ? "policy" : "rule"] = to_json(info.rule_settings);
    rule["name"] = info.rule;
  }
  const auto put_source = [&](const std::string& name) {
    const QueueSetting* setting = find_in_effect(info.settings, name);
    const std::string_view word = setting ? setting->source_word() : "default";
    out["sources"][name] = word == "operator_policy" ? "policy" : word;
  };
  for (const auto& entry : retry_values_of(effective).entries) put_source(entry.first);
  if (!info.dead_letter_queue.empty()) {
    out["effective"][kDeadLetterQueueKey] = info.dead_letter_queue;
    put_source(kDeadLetterQueueKey);
  }
  out["dead_letter_rule"] = text_or_null(info.dead_letter_rule);
  out["protection"] = text_or_null(info.protection);
  out["holds_dead_letters"] = info.holds_dead_letters;
  if (info.enabled) {
    put_schedule(out, info.effective, effective.limit);
  } else {
    out["schedule"] = Json::array();
    out["total_ms"] = 0;
    out["deliveries_max"] = effective.limit ? Json(*effective.limit + 1) : Json();
  }
  return out;
}

Response get_retry(Context& context, const Request& request) {
  const auto info = context.broker.retries->settings(request.capture(0), request.capture(1));
  if (!info) return error_response(info.error());
  return Response::json(retry_json(*info));
}

/// A value that another source has beaten is left out if it is the same.
Response get_settings(Context& context, const Request& request) {
  const auto info = context.broker.retries->settings(request.capture(0), request.capture(1));
  if (!info) return error_response(info.error());
  Json settings = Json::object(), unused = Json::array();
  for (const QueueSetting& one : info->settings) {
    Json value = setting_json(one);
    const QueueSetting* winner = find_in_effect(info->settings, one.name);
    if (winner == &one) {
      settings[std::string(one.name)] = std::move(value);
    } else if (!one.skipped.empty() || !winner || !winner->value.equivalent(one.value)) {
      value["setting"] = one.name;
      value["reason"] = one.skipped.empty() ? "gives way to another source" : one.skipped;
      unused.push_back(std::move(value));
    }
  }
  return Response::json({{"retries", info->enabled},
                         {"settings", std::move(settings)},
                         {"unused", std::move(unused)},
                         {"warnings", info->warnings}});
}

void change_retry(Context& context, std::shared_ptr<Request> request, Responder responder) {
  // Other parameters are ignored, but this one would make the caller believe that nothing changes.
  for (const auto& [key, value] : request->query) {
    if (!key.starts_with("dry")) continue;
    return responder.send(Response::bad_request(
        "the dry run of an override has the prefix /api/dry-run/, and takes no parameter"));
  }
  std::optional<RetryOverride> changes;
  if (request->method == Method::put) {
    const auto body = body_object(*request);
    if (!body) return responder.send(body.error());
    const auto given = retry_override_from_json(*body);
    if (!given) return responder.send(Response::bad_request(given.error()));
    changes = *given;
  }
  RetryOperations& retries = *context.broker.retries;
  const Login login = login_of(*request);
  const std::string &vhost = request->capture(0), &queue = request->capture(1);
  change_override(request, responder, retries.preview_override(login, vhost, queue, changes),
                  [&](Answer<void> answer) {
                    retries.put_override(login, vhost, queue, changes, std::move(answer));
                  });
}

Response preview(Context&, const Request& request) {
  Json values = Json::object();
  bool has_no_limit = false;
  for (const auto& [key, value] : request.query) {
    if (key == kDeadLetterQueueKey) continue;
    if (key == "limit" && value == "-1") {
      has_no_limit = true;
      continue;
    }
    if (key == "type") {
      if (value == "all" || value == "failed" || value == "returned") continue;
      return Response::bad_request("type: got '" + value + "', expected all, failed or returned");
    }
    values[key] = value;
  }
  auto asked = retry_override_from_json(values);
  if (!asked) return Response::bad_request(asked.error());
  if (!asked->has_first_delay()) return Response::bad_request(kFirstDelayMissing);
  Json out = Json::object();
  put_schedule(out, with_override({}, *asked), has_no_limit ? kNoDeliveryLimit : asked->limit);
  return Response::json(out);
}

}  // namespace

void put_schedule(Json& out, const RetrySettings& settings, std::optional<uint64_t> limit) {
  const RetrySchedule schedule = retry_schedule(settings, limit.value_or(settings.default_limit()));
  out["schedule"] = schedule.delays_ms;
  if (schedule.cut) out["schedule_truncated"] = true;
  const bool never_ends = limit == kNoDeliveryLimit && schedule.cut;
  out["total_ms"] = never_ends ? 0 : schedule.total_ms;
  out["deliveries_max"] = never_ends ? Json() : Json(schedule.deliveries_max);
}

void add_retry_routes(Router& router, Context& context) {
  const Routes add{router, context, "Retries"};
  const char* path = "/api/queues/{vhost}/{queue}/retry";
  const Audit audit{"queue",     "change", "the retry override", path,
                    "/override", "",       amend_with_removed};
  const char* what = "the retry override of the queue {queue}";
  add(kGet, path, in_vhost(get_retry), "Shows the retry settings, their sources and the schedule");
  add(kGet, "/api/queues/{vhost}/{queue}/settings", in_vhost(get_settings),
      "Shows every setting of a queue with its source, and the values that have no effect");
  add(kPut, path, change_retry, "Sets or replaces the retry override, which can turn retries on")
      .strict_body(fields_of(kRetryRows))
      .audit(audit)
      .says({what, "set", "Set"})
      .dry_run(DryRun::checked);
  add(kDelete, path, change_retry, "Removes the retry override")
      .audit(audit)
      .says({what, "remove", "Removed"})
      .dry_run(DryRun::checked)
      .undone_by_put();
  add(kGet, "/api/retry-preview", preview, "Computes the retry schedule for the given settings")
      .query(fields_of(kRetryRows));
}

}  // namespace tarry::http
