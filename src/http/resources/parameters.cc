// Runtime parameters. Global ones are kept, shown and exported. Those of a component define links.
// What an older version kept for another component is still shown and may be deleted.
#include "tarrymq/broker/management/parameters.h"
#include "http/api/common.h"
#include "http/json/retry_json.h"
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
  if (!global && !caller.administrator() && caller.user != owner)
    value = without_secrets(std::move(value));
  Json out{{"name", parameter.name}, {"value", std::move(value)}};
  if (global) return out;
  out["component"] = parameter.component;
  out["vhost"] = parameter.vhost;
  if (!owner.empty()) out["tarry_owner"] = owner;
  return out;
}

/// The captures, as far as the route has them, are the component and the vhost.
Result<Listing, Response> list_parameters(Context& context, const Request& request) {
  const std::vector<std::string>& wanted = request.captures;
  if (wanted.size() > 1 && !vhost_exists(context, wanted[1])) return Response::not_found();
  VhostFilter visible(context, request.caller);
  std::vector<ParameterInfo> parameters = context.broker.parameters->list();
  std::erase_if(parameters, [&](const ParameterInfo& p) {
    return p.component.empty() || (!wanted.empty() && p.component != wanted[0]) ||
           (wanted.size() > 1 && p.vhost != wanted[1]) || !visible(p.vhost);
  });
  return listing_of(std::move(parameters), &ParameterInfo::name,
                    [caller = request.caller](const ParameterInfo& p, const Fields&) {
                      return parameter_json(p, caller);
                    });
}

Result<Listing, Response> list_global_parameters(Context& context, const Request& request) {
  std::vector<ParameterInfo> parameters = context.broker.parameters->list();
  std::erase_if(parameters, [](const ParameterInfo& p) { return !p.component.empty(); });
  return listing_of(std::move(parameters), &ParameterInfo::name,
                    [caller = request.caller](const ParameterInfo& p, const Fields&) {
                      return parameter_json(p, caller);
                    });
}

Response get_parameter(Context& context, const Request& request, const ParameterInfo& wanted) {
  const bool global = wanted.component.empty();
  const auto found = context.broker.parameters->find(wanted.component, wanted.vhost, wanted.name);
  if (!found || !(global || VhostFilter(context, request.caller)(found->vhost)))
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
  request.summary = {{"target", move->target}};
  context.broker.retries->start_redrive(
      login_of(request), vhost, move->source, std::move(redrive),
      [responder](const Result<RedriveStarted, PeerError>& started) {
        responder.send(started ? Response::created() : error_response(started.error()));
      });
  return true;
}

void put_parameter(Context& context, std::shared_ptr<Request> request, Responder responder) {
  const bool global = request->captures.size() == 1;
  auto body = body_object(*request);
  if (!body) return responder.send(body.error());
  if (!body->contains("value")) return responder.send(Response::bad_request("'value' is missing"));
  if (!global) {
    if (auto refusal = vhost_refusal(context, *request, request->capture(1)))
      return responder.send(std::move(*refusal));
    const std::string& component = request->capture(0);
    if (!defines_link(component)) return responder.send(component_refusal(component));
    if (component == kShovel && move_by_redrive(context, *request, (*body)["value"], responder))
      return;
    return context.broker.parameters->put(
        {component, request->capture(1), request->capture(2), (*body)["value"].dump(),
         LinkRecord{login_of(*request).user}},
        created_or_updated(responder));
  }
  context.broker.parameters->put({"", "", request->capture(0), (*body)["value"].dump()},
                                 created_or_updated(responder));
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

}  // namespace

void add_parameter_routes(Router& router, Context& context) {
  const std::string one = "/api/parameters/{component}/{vhost}/{name}";
  for (const char* pattern :
       {"/api/parameters", "/api/parameters/{component}", "/api/parameters/{component}/{vhost}"})
    add_list(router, context, pattern, Access::policymaker, list_parameters);
  router.add_direct(Method::get, one, Access::policymaker, [&context](const Request& request) {
    return get_parameter(context, request,
                         {request.capture(0), request.capture(1), request.capture(2), ""});
  });
  router.add(Method::put, one, Access::policymaker, bound(context, put_parameter));
  router.add(Method::del, one, Access::policymaker, bound(context, delete_parameter));
  router.add(Method::put, "/api/global-parameters/{name}", Access::policymaker,
             bound(context, put_parameter));
  router.add(Method::del, "/api/global-parameters/{name}", Access::policymaker,
             bound(context, delete_parameter));
  add_list(router, context, "/api/global-parameters", Access::policymaker, list_global_parameters);
  router.add_direct(Method::get, "/api/global-parameters/{name}", Access::policymaker,
                    [&context](const Request& request) {
                      return get_parameter(context, request, {"", "", request.capture(0), ""});
                    });
}

}  // namespace tarry::http
