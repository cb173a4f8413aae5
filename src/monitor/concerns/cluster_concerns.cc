#include "monitor/concerns/cluster_concerns.h"

#include <algorithm>
#include <cstdlib>

#include "tarrymq/monitor/monitor.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/shell_word.h"
#include "tarrymq/runtime/text.h"

namespace tarry::monitor {
namespace {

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

}  // namespace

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

}  // namespace tarry::monitor
