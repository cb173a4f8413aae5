// Policies, operator policies and parameters.
#include <iostream>

#include "ctl/command.h"
#include "ctl/retry_settings.h"
#include "tarrymq/broker/json_syntax.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/version.h"

namespace ctl {
namespace {

constexpr const char* kPolicyGroup = "Policies and parameters";

struct PolicyOptions {
  std::string name, pattern, definition, apply_to = "all";
  int priority = 0;
  bool dry_run = false;
};

/// A value that begins like an object or a list is meant as JSON, so a mistake in it is an error.
Json parameter_value(const std::string& text) {
  if (tarry::without_white_space(text).find_first_of("{[") == 0) {
    const std::string error = tarry::JsonSyntax(text).error();
    if (!error.empty()) throw Failure{kExitUsage, "the value is not valid JSON: " + error};
  }
  return json_or_text(text);
}

void say_keys_without_effect(Session& session, const std::string& policy_path) {
  if (session.quiet) return;
  const Answer answer = session.client().try_call("GET", policy_path);
  if (answer.status != 200) return;  // Somebody may have removed the policy already.
  const Json policy = answer.json();
  for (const Json& key : at_path(policy, "keys_without_effect"))
    session.say(cell(key) + " is kept but has no effect on this broker");
  if (policy.contains("warning")) session.warn(cell(policy["warning"]));
}

/// Sets or removes a policy, and says what that does to queues.
void change_policy(Session& session, const char* method, const std::string& at, const Json& body,
                   bool dry_run) {
  Json preview;
  if (dry_run) {
    Client& client = session.client();
    // Any other broker would ignore the parameter, and make the change.
    const Json overview = client.try_get("/api/overview", {{"columns", "product_version"}});
    if (at_path(overview, "product_version") != tarry::kVersion)
      throw Failure{kExitRefused, "--dry-run needs a broker of the same version as tarrymqctl"};
    preview =
        client.call(method, at + "?dry_run=true", body.is_null() ? "" : json_line(body)).json();
  } else {
    change_settings(session, method, at, body, &preview);
  }
  say_losses(session, preview, dry_run);
  for (const Json& one : at_path(preview, "skipped"))
    session.warn(text_at(one, "reason") + ": " + queues_text(one));
  if (!dry_run) return;
  if (session.format() == Format::json) return print_object(preview, Format::json);
  print_changes(preview);
  std::cout << "this was a dry run, and nothing was changed\n";
}

void add_policies(CommandTree& app, Session& session, bool is_operator) {
  auto o = std::make_shared<PolicyOptions>();
  const char* base = is_operator ? "operator-policies" : "policies";
  if (is_operator) o->apply_to = "queues";
  CLI::App* set = add_command_in_vhost(
      app, session, kPolicyGroup, is_operator ? "set_operator_policy" : "set_policy",
      is_operator ? "Sets an operator policy, whose limits cap queue arguments and other "
                    "policies"
                  : "Sets a policy for all queues and exchanges whose names match a pattern",
      [=, &session](const std::string& vhost) {
        const Json body{{"pattern", o->pattern},
                        {"definition", json_object("definition", o->definition)},
                        {"priority", o->priority},
                        {"apply-to", o->apply_to}};
        change_policy(session, "PUT", path(base, vhost, o->name), body, o->dry_run);
        if (!o->dry_run) say_keys_without_effect(session, path(base, vhost, o->name));
      });
  if (set) {
    add_required(*set, "name", o->name);
    add_required(*set, "pattern", o->pattern, "Regular expression that names must match");
    add_required(*set, "definition", o->definition,
                 "JSON object, such as '{\"max-length\": 1000, \"overflow\": \"reject-publish\"}'");
    add_defaulted(*set, "--priority", o->priority,
                  "If several policies match, the one with the highest priority applies");
    add_defaulted(*set, "--apply-to", o->apply_to,
                  is_operator
                      ? "Kind of queue to match: queues, classic_queues, quorum_queues or streams"
                      : "Kind of object to match: all, queues, exchanges, classic_queues, "
                        "quorum_queues or streams");
  }
  CLI::App* clear = add_command_in_vhost(
      app, session, kPolicyGroup, is_operator ? "clear_operator_policy" : "clear_policy",
      is_operator ? "Removes an operator policy" : "Removes a policy",
      [=, &session](const std::string& vhost) {
        change_policy(session, "DELETE", path(base, vhost, o->name), Json(), o->dry_run);
      });
  if (clear) add_required(*clear, "name", o->name);
  for (CLI::App* command : without_nulls({set, clear}))
    command->add_flag("--dry-run", o->dry_run, "Say how queues would change, and change nothing");
}

}  // namespace

void add_policy_commands(CommandTree& app, Session& session) {
  add_policies(app, session, false);
  add_policies(app, session, true);
  const RequestArgument value{"value", "JSON value or plain text", parameter_value};
  CLI::App* set =
      add_request(app, session, kPolicyGroup, "set_parameter",
                  "Sets a runtime parameter of a component in --vhost",
                  "PUT parameters/{component}/{vhost}/{name}", {{"component"}, {"name"}, value});
  if (set) add_owner_option(*set, session);
  add_request(app, session, kPolicyGroup, "clear_parameter", "Removes a runtime parameter",
              "DELETE parameters/{component}/{vhost}/{name}", {{"component"}, {"name"}});
  add_request(app, session, kPolicyGroup, "set_global_parameter", "Sets a global parameter",
              "PUT global-parameters/{name}", {{"name"}, value});
  add_request(app, session, kPolicyGroup, "clear_global_parameter", "Removes a global parameter",
              "DELETE global-parameters/{name}", {{"name"}});
}

}  // namespace ctl
