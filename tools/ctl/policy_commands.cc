// Policies, operator policies and parameters.
#include "ctl/command.h"
#include "tarrymq/broker/json_syntax.h"

namespace ctl {
namespace {

constexpr const char* kPolicyGroup = "Policies and parameters";

struct PolicyOptions {
  std::string name, pattern, definition, apply_to = "all";
  int priority = 0;
};

/// A value that begins like an object or a list is meant as JSON, so a mistake in it is an error.
Json parameter_value(const std::string& text) {
  const size_t first = text.find_first_not_of(" \t\r\n");
  if (first != std::string::npos && (text[first] == '{' || text[first] == '[')) {
    const std::string error = tarry::JsonSyntax(text).error();
    if (!error.empty()) throw Failure{kExitUsage, "the value is not valid JSON: " + error};
  }
  return json_or_text(text);
}

void say_keys_without_effect(Session& session, const std::string& policy_path) {
  const Answer answer = session.client().try_call("GET", policy_path);
  if (answer.status != 200) return;  // Somebody may have removed the policy already.
  for (const Json& key : answer.json().value("keys_without_effect", Json::array()))
    session.say(cell(key) + " is kept but has no effect on this broker");
}

void add_policies(CLI::App& app, Session& session, bool is_operator) {
  auto o = std::make_shared<PolicyOptions>();
  const std::string word = is_operator ? "operator_policy" : "policy";
  const char* base = is_operator ? "operator-policies" : "policies";
  if (is_operator) o->apply_to = "queues";
  CLI::App* set = add_command_in_vhost(
      app, session, kPolicyGroup, "set_" + word,
      is_operator ? "Sets an operator policy, whose limits cap queue arguments and other "
                    "policies"
                  : "Sets a policy for all queues and exchanges whose names match a pattern",
      [=, &session](const std::string& vhost) {
        session.client().send("PUT", path(base, vhost, o->name),
                              {{"pattern", o->pattern},
                               {"definition", json_object("definition", o->definition)},
                               {"priority", o->priority},
                               {"apply-to", o->apply_to}});
        say_keys_without_effect(session, path(base, vhost, o->name));
      });
  set->add_option("name", o->name)->required();
  set->add_option("pattern", o->pattern, "Regular expression that names must match")->required();
  set->add_option("definition", o->definition,
                  "JSON object, such as '{\"max-length\": 1000, \"overflow\": \"reject-publish\"}'")
      ->required();
  set->add_option("--priority", o->priority,
                  "If several policies match, the one with the highest priority applies")
      ->capture_default_str();
  set->add_option("--apply-to", o->apply_to,
                  is_operator
                      ? "Kind of queue to match: queues, classic_queues, quorum_queues or streams"
                      : "Kind of object to match: all, queues, exchanges, classic_queues, "
                        "quorum_queues or streams")
      ->capture_default_str();
  add_command_in_vhost(app, session, kPolicyGroup, "clear_" + word,
                       is_operator ? "Removes an operator policy" : "Removes a policy",
                       [=, &session](const std::string& vhost) {
                         session.client().remove(path(base, vhost, o->name));
                       })
      ->add_option("name", o->name)
      ->required();
}

}  // namespace

void add_policy_commands(CLI::App& app, Session& session) {
  add_policies(app, session, false);
  add_policies(app, session, true);
  struct Options {
    std::string component, name, value;
  };
  auto o = std::make_shared<Options>();
  CLI::App* set = add_command_in_vhost(
      app, session, kPolicyGroup, "set_parameter",
      "Sets a runtime parameter of a component in --vhost",
      [=, &session](const std::string& vhost) {
        session.client().send("PUT", path("parameters", o->component, vhost, o->name),
                              {{"value", parameter_value(o->value)}});
      });
  set->add_option("component", o->component)->required();
  set->add_option("name", o->name)->required();
  set->add_option("value", o->value, "JSON value or plain text")->required();
  CLI::App* clear = add_command_in_vhost(
      app, session, kPolicyGroup, "clear_parameter", "Removes a runtime parameter",
      [=, &session](const std::string& vhost) {
        session.client().remove(path("parameters", o->component, vhost, o->name));
      });
  clear->add_option("component", o->component)->required();
  clear->add_option("name", o->name)->required();
  CLI::App* global = add_command(app, kPolicyGroup, "set_global_parameter",
                                 "Sets a global parameter", [=, &session] {
                                   session.client().send("PUT", path("global-parameters", o->name),
                                                         {{"value", parameter_value(o->value)}});
                                 });
  global->add_option("name", o->name)->required();
  global->add_option("value", o->value, "JSON value or plain text")->required();
  add_command(app, kPolicyGroup, "clear_global_parameter", "Removes a global parameter",
              [=, &session] { session.client().remove(path("global-parameters", o->name)); })
      ->add_option("name", o->name)
      ->required();
}

}  // namespace ctl
