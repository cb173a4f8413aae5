// What is wrong with the node, its cluster, its links and its schedules.
#include <algorithm>
#include <map>

#include "monitor/concerns/cluster_concerns.h"
#include "tarrymq/broker/management/links.h"
#include "tarrymq/broker/management/schedules.h"
#include "tarrymq/monitor/concerns.h"
#include "tarrymq/monitor/link_view.h"
#include "tarrymq/monitor/log_readers.h"
#include "tarrymq/monitor/monitor.h"
#include "tarrymq/monitor/watch_book.h"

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
          "Memory use is over its limit, so publishers are blocked until it drops. Consumers keep "
          "running, and adding more of them helps.");
  }
  if (!node.read_alarm.empty()) {
    alarm("read", "Some messages cannot be read: " + node.read_alarm +
                      ". They are kept, and the broker will try again.");
  }
  // Any other user could use an open login to become an administrator.
  if (!node.login_warning.empty())
    alarm("login", "The " + node.login_warning + ".", Audience::administrator);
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
