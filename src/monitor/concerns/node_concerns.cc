// What is wrong with the node, its cluster, its links and its schedules.
#include <algorithm>
#include <cstdlib>
#include <map>

#include "tarrymq/broker/management/links.h"
#include "tarrymq/broker/management/schedules.h"
#include "tarrymq/monitor/concerns.h"
#include "tarrymq/monitor/link_view.h"
#include "tarrymq/monitor/log_readers.h"
#include "tarrymq/monitor/monitor.h"
#include "tarrymq/monitor/watch_book.h"
#include "tarrymq/runtime/cluster_control.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/shell_word.h"
#include "tarrymq/runtime/text.h"

namespace tarry::monitor {
namespace {

/// A link that holds messages needs action once it has moved none for this long.
constexpr uint64_t kLinkHeldMs = 60'000;

Scope scope_for(const Caller& caller, const std::string& vhost) {
  return caller.monitoring() ? Scope{vhost} : scope_of(login_of(caller), vhost);
}

/// Returns the words for what is wrong with a link, or null. Its first attempt to connect is fine.
const char* trouble_of(const LinkStatus& link, uint64_t time_of_day_ms) {
  if (link.held) return nullptr;  // All of these are one concern.
  if (link.paused) return "is paused";
  if (is_down(link)) return link.reason.empty() && link.last_error.empty() ? nullptr : "is down";
  if (is_holding(link)) return "holds messages that its target does not take";
  const bool failed_lately = link.last_error_ms + kRecentMs > time_of_day_ms;
  return link.refused > 0 && failed_lately ? "has had messages refused by its target" : nullptr;
}

void find_alarms(const OverviewInfo& node, const TakeConcern& add) {
  const auto alarm = [&add](const char* name, std::string text,
                            Audience audience = Audience::anyone) {
    add({.kind = ConcernKind::alarm,
         .needs_action = true,
         .text = std::move(text),
         .subject = name,
         .audience = audience});
  };
  if (node.disk_alarm) {
    const std::string& why = node.disk_alarm_reason;
    alarm("disk", "The disk is nearly full or failing" + (why.empty() ? "" : " (" + why + ")") +
                      ". Publishers are blocked until it recovers, and nothing is lost.");
  }
  if (node.memory_alarm) {
    alarm("memory",
          "Memory use is over its limit, so publishers are blocked until it falls. Consumers keep "
          "running, and adding more of them helps.");
  }
  if (!node.read_alarm.empty()) {
    alarm("read", "Some messages cannot be read: " + node.read_alarm +
                      ". They are kept, and the broker will try again.");
  }
  // Only a drain closes the AMQP ports of a running broker. It is part of a planned restart.
  const auto is_amqp = [](const ListenerInfo& one) { return one.protocol.starts_with("amqp"); };
  if (!node.listeners.empty() && std::ranges::none_of(node.listeners, is_amqp)) {
    add({.kind = ConcernKind::alarm,
         .needs_action = false,
         .text = "The broker is drained, and takes no new AMQP clients until it is restarted.",
         .subject = "drain"});
  }
  // Any other user could use an open login to become an administrator.
  if (!node.login_warning.empty())
    alarm("login", "The " + node.login_warning + ".", Audience::administrator);
}

// The rules in config/prometheus-alerts.yml have the same limits, and kClocksApartMs.
constexpr uint64_t kFollowerStalledMs = 60'000;
/// An operator may want to try a new version before giving up the way back.
constexpr uint64_t kUpgradeTrialMs = uint64_t{24} * 3'600'000;

/// `age_ms` is 0 if it is not known.
Concern cluster_concern(const ClusterStatus& status, std::string subject, bool needs_action,
                        std::string text, uint64_t age_ms = 0) {
  return {.kind = ConcernKind::cluster,
          .needs_action = needs_action,
          .text = std::move(text),
          .since_ms = age_ms == 0 ? 0 : status.time_ms - std::min(age_ms, status.time_ms),
          .subject = std::move(subject),
          .audience = Audience::monitoring};
}

void find_member_trouble(const ClusterStatus& status, const ClusterMember& member,
                         const TakeConcern& add) {
  const std::string node = "Node " + member.name;
  const auto trouble = [&](bool needs_action, const std::string& text) {
    add(cluster_concern(status, node, needs_action, node + text, member.stalled_ms));
  };
  const bool leads = member.name == status.node;
  if (!member.running) {
    trouble(true, " is down. Start it, or if it is gone for good, run: tarrymqctl cluster forget " +
                      shell_argument(member.name));
  } else if (!member.trouble.empty()) {
    // The cluster's own concern may have said this already.
    if (status.waiting_for.find(member.trouble) != std::string::npos && leads) return;
    trouble(true, " has a problem: " + member.trouble + ". Read its log, and repair the cause.");
  } else if (!leads && !member.connected) {
    trouble(true, " is not connected to the leader. Read its log, and check the network.");
  } else if (member.stalled_ms >= kFollowerStalledMs) {
    trouble(true,
            " is out of sync and does not catch up, so it cannot take over. Check whether its disk "
            "or its network is too slow for the load, and repair or replace it.");
  } else if (!member.in_sync) {
    add(cluster_concern(status, node, false, node + " is catching up."));
  }
}

/// The wrong clock may be the leader's, so all differences are one concern.
void find_clock_trouble(const ClusterStatus& status, const TakeConcern& add) {
  std::string apart;
  for (const ClusterMember& member : status.members) {
    const int64_t ahead_ms = member.clock_ahead_ms.value_or(0);
    if (std::abs(ahead_ms) < kClocksApartMs) continue;
    const auto seconds = static_cast<uint64_t>(std::abs(ahead_ms) + 500) / 1000;
    add_listed(apart,
               member.name + " is " + rough_duration_text(seconds * 1000) +
                   (ahead_ms > 0 ? " ahead" : " behind"),
               ", and ");
  }
  if (apart.empty()) return;
  add(cluster_concern(status, "clocks", true,
                      "The clocks disagree. Compared with the leader " + status.node + ", " +
                          apart +
                          ". A change of leader would shift planned jobs and schedules by that "
                          "much. Synchronise the machines' clocks with NTP."));
}

/// Finds what is wrong with the cluster that this node leads.
void find_cluster_trouble(const ClusterStatus& status, const Caller& caller,
                          const TakeConcern& add) {
  if (!status.confirming) {
    Concern concern{ConcernKind::cluster, true,
                    "The cluster cannot confirm messages, so publishers wait.", 1};
    if (caller.monitoring()) {
      concern.text += " " + why_not_confirming(status);
      concern.audience = Audience::monitoring;
    }
    add(std::move(concern));
  }
  if (status.confirming && !status.waiting_for.empty())
    add(cluster_concern(status, "waiting", true, status.waiting_for));
  if (!status.coordinator_reachable) {
    add(cluster_concern(status, "etcd", true,
                        "The leader cannot reach etcd, so a node that fails cannot be replaced."));
  }
  if (!status.etcd.problem.empty())
    add(cluster_concern(status, "etcd", status.etcd.critical, status.etcd.problem));
  for (const ClusterMember& member : status.members) find_member_trouble(status, member, add);
  find_clock_trouble(status, add);
  if (status.upgradable_ms) {
    add(cluster_concern(status, "upgrade", *status.upgradable_ms >= kUpgradeTrialMs,
                        "All nodes are upgraded, but the cluster keeps data format " +
                            std::to_string(status.format) +
                            " and refuses the features that need a newer one. Once you no longer "
                            "need to go back, run: tarrymqctl cluster finish-upgrade",
                        *status.upgradable_ms));
  }
}

/// An upstream may have thousands of links, so those with the same trouble are one concern.
void find_link_trouble(Monitor& monitor, const Caller& caller, const std::string& vhost,
                       const TakeConcern& add) {
  using Name = std::pair<std::string_view, std::string_view>;  // of a vhost and a link
  const uint64_t time_ms = present_ms(monitor);
  const Scope scope = scope_for(caller, vhost);
  if (std::string held = monitor.broker.links->held_warning(scope); !held.empty()) {
    add({.kind = ConcernKind::link,
         .needs_action = true,
         .text = std::move(held),
         .audience = caller.monitoring() ? Audience::monitoring : Audience::links});
  }
  const std::vector<LinkStatus> links = monitor.broker.links->list(scope);
  std::map<std::tuple<Name, bool, std::string_view>, std::vector<const LinkStatus*>> troubled;
  for (const LinkStatus& link : links) {
    if (const char* trouble = trouble_of(link, time_ms))
      troubled[{{link.vhost, link.name}, is_federation(link), trouble}].push_back(&link);
  }
  for (const auto& [key, alike] : troubled) {
    const LinkStatus& link = *alike.front();
    std::string text = is_federation(link)
                           ? "The federation link of queue '" + queue_of(link) + "' to upstream '"
                       : is_webhook(link) ? "Webhook '"
                                          : "Shovel '";
    text.append(link.name).append("' ").append(std::get<2>(key));
    const std::string why =
        link.reason.empty() ? last_error_for(monitor, caller, link) : link.reason;
    if (!link.paused && !why.empty()) text += ": " + why;
    if (!text.ends_with('.')) text += '.';
    if (alike.size() > 1)
      text += " The same goes for " + counted(alike.size() - 1, "other link", "other links") +
              " of this upstream.";
    const bool urgent = std::ranges::any_of(alike, [time_ms](const LinkStatus* one) {
      return is_down(*one) || (is_holding(*one) && idle_ms(*one, time_ms) > kLinkHeldMs);
    });
    add({.kind = ConcernKind::link,
         .needs_action = urgent,
         .text = std::move(text),
         .size = alike.size(),
         .subject = link.name,
         .audience = Audience::links,
         .vhost = link.vhost,
         .link_queue = queue_of(link)});
  }
}

/// One fault can stop thousands of schedules, so those of a vhost are one concern.
void find_schedule_trouble(Monitor& monitor, const Caller& caller, const std::string& vhost,
                           const TakeConcern& add) {
  constexpr size_t kTriesMax = 1000;  // The timeline asks every five seconds.
  const Scope scope = scope_for(caller, vhost);
  const auto all = monitor.broker.schedules->list(scope, kTriesMax);
  std::map<std::string, std::vector<const ScheduleInfo*>> troubled, paused;
  for (const ScheduleInfo& one : all) {
    if (one.state.paused) paused[one.spec->vhost].push_back(&one);
    if (!one.problem.empty()) troubled[one.spec->vhost].push_back(&one);
  }
  for (const auto& [home, some] : paused) {
    const std::string others = " and " + counted(some.size() - 1, "other", "others") + " are";
    add({.kind = ConcernKind::schedule,
         .text = "Schedule '" + some[0]->spec->name + "'" + (some.size() > 1 ? others : " is") +
                 " paused.",
         .size = some.size(),
         .subject = "paused",
         .audience = Audience::links,
         .vhost = home});
  }
  for (const auto& [home, some] : troubled) {
    std::string text = "Schedule '" + some[0]->spec->name + "' cannot publish: " + some[0]->problem;
    if (some.size() > 1)
      text += ". Nor can " + counted(some.size() - 1, "other schedule", "other schedules");
    add({.kind = ConcernKind::schedule,
         .needs_action = true,
         .text = text + ".",
         .size = some.size(),
         .audience = Audience::links,
         .vhost = home});
  }
}

bool may_come_back(Monitor& monitor, const Concern& concern, uint64_t now_ms) {
  constexpr uint64_t kGraceMsMax = 60'000;
  const std::string peer = peer_of(concern);
  if (peer.empty()) return false;
  const uint64_t trouble_ms = concern.since_ms != 0 ? now_ms - std::min(now_ms, concern.since_ms)
                                                    : monitor.watches.trouble_ms(peer);
  return trouble_ms < std::min(monitor.settings.incident_quiet_ms / 5, kGraceMsMax);
}

}  // namespace

std::string peer_of(const Concern& concern) {
  if (concern.subject.empty()) return "";
  if (concern.kind == ConcernKind::link) return concern.vhost + '\0' + concern.subject;
  return concern.kind == ConcernKind::cluster ? concern.subject : "";
}

bool is_among(Audience audience, const Caller& caller) {
  if (audience == Audience::anyone || caller.administrator()) return true;
  if (audience == Audience::links && caller.policymaker()) return true;
  return audience != Audience::administrator && caller.monitoring();
}

void find_node_concerns(Monitor& monitor, const Caller& caller, const std::string& vhost,
                        const OverviewInfo& node, const TakeConcern& take) {
  const TakeConcern add = [&](Concern concern) {
    if (may_come_back(monitor, concern, node.now_ms)) concern.needs_action = false;
    if (is_among(concern.audience, caller)) take(std::move(concern));
  };
  find_alarms(node, add);
  if (monitor.settings.cluster != nullptr)
    find_cluster_trouble(monitor.settings.cluster->status(), caller, add);
  if (is_among(Audience::links, caller)) {
    find_link_trouble(monitor, caller, vhost, add);
    find_schedule_trouble(monitor, caller, vhost, add);
  }
  const std::lock_guard lock(monitor.notification_mutex);
  if (monitor.notification_problem.empty()) return;
  add({.kind = ConcernKind::notifications,
       .needs_action = true,
       .text = "Incidents cannot be published: " + monitor.notification_problem + ".",
       .audience = Audience::monitoring});
}

}  // namespace tarry::monitor
