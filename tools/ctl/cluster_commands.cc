// The commands for a cluster. They keep asking while its leader changes.
#include <algorithm>
#include <chrono>
#include <iostream>
#include <thread>

#include "ctl/cluster_report.h"
#include "ctl/command.h"
#include "ctl/display_text.h"
#include "ctl/failures/clusters.h"
#include "tarrymq/runtime/secret_file.h"

namespace ctl {
namespace {

constexpr const char* kClusterGroup = "Cluster";
constexpr const char* kClusterPath = "/api/cluster";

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
    constexpr std::string_view kHint = "tarrymqctl cluster ";
    const std::string quoted = json_line(program_ + " cluster "),
                      hint = quoted.substr(1, quoted.size() - 2);
    for (size_t at = 0; (at = answer.body.find(kHint, at)) != std::string::npos; at += hint.size())
      answer.body.replace(at, kHint.size(), hint);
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

void add_cluster_commands(CLI::App& app, Session& session) {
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
  cluster->require_subcommand(1);
  add_example(*cluster,
              "  $ tarrymqctl cluster status\n"
              "  $ tarrymqctl cluster await-in-sync --nodes 3 --timeout 600\n"
              "  $ tarrymqctl cluster status --secret-file /etc/tarrymq/cluster.secret");
  // CLI11 runs the inner callback first, so that only chooses what runs after the check of --vhost.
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
  add("await-in-sync", "Waits until all members are in sync, even if the leader changes meanwhile",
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
  add_command(app, kClusterGroup, "cluster_status", "Is the same as cluster status",
              [&session] { show_cluster(session); });
}

}  // namespace ctl
