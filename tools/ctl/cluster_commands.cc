// The commands for a cluster. They keep asking while its leader changes.
#include <absl/strings/str_replace.h>

#include <algorithm>
#include <chrono>
#include <cstdlib>
#include <iostream>
#include <thread>

#include "ctl/command.h"
#include "ctl/failures/clusters.h"
#include "ctl/terminal.h"
#include "tarrymq/runtime/cluster_control.h"
#include "tarrymq/runtime/secret_file.h"

namespace ctl {
namespace {

constexpr const char* kClusterGroup = "Cluster";
constexpr const char* kClusterPath = "/api/cluster";
constexpr const char* kSingleNodeText =
    "this broker runs as a single node, because etcd_endpoints is not set";

// -- The answer of GET /api/cluster in words. `member` is one of the members in `status`.

bool comes_from_leader(const Json& status) { return status.value("role", "") == "leader"; }

bool lacks_link_to_leader(const Json& status, const Json& member) {
  return comes_from_leader(status) && member.value("name", "") != status.value("node", "") &&
         !member.value("connected", false);
}

/// A node stays in the in-sync set for a while after it has failed, so this also requires that it
/// is running and, as far as the status tells, connected to the leader.
bool is_in_sync(const Json& status, const Json& member) {
  return member.value("in_sync", false) && member.value("running", false) &&
         !lacks_link_to_leader(status, member);
}

std::string member_progress(const Json& status, const Json& member) {
  if (is_in_sync(status, member)) return "in sync";
  if (!member.value("running", false)) return "down";
  if (!comes_from_leader(status)) return "not in sync";
  if (lacks_link_to_leader(status, member)) return "not connected";
  const uint64_t copied = number_at(member, "copied_bytes"),
                 all = number_at(member, "bytes_to_copy");
  return copied < all ? "copying, " + in_units(copied) + " of " + in_units(all) : "catching up";
}

/// Returns words such as "in sync", "down" or "copying, 1.0 GB of 4.0 GB".
std::string member_state(const Json& status, const Json& member) {
  const std::string trouble = member.value("trouble", "");
  return member_progress(status, member) + (trouble.empty() ? "" : " (" + trouble + ")");
}

/// Returns "" unless the member's clock is far enough from the leader's to need action.
std::string clock_remark(const Json& member) {
  const Json ahead = at_path(member, "clock_ahead_ms");
  const int64_t ahead_ms = ahead.is_number() ? ahead.get<int64_t>() : 0;
  if (std::abs(ahead_ms) < tarry::kClocksApartMs) return "";
  const auto seconds = static_cast<uint64_t>(std::abs(ahead_ms) + 500) / 1000;
  return ", clock " + tarry::rough_duration_text(seconds * 1000) +
         (ahead_ms > 0 ? " ahead" : " behind");
}

Json member_row(const Json& status, const Json& member) {
  Json row = member;
  if (!member.value("running", false)) row["role"] = "-";
  row["in_sync"] = member.value("in_sync", false) ? "yes" : "no";
  if (const std::string commit = member.value("commit", ""); !commit.empty())
    row["version"] = member.value("version", "") + "+" + commit;
  row["state"] = member_state(status, member) + clock_remark(member);
  const bool lags = member.value("connected", false) && member.value("role", "") != "leader";
  row["lag"] = lags ? in_units(number_at(member, "lag_bytes")) + ", " +
                          tarry::rough_duration_text(number_at(member, "lag_ms"))
                    : "-";
  const uint64_t data_ms = number_at(member, "data_time_ms");
  row["data_at"] = data_ms == 0 ? Json("-") : Json(data_ms);
  if (!member.value("running", false)) row["data_epoch"] = "-";
  spell_out_times(row);
  return row;
}

Json etcd_member_row(const Json& member) {
  const Json up = at_path(member, "up");
  const std::string trouble = member.value("trouble", ""), state = up.is_null() ? "unknown"
                                                                   : up == true ? "up"
                                                                                : "down";
  const auto text = [&member](const char* field) {
    const std::string value = member.value(field, "");
    return value.empty() ? "-" : value;
  };
  const uint64_t size_bytes = number_at(member, "size_bytes");
  const char* role = member.value("leader", false)   ? "leader"
                     : member.value("voting", false) ? "voter"
                     : text("id") != "-"             ? "learner"
                                                     : "-";
  return Json{{"etcd_member", text("name")},
              {"id", text("id")},
              {"role", role},
              {"url", text("url")},
              {"version", text("version")},
              {"size", size_bytes == 0 ? "-" : in_units(size_bytes)},
              {"state", state + (trouble.empty() ? "" : " (" + trouble + ")")}};
}

void print_cluster_summary(const Json& status) {
  const auto line = [](const std::string& name, const std::string& value) {
    std::cout << name << std::string(13 - name.size(), ' ') << printable(value) << "\n";
  };
  const auto line_if_any = [line](const std::string& name, const std::string& value) {
    if (!value.empty()) line(name, value);
  };
  const Json members = at_path(status, "members");
  const auto in_set = std::count_if(members.begin(), members.end(),
                                    [](const Json& one) { return one.value("in_sync", false); });
  const std::string leader = status.value("leader", "");
  const std::string etcd_error = status.value("coordinator_error", "");
  line("Cluster", status.value("cluster", ""));
  if (!comes_from_leader(status)) line("As seen by", status.value("node", ""));
  line("Leader", leader.empty() ? "none" : leader);
  Json preferred = Json::array();
  for (const Json& member : members) {
    if (member.value("preferred", false)) preferred.push_back(member.value("name", ""));
  }
  const std::string preference = status.value("preference", "");
  line_if_any("Preferred", joined(preferred, ", ") + (preference.empty() ? "" : ". " + preference));
  line("Epoch", cell(at_path(status, "epoch")));
  line("Confirming", status.value("confirming", false) ? "yes" : "no");
  line_if_any("Problem", status.value("waiting_for", ""));
  line("In sync", std::to_string(in_set) + " of " + counted(members.size(), "node") + ", " +
                      cell(at_path(status, "min_in_sync")) + " needed");
  line("etcd", (status.value("coordinator_reachable", false) ? "reachable" : "not reachable") +
                   (etcd_error.empty() ? "" : ": " + etcd_error));
  line_if_any("etcd problem", status.value("etcd_problem", ""));
  line_if_any("etcd alarms", joined(at_path(status, "etcd_alarms"), ", "));
  const bool all_newer =
      !members.empty() && std::all_of(members.begin(), members.end(), [&](const Json& one) {
        return number_at(one, "format_max") > number_at(status, "format");
      });
  if (number_at(status, "format") == 0) return;
  line("Data format", cell(at_path(status, "format")) +
                          (all_newer ? "; cluster finish-upgrade would raise it" : ""));
}

void print_cluster_status(const Session& session, const Json& status) {
  if (session.format() == Format::json) return print_object(status, Format::json);
  if (!status.value("clustered", false)) {
    std::cout << kSingleNodeText << "\n";
    return;
  }
  print_cluster_summary(status);
  std::cout << std::endl;
  Json rows = Json::array();
  for (const Json& member : at_path(status, "members")) rows.push_back(member_row(status, member));
  // Without a leader, the age of each node's data tells what a recovery would keep.
  std::vector<std::string> columns{"name", "role", "in_sync", "address", "version"};
  if (comes_from_leader(status))
    columns.insert(columns.end(), {"lag", "state"});
  else
    columns.insert(columns.end(), {"data_epoch", "data_at", "state"});
  print_rows(rows, columns, Format::table, !session.quiet);
  rows = Json::array();
  for (const Json& member : at_path(status, "etcd_members"))
    rows.push_back(etcd_member_row(member));
  if (rows.empty()) return;
  std::cout << std::endl;
  print_rows(rows, {"etcd_member", "id", "role", "url", "version", "size", "state"}, Format::table,
             !session.quiet);
}

// -- The commands

/// Calls the routes of a cluster until --timeout has passed. Each call has a new connection,
/// because a change of leader ends the old ones.
class ClusterCalls {
 public:
  /// Returns what is still missing in a status, or "" if nothing is.
  using Missing = std::function<std::string(const Json& status)>;

