#pragma once

#include <array>
#include <functional>
#include <nlohmann/json.hpp>
#include <optional>
#include <string>

#include "tarrymq/broker/caller.h"
#include "tarrymq/broker/json_values.h"
#include "tarrymq/broker/management/failures.h"
#include "tarrymq/broker/management/node.h"

// What is wrong at present, in the words that the pages, tarrymqctl and the timeline show.
namespace tarry::monitor {

struct Monitor;
using Json = nlohmann::json;
/// Runs work on the thread that has asked, after the work that is waiting there, or drops it if
/// nobody waits for it any more. Any thread may call it.
using Later = std::function<void(std::function<void()>)>;

/// Returns "1 dead letter" or "1,050 dead letters".
std::string counted(uint64_t count, const char* one, const char* many);

/// A new cause with fewer messages than this may be one bad input.
inline constexpr uint64_t kNewCauseMessagesMin = 3;

/// The most urgent kind comes first. From dead_letters on, they are equally urgent.
enum class ConcernKind : uint8_t {
  alarm,
  cluster,
  notifications,
  link,
  schedule,
  dropped,
  lost,
  deletion,
  losing,
  unroutable,
  breaker,
  worker,
  stuck,
  halted,
  overtaken,
  no_stream,
  feed_stopped,
  no_target,
  no_key,
  planned,
  paused,
  dead_letters,
  no_consumer,
  backlog,
  failing,
  unrecorded,
  hidden
};
inline const char* name_of(ConcernKind kind) {
  constexpr std::array kNames{
      "alarm",      "cluster",   "notifications", "link",         "schedule",  "dropped",
      "lost",       "deletion",  "losing",        "unroutable",   "breaker",   "worker",
      "stuck",      "halted",    "overtaken",     "no_stream",    "feed_stopped", "no_target",
      "no_key",     "planned",   "paused",        "dead_letters", "no_consumer",  "backlog",
      "failing",    "unrecorded", "hidden"};
  return kNames.at(static_cast<size_t>(kind));
}

/// Says which tag a user needs to see a concern. Incidents are stored with these numbers.
enum class Audience : uint8_t { anyone, links, monitoring, administrator };
bool is_among(Audience audience, const Caller& caller);

/// What is usual makes no incident, and the list sums up the deaths that the timeline tells apart.
enum class Shown : uint8_t { everywhere, in_list, in_timeline };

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
  uint64_t until_ms = 0;  // the last harm, if the concern lasts for a while after that
  std::string subject{};  // Tells it from others of its kind, as the name of a link or a node does.
  Audience audience = Audience::anyone;
  std::string vhost{}, queue{};
  std::string link_queue{};       // the queue that a link serves
  uint64_t backlog = 0;           // of its queue
  uint64_t failed = 0, died = 0;  // the deliveries and the messages, since it began
  std::string worker{};           // the one that is stuck or fails
  Shown shown = Shown::everywhere;
  bool is_muted = false;  // It would need action otherwise.
};
using TakeConcern = std::function<void(Concern)>;

/// Returns a key for the follower, etcd or link that a concern is about, or "". These get a minute
/// to come back, because the restart of another machine should wake nobody.
std::string peer_of(const Concern& concern);

/// Finds the alarms and the trouble of the cluster and the links. The vhost "" stands for all.
void find_node_concerns(Monitor& monitor, const Caller& caller, const std::string& vhost,
                        const OverviewInfo& node, const TakeConcern& take);

/// A look at the queues and exchanges that a user may read.
struct Survey {
  Login login;
  std::string vhost{};
  bool learns = false;  // Only the recorder's survey adds to what is usual.
  bool sees_all_vhosts = false;  // The queues of those without permissions count as hidden.
};
/// It includes the concerns of the exchanges. One of a queue that the user may not read is
/// `hidden`, and has only the names. Both functions run through `later`, and the concerns' causes
/// are valid until `done` returns.
void find_queue_concerns(Monitor& monitor, const Survey& survey, const Later& later,
                         TakeConcern take, Answer<void> done);

}  // namespace tarry::monitor
