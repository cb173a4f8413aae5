// Runtime parameters. Global ones are kept, shown and exported. Those of a component define links.
// What an older version kept for another component is still shown and may be deleted.
#include "tarrymq/broker/management/parameters.h"
#include "http/api/common.h"
#include "http/api/shown_value.h"
#include "http/resources/owned.h"
#include "http/resources/shovel_ends.h"
#include "http/resources/shovel_move.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/retries.h"
#include "tarrymq/broker/redrive_words.h"
#include "tarrymq/links/definition.h"
#include "tarrymq/runtime/random.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace {

constexpr const char* kPlaceIsLost = "Its place in the stream will be lost.";
constexpr const char* kCollectedAreLost =
    "The messages that it has collected from the exchange and not yet moved will be lost.";

Json parameter_json(const ParameterInfo& parameter, const Caller& caller) {
  const bool global = parameter.component.empty();
  const std::string owner = parameter.link ? parameter.link->owner : "";
  Json value = Json::parse(parameter.value_json, nullptr, false);
  if (value.is_discarded()) value = nullptr;
  if (!global && !caller.administrator() && !caller.is(owner))
    value = without_secrets(std::move(value));
  Json out{{"name", parameter.name}, {"value", std::move(value)}};
  if (global) return out;
  out["component"] = parameter.component;
  out["vhost"] = parameter.vhost;
  if (!owner.empty()) out["tarry_owner"] = owner;
  return out;
}

/// The captures, as far as the route has them, are the component and the vhost.
Result<Listing, Response> list_parameters(Context& context, const Request& request, bool global) {
  const std::vector<std::string>& wanted = request.captures;
  if (wanted.size() > 1 && !vhost_exists(context, wanted[1])) return Response::not_found();
  VhostFilter visible(context, request.caller);
  std::vector<ParameterInfo> parameters = context.broker.parameters->list();
  std::erase_if(parameters, [&](const ParameterInfo& p) {
    if (global) return !p.component.empty();
    return p.component.empty() || (!wanted.empty() && p.component != wanted[0]) ||
           (wanted.size() > 1 && p.vhost != wanted[1]) || !visible(p.vhost);
  });
  return listing_of(
      std::move(parameters), &ParameterInfo::name,
      [caller = request.caller](const ParameterInfo& p) { return parameter_json(p, caller); });
}

/// Returns the parameter that the path names, without a value. A global one has only a name.
ParameterInfo named_parameter(const Request& request) {
  if (request.captures.size() == 1) return {"", "", request.capture(0), ""};
  return {request.capture(0), request.capture(1), request.capture(2), ""};
}

/// Changes with the owner and with hidden secrets. A hash of the secrets would let a reader test
/// guesses, and revisions begin again at each start, hence the random number.
std::string hidden_version(const ParameterInfo& parameter, const Caller& caller) {
  static const uint64_t kStart = random_seed();
  const LinkRecord& link = *parameter.link;
  const bool sees_secrets = caller.administrator() || caller.is(link.owner);
  return std::to_string(stable_hash(link.owner) + (sees_secrets ? 0 : kStart + link.revision));
}

Response get_parameter(Context& context, const Request& request) {
  const ParameterInfo named = named_parameter(request);
  const auto found = context.broker.parameters->find(named.component, named.vhost, named.name);
  if (!found || !(named.component.empty() || VhostFilter(context, request.caller)(found->vhost)))
    return Response::not_found();
  Response response = Response::json(parameter_json(*found, request.caller));
  if (found->link)
    response.headers.emplace_back(kVersionHeader, hidden_version(*found, request.caller));
  return response;
}

/// Returns words such as "the webhook 'billing' in vhost '/'".
std::string parameter_in_words(const Request& request, const Json& value) {
  const ParameterInfo named = named_parameter(request);
  if (named.component.empty()) return "the parameter '" + named.name + "'";
  const Json target = audit_field(value, "dest-uri");
  const Json& first = target.is_array() && !target.empty() ? target[0] : target;
  const bool is_webhook = first.is_string() && first.get<std::string>().starts_with("http");
  const char* kind = named.component == kShovel     ? (is_webhook ? "webhook" : "shovel")
                     : named.component == kUpstream ? "upstream"
                                                    : "parameter";
  return std::string("the ") + kind + " '" + named.name + "' in vhost '" + named.vhost + "'";
}