  explicit ClusterCalls(const Session& session)
      : target_(session.target),
        deadline_(Steady::now() + std::chrono::seconds(target_.timeout_s)) {
    if (session.format() == Format::table && target_.address() != Target().address())
      program_ = command_for(session);
    if (session.secret_file.empty()) return;
    const auto secret =
        tarry::read_secret_file(session.secret_file, tarry::SecretLines::one_or_two);
    if (!secret) {
      throw Failure{kExitUsage,
                    "--secret-file " + session.secret_file + ": " + secret.error().cause};
    }
    target_.cluster_secret = secret->front();
    if (secret->size() > 1) other_secret_ = secret->back();
  }

  Answer try_call(const std::string& method, const std::string& route, const Json& body) const {
    const std::string text =
        body.is_null() ? "" : body.dump(-1, ' ', false, Json::error_handler_t::replace);
    return send(target_, method, route, text);
  }
  /// Returns the body of a successful answer, and throws Failure for any other.
  Json body_of(const std::string& method, const std::string& route, const Answer& answer) const {
    if (answer.status == 200) return answer.json();
    if (answer.status == 503) throw Failure{kExitRefused, why_unavailable(answer)};
    Client(target_).fail(method, route, answer);
  }
  Json call(const std::string& method, const std::string& route, const Json& body = {}) const {
    return body_of(method, route, try_call(method, route, body));
  }
  /// Posts a command after which the node may close the connection before it has answered. It
  /// returns null in that case, and the caller finds the outcome in the status.
  Json post_change_of_leader(const std::string& route, const Json& body) const {
    try {
      return call("POST", route, body);
    } catch (const Failure& failure) {
      if (failure.code != kExitUnreachable) throw;
      return {};
    }
  }

