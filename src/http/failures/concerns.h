#pragma once

#include <array>
#include <functional>
#include <optional>
#include <string>

#include "http/api/api.h"
#include "tarrymq/broker/management/failures.h"
#include "tarrymq/broker/management/node.h"

// What is wrong at present, in the words that the pages, tarrymqctl and the timeline show.
namespace tarry::http {

/// A failure or a death is recent for this long.
inline constexpr uint64_t kRecentFailureMs = uint64_t{15} * 60'000;

/// The most urgent kind comes first. From dead_letters on, they are equally urgent.
enum class ConcernKind : uint8_t {
  alarm,
  cluster,
  notifications,
  link,
  schedule,
  dropped,
  lost,
  breaker,
  stuck,
  halted,
  overtaken,
  no_stream,
  feed_stopped,
  no_target,
  due_time,
  planned,
  paused,
  dead_letters,
  no_consumer,
  failing,
  unrecorded,
  older_rule
};
inline const char* name_of(ConcernKind kind) {
  constexpr std::array kNames{"alarm",      "cluster",   "notifications", "link",        "schedule",
                              "dropped",    "lost",      "breaker",       "stuck",       "halted",
                              "overtaken",  "no_stream", "feed_stopped",  "no_target",   "due_time",
                              "planned",    "paused",    "dead_letters",  "no_consumer", "failing",
                              "unrecorded", "older_rule"};
  return kNames.at(static_cast<size_t>(kind));
}

/// Says which tag a user needs to see a concern. Incidents are stored with these numbers.
enum class Audience : uint8_t { anyone, links, monitoring, administrator };
bool is_among(Audience audience, const Caller& caller);

/// Its times are broker time, and 0 if they are not known.
struct Concern {
  ConcernKind kind = ConcernKind::alarm;
  bool needs_action = false;
  std::string text{};
  uint64_t size = 0;  // Of two equally urgent concerns, the larger comes first.
  const CauseRow* cause = nullptr;
  uint64_t since_ms = 0;
  /// It is set if the concern is about the traces of past events, and is the time of the last one.
  std::optional<uint64_t> last_ms{};
  const CauseRow* newest_cause = nullptr;  // An incident must not get the cause of an earlier one.
  std::string subject{};  // Tells it from others of its kind, as the name of a link or a node does.
  Audience audience = Audience::anyone;
  std::string vhost{}, queue{};
  std::string link_queue{};  // the queue that a link serves
  uint64_t queue_id = 0;
  uint64_t waiting = 0;  // the messages that it keeps waiting
};
using TakeConcern = std::function<void(Concern)>;

/// Finds the alarms and the trouble of the cluster and the links. The vhost "" stands for all.
void find_node_concerns(Context& context, const Caller& caller, const std::string& vhost,
                        const OverviewInfo& node, const TakeConcern& take);
/// Finds the concerns of the queues that a user may read. Both functions run where `responder` is
/// served, and the concerns' causes are valid until `done` returns.
void find_queue_concerns(Context& context, const Login& login, const std::string& vhost,
                         const Responder& responder, TakeConcern take, std::function<void()> done);

/// Gives `then` the answer of GET /api/attention.
void with_attention(Context& context, const Request& request, const Responder& responder,
                    std::function<void(const Json&)> then);

}  // namespace tarry::http
