// How the broker is, and its health checks.
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <iostream>
#include <thread>

#include "ctl/command.h"
#include "ctl/failures/selection.h"
#include "ctl/terminal.h"
#include "tarrymq/io/listening.h"
#include "tarrymq/runtime/text.h"

namespace ctl {
namespace {

constexpr const char* kStatusGroup = "Status";

void status(Session& session) {
  const Json overview = session.client().get("/api/overview");
  const Answer nodes = session.client().try_call("GET", "/api/nodes");
  const Json node = nodes.status == 200 && !nodes.json().empty() ? nodes.json()[0] : Json::object();
  if (session.format() == Format::json)
    return print_object(Json{{"overview", overview}, {"node", node}}, Format::json);
  const auto line = [](const std::string& name, const std::string& value) {
    std::cout << name << std::string(name.size() < 22 ? 22 - name.size() : 1, ' ')
              << printable(value) << "\n";
  };
  const std::string commit = overview.value("product_commit", "");
  line("Broker", overview.value("product_name", "") + " " + overview.value("product_version", "") +
                     (commit.empty() ? "" : " (commit " + commit + ")") + ", " +
                     overview.value("node", ""));
  if (node.contains("role")) {
    const Json members = nodes.json();
    const auto in_sync = std::count_if(members.begin(), members.end(), [](const Json& member) {
      return member.value("in_sync", false);
    });
    line("Cluster", cell(at_path(overview, "cluster_name")) + ", " + std::to_string(in_sync) +
                        " of " + counted(members.size(), "node") + " in sync");
    const Answer cluster = session.client().try_call("GET", "/api/cluster");
    const std::string problem =
        cluster.status == 200 ? cluster.json().value("waiting_for", "") : "";
    if (!problem.empty()) line("Problem", cell(problem));
  }
  line("Up for", tarry::rough_duration_text(number_at(overview, "uptime")));
  for (const Json& listener : overview.value("listeners", Json::array())) {
    line("Listener",
         listener.value("protocol", "") + " " +
             tarry::host_and_port(listener.value("ip_address", ""), number_at(listener, "port")));
  }
  for (const char* what : {"connections", "channels", "queues", "exchanges", "consumers"}) {
    line(std::string(1, static_cast<char>(what[0] - 32)) + (what + 1),
         std::to_string(number_at(overview, "object_totals." + std::string(what))));
  }
  line("Messages ready", std::to_string(number_at(overview, "queue_totals.messages_ready")));
  line("Unacknowledged",
       std::to_string(number_at(overview, "queue_totals.messages_unacknowledged")));
  const uint64_t delayed = number_at(overview, "queue_totals.messages_delayed");
  const uint64_t waiting = number_at(overview, "queue_totals.messages_waiting");
  line("Waiting for a retry", std::to_string(waiting));
  if (delayed > waiting) line("Planned", std::to_string(delayed - waiting));
  if (const uint64_t kept = number_at(overview, "queue_totals.stream_messages"))
    line("Kept in streams", std::to_string(kept));
  if (const auto reason = overview.value("disk_alarm_reason", std::string()); !reason.empty())
    line("Writing", "ALARM: " + reason);
  if (overview.value("read_alarm", false))
    line("Reading", "ALARM: " + overview.value("read_alarm_reason", std::string()));
  if (const auto warning = overview.value("login_warning", std::string()); !warning.empty())
    line("Logins", "WARNING: " + warning);
  if (const auto wipe = overview.value("wipe", std::string("done")); wipe != "done") {
    const auto reason = overview.value("wipe_reason", std::string());
    line("Wipe", reason.empty() ? wipe : wipe + ": " + reason);
  }
  if (node.empty()) return;
  line("Memory", in_units(number_at(node, "mem_used")) + " of " +
                     in_units(number_at(node, "mem_limit")) +
                     (node.value("mem_alarm", false) ? "  ALARM: publishers are blocked" : ""));
  line("Disk free",
       in_units(number_at(node, "disk_free")) + ", limit " +
           in_units(number_at(node, "disk_free_limit")) +
           (node.value("disk_free_alarm", false) ? "  ALARM: publishers are blocked" : ""));
  line("File descriptors", std::to_string(number_at(node, "fd_used")) + " of " +
                               std::to_string(number_at(node, "fd_total")));
}

std::string describe_alarms(const Json& details) {
  std::string out;
  for (const Json& alarm : at_path(details, "alarms")) {
    const std::string reason = cell(at_path(alarm, "reason"));
    tarry::add_listed(out,
                      cell(at_path(alarm, "resource")) + " alarm on " +
                          cell(at_path(alarm, "node")) +
                          (reason.empty() ? "" : " (" + reason + ")"),
                      "; ");
  }
  return out;
}

/// Names the alarms, late queues or open ports that the answer to a failed check lists.
std::string describe_findings(const Json& details) {
  constexpr size_t kQueuesShown = 5;
  if (details.contains("ports")) {
    return "port " + cell(at_path(details, "missing")) + " is not among " + cell(details["ports"]);
  }
  const Json late = at_path(details, "late");
  if (late.empty()) return describe_alarms(details);
  std::string out;
  for (size_t i = 0; i < std::min(late.size(), kQueuesShown); ++i) {
    out += (i == 0 ? "queue '" : ", queue '") + cell(at_path(late[i], "queue")) + "' in vhost '" +
           cell(at_path(late[i], "vhost")) + "'";
  }
  if (late.size() > kQueuesShown)
    out += " and " + std::to_string(late.size() - kQueuesShown) + " more";
  return out;
}

/// Prints what the check says; a failed one ends with 1.
void health_check(Session& session, const std::string& path) {
  const Answer answer = session.client().try_call("GET", path);
  if (answer.status == 200) {
    if (session.format() == Format::json)
      print_object(answer.json(), Format::json);
    else if (!session.quiet)
      std::cout << "ok\n";
    return;
  }
  if (answer.status != 503) (void)session.client().call("GET", path);  // says why in the usual way
  const Json details = answer.json();
  if (session.format() == Format::json) print_object(details, Format::json);
  std::string findings = describe_findings(details);
  if (path.ends_with("/ready-to-serve-clients")) {
    findings =
        describe_alarms(session.client().try_call("GET", "/api/health/checks/alarms").json());
  }
  throw Failure{kExitRefused, "check failed: " + details.value("reason", "no reason given") +
                                  (findings.empty() ? "" : ": " + findings)};
}

void print_log_line(const Json& line, Format format) {
  if (format == Format::json) {
    std::cout << json_line(line) << "\n";
  } else {
    std::cout << printable(line.value("time", "") + " " + line.value("level", "") + " " +
                           line.value("category", "") + ": " + line.value("text", ""))
              << "\n";
  }
}

struct StatusOptions {
  std::string what, level;
  uint64_t argument = 0;
  uint32_t count = 50;
  bool follow = false, no_login = false;
};

void log_tail(Session& session, const StatusOptions& o) {
  Query query{{"count", std::to_string(o.count)}};
  for (;;) {
    if (!o.level.empty()) query.emplace_back("level", o.level);
    const Json answer = session.client().get("/api/logs", query);
    for (const Json& line : answer["lines"]) print_log_line(line, session.format());
    std::cout.flush();
    if (!o.follow) return;
    query = {{"after", std::to_string(answer["last"].get<uint64_t>())}, {"count", "10000"}};
    std::this_thread::sleep_for(std::chrono::milliseconds(500));
  }
}

std::string route_of_check(const StatusOptions& o) {
  if (o.what == "port") return "port-listener/" + std::to_string(o.argument);
  if (o.what == "retries")
    return "retries-on-time/" + std::to_string(o.argument == 0 ? 60'000 : o.argument);
  if (o.what == "quorum") return "node-is-quorum-critical";
  if (o.what == "alive") return "is-in-service";
  return o.what == "ready" ? "ready-to-serve-clients" : "alarms";
}

/// Without a log-in nothing is refused, and so nothing logged: for who asks every few seconds.
void ping_broker(Session& session, const StatusOptions& o) {
  static constexpr const char* kAnything = "/api/whoami";
  if (o.no_login) {
    session.target.user.clear();
    session.target.password.clear();
    const Answer answer = session.client().try_call("GET", kAnything);
    if (answer.status >= 500) {
      const Json reason = at_path(Json::parse(answer.body, nullptr, false), "reason");
      throw Failure{kExitRefused, "the broker responded with HTTP status " +
                                      std::to_string(answer.status) +
                                      (reason.is_string() ? ": " + cell(reason) : "")};
    }
  } else {
    (void)session.client().get(kAnything);
  }
  session.say("the broker is responding");
}

}  // namespace

void add_status_commands(CommandTree& app, Session& session) {
  add_command(
      app, kStatusGroup, "status",
      "Shows the version, uptime, listeners, object and message counts, memory and disk space",
      [&session] { status(session); });
  const Commands<StatusOptions> commands{app, session, kStatusGroup};
  const auto& o = commands.options;
  if (CLI::App* ping = commands.add("ping", "Checks that the broker responds", ping_broker)) {
    ping->add_flag("--no-login", o->no_login,
                   "Send no credentials, and count an HTTP 401 response as success");
  }
  CLI::App* check = add_command(
      app, kStatusGroup, "check",
      "Runs a health check; exits with 0 if it passes, or prints the reason and exits with 1",
      [o, &session] { health_check(session, "/api/health/checks/" + route_of_check(*o)); });
  if (check) {
    add_required(*check, "what", o->what,
                 "Check to run; port takes a port number, retries takes a duration, and "
                 "quorum passes if the cluster can go on without this node")
        ->check(one_of({"alive", "ready", "alarms", "port", "retries", "quorum"}));
    check
        ->add_option("argument", o->argument,
                     "For port, the port that must have a listener. For retries, how late a due "
                     "message may be, in ms or such as 30s (default 1m)")
        ->transform(duration_in(1));
  }
  CLI::App* tail = commands.add("log_tail", "Shows the last lines of the broker log", log_tail);
  if (tail) {
    add_defaulted(*tail, "-n,--lines", o->count, "Number of lines")->check(CLI::Range(1, 10000));
    tail->add_option("--level", o->level, "Show only lines of this level or a more severe one")
        ->check(one_of({"trace", "debug", "info", "warning", "error"}));
    tail->add_flag("--follow", o->follow, "Keep printing new lines until interrupted");
  }
}

}  // namespace ctl