void warn_of_lost_progress(Report& report, const LinkRecord& link, const Json& old,
                           const Json& next) {
  const auto changes = [&](const char* key) {
    return audit_field(old, key) != audit_field(next, key);
  };
  if (link.remaining)
    report.warnings.emplace_back("It begins again to count the messages after which it ends.");
  if (link.bookmark && (changes("src-queue") || changes("src-consumer-args")))
    report.warnings.emplace_back(kPlaceIsLost);
  if (old.contains("src-exchange") && !next.contains("src-exchange"))
    report.warnings.emplace_back(kCollectedAreLost);
}

void report_put(Context& context, Request& request, const ParameterInfo& next, const Json& value) {
  const auto old = context.broker.parameters->find(next.component, next.vhost, next.name);
  const bool is_planned = request.audit.is_dry_run;
  Report& report = request.report;
  report.summary = old ? (is_planned ? "This will change " : "Changed ")
                       : (is_planned ? "This will create " : "Created ");
  report.summary += parameter_in_words(request, value) + ".";
  if (!is_planned) return;
  const Json stored = old ? Json::parse(old->value_json, nullptr, false) : Json();
  if (next.component == kShovel) warn_of_shovel_ends(context, next.vhost, stored, value, report);
  if (!old) return;
  report.notes = replaced_fields({{"value", stored}}, {{"value", value}});
  if (!old->link || !next.link) return;
  warn_of_new_owner(report, old->link->owner, next.link->owner);
  warn_of_lost_progress(report, *old->link, stored, value);
}

/// A PUT starts a link anew, so it cannot bring back a pause, a place or collected messages.
void report_deletion(Request& request, const ParameterInfo& old) {
  const Json value = Json::parse(old.value_json, nullptr, false);
  Report& report = request.report;
  const bool is_planned = request.audit.is_dry_run;
  report.summary =
      (is_planned ? "This will delete " : "Deleted ") + parameter_in_words(request, value) + ".";
  if (!old.link) return;
  const LinkRecord& link = *old.link;
  const bool collects = value.contains("src-exchange");
  if (!collects) {
    report.notes.emplace_back("The messages that it has not moved stay at their source.");
  } else if (is_planned) {
    report.warnings.emplace_back(kCollectedAreLost);
  }
  if (link.bookmark && is_planned) report.warnings.emplace_back(kPlaceIsLost);
  const bool has_state = collects || link.paused || link.held || link.bookmark || link.remaining ||
                         value.contains("src-delete-after-duration");
  if (!has_state && may_put_back(request, link.owner))
    report.undo = put_back(request, link.owner, {{"value", value}});
}

/// Kept and listed, settings of what is no part of this broker would be a lie.
Response component_refusal(const std::string& component) {
  for (const auto& [other, where] :
       {std::pair{"vhost-limits", "vhost-limits/{vhost}/{limit}"},
        std::pair{"policy", "policies/{vhost}/{name}"},
        std::pair{"operator_policy", "operator-policies/{vhost}/{name}"}}) {
    if (component != other) continue;
    return Response::bad_request("component '" + component + "' has its own endpoint: PUT /api/" +
                                 where);
  }
  return Response::bad_request("component '" + component + "' not found");
}

/// "Move messages" of RabbitMQ's pages and tools. It becomes a redrive: durable before the answer,
/// nothing lost or doubled over a crash, listed as one. As with RabbitMQ the parameter is gone when
/// it has done its work; here it is never seen. It returns false for any other shovel.
bool move_by_redrive(Context& context, const std::shared_ptr<Request>& asked, const Json& value,
                     const Responder& responder) {
  Request& request = *asked;
  const std::string& vhost = request.capture(1);
  const auto move = move_of_shovel(value, vhost, amqp_ports(context));
  // A shovel declares its queues or waits for them, and replaces one of the same name.
  if (!move || !context.broker.queues->find(vhost, move->source) ||
      !context.broker.queues->find(vhost, move->target) ||
      context.broker.parameters->find("shovel", vhost, request.capture(2)))
    return false;
  const bool is_planned = request.audit.is_dry_run;
  request.report.facts = "redrive";
  request.report.summary = std::string(is_planned ? "This will start" : "Started") +
                           " a redrive from the queue '" + move->source + "' to the queue '" +
                           move->target + "' in vhost '" + vhost + "', in place of a shovel.";
  if (is_planned) {
    request.report.messages = context.broker.queues->find(vhost, move->source)
                                  .value_or(QueueInfo())
                                  .numbers[Figure::ready];
    request.report.notes = {
        "It moves the " + counted(request.report.messages, "message that is", "messages that are") +
        " ready now."};
    responder.send(Response::no_content());
    return true;
  }
  RedriveRequest redrive;
  redrive.target = move->target;
  if (request.confirmed) redrive.patience_ms = kRedrivePatienceMs;
  request.audit.value = {{"target", move->target}};
  const auto tell = [&context, asked](const RedriveStarted& started) {
    const auto info =
        started.has_ended ? context.broker.retries->redrive(started.id) : std::nullopt;
    if (info && has_moved_all(*info)) asked->report.summary = redrive_summary(*info);
    if (info && !has_moved_all(*info)) asked->report.warnings = {redrive_summary(*info)};
    return Response::created();
  };
  context.broker.retries->start_redrive(login_of(request), vhost, move->source, std::move(redrive),
                                        answer_by(responder, tell));
  return true;
}

