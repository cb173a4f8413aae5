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

#include "tarrymq/queue/dead_letter_sink.h"
#include "tarrymq/queue/delivery_sink.h"
#include "tarrymq/queue/owned_publish.h"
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
  needless,  // The queue has had an imported message before.
  stored,    // durably, where that is owed
  no_room,   // The disk takes nothing at present.
};

/// Publishes dead letters to their targets in slices, when all copies at once would take too much
/// memory or time, or when a quorum queue needs a persistent copy of the body's file first. Letters
/// keep their order. Only its own shard may use it.
class LetterFanOut {
 public:
  explicit LetterFanOut(QueueShard& home);

  /// More copies than this take too long for one turn.
  static constexpr size_t kCopiesAtOnce = 1024;

  static uint64_t bytes_of(const PublishRequest& request);
  /// Returns true if the letter has to go through add(), and false if it can be published at once.
  bool must_slice(const PublishRequest& request,
                  const std::vector<std::shared_ptr<QueueHandle>>& targets) const;
  /// Copies the request. The caller reports each target's answer with confirmed().
  void add(const PublishRequest& request, std::vector<std::shared_ptr<QueueHandle>> targets);
  void confirmed(uint64_t bytes);

 private:
  struct Letter : OwnedPublish {
    using OwnedPublish::OwnedPublish;
    std::vector<std::shared_ptr<QueueHandle>> targets;  // that have no copy yet
    bool needs_file = false;  // The body's file is transient, and a target stores the letter.
  };
  void publish_slice();
  void copy_first_body();
  void on_body_copied(std::shared_ptr<BodyFile> copy, const std::string& failure);

  QueueShard& home_;
  std::deque<Letter> letters_;
  uint64_t unconfirmed_bytes_ = 0;
  bool publishing_ = false;
  bool resting_ = false;  // the next slice waits in the shard's line, or for a copy
  Timer disk_timer_;
  const std::shared_ptr<LetterFanOut*> self_ = std::make_shared<LetterFanOut*>(this);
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
  bool has_workers(const std::string& vhost, std::string_view queue) override;
  bool has_caller_gone(const std::string& vhost_name, std::string_view reply_to) override;
  void review_deadlines() override;
  bool admit_priority_lane() override;
  TrashKeeper* trashes() override;
  void store_places(QueueId stream, std::vector<StreamPlace> changed,
                    std::vector<StreamPlace> erased, Task then) override;
  std::optional<TtlHistory> take_ttls(QueueId queue) override;
  void store_ttls(QueueId queue, const TtlHistory& ttls) override;
  QueuePages take_failed_jobs(QueueId queue) override;
  void leave_failed_jobs(QueueId queue, const QueuePages& pages) override;
  void store_failed_jobs(QueueId queue, const QueuePages& pages, Task then) override;
  QueuePages take_imports(QueueId queue) override;
  void store_imports(QueueId queue, const QueuePages& pages, Task then) override;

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
  bool reviews_deadlines_ = false;  // soon
  LetterFanOut fan_out_{home_};
};

}  // namespace tarry
