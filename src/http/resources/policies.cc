// Policies and operator policies.
#include "tarrymq/broker/management/policies.h"

#include "http/api/common.h"
#include "http/failures/lost_settings.h"
#include "http/json/filter_json.h"
#include "http/json/retry_json.h"
#include "tarrymq/broker/json_objects.h"
#include "tarrymq/broker/management/permissions.h"
#include "tarrymq/broker/policy_keys.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace {

Json policy_json(const PolicyInfo& policy) {
  Json out = to_json(policy);
  out.update({{"vhost", policy.vhost}, {"name", policy.name}});
  if (const auto keys = policy_keys_without_effect(policy); !keys.empty())
    out["keys_without_effect"] = keys;
  return out;
}

Listing list_policies(Context& context, const Request& request, bool is_operator) {
  VhostFilter visible(context, request.caller);
  std::vector<PolicyInfo> policies =
      context.broker.policies->list(visible.scope(request.scope_vhost), is_operator);
  std::erase_if(policies, [&](const PolicyInfo& policy) { return !visible(policy.vhost); });
  return listing_of(std::move(policies), &PolicyInfo::name,
                    [](const PolicyInfo& policy, const Fields&) { return policy_json(policy); });
}

/// Messages go to these exchanges in the name of who set the policy: he needs the right that a
/// queue's or exchange's argument asks for. An administrator could give it to himself.
std::optional<Response> may_not_write(Context& context, const Request& request,
                                      const PolicyInfo& policy) {
  if (request.caller.administrator()) return std::nullopt;
  for (const char* key : {"dead-letter-exchange", "alternate-exchange"}) {
    const FieldValue* value = policy.definition.find(key);
    if (value == nullptr || value->text() == nullptr) continue;
    auto may =
        context.broker.permissions->may_write_to(login_of(request), policy.vhost, *value->text());
    if (!may) return error_response(may.error());
  }
  return std::nullopt;
}

void log_keys_without_effect(const PolicyInfo& policy) {
  for (const std::string& key : policy_keys_without_effect(policy)) {
    log_for("http")->warn("policy '{}' in vhost '{}': {} is kept but has no effect on this broker",
                          policy.name, policy.vhost, key);
  }
}

/// Other parameters are ignored, as in RabbitMQ.
bool is_dry_run(Request& request, BodyReader& reader) {
  const auto is_dry = [](const auto& parameter) { return parameter.first.starts_with("dry"); };
  request.audit.is_dry_run =
      (reader.has("dry_run") || std::ranges::any_of(request.query, is_dry)) &&
      asks_for_dry_run(request, reader);
  return request.audit.is_dry_run;
}

Response dry_run_of(const SettingsPreview& preview) {
  Json out{{"skipped", Json::array()}};
  put_preview(out, preview);
  for (const auto& [reason, queues] : preview.skipped)
    out["skipped"].push_back(
        {{"reason", reason}, {"queues", queues.count}, {"queue_names", queues.names}});
  return Response::json(out);
}

/// Tools such as Terraform show no header, so the log says it too.
Response with_consequences(Response response, const Request& request,
                           const SettingsPreview& preview) {
  const auto warn = [&](const std::string& what, const NamedQueues& queues) {
    log_for("http")->warn("policy '{}' in vhost '{}', for {} such as '{}': {}", request.capture(1),
                          request.capture(0), counted(queues.count, "queue", "queues"),
                          *queues.names.begin(), what);
  };
  for (const auto& [settings, queues] : preview.losses)
    warn("the change takes " + settings, queues);
  for (const auto& [reason, queues] : preview.skipped) warn(reason, queues);
  return with_losses(std::move(response), preview.losses);
}

