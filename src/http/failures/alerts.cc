// The wait that a user allows a queue, and the mute of a queue or an exchange.
#include <cmath>

#include "http/api/common.h"
#include "http/json/filter_json.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/parameters.h"
#include "tarrymq/broker/management/permissions.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/runtime/duration.h"

namespace tarry::http {
namespace {

struct AlertTarget {
  const char* component;
  std::string vhost, name;
  std::optional<uint64_t> key;  // of its watch, if it exists
  bool is_queue() const { return component == kQueueAlerts; }
};

Result<AlertTarget, Response> target_of(Context& context, const Request& request, bool is_queue) {
  AlertTarget target{is_queue ? kQueueAlerts : kExchangeAlerts, request.capture(0),
                     request.capture(1), std::nullopt};
  if (auto refusal = vhost_refusal(context, request, target.vhost)) return std::move(*refusal);
  if (is_queue) {
    // An administrator could get the right anyway.
    if (!request.caller.administrator() &&
        !context.broker.permissions->may_read(login_of(request), target.vhost, target.name))
      return Response::forbidden("read access to queue '" + target.name + "' in vhost '" +
                                 target.vhost + "' refused for user '" + request.caller.user + "'");
    const auto queue = context.broker.queues->find(target.vhost, target.name);
    if (queue && queue->internal && !queue->owner.empty() && queue->type != QueueType::holding)
      return Response::bad_request("this queue only holds the retries of '" + queue->owner + "'");
    if (queue) target.key = queue->id;
  } else if (const auto one =
                 context.broker.exchanges->find(target.vhost, exchange_of_path(target.name))) {
    target.key = Week::key_of(exchange_thing(one->vhost, one->name));
  }
  // The settings outlast a deletion, so they can still be shown and removed after it.
  if (!target.key && !context.broker.parameters->find(target.component, target.vhost, target.name))
    return Response::not_found();
  return target;
}

/// A mute that is over is as good as none.
AlertSettings present_settings(Context& context, const AlertTarget& target) {
  const AlertSettings stored =
      alert_settings(context.monitor, target.component, target.vhost, target.name);
  return stored.is_muted_at(present_ms(context.monitor)) ? stored
                                                         : AlertSettings{stored.max_wait_ms};
}

Json usual_json(Context& context, const AlertTarget& target) {
  const auto watch = target.key ? context.monitor.watches.find(*target.key) : std::nullopt;
  if (!watch) return {};
  const auto share = [](const ShareGauge& gauge) {
    const double value = std::min(gauge.usual.value(), 1.0);
    return value == 0 ? Json() : Json(std::round(value * 1000) / 1000);
  };
  Json usual{{"lost_share", share(watch->loss)},
             {"since", context.broker.node->time_of_day().from_broker_ms(watch->first_ms)}};
  if (!target.is_queue()) return usual;
  usual["failed_share"] = share(watch->failures);
  usual["wait_ms"] = watch->wait.usual_ms();
  usual["work_ms"] = watch->busy.usual_ms();
  return usual;
}

Response get_alerts(Context& context, const Request& request, bool is_queue) {
  const auto target = target_of(context, request, is_queue);
  if (!target) return target.error();
  const AlertSettings settings = present_settings(context, *target);
  Json out{{"muted", settings.muted},
           {"muted_until", or_null(settings.muted_until_ms)},
           {"usual", usual_json(context, *target)}};
  if (is_queue) out["max_wait"] = or_null(settings.max_wait_ms);
  return Response::json(out);
}

/// Changes only what the body names.
void read_changes(BodyReader& reader, uint64_t time_ms, AlertSettings& settings) {
  constexpr DurationRule kRule{.bare_unit_ms = 1};
  if (reader.body().empty()) reader.fail("the body names no setting");
  if (reader.body().contains("max_wait")) settings.max_wait_ms.reset();
  if (reader.has("max_wait")) settings.max_wait_ms = read_duration_ms(reader, "max_wait", kRule);
  if (reader.has("muted")) settings = {settings.max_wait_ms, reader.flag("muted", false)};
  if (!reader.has("mute_for")) return;
  if (!reader.flag("muted", true)) reader.fail("'mute_for' contradicts 'muted'");
  settings = {settings.max_wait_ms, true, time_ms + read_duration_ms(reader, "mute_for", kRule)};
}

/// Returns the end of a sentence about the queue or the exchange.
std::string alerts_in_words(const AlertSettings& settings, uint64_t time_ms) {
  std::string text = settings.max_wait_ms
                         ? "allowed a wait of " + duration_text(*settings.max_wait_ms)
                         : "judged by what is usual";
  if (!settings.muted) return text + ", and not muted.";
  if (!settings.muted_until_ms) return text + ", and muted until somebody ends that.";
  return text + ", and muted for " + rough_duration_text(*settings.muted_until_ms - time_ms) + ".";
}

void change_alerts(Context& context, std::shared_ptr<Request> request, Responder responder,
                   bool is_queue) {
  BodyReader reader(*request);
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  const auto target = target_of(context, *request, is_queue);
  if (!target) return responder.send(target.error());
  AlertSettings settings;
  const uint64_t time_ms = present_ms(context.monitor);
  if (request->method == Method::put) {
    settings = present_settings(context, *target);
    read_changes(reader, time_ms, settings);
    if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  }
  const bool is_dry_run = request->audit.is_dry_run;
  request->report.summary = std::string(is_queue ? "The queue '" : "The exchange '") +
                            target->name + "' in vhost '" + target->vhost +
                            (is_dry_run ? "' will be " : "' is now ") +
                            alerts_in_words(settings, time_ms);
  if (is_dry_run) return responder.send(Response::no_content());
  ParameterOperations& parameters = *context.broker.parameters;
  if (settings != AlertSettings{}) {
    parameters.put({target->component, target->vhost, target->name, settings.json_text()},
                   no_content(std::move(responder)));
  } else if (parameters.find(target->component, target->vhost, target->name)) {
    parameters.remove(target->component, target->vhost, target->name,
                      no_content(std::move(responder)));
  } else {
    responder.send(Response::no_content());
  }
}

void word_alerts(AuditEvent& event, const Request& request, const Json& body, bool) {
  if (request.method != Method::put || !body.is_object()) return;
  const auto shown = [](const Json& value) {
    return value.is_string() ? value.get<std::string>() : json_text(value) + " ms";
  };
  std::string words;
  if (const Json length = audit_field(body, "mute_for"); !length.is_null()) {
    words = "muted it for " + shown(length);
  } else if (const Json muted = audit_field(body, "muted"); muted.is_boolean()) {
    words = muted == true ? "muted it" : "ended its mute";
  }
  if (const Json wait = audit_field(body, "max_wait"); body.contains("max_wait")) {
    words += words.empty() ? "" : " and ";
    words += wait.is_null() ? "removed its stated wait" : "allowed a wait of " + shown(wait);
  }
  if (!words.empty()) event.text = words;
}

}  // namespace

void add_alert_routes(Router& router, Context& context) {
  const Routes show{router, context, "Broker"},
      change{router, context, "Broker", Access::policymaker};
  for (const bool is_queue : {true, false}) {
    const char* path = is_queue ? "/api/queues/{vhost}/{queue}/alerts"
                                : "/api/exchanges/{vhost}/{exchange}/alerts";
    const Audit audit{
        is_queue ? "queue" : "exchange", "change", "the alerts", path, "", "- usual", word_alerts};
    show(kGet, path, bound(get_alerts, is_queue), "Shows what is usual, and when it needs action");
    Row put = change(kPut, path, bound(change_alerts, is_queue), "Changes when it needs action");
    const Words words{is_queue ? "the alerts of the queue {queue}"
                               : "the alerts of the exchange {exchange}"};
    put.audit(audit).says(words).dry_run(DryRun::checked);
    if (is_queue) {
      put.strict_body({{"max_wait mute_for", Field::duration}, {"muted", Field::flag}});
    } else {
      put.strict_body({{"mute_for", Field::duration}, {"muted", Field::flag}});
    }
    change(kDelete, path, bound(change_alerts, is_queue),
           "Lets it be judged by what is usual again")
        .audit(audit)
        .says(words)
        .dry_run(DryRun::checked);
  }
}

}  // namespace tarry::http
