#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/queue/queue_handle.h"
#include "tarrymq/queue/trash.h"
#include "tarrymq/queue/ttl_history.h"
#include "tarrymq/runtime/task.h"
#include "tarrymq/storage/record.h"

namespace tarry {

struct PropertiesView;

/// A dead letter ready to be routed: headers already rewritten (retry-spec 30). Also a message
/// that a holding queue sends on: it moves in the same way. Borrowed parts live for the call.
struct DeadLetter {
  QueueHandle* source = nullptr;  // outlives the answer
  uint64_t token = 0;             // for the answer
  DeathReason reason{};
  QueueId target{};  // If set, it replaces the routing: the source's trash, or the owner of that.
  std::string_view exchange;              // "" is the default exchange
  std::vector<std::string> routing_keys;  // the first is the message's; more are CC keys
  std::string_view header;                // content header payload
  Body body;
  bool persistent = false;
  std::optional<uint8_t> priority{};
  uint8_t hops = 0;  // raised by this one
  bool has_delivery_count = false;
  bool one_target_only = false;  // see DeadLetterResult::several_targets
  Errand errand = Errand::none;
  ByteSpan shown_route;          // exchange and routing key that consumers see; empty: as routed
  uint32_t counter = 0;          // of a redrive: deliveries before
  uint32_t convoy = 0;           // as in PublishRequest
  Origin origin;  // origin.queue 0: no source record (a publish that was refused); publish without
  std::vector<std::string>
      cycle_queues;  // must not be entered: the cycle would be automatic (retry-spec 31)
  std::vector<QueueId> already_in;  // recovery: these targets hold it (crash-safety.md)
};

enum class DeadLetterResult : uint8_t {
  stored,          // every target has it, durably where owed
  stored_in_part,  // the same, except for targets that are full
  no_exchange,
  no_route,
  cycle,       // all targets were cut off by the cycle rule
  refused,     // no target took it (full)
  no_room,     // a target's disk takes nothing at present: to be tried again, whoever else has it
  superseded,  // It is the retry of a job that its target has cancelled or replaced since.
  /// The letter has one_target_only set and was sent nowhere. This answer comes within route().
  several_targets,
};

/// What a queue remembers of its failed jobs or its imports, by the number of the page.
using QueuePages = std::map<uint64_t, std::string>;

/// Port: the dead-letter stage's way out, implemented by broker (route, post, count the answers).
/// One a shard. After `stored` the source queue drops its copy, and once that drop is durable calls
/// source_dropped, so that the targets can forget the move (QueueHandle::close_move on each).
class DeadLetterSink {
 public:
  virtual ~DeadLetterSink() = default;
  /// Answers exactly once, on this shard, later or at once, by QueueHandle::dead_letter_done on
  /// the source.
  virtual void route(const DeadLetter& letter) = 0;
  virtual void source_dropped(QueueHandle& source, uint64_t token) = 0;
  /// The queue is gone for good (deleted, auto-delete, expired): forget its name and definition. On
  /// its shard.
  virtual void queue_removed(QueueHandle& queue) = 0;
  /// A queue may be used while its definition is on its way to the disk, but what was promised of
  /// its messages would be lost with it. `then` runs on this shard, perhaps at once, when all
  /// definitions that have been given to the store by now are durable.
  virtual void when_definitions_stored(Task then) { then(); }
  /// Returns the queues that a publish would reach now, or none if there are very many. A stream
  /// has the name "".
  virtual std::vector<std::string> queues_behind(const std::string& /*vhost*/,
                                                 std::string_view /*exchange*/,
                                                 std::string_view /*routing_key*/,
                                                 const PropertiesView& /*properties*/) {
    return {};
  }
  /// Returns true if the queue has a consumer, or has had an acknowledgement since the start.
  virtual bool has_workers(const std::string& /*vhost*/, std::string_view /*queue*/) {
    return false;
  }
  /// Returns true if `reply_to` names a direct reply-to address, an exclusive queue or a
  /// server-named one that is gone.
  virtual bool has_caller_gone(const std::string& /*vhost*/, std::string_view /*reply_to*/) {
    return false;
  }
  /// A queue whose deliveries are out has got another deadline.
  virtual void review_deadlines() {}
  /// A quorum queue asks before it opens a lane for a priority, which older versions do not read.
  virtual bool admit_priority_lane() { return true; }
  /// Returns null if queues have no trash.
  virtual TrashKeeper* trashes() { return nullptr; }
  /// Puts and erases places of a stream in one batch. `then` may be empty. It runs on this shard
  /// once the batch and all earlier definitions are durable.
  virtual void store_places(QueueId /*stream*/, std::vector<StreamPlace> /*changed*/,
                            std::vector<StreamPlace> /*erased*/, Task then) {
    if (then) then();
  }
  /// Returns what the start has found, once. Without it, the present TTL applies to all messages.
  virtual std::optional<TtlHistory> take_ttls(QueueId /*queue*/) { return {}; }
  virtual void store_ttls(QueueId /*queue*/, const TtlHistory& /*ttls*/) {}
  /// Returns the pages that the start has found, once.
  virtual QueuePages take_failed_jobs(QueueId /*queue*/) { return {}; }
  /// Gives them back just before queue_removed(), so that they can stay with the queue's trash.
  virtual void leave_failed_jobs(QueueId /*queue*/, const QueuePages& /*pages*/) {}
  /// Stores pages in one batch, and erases the empty ones. `then` runs as in store_places().
  virtual void store_failed_jobs(QueueId /*queue*/, const QueuePages& /*pages*/, Task then) {
    then();
  }
  /// These two do the same for the ledger of a queue's imports (job-spec 31).
  virtual QueuePages take_imports(QueueId /*queue*/) { return {}; }
  virtual void store_imports(QueueId /*queue*/, const QueuePages& /*pages*/, Task then) { then(); }
};

}  // namespace tarry
