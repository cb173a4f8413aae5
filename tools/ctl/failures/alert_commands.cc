// Shows and changes when a queue or an exchange needs action.
#include <cmath>
#include <iostream>

#include "ctl/command.h"
#include "ctl/failures/selection.h"
#include "ctl/terminal.h"
#include "tarrymq/runtime/duration.h"

namespace ctl {
namespace {

struct AlertCall {
  std::string name, max_wait, mute;
  bool is_exchange = false;
};

/// The broker takes a bare number for milliseconds, which nobody means here.
std::string duration_of(const char* option, const std::string& text, const char* words) {
  if (tarry::parse_duration_ms(text)) return text;
  throw Failure{kExitUsage, std::string(option) + " must be " + words + tarry::duration_form()};
}

Json changes_of(const AlertCall& call) {
  Json body = Json::object();
  if (call.is_exchange && !call.max_wait.empty())
    throw Failure{kExitUsage, "--max-wait is for queues, because nothing waits in an exchange"};
  if (call.max_wait == "usual") {
    body["max_wait"] = nullptr;
  } else if (!call.max_wait.empty()) {
    body["max_wait"] = duration_of("--max-wait", call.max_wait, "usual, or ");
  }
  if (call.mute == "always" || call.mute == "off") {
    body["muted"] = call.mute == "always";
  } else if (!call.mute.empty()) {
    body["mute_for"] = duration_of("--mute", call.mute, "always, off, or ");
  }
  return body;
}

void print_alerts(const Json& alerts) {
  const Json &until = alerts.at("muted_until"), &usual = alerts.at("usual");
  if (alerts.contains("max_wait")) {
    const Json& ms = alerts.at("max_wait");
    std::cout << "max wait: " << (ms.is_null() ? "usual" : tarry::duration_text(ms)) << "\n";
  }
  std::cout << "muted: "
            << (alerts.at("muted") != true ? "no"
                : until.is_null()          ? "always"
                                           : "until " + tarry::instant_text(until))
            << "\n";
  if (usual.is_null()) return void(std::cout << "usual: not known, because it has had no work\n");
  const auto percent = [&](const char* key) -> std::string {
    if (usual.at(key).is_null()) return "not known yet";
    return "up to " + std::to_string(std::lround(usual.value(key, 0.0) * 100)) + " %";
  };
  if (usual.contains("wait_ms")) {
    std::cout << "usual wait: up to " << tarry::rough_duration_text(usual.at("wait_ms")) << "\n"
              << "usual job: up to " << tarry::rough_duration_text(usual.at("work_ms")) << "\n"
              << "usually failed: " << percent("failed_share") << "\n";
  }
  std::cout << "usually lost: " << percent("lost_share") << "\n"
            << "watched since: " << tarry::instant_text(usual.at("since")) << "\n";
}

void run_alerts(Session& session, const std::string& vhost, const AlertCall& call) {
  const std::string route =
      path(call.is_exchange ? "exchanges" : "queues", vhost, call.name) + "/alerts";
  const Json changes = changes_of(call);
  if (!changes.empty()) session.client().send("PUT", route, changes);
  if (!changes.empty() && session.quiet) return;
  // The removal of the last setting of a deleted queue leaves nothing to show.
  const Json alerts =
      changes.empty() ? session.client().get(route) : session.client().try_get(route);
  if (alerts.is_null()) return;
  session.format() == Format::json ? print_object(alerts, Format::json) : print_alerts(alerts);
}

}  // namespace

void add_alert_commands(CommandTree& app, Session& session) {
  const auto call = std::make_shared<AlertCall>();
  CLI::App* command = add_command_in_vhost(
      app, session, kFailureGroup, "alerts",
      "Shows what is usual for a queue, states the wait that it may have, or mutes it",
      [call, &session](const std::string& vhost) { run_alerts(session, vhost, *call); });
  if (!command) return;
  add_required(*command, "queue", call->name)->check(not_empty());
  command
      ->add_option("--max-wait", call->max_wait,
                   "Ask for action once work has waited this long, such as 2h, and not before; "
                   "usual lets the broker judge again")
      ->check(not_empty());
  command->add_option("--mute", call->mute, "Ask for no action: a time such as 2h, always, or off")
      ->check(not_empty());
  command->add_flag("--exchange", call->is_exchange,
                    "The name is that of an exchange, whose messages may be unroutable");
  add_example(*command,
              "tarrymqctl alerts exports --max-wait 3h\ntarrymqctl alerts imports --mute 2h");
}

}  // namespace ctl
