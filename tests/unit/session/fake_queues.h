#pragma once

// Implementations of QueueHandle and ConnectionHome for tests of sessions.

#include <deque>
#include <functional>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/queue/connection_home.h"
#include "tarrymq/queue/queue_handle.h"
#include "tarrymq/runtime/shard.h"

namespace tarry {

/// Records the commands that its handle receives, and answers them as the test has set it up.
class FakeQueue {
 public:
  struct Published {
    std::string route, header, body;
    bool persistent;
    std::optional<uint8_t> priority;
    uint32_t ttl_ms;
    bool has_delivery_count;
    uint64_t number;
    uint16_t channel;
    uint32_t channel_serial;
    Requester from;
  };
  struct Settled {
    Outcome outcome;
    SettleRun run;
  };
  QueueProfile profile;
  QueueFigures& figures = profile.figures;
  std::vector<Published> published;
  std::vector<Settled> settled;
  std::vector<OwnWord> words;  // by amq.retry
  std::vector<LateAnswer> late;
  std::vector<CommitAcks> announced;
  std::vector<ConsumeRequest> consumers;
  std::vector<ConsumerId> cancelled;
  std::vector<std::pair<ConsumerId, bool>> paused, limited;
  std::vector<std::pair<ConsumerId, uint32_t>> granted;
  OverdueTags overdue;             // the latest, of any consumer
  std::deque<std::string> ready;   // bodies, for basic.get
  std::vector<std::string> order;  // what came, one word each
  uint32_t next_ordinal = 0;       // every one below it went to a sink that was there
  std::set<ConsumerId> cancel_answered;
  bool confirm_at_once = true;
  bool refuse = false;  // publishes
  std::optional<PeerError> consume_error;
  bool hold_replies = false, hold_gets = false;
  std::vector<std::function<void()>> held;

  void reply(Requester to, uint64_t token, QueueReply r);
  /// Confirms numbers first..last of the newest publisher.
  void confirm(uint64_t first, uint64_t last, bool refused = false);
  struct Extra {
    uint32_t counter = 0;
    bool show_counter = false;
    std::string header;
    std::string last_error = {};
  };
  /// Delivers one message with the next ordinal to the n-th consumer.
  void deliver(size_t consumer, const std::vector<std::string>& bodies) {
    deliver(consumer, bodies, Extra());
  }
  void deliver(size_t consumer, const std::vector<std::string>& bodies, Extra extra);
  /// A queue delivers until it has answered the cancel.
  bool may_deliver(size_t consumer) const {
    return !cancel_answered.contains(consumers.at(consumer).consumer);
  }
  void cancel_from_queue(size_t consumer);
  void release_held();
};

/// A shard's home for connections, whose flow control the test operates.
class FakeHome final : public ConnectionHome {
 public:
  explicit FakeHome(Shard& shard) : ConnectionHome(shard) {}

  /// With `retry_enabled` the queue looks as if it had been declared with x-delayed-retry-min.
  std::shared_ptr<QueueHandle> make_queue(std::string name, bool retry_enabled = false);
  /// Returns every queue that was made here, including those whose handle is gone.
  const std::vector<std::shared_ptr<FakeQueue>>& queues() const { return queues_; }
  /// Takes away the room for publishes, or gives it back and tells the connections that wait.
  void hold_publishes_up(bool held_up);
  bool move_begun() const { return move_begun_; }

  bool publishes_held_up() const override { return held_up_; }
  bool publisher_must_wait(PublishShare&, uint64_t) override { return held_up_; }
  void tell_of_room(ConnectionId id) override { waiting_.push_back(id); }
  void reach(Requester to, std::function<void(DeliverySink*)> visit) override {
    if (to.home == this) return visit(find_sink(to.connection));
    to.home->shard().post([to, visit] { to.home->reach(to, visit); });
  }
  // Fake queues hold nothing back, and go on answering a consumer at the home that it began on.
  void hold_answers(ConnectionId, Task then) override {
    move_begun_ = true;
    shard().post(std::move(then));
  }
  void follow_commands(ConnectionHome& to, Task then) override { to.shard().post(std::move(then)); }
  void claim_answers(ConnectionId) override {}
  void forget(ConnectionId) override {}

 private:
  bool held_up_ = false, move_begun_ = false;
  std::vector<ConnectionId> waiting_;
  std::vector<std::shared_ptr<FakeQueue>> queues_;
};

/// Returns the queue behind a handle from FakeHome::make_queue.
FakeQueue& fake(const QueueHandle& handle);

}  // namespace tarry
