// Policies and operator policies.
#include "tarrymq/broker/management/policies.h"
#include "http/api/common.h"
#include "http/failures/lost_settings.h"
#include "tarrymq/broker/management/permissions.h"
#include "tarrymq/broker/policy_keys.h"
#include "tarrymq/runtime/log.h"

namespace tarry::http {
namespace {

Json policy_json(const PolicyInfo& policy) {
  Json out{{"vhost", policy.vhost},       {"name", policy.name},
           {"pattern", policy.pattern},   {"apply-to", policy.apply_to},
           {"priority", policy.priority}, {"definition", to_json(policy.definition)}};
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

void put_policy(Context& context, std::shared_ptr<Request> request, Responder responder,
                bool is_operator) {
  BodyReader reader(*request);
  PolicyInfo policy;
  policy.vhost = request->capture(0);
  policy.name = request->capture(1);
  policy.pattern = reader.required_text("pattern");
  if (!reader.body().contains("definition")) reader.fail("'definition' is missing");
  policy.definition = reader.table("definition");
  policy.priority = reader.integer("priority", 0, INT32_MIN, INT32_MAX);
  policy.apply_to = reader.text("apply-to", is_operator ? "queues" : "all");
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  if (auto refusal = vhost_refusal(context, *request, policy.vhost))
    return responder.send(std::move(*refusal));
  if (auto refusal = may_not_write(context, *request, policy))
    return responder.send(std::move(*refusal));
  const bool moves_letters = !is_operator && policy.definition.find("dead-letter-exchange");
  context.broker.policies->put(
      policy, is_operator,
      [&context, policy, moves_letters, responder](Result<bool, PeerError> set) {
        if (set) log_keys_without_effect(policy);
        if (!set || !moves_letters) return created_or_updated(responder)(std::move(set));
        responder.send_later([&context, policy, is_new = *set] {
          return with_losses(
              is_new ? Response::created() : Response::no_content(),
              context.broker.retry_rules->losses_to_policy(policy.vhost, policy.name));
        });
      });
}

Response get_policy(Context& context, const Request& request, bool is_operator) {
  const auto policy =
      context.broker.policies->find(request.capture(0), request.capture(1), is_operator);
  return policy ? Response::json(policy_json(*policy)) : Response::not_found();
}

void delete_policy(Context& context, std::shared_ptr<Request> request, Responder responder,
                   bool is_operator) {
  context.broker.policies->remove(request->capture(0), request->capture(1), is_operator,
                                  no_content(responder));
}

void add_policy_kind(const Routes& add, const std::string& all, const Audit& audit) {
  const bool is_operator = all == "/api/operator-policies";
  const std::string_view one = audit.shown_by;
  add.list(all, in_vhost(bound(list_policies, is_operator)), "Lists policies")
      .needs(Access::management)
      .also(all + "/{vhost}");
  add(kGet, one, in_vhost(bound(get_policy, is_operator)),
      "Shows a policy; keys_without_effect lists the keys that this broker ignores");
  add(kPut, one, bound(put_policy, is_operator), "Creates or updates a policy", "201 204")
      .on(Work::survey)
      .body({{"pattern", Field::text, kRequired},
             {"definition", Field::object, kRequired},
             {"priority", Field::integer},
             "apply-to"})
      .audit(audit);
  add(kDelete, one, in_vhost(bound(delete_policy, is_operator)), "Deletes a policy").audit(audit);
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
