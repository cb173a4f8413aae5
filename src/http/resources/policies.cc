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
  out["vhost"] = policy.vhost;
  out["name"] = policy.name;
  if (const auto keys = policy_keys_without_effect(policy); !keys.empty())
    out["keys_without_effect"] = keys;
  if (const auto warning = why_streams_ignore(policy)) out["warning"] = *warning;
  return out;
}

Listing list_policies(Context& context, const Request& request, bool is_operator) {
  VhostFilter visible(context, request.caller);
  std::vector<PolicyInfo> policies =
      context.broker.policies->list(visible.scope(request.scope_vhost), is_operator);
  std::erase_if(policies, [&](const PolicyInfo& policy) { return !visible(policy.vhost); });
  return listing_of(std::move(policies), &PolicyInfo::name, policy_json);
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
  if (const auto warning = why_streams_ignore(policy))
    log_for("http")->warn("policy '{}' in vhost '{}': {}", policy.name, policy.vhost, *warning);
}

/// Other parameters are ignored, as in RabbitMQ.
bool is_dry_run(Request& request, BodyReader& reader) {
  request.audit.is_dry_run |=
      (reader.has("dry_run") || request.query_value("dry_run") != nullptr) &&
      asks_for_dry_run(request, reader);
  return request.audit.is_dry_run;
}

/// Says which queues the policy with this name gets, and which it leaves to others.
void note_choices(const std::string& name, const SettingsPreview& preview, Report& report) {
  for (const auto& [policies, queues] : preview.choices) {
    const auto& [before, after] = policies;
    const std::string some = counted(queues.count, "queue", "queues");
    std::string text;
    if (after == name) {
      const bool replaces = !before.empty() && before != name;
      text = "It applies to " + some + (replaces ? " in place of the policy '" + before + "'" : "");
    } else if (before != name) {
      text = "The policy '" + after + "' takes precedence for " + some;
    } else {
      text = (after.empty() ? "No policy" : "The policy '" + after + "'") + " takes over " + some;
    }
    report.notes.push_back(text + ": " + some_names(queues) + ".");
  }
  if (preview.choices.empty()) report.notes.emplace_back("It matches no queue at present.");
}

void note_reach(const PolicyInfo& policy, Report& report) {
  const std::string objects = policy.apply_to == "all"         ? "queues and exchanges"
                              : policy.apply_to == "exchanges" ? "exchanges"
                                                               : "queues";
  report.notes.push_back("It is for all matching " + objects + ", also those declared later.");
  if (policy.pattern.empty()) report.warnings.emplace_back("An empty pattern matches every name.");
  if (const auto warning = why_streams_ignore(policy)) report.warnings.push_back(*warning);
  for (const std::string& key : policy_keys_without_effect(policy))
    report.notes.push_back(key + " is kept, but has no effect on this broker.");
}

Response dry_run_of(Request& request, const SettingsPreview& preview, const PolicyInfo* policy) {
  Json out{{"skipped", Json::array()}};
  note_choices(request.capture(1), preview, request.report);
  if (policy != nullptr) note_reach(*policy, request.report);
  put_preview(request, out, preview);
  for (const auto& [reason, queues] : preview.skipped) {
    out["skipped"].push_back(
        {{"reason", reason}, {"queues", queues.count}, {"queue_names", queues.names}});
    request.report.notes.push_back(reason + ": " + some_names(queues) + ".");
  }
  return Response::json(out);
}

/// Tools such as Terraform show no header, so the log says it too.
void log_consequences(const Request& request, const SettingsPreview& preview) {
  const auto warn = [&](const std::string& what, const NamedQueues& queues) {
    log_for("http")->warn("policy '{}' in vhost '{}', for {} such as '{}': {}", request.capture(1),
                          request.capture(0), counted(queues.count, "queue", "queues"),
                          *queues.names.begin(), what);
  };
  for (const auto& [settings, queues] : preview.losses)
    warn("the change takes " + settings, queues);
  for (const auto& [reason, queues] : preview.skipped) warn(reason, queues);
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
  if (dry_run) return responder.send(dry_run_of(*request, *preview, &policy));
  context.broker.policies->put(
      policy, is_operator, [=, changed = *preview](const Result<bool, PeerError>& is_new) {
        if (!is_new) return responder.send(error_response(is_new.error()));
        log_keys_without_effect(policy);
        log_consequences(*request, changed);
        send_with_losses(request, responder, changed,
                         *is_new ? Response::created() : Response::no_content());
      });
}

Response get_policy(Context& context, const Request& request, bool is_operator) {
  const auto policy =
      context.broker.policies->find(request.capture(0), request.capture(1), is_operator);
  return policy ? Response::json(policy_json(*policy)) : Response::not_found();
}

void delete_policy(Context& context, std::shared_ptr<Request> request, Responder responder,
                   bool is_operator) {
  const std::string &vhost = request->capture(0), &name = request->capture(1);
  const std::string* parameter = request->query_value("dry_run");
  const bool dry_run = request->audit.is_dry_run |= parameter != nullptr;
  if (parameter != nullptr && *parameter != "true")
    return responder.send(Response::bad_request("a dry run takes the parameter dry_run=true"));
  PolicyOperations& policies = *context.broker.policies;
  if (dry_run && !policies.find(vhost, name, is_operator))
    return responder.send(Response::not_found());
  const SettingsPreview preview = policies.preview_removal(vhost, name, is_operator, dry_run);
  if (dry_run) return responder.send(dry_run_of(*request, preview, nullptr));
  policies.remove(vhost, name, is_operator, [=](const Result<void, PeerError>& removed) {
    if (!removed) return responder.send(error_response(removed.error()));
    log_consequences(*request, preview);
    send_with_losses(request, responder, preview, Response::no_content());
  });
}

void add_policy_kind(const Routes& add, const std::string& all, const Audit& audit) {
  const bool is_operator = all == "/api/operator-policies";
  const std::string_view one = audit.shown_by;
  const char* what = is_operator ? "the operator policy {name}" : "the policy {name}";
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
      .audit(audit)
      .says({what})
      .dry_run(DryRun::checked);
  add(kDelete, one, in_vhost(bound(delete_policy, is_operator)),
      "Deletes a policy; a dry run says what queues would get", "200 204")
      .on(Work::survey)
      .query({kDryRun})
      .produces("application/json")
      .audit(audit)
      .says({what, "remove", "Removed"})
      .dry_run(DryRun::checked)
      .undone_by_put();
}

}  // namespace

void add_policy_routes(Router& router, Context& context) {
  const char *chapter = "Policies and parameters", *values = "- vhost name";
  add_policy_kind({router, context, chapter, Access::policymaker}, "/api/policies",
                  {"policy", nullptr, "the policy", "/api/policies/{vhost}/{name}", "", values,
                   amend_with_removed});
  add_policy_kind({router, context, chapter, Access::administrator}, "/api/operator-policies",
                  {"operator_policy", nullptr, "the operator policy",
                   "/api/operator-policies/{vhost}/{name}", "", values, amend_with_removed});
}

}  // namespace tarry::http