  /// Returns the first status in which nothing is missing. It rides out a node that is down or
  /// has no leader.
  Json await(const Missing& missing) const {
    constexpr int64_t kLookMaxS = 15;  // A node holds a request for up to 10 s.
    std::string last;
    for (int pause_ms = 20;; pause_ms = std::min(2 * pause_ms, 250)) {
      const int64_t left_s =
          std::chrono::ceil<std::chrono::seconds>(deadline_ - Steady::now()).count();
      Target target = target_;
      target.timeout_s = static_cast<int>(std::clamp<int64_t>(left_s, 1, kLookMaxS));
      try {
        const Answer answer = send(target, "GET", kClusterPath, "");
        if (answer.status == 503) {
          last = why_unavailable(answer);
        } else {
          Json status = require_cluster(body_of("GET", kClusterPath, answer));
          last = missing(status);
          if (last.empty()) return status;
        }
      } catch (const Failure& failure) {
        if (failure.code != kExitUnreachable) throw;
        // The last look is cut short by the deadline, and that is no news.
        if (last.empty() || Steady::now() < deadline_) last = failure.line;
      }
      std::this_thread::sleep_for(std::chrono::milliseconds(pause_ms));
      if (Steady::now() >= deadline_) break;
    }
    throw Failure{kExitUnreachable,
                  "timed out after " + std::to_string(target_.timeout_s) + " s: " + last};
  }

  static Json require_cluster(Json status) {
    if (status.value("clustered", false)) return status;
    throw Failure{kExitRefused, kSingleNodeText};
  }

 private:
  using Steady = std::chrono::steady_clock;

  /// The broker's hints lack the address, so a pasted one could reach another cluster.
  Answer with_address(Answer answer) const {
    const std::string quoted = json_line(program_ + " cluster "),
                      hint = quoted.substr(1, quoted.size() - 2);
    absl::StrReplaceAll({{"tarrymqctl cluster ", hint}}, &answer.body);
    return answer;
  }

  Answer send(Target target, const std::string& method, const std::string& route,
              const std::string& text) const {
    Answer answer = with_address(Client(target).try_call(method, route, text));
    if (answer.status != 401 || other_secret_.empty()) return answer;
    // While the secret is being changed, the leader may know only the second one.
    std::swap(target_.cluster_secret, other_secret_);
    target.cluster_secret = target_.cluster_secret;
    return with_address(Client(target).try_call(method, route, text));
  }

  std::string why_unavailable(const Answer& answer) const {
    const Json body = Json::parse(answer.body, nullptr, false);
    if (!at_path(body, "reason").is_string()) return "HTTP status 503";
    const bool needs_secret =
        body.value("error", "") == "no_leader" && target_.cluster_secret.empty();
    return body.value("reason", "") +
           (needs_secret ? " Without a leader, the cluster commands need --secret-file with the "
                           "file that cluster_secret_file names."
                         : "");
  }

