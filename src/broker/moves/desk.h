#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <list>
#include <memory>
#include <string>
#include <unordered_map>
#include <utility>
#include <vector>

#include "broker/moves/letter_fan_out.h"
#include "tarrymq/queue/dead_letter_sink.h"
#include "tarrymq/queue/delivery_sink.h"
#include "tarrymq/queue/queue_handle.h"
#include "tarrymq/queue/queue_shard.h"
#include "tarrymq/routing/route_walk.h"
#include "tarrymq/runtime/run_map.h"
#include "tarrymq/runtime/timer_wheel.h"

namespace tarry {

struct Core;
struct Vhost;

/// What became of a message. Of several queues, the one with the last of these decides.
enum class PublishOutcome : uint8_t {
  unroutable,
  refused,
  stored,   // durably, where that is owed
  no_room,  // The disk takes nothing at present.
};

/// The broker's own sink on one shard (ConnectionId 0): answers to its queue commands and confirms
/// of what it publishes (dead letters, publishes over HTTP), and the shard's dead-letter router.
/// Own shard only.
class ShardDesk final : public DeliverySink, public DeadLetterSink {
 public:
  /// Registers itself; before the shard runs.
  ShardDesk(Core& core, QueueShard& home);
  ~ShardDesk() override;

  QueueShard& home() { return home_; }
  Requester me() { return {&home_, ConnectionId{0}}; }

  /// The token for a queue command; `answer` is called once with the reply.
  uint64_t expect(std::function<void(const QueueReply&)> answer);
  void publish(PublishRequest request, const std::vector<std::shared_ptr<QueueHandle>>& targets,
               std::function<void(PublishOutcome)> answer);
  /// `answer` says whether the queue has withdrawn the job before a consumer had it.
  void cancel_job(QueueHandle& queue, std::string id, std::function<void(bool)> answer);
  void run_later(uint32_t delay_ms, std::function<void()> work);

  void on_deliver(ConsumerId, std::span<const Delivery>) override {}
  void on_confirm(std::span<const ConfirmRange> ranges) override;
  void on_reply(uint64_t token, const QueueReply& reply) override;
  void on_cancelled(ConsumerId) override {}
  void on_credit_wanted(ConsumerId) override {}
  void on_credit_returned(ConsumerId, uint32_t) override {}

  void route(const DeadLetter& letter) override;
  void source_dropped(QueueHandle& source, uint64_t token) override;
  void queue_removed(QueueHandle& queue) override;
  void when_definitions_stored(Task then) override;
  std::vector<std::string> queues_behind(const std::string& vhost_name, std::string_view exchange,
                                         std::string_view routing_key,
                                         const PropertiesView& properties) override;
  TrashKeeper* trashes() override;
  void store_places(QueueId stream, std::vector<StreamPlace> changed,
                    std::vector<StreamPlace> erased, Task then) override;
  std::optional<TtlHistory> take_ttls(QueueId queue) override;
  void store_ttls(QueueId queue, const TtlHistory& ttls) override;
  FailedJobPages take_failed_jobs(QueueId queue) override;
  void leave_failed_jobs(QueueId queue, const FailedJobPages& pages) override;
  void store_failed_jobs(QueueId queue, const FailedJobPages& pages, Task then) override;

 private:
  struct Targets {
    std::shared_ptr<QueueHandle> source;  // must outlive the answer
    std::vector<std::shared_ptr<QueueHandle>> to_publish, all;
    std::string route;
    bool exchange_missing = false, cycle = false;
    uint32_t ttl_ms = kNoTtl;
  };
  /// A publish whose confirms are counted down.
  struct Pending {
    uint32_t left = 0;
    bool stored = false, refused = false, no_room = false;
    std::shared_ptr<QueueHandle> source;  // a dead letter's
    uint64_t token = 0;
    uint64_t weight = 0;               // from QueueShard::begin_letter
    uint64_t sliced_bytes = 0;         // of one copy, if the letter goes through fan_out_
    std::function<void(PublishOutcome)> answer;  // a publish over HTTP
  };
  /// A dead letter that its targets hold: they are told when the source has dropped its copy.
  struct Move {
    std::shared_ptr<const Targets> targets;
    uint8_t lane;                          // of its origin, like the rest
    uint32_t segment, ordinal_less_token;  // The difference makes the moves of neighbours equal.
    QueueId queue;
    friend bool operator==(const Move&, const Move&) = default;
  };
  struct Delayed {
    explicit Delayed(std::function<void()> work) : timer(std::move(work)) {}
    Timer timer;
  };
  /// How the latest letter was routed, if the next ones may go the same way. It keeps no queue
  /// alive.
  struct LastRoute {
    std::weak_ptr<const Targets> targets;
    std::weak_ptr<const Vhost> vhost;
    uint64_t version = 0;  // of that vhost
    std::string exchange;
    std::vector<std::string> routing_keys, cycle_queues;
  };

  uint64_t add_pending(Pending pending);
  void count_down(uint64_t number, const ConfirmRange& range);
  void finish(Pending& pending);
  std::shared_ptr<const Targets> targets_of(const DeadLetter& letter);
  bool find_targets(const DeadLetter& letter, const Vhost& vhost, Targets& out);

  Core& core_;
  QueueShard& home_;
  uint64_t next_token_ = 1;
  std::unordered_map<uint64_t, std::function<void(const QueueReply&)>> replies_;
  uint64_t first_number_ = 1;  // publish number of pending_.front()
  std::deque<Pending> pending_;
  RunMap<uint64_t, Move> moves_;  // by source queue and token
  LastRoute last_route_;
  std::list<Delayed> delayed_;
  RouteResult walked_;
  LetterFanOut fan_out_{home_};
};

}  // namespace tarry
