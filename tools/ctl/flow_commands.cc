// Flow settings, pauses, breakers and groups.
#include <iostream>

#include "ctl/command.h"
#include "ctl/retry_settings.h"
#include "ctl/terminal.h"

namespace ctl {
namespace {

constexpr const char* kFlowGroup = "Order, rates and pauses";

/// The arguments of the command that runs.
struct FlowCall {
  std::string vhost, queue, key, state;
  uint32_t count = 100;
  Json body = Json::object();

  std::string at(const char* route) const { return path("queues", vhost, queue) + route; }
  std::string group_at(const char* rest = "") const {
    return at("/group") + rest + "?key=" + encode(key);
  }
};

void say_skipped_settings(const Session& session, const Json& flow) {
  for (const Json& skipped : at_path(flow, "skipped"))
    session.warn("a setting is skipped: " + cell(at_path(skipped, "reason")));
}

/// Takes out the defaults of settings that need another one, which the queue does not have.
void remove_idle_defaults(Json& flow) {
  for (const tarry::SettingKey& key : tarry::kFlowRows) {
    if (!key.needs || !at_path(flow["effective"], key.needs).is_null() ||
        text_at(flow["sources"], key.name) != "default")
      continue;
    flow["effective"].erase(key.name);
    flow["sources"].erase(key.name);
  }
}

/// Prints only the figures that apply to the queue and are not 0.
void print_flow_figures(const Json& flow) {
  const bool has_groups = !at_path(flow, "effective.group_by").is_null();
  const std::string groups = has_groups ? "groups" : "kinds of jobs";
  const auto print = [&](const char* key, const std::string& label) {
    if (number_at(flow, key) > 0) std::cout << label << ": " << number_at(flow, key) << "\n";
  };
  print("held_back", "messages held back");
  print("groups", groups + " with messages");
  print("groups_halted", groups + " that are halted");
  print("groups_planned", groups + " behind a planned job");
  print("groups_breaker_open", groups + " with an open breaker");
  print("exceptions", groups + " with their own pause, limit or rate");
  if (has_groups) print("without_key", "messages without a group key");
  print("unsorted", "unsorted messages, which are not yet in their " + groups);
  print("workers_failing", "workers that fail what others finish");
  print("suspects", "messages suspected of crashing workers");
}

void show_flow(Session& session, const FlowCall& call) {
  Json flow = session.client().get(call.at("/flow"));
  if (session.format() == Format::json) return print_object(flow, Format::json);
  if (!flow["held"].is_null()) std::cout << cell(flow["held"]) << "\n";
  const Json rule = at_path(flow, at_path(flow, "policy").is_null() ? "rule" : "policy");
  std::cout << "rule: " << (rule.is_null() ? "" : rule_names(flow) + " with ")
            << settings_text(rule) << "\n";
  remove_idle_defaults(flow);
  for (const char* key : {"declared", "override", "effective", "sources"})
    std::cout << key << ": " << settings_text(flow[key]) << "\n";
  print_flow_figures(flow);
  if (!at_path(flow, "effective.breaker_failures").is_null()) {
    Json& breaker = flow["breaker"];
    spell_out_times(breaker);
    print_object({{"breaker", breaker["state"] == "open" ? breaker : breaker["state"]}},
                 Format::table);
  }
  say_skipped_settings(session, flow);
}

/// Replaces the settings at `route`, names those that this has removed from its field `field`, and
/// prints the result. Returns what is at `route` now, or null if the user may not see it.
Json replace(Session& session, const std::string& route, const char* field, const Json& body,
             tarry::SettingKeys keys) {
  const Json before = at_path(session.client().try_get(route), field);
  put_settings(session, route, body, {keys});
  say_lost_settings(session);
  for (const auto& [name, value] : before.items()) {
    if (body.contains(name) || value.is_null() || value == false) continue;
    session.warn(name + "=" + value_text(name, value) + " is no longer set");
  }
  Json now = session.client().try_get(route);
  if (now.is_null()) return now;
  if (session.format() == Format::json) {
    print_object(now, Format::json);
  } else if (!session.quiet) {
    if (now.contains("sources")) remove_idle_defaults(now);
    for (const char* key : {field, "effective"}) {
      if (now.contains(key)) std::cout << key << ": " << settings_text(now[key]) << "\n";
    }
  }
  std::cout.flush();
  return now;
}

void set_flow(Session& session, const FlowCall& call) {
  if (call.body.empty())
    throw Failure{kExitUsage, "flow_set needs at least one setting; flow_clear removes them all"};
  say_skipped_settings(session,
                       replace(session, call.at("/flow"), "override", call.body, tarry::kFlowRows));
}

void list_groups(Session& session, const FlowCall& call) {
  Query query{{"count", std::to_string(call.count)}};
  if (!call.state.empty()) query.emplace_back("state", call.state);
  session.print_list(session.client().get(call.at("/groups"), query),
                     {"key", "state", "ready", "unacked", "delayed", "exception"});
}

void set_group(Session& session, const FlowCall& call) {
  if (call.body.empty())
    throw Failure{kExitUsage,
                  "group_set needs at least one of " + setting_flags(tarry::kExceptionRows)};
  replace(session, call.group_at(), "exception", call.body, tarry::kExceptionRows);
}

void purge_group(Session& session, const FlowCall& call) {
  const std::string group = "group '" + call.key + "' of queue '" + call.queue + "'";
  session.confirm([&]() -> std::string {
    if (!session.asks()) return "";  // The result says it all.
    return "remove all ready, waiting and planned messages from " + group + " in vhost '" +
           call.vhost + "'";
  });
  const Json answer = session.client().call("DELETE", call.group_at("/contents")).json();
  if (session.format() == Format::json) return print_object(answer, Format::json);
  std::cout << "purged " << counted(number_at(answer, "message_count"), "message") << " from "
            << printable(group) << "\n";
}

}  // namespace

void add_flow_commands(CommandTree& app, Session& session) {
  auto o = std::make_shared<FlowCall>();
  using Run = void (*)(Session&, const FlowCall&);
  const auto add = [&](const char* name, const char* help, Run run) {
    CLI::App* command = add_command_in_vhost(app, session, kFlowGroup, name, help,
                                             [o, run, &session](const std::string& vhost) {
                                               o->vhost = vhost;
                                               run(session, *o);
                                             });
    if (command) add_required(*command, "queue", o->queue)->check(not_empty());
    return command;
  };
  const auto add_for_group = [&](const char* name, const char* help, Run run) {
    CLI::App* command = add(name, help, run);
    if (command) add_required(*command, "key", o->key, "Key of the group")->check(not_empty());
    return command;
  };

  add("flow", "Shows why a queue holds messages back, and its flow settings", show_flow);
  CLI::App* set = add("flow_set",
                      "Overrides the flow arguments that a program has declared for a queue; for "
                      "other queues, use protect",
                      set_flow);
  if (set) {
    add_setting_options(*set, tarry::kFlowRows, o->body);
    add_example(*set, "  tarrymqctl flow_set orders --group-by header:tenant --group-rate 10/s");
  }
  add("flow_clear", "Removes the flow override, so that the arguments and the retry rule apply",
      [](Session& s, const FlowCall& call) {
        change_settings(s, "DELETE", call.at("/flow"), Json());
        say_lost_settings(s);
      });

  CLI::App* pause =
      add("pause_queue", "Stops the deliveries of a queue, which still takes messages",
          [](Session& s, const FlowCall& call) {
            const std::string length = text_at(call.body, "duration");
            if (json_or_text(length).is_number())
              throw Failure{kExitUsage, "--for needs a unit, as in 90s, 30m or 2h"};
            if (!length.empty() && !tarry::parse_duration_ms(length))
              throw Failure{kExitRefused, "--for must be " + tarry::duration_form()};
            s.client().send("PUT", call.at("/pause"), call.body);
            s.say("paused; workers keep the jobs that they already have");
          });
  if (pause) {
    add_field(*pause, "--note", o->body, "note", "Tell other operators why the queue is paused");
    add_field(*pause, "--for", o->body, "duration", "End the pause after this time, such as 30m");
  }
  add("resume_queue", "Ends the pause of a queue", [](Session& s, const FlowCall& call) {
    s.client().call("PUT", call.at("/resume"));
    s.say("resumed");
  });
  add("breaker_close", "Closes the breakers of a queue, its groups and its workers",
      [](Session& s, const FlowCall& call) { s.client().remove(call.at("/breaker")); });

  CLI::App* list =
      add("list_groups", "Lists the groups of a queue that have the most messages", list_groups);
  if (list) {
    add_defaulted(*list, "-n,--count", o->count, "Maximum number of groups")
        ->check(CLI::Range(1, 1000));
    list->add_option("--state", o->state, "List only the groups in this state")
        ->check(one_of({"paused", "halted", "breaker", "retrying", "planned", "busy", "rate",
                        "ready", "idle"}));
  }
  add_for_group("group", "Shows one group of a queue", [](Session& s, const FlowCall& call) {
    print_object(s.client().get(call.group_at()), s.format());
  });
  CLI::App* group = add_for_group(
      "group_set", "Gives one group its own limit, rate or pause, and replaces those it had",
      set_group);
  if (group) add_setting_options(*group, tarry::kExceptionRows, o->body);
  add_for_group("group_clear", "Removes one group's own limit, rate and pause",
                [](Session& s, const FlowCall& call) { s.client().remove(call.group_at()); });
  add_for_group("purge_group", "Removes the ready, waiting and planned messages of one group",
                purge_group);
}

}  // namespace ctl