void put_policy(Context& context, std::shared_ptr<Request> request, Responder responder,
                bool is_operator) {
  BodyReader reader(*request);
  const PolicyInfo policy =
      read_policy(reader, request->capture(0), request->capture(1), is_operator);
  const bool dry_run = is_dry_run(*request, reader);
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  if (auto refusal = vhost_refusal(context, *request, policy.vhost))
    return responder.send(std::move(*refusal));
  if (auto refusal = may_not_write(context, *request, policy))
    return responder.send(std::move(*refusal));
  Login login = login_of(*request);
  login.unrestricted = request->caller.administrator();
  const auto preview = context.broker.policies->preview(login, policy, is_operator, dry_run);
  if (!preview) return responder.send(error_response(preview.error()));
  if (dry_run) return responder.send(dry_run_of(*preview));
  context.broker.policies->put(
      policy, is_operator, answer_by(responder, [=, changed = *preview](bool is_new) {
        log_keys_without_effect(policy);
        return with_consequences(is_new ? Response::created() : Response::no_content(), *request,
                                 changed);
      }));
}

Response get_policy(Context& context, const Request& request, bool is_operator) {
  const auto policy =
      context.broker.policies->find(request.capture(0), request.capture(1), is_operator);
  return policy ? Response::json(policy_json(*policy)) : Response::not_found();
}

void delete_policy(Context& context, std::shared_ptr<Request> request, Responder responder,
                   bool is_operator) {
  const std::string &vhost = request->capture(0), &name = request->capture(1);
  const auto dry = std::ranges::find_if(
      request->query, [](const auto& parameter) { return parameter.first.starts_with("dry"); });
  const bool dry_run = request->audit.is_dry_run = dry != request->query.end();
  if (dry_run && (dry->first != "dry_run" || dry->second != "true"))
    return responder.send(Response::bad_request("a dry run takes the parameter dry_run=true"));
  PolicyOperations& policies = *context.broker.policies;
  if (dry_run && !policies.find(vhost, name, is_operator))
    return responder.send(Response::not_found());
  const SettingsPreview preview = policies.preview_removal(vhost, name, is_operator, dry_run);
  if (dry_run) return responder.send(dry_run_of(preview));
  policies.remove(vhost, name, is_operator, [=](const Result<void, PeerError>& removed) {
    responder.send(removed ? with_consequences(Response::no_content(), *request, preview)
                           : error_response(removed.error()));
  });
}

void add_policy_kind(const Routes& add, const std::string& all, const Audit& audit) {
  const bool is_operator = all == "/api/operator-policies";
  const std::string_view one = audit.shown_by;
  add.list(all, in_vhost(bound(list_policies, is_operator)), "Lists policies")
      .needs(Access::management)
      .also(all + "/{vhost}");
  add(kGet, one, in_vhost(bound(get_policy, is_operator)),
      "Shows a policy; keys_without_effect lists the keys that this broker ignores");
  add(kPut, one, bound(put_policy, is_operator),
      "Creates or updates a policy; a dry run says what queues would get", "200 201 204")
      .on(Work::survey)
      .query({kDryRun})
      .produces("application/json")
      .body({{"pattern", Field::text, kRequired},
             {"definition", Field::object, kRequired},
             {"priority", Field::integer},
             "apply-to"})
      .audit(audit);
  add(kDelete, one, in_vhost(bound(delete_policy, is_operator)),
      "Deletes a policy; a dry run says what queues would get", "200 204")
      .on(Work::survey)
      .query({kDryRun})
      .produces("application/json")
      .audit(audit);
}

}  // namespace

void add_policy_routes(Router& router, Context& context) {
  const char *chapter = "Policies and parameters", *values = "- vhost name";
  add_policy_kind({router, context, chapter, Access::policymaker}, "/api/policies",
                  {"policy", nullptr, "the policy", "/api/policies/{vhost}/{name}", "", values});
  add_policy_kind({router, context, chapter, Access::administrator}, "/api/operator-policies",
                  {"operator_policy", nullptr, "the operator policy",
                   "/api/operator-policies/{vhost}/{name}", "", values});
}

}  // namespace tarry::http