void put_parameter(Context& context, std::shared_ptr<Request> request, Responder responder) {
  ParameterInfo parameter = named_parameter(*request);
  auto body = body_object(*request);
  if (!body) return responder.send(body.error());
  if (!body->contains("value")) return responder.send(Response::bad_request("'value' is missing"));
  if (request->captures.size() > 1) {
    if (auto refusal = vhost_refusal(context, *request, request->capture(1)))
      return responder.send(std::move(*refusal));
    const std::string& component = request->capture(0);
    if (!defines_link(component)) return responder.send(component_refusal(component));
    if (component == kShovel && move_by_redrive(context, request, (*body)["value"], responder))
      return;
    const auto owner = owner_for(context, *request);
    if (!owner) return responder.send(owner.error());
    parameter.link = LinkRecord{*owner};
  }
  report_put(context, *request, parameter, (*body)["value"]);
  parameter.value_json = (*body)["value"].dump();
  if (request->audit.is_dry_run)
    return no_content(responder)(context.broker.parameters->check(std::move(parameter)));
  context.broker.parameters->put(std::move(parameter), created_or_updated(responder));
}

void delete_parameter(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const ParameterInfo named = named_parameter(*request);
  if (request->captures.size() > 1) {
    if (auto refusal = vhost_refusal(context, *request, named.vhost))
      return responder.send(std::move(*refusal));
  }
  const auto old = context.broker.parameters->find(named.component, named.vhost, named.name);
  if (old) report_deletion(*request, *old);
  if (request->audit.is_dry_run) {
    return responder.send(
        old ? Response::no_content()
            : Response::not_found(parameter_in_words(*request, {}) + " does not exist"));
  }
  context.broker.parameters->remove(named.component, named.vhost, named.name,
                                    no_content(responder));
}

void word_parameter(AuditEvent& event, const Request& request, const Json& body, bool) {
  const std::string& component = request.capture(0);
  const Json given = audit_field(body, "value");
  if (!request.audit.value.is_null()) {  // The shovel has become a redrive.
    event = {event.by,
             "redrive",
             "queue",
             event.vhost,
             audit_text(given, "src-queue"),
             "started to move the messages to another queue"};
    event.new_value = request.audit.value;
    return;
  }
  // A shovel that ends by itself may be gone already.
  if (request.method == Method::put) event.new_value = given;
  event.name = request.capture(2);
  if (defines_link(component)) event.kind = "link";
  event.text += component == kShovel                 ? "shovel"
                : component == "federation-upstream" ? "upstream"
                                                     : "parameter";
}

}  // namespace

void add_parameter_routes(Router& router, Context& context) {
  const Routes add{router, context, "Policies and parameters", Access::policymaker};
  const char* one = "/api/parameters/{component}/{vhost}/{name}";
  const char* global = "/api/global-parameters/{name}";
  add.list("/api/parameters", bound(list_parameters, false), "Lists runtime parameters")
      .also("/api/parameters/{component}")
      .also("/api/parameters/{component}/{vhost}");
  add.list("/api/global-parameters", bound(list_parameters, true), "Lists global parameters");
  for (const Audit& audit : {Audit{"parameter", nullptr, "the ", one, "/value", "", word_parameter},
                             Audit{"parameter", nullptr, "the parameter", global}}) {
    const Words words{audit.shown_by == one ? "the link {name}" : "the parameter {name}"};
    add(kGet, audit.shown_by, get_parameter, "Shows a parameter");
    Row put = add(kPut, audit.shown_by, put_parameter, "Sets a parameter", "201 204")
                  .body({{"value", Field::any, kRequired}})
                  .audit(audit)
                  .says(words)
                  .dry_run(DryRun::checked);
    if (audit.shown_by == one) put.query({"owner"});
    add(kDelete, audit.shown_by, delete_parameter, "Deletes a parameter")
        .audit(audit)
        .says(words)
        .dry_run(DryRun::checked);
  }
}

}  // namespace tarry::http
