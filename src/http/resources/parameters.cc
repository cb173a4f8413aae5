// Runtime parameters. Global ones are kept, shown and exported. Those of a component define links.
// What an older version kept for another component is still shown and may be deleted.
#include "tarrymq/broker/management/parameters.h"
#include "http/api/common.h"
#include "http/resources/shovel_move.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/retries.h"
#include "tarrymq/links/definition.h"

namespace tarry::http {
namespace {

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
  return listing_of(std::move(parameters), &ParameterInfo::name,
                    [caller = request.caller](const ParameterInfo& p, const Fields&) {
                      return parameter_json(p, caller);
                    });
}

/// Returns the parameter that the path names, without a value. A global one has only a name.
ParameterInfo named_parameter(const Request& request) {
  if (request.captures.size() == 1) return {"", "", request.capture(0), ""};
  return {request.capture(0), request.capture(1), request.capture(2), ""};
}

Response get_parameter(Context& context, const Request& request) {
  const ParameterInfo named = named_parameter(request);
  const auto found = context.broker.parameters->find(named.component, named.vhost, named.name);
  if (!found || !(named.component.empty() || VhostFilter(context, request.caller)(found->vhost)))
    return Response::not_found();
  return Response::json(parameter_json(*found, request.caller));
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
bool move_by_redrive(Context& context, Request& request, const Json& value,
                     const Responder& responder) {
  const std::string& vhost = request.capture(1);
  std::vector<uint16_t> ports;
  for (const ListenerInfo& listener : context.broker.node->status().listeners) {
    if (listener.protocol == "amqp") ports.push_back(listener.port);
  }
  const auto move = move_of_shovel(value, vhost, ports);
  // A shovel declares its queues or waits for them, and replaces one of the same name.
  if (!move || !context.broker.queues->find(vhost, move->source) ||
      !context.broker.queues->find(vhost, move->target) ||
      context.broker.parameters->find("shovel", vhost, request.capture(2)))
    return false;
  RedriveRequest redrive;
  redrive.target = move->target;
  request.audit.value = {{"target", move->target}};
  context.broker.retries->start_redrive(
      login_of(request), vhost, move->source, std::move(redrive),
      answer_by(responder, [](const RedriveStarted&) { return Response::created(); }));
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
    if (component == kShovel && move_by_redrive(context, *request, (*body)["value"], responder))
      return;
    const auto owner = owner_for(context, *request);
    if (!owner) return responder.send(owner.error());
    parameter.link = LinkRecord{*owner};
  }
  parameter.value_json = (*body)["value"].dump();
  context.broker.parameters->put(std::move(parameter), created_or_updated(responder));
}

void delete_parameter(Context& context, std::shared_ptr<Request> request, Responder responder) {
  if (request->captures.size() == 1) {
    return context.broker.parameters->remove("", "", request->capture(0), no_content(responder));
  }
  if (auto refusal = vhost_refusal(context, *request, request->capture(1)))
    return responder.send(std::move(*refusal));
  context.broker.parameters->remove(request->capture(0), request->capture(1), request->capture(2),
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
    add(kGet, audit.shown_by, get_parameter, "Shows a parameter");
    Row put = add(kPut, audit.shown_by, put_parameter, "Sets a parameter", "201 204")
                  .body({{"value", Field::any, kRequired}})
                  .audit(audit);
    if (audit.shown_by == one) put.query({"owner"});
    add(kDelete, audit.shown_by, delete_parameter, "Deletes a parameter").audit(audit);
  }
}

}  // namespace tarry::http
