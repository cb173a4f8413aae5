#pragma once

#include <optional>
#include <set>
#include <string>
#include <tuple>

#include "tarrymq/monitor/concerns.h"

namespace tarry::monitor {

/// Only the second and the third need action.
enum class Severity : uint8_t { notice, deaths, outage };
/// The last notification that was published. Like Severity, it is stored as a number.
enum class Told : uint8_t { nothing, began_as_notice, began, ended };

/// The failures, breakers and deaths of one queue that have one cause are one incident of this
/// topic.
inline constexpr const char* kFailuresTopic = "failures";

/// A stretch of time in which one thing was wrong. Times are times of day.
struct Incident {
  uint64_t id = 0;
  /// One incident is open at a time for each combination of these four.
  std::string topic{}, vhost{}, queue{}, subject{};
  std::string kind{}, text{}, cause{}, cause_id{}, link_queue{}, worker{};
  std::set<std::string> kinds{};
  Severity severity = Severity::notice;
  Audience audience = Audience::anyone;
  uint64_t began_ms = 0, ended_ms = 0;  // It has no end while it lasts.
  uint64_t episodes = 1;
  uint64_t waited = 0, failed = 0;  // the largest backlog, and the failed deliveries
  /// The queue's count of deaths, and the growth of its stored dead letters. Only the second
  /// includes those that a framework has moved, and only the first those that were consumed.
  uint64_t died = 0, letters = 0;
  bool is_open = false;      // It lasts, or has ended so lately that a relapse would continue it.
  bool of_queues = false;    // It comes from find_queue_concerns().
  bool was_emptied = false;  // A user has removed messages, so its end may be no recovery.
  bool was_muted = false;    // It has ended only because a user has muted it.
  Told told = Told::nothing;

  friend bool operator==(const Incident&, const Incident&) = default;
  auto key() const { return std::tie(topic, vhost, queue, subject); }
  /// Says whether it was closed to make room for another vhost's, although its trouble went on.
  bool gave_way() const {
    return !vhost.empty() && kinds.contains(name_of(ConcernKind::unrecorded));
  }
  bool needs_action() const { return severity != Severity::notice; }
  const char* level() const { return needs_action() ? "action" : "notice"; }
  /// Returns the notification that its state calls for.
  Told news() const {
    if (!is_open) return Told::ended;
    return needs_action() ? Told::began : Told::began_as_notice;
  }
  /// Says what happened, without the times and the queue.
  std::string story() const;
  /// Returns it as the API shows it.
  Json shown() const;

  std::string stored() const;
  static std::optional<Incident> from_stored(const std::string& text);
};

}  // namespace tarry::monitor