  std::string program_ = "tarrymqctl";
  mutable Target target_;
  mutable std::string other_secret_;
  const Steady::time_point deadline_;
};

/// `status` is that of the cluster afterwards, or null.
void print_cluster_outcome(const Session& session, const std::string& message,
                           const Json& status = {}) {
  if (session.format() == Format::table) {
    if (!session.quiet) std::cout << printable(message) << "\n";
    return;
  }
  Json out = status.is_object() ? status : Json::object();
  out["message"] = message;
  print_object(out, Format::json);
}

std::string missing_leader(const Json& status) {
  if (status.value("role", "") == "leader" && status.value("confirming", false)) return "";
  const std::string why = status.value("waiting_for", "");
  return why.empty() ? "No leader serves clients yet." : why;
}

std::string leader_sentence(const Json& status) {
  return "Node " + status.value("leader", "") + " leads in epoch " +
         std::to_string(number_at(status, "epoch")) + ".";
}

void hand_over_lead(const Session& session, std::string node) {
  if (node.starts_with("tarrymq@") || node.starts_with("rabbit@"))
    node.erase(0, node.find('@') + 1);
  const ClusterCalls calls(session);
  Json before = ClusterCalls::require_cluster(calls.call("GET", kClusterPath));
  // The broker refuses a node that is unknown or down, so only one that is catching up is awaited.
  const auto catching_up = [&node](const Json& status) {
    const Json members = at_path(status, "members");
    return std::any_of(members.begin(), members.end(), [&](const Json& member) {
      return member.value("name", "") == node && member.value("running", false) &&
             !is_in_sync(status, member);
    });
  };
  if (catching_up(before)) {
    if (session.format() == Format::table)
      session.say("waiting until node " + node + " is in sync");
    before = calls.await([&](const Json& status) {
      return catching_up(status) ? "Node " + node + " is not in sync." : missing_leader(status);
    });
  }
  if (before.value("role", "") == "leader" && before.value("leader", "") == node) {
    // The leader has to hear of the choice, or it would still give way to a preferred node.
    (void)calls.call("POST", path("cluster/hand-over"), Json{{"node", node}});
    return print_cluster_outcome(session, "Node " + node + " already leads.", before);
  }
  (void)calls.post_change_of_leader(path("cluster/hand-over"),
                                    node.empty() ? Json::object() : Json{{"node", node}});
  const Json after = calls.await([&before](const Json& status) {
    const bool old = status.value("role", "") == "leader" &&
                     number_at(status, "epoch") <= number_at(before, "epoch");
    return old ? "Node " + status.value("leader", "") + " still leads." : missing_leader(status);
  });
  const std::string leader = after.value("leader", "");
  if (node.empty() ? leader == before.value("leader", "") : leader != node)
    throw Failure{kExitRefused, "the hand-over did not go as planned. " + leader_sentence(after) +
                                    " The logs of the nodes say why."};
  print_cluster_outcome(session, leader_sentence(after), after);
  if (const std::string why = after.value("preference", "");
      !why.empty() && session.format() == Format::table)
    session.say(why);
}

/// `nodes` is 0 for all members.
void await_nodes_in_sync(const Session& session, size_t nodes) {
  std::string summary;
  const Json after = ClusterCalls(session).await([&](const Json& status) {
    if (status.value("role", "") != "leader") return missing_leader(status);
    const Json members = at_path(status, "members");
    size_t in_sync = 0;
    std::string others;
    for (const Json& member : members) {
      if (is_in_sync(status, member))
        ++in_sync;
      else
        others += "; " + member.value("name", "") + ": " + member_state(status, member);
    }
    const size_t wanted = nodes == 0 ? members.size() : nodes;
    summary = "Nodes in sync: " + std::to_string(in_sync) + " of " +
              std::to_string(std::max(wanted, members.size()));
    return in_sync < wanted ? summary + others + "." : missing_leader(status);
  });
  print_cluster_outcome(session, summary + ".", after);
}

void recover_from_loss(const Session& session, bool accept_loss) {
  const ClusterCalls calls(session);
  const std::string route = path("cluster/recover");
  (void)ClusterCalls::require_cluster(calls.call("GET", kClusterPath));
  if (!accept_loss) {
    const Answer answer = calls.try_call("POST", route, Json::object());
    const std::string text = answer.status == 409
                                 ? answer.json().value("reason", "")
                                 : calls.body_of("POST", route, answer).value("message", "");
    if (session.format() == Format::json)
      print_object(Json{{"message", text}}, Format::json);
    else
      std::cout << printable(text) << std::endl;
    throw Failure{kExitRefused, "nothing was changed"};
  }
  const Json answer = calls.post_change_of_leader(route, Json{{"accept_loss", true}});
  if (answer.is_object() && session.format() == Format::table)
    session.say(answer.value("message", ""));
  // A leader whose state etcd has lost keeps confirming, but it still says what it waits for.
  const Json after = calls.await([](const Json& status) {
    const std::string why = status.value("waiting_for", "");
    return why.empty() ? missing_leader(status) : why;
  });
  print_cluster_outcome(session, leader_sentence(after), after);
}

void run_cluster_command(const Session& session, const std::string& method,
                         const std::string& route) {
  print_cluster_outcome(session, ClusterCalls(session).call(method, route).value("message", ""));
}

void show_cluster(const Session& session) {
  print_cluster_status(session, ClusterCalls(session).call("GET", kClusterPath));
}

}  // namespace

void add_cluster_commands(CommandTree& app, Session& session) {
  struct Options {
    std::function<void()> chosen;
    std::string node;
    size_t nodes = 0;
    bool accept_loss = false;
  };
  auto options = std::make_shared<Options>();
  Options* o = options.get();
  CLI::App* cluster = add_command(app, kClusterGroup, "cluster",
                                  "Shows and manages a cluster; cluster --help lists its commands",
                                  [options] { options->chosen(); });
  if (cluster) {
    cluster->require_subcommand(1);
    add_example(*cluster,
                "  $ tarrymqctl cluster status\n"
                "  $ tarrymqctl cluster await-in-sync --nodes 3 --timeout 600\n"
                "  $ tarrymqctl cluster status --secret-file /etc/tarrymq/cluster.secret");
    // CLI11 runs the inner callback first, so that only chooses what runs after the check of
    // --vhost.
    const auto add = [cluster, o](const std::string& name, const std::string& help,
                                  std::function<void()> run) {
      CLI::App* command = cluster->add_subcommand(name, help);
      command->group("Commands");
      command->callback([o, work = std::move(run)] { o->chosen = work; });
      command->footer(
          "--timeout limits the wait, and --secret-file reaches a node that has no leader.\n"
          "See tarrymqctl help for these and the other global options.");
      return command;
    };
    add("status", "Shows the leader, the members, which are in sync, and the state of etcd",
        [&session] { show_cluster(session); });
    add("hand-over", "Gives the lead to another node, and waits until that node serves clients",
        [o, &session] { hand_over_lead(session, o->node); })
        ->add_option("node", o->node,
                     "The new leader; by default, a preferred node or any other that is in sync")
        ->check(not_empty());
    add("await-in-sync",
        "Waits until all members are in sync, even if the leader changes meanwhile",
        [o, &session] { await_nodes_in_sync(session, o->nodes); })
        ->add_option("--nodes", o->nodes, "Wait for this many nodes instead of all known members")
        ->check(CLI::Range(1, 99));
    add("forget", "Removes a node that is not running from the cluster",
        [o, &session] { run_cluster_command(session, "DELETE", path("cluster/nodes", o->node)); })
        ->add_option("node", o->node, "Name of the node")
        ->required()
        ->check(not_empty());
    add("finish-upgrade", "Raises the data format once all nodes run the new version",
        [&session] { run_cluster_command(session, "POST", path("cluster/finish-upgrade")); });
    add("recover", "Forces a leader on a cluster that cannot elect one, which may lose messages",
        [o, &session] { recover_from_loss(session, o->accept_loss); })
        ->add_flag("--accept-loss", o->accept_loss,
                   "Really do it; without this option, it only says what may be lost");
  }
  add_command(app, kClusterGroup, "cluster_status", "Is the same as cluster status",
              [&session] { show_cluster(session); });
}

}  // namespace ctl
