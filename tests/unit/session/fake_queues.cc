#include "unit/session/fake_queues.h"

#include <atomic>
#include <stdexcept>
#include <utility>

#include "tarrymq/amqp/methods.h"
#include "tarrymq/queue/failures.h"
#include "tarrymq/queue/redrive.h"
#include "tarrymq/queue/waiting.h"

namespace tarry {

void FakeQueue::reply(Requester to, uint64_t token, QueueReply r) {
  auto send = [to, token, r] {
    if (DeliverySink* sink = to.home->find_sink(to.connection)) sink->on_reply(token, r);
  };
  if (hold_replies) {
    held.push_back(send);
  } else {
    send();
  }
}
void FakeQueue::release_held() {
  auto calls = std::move(held);
  held.clear();
  for (auto& call : calls) call();
}
void FakeQueue::confirm(uint64_t first, uint64_t last, bool refused) {
  const Published& p = published.back();
  const ConfirmRange range{p.channel, p.channel_serial, first, last, refused};
  if (DeliverySink* sink = p.from.home->find_sink(p.from.connection)) sink->on_confirm({&range, 1});
}
void FakeQueue::deliver(size_t consumer, const std::vector<std::string>& bodies, Extra extra) {
  const ConsumeRequest& c = consumers.at(consumer);
  DeliverySink* sink = c.from.home->find_sink(c.from.connection);
  if (!sink) return;
  const std::string route = make_route("", "q");
  std::vector<std::string> headers;
  for (const auto& body : bodies) {
    headers.push_back(extra.header.empty() ? PropertiesBuilder{}.build(body.size()) : extra.header);
  }
  std::vector<Delivery> batch;
  for (size_t i = 0; i < bodies.size(); ++i) {
    Delivery d;
    d.record.route = as_bytes(route);
    d.record.header = as_bytes(headers[i]);
    d.record.body = as_bytes(bodies[i]);
    d.position = {1, next_ordinal++, 16};
    d.counter = extra.counter;
    d.redelivered = extra.counter > 0;
    d.show_counter = extra.show_counter;
    d.last_error = extra.last_error;
    batch.push_back(d);
  }
  sink->on_deliver(c.consumer, batch);
}
void FakeQueue::cancel_from_queue(size_t consumer) {
  const ConsumeRequest& c = consumers.at(consumer);
  cancel_answered.insert(c.consumer);
  if (DeliverySink* sink = c.from.home->find_sink(c.from.connection))
    sink->on_cancelled(c.consumer);
}

namespace {

class FakeHandle final : public QueueHandle {
 public:
  FakeHandle(QueueId queue_id, Shard& shard, const std::shared_ptr<FakeQueue>& queue)
      : QueueHandle(queue_id, shard, {queue, &queue->profile}), queue_(queue) {}

  FakeQueue& queue() const { return *queue_; }

  void publish(const PublishRequest& r) override {
    queue_->order.push_back("publish");
    queue_->published.push_back({std::string(as_text(r.route)), std::string(as_text(r.header)),
                                 std::string(as_text(r.body.bytes())), r.persistent, r.priority,
                                 r.ttl_ms, r.has_delivery_count, r.publish_number, r.channel,
                                 r.channel_serial, r.from});
    if (r.publish_number != 0 && queue_->confirm_at_once)
      queue_->confirm(r.publish_number, r.publish_number, queue_->refuse);
  }
  void settle(Outcome outcome, std::span<const SettleRun> runs) override {
    queue_->order.push_back("settle");
    for (const auto& run : runs) queue_->settled.push_back({outcome, run});
  }
  void settle_by_word(OwnWord word) override {
    queue_->order.push_back("word");
    queue_->words.push_back(word);
    if (word.publish_number == 0 || !queue_->confirm_at_once) return;
    const ConfirmRange range{word.channel, word.channel_serial, word.publish_number,
                             word.publish_number, queue_->refuse};
    if (DeliverySink* sink = word.from.home->find_sink(word.from.connection))
      sink->on_confirm({&range, 1});
  }
  void read_header(const SettleRun&, Requester from, uint64_t token) override {
    queue_->reply(from, token, {});
  }
  void settle_late(LateAnswer answer) override {
    queue_->order.push_back("late");
    queue_->late.push_back(answer);
  }
  void announce_acks(CommitAcks acks) override { queue_->announced.push_back(std::move(acks)); }
  void consume(ConsumeRequest request, uint64_t token) override {
    queue_->order.push_back("consume");
    const Requester from = request.from;
    QueueReply reply;
    reply.error = queue_->consume_error;
    if (!reply.error) queue_->consumers.push_back(std::move(request));
    queue_->reply(from, token, reply);
  }
  void cancel(ConsumerId consumer, Requester from, uint64_t token, bool) override {
    queue_->order.push_back("cancel");
    queue_->cancelled.push_back(consumer);
    auto answer = [queue = queue_.get(), consumer, from, token] {
      queue->cancel_answered.insert(consumer);
      if (DeliverySink* sink = from.home->find_sink(from.connection)) sink->on_reply(token, {});
    };
    if (queue_->hold_replies) {
      queue_->held.push_back(answer);
    } else {
      answer();
    }
  }
  void get(bool no_ack, Requester from, uint64_t token, std::string_view = {}) override {
    if (queue_->hold_gets) return queue_->held.push_back([=, this] { get(no_ack, from, token); });
    queue_->order.push_back("get");
    if (queue_->ready.empty()) return queue_->reply(from, token, {});
    const std::string body = queue_->ready.front();
    queue_->ready.pop_front();
    const std::string route = make_route("", "q");
    const std::string header = PropertiesBuilder{}.build(body.size());
    Delivery d;
    d.record.route = as_bytes(route);
    d.record.header = as_bytes(header);
    d.record.body = as_bytes(body);
    d.position = {1, queue_->next_ordinal++, 16};
    QueueReply reply;
    reply.got = &d;
    reply.message_count = queue_->ready.size();
    if (DeliverySink* sink = from.home->find_sink(from.connection)) sink->on_reply(token, reply);
  }
  void stat(bool, Requester from, uint64_t token) override { queue_->reply(from, token, {}); }
  void sync(Requester from, uint64_t token) override {
    queue_->order.push_back("sync");
    queue_->reply(from, token, {});
  }
  void set_overdue(ConsumerId, OverdueTags tags) override { queue_->overdue = tags; }
  void set_paused(ConsumerId consumer, bool paused) override {
    queue_->paused.push_back({consumer, paused});
  }
  void set_channel_limited(ConsumerId consumer, bool limited) override {
    queue_->limited.push_back({consumer, limited});
  }
  void grant(ConsumerId consumer, uint32_t credits) override {
    queue_->granted.push_back({consumer, credits});
  }

  // Only the broker gives these commands.
  void peek(Requester, uint64_t) override { unexpected(); }
  void purge(Requester, uint64_t, std::function<void(Purged)>, bool, uint64_t) override {
    unexpected();
  }
  void remove(bool, bool, Requester, uint64_t, bool, uint64_t) override { unexpected(); }
  void close_move(const Origin&) override { unexpected(); }
  void apply(QueueSettings) override { unexpected(); }
  void consumers(std::function<void(std::vector<ConsumerInfo>)>) override { unexpected(); }
  void look(std::function<void(QueueLook)>) override { unexpected(); }
  void await_room(std::weak_ptr<const std::function<void(uint32_t)>>) override { unexpected(); }
  void list_waiting(WaitingQuery, std::function<void(WaitingPage)>) override { unexpected(); }
  void act_on_waiting(WaitingOrder, std::function<void(WaitingOutcome)>) override { unexpected(); }
  void park_given(std::vector<GivenMessage>, std::function<void(WaitingOutcome)>) override {
    unexpected();
  }
  void list_groups(GroupQuery, std::function<void(GroupAnswer)>) override { unexpected(); }
  void purge_group(std::string, std::function<void(GroupAnswer)>, uint64_t) override {
    unexpected();
  }
  void count_causes(std::function<void(CauseCensus)>) override { unexpected(); }
  void search(SearchQuery, std::function<void(SearchResult)>) override { unexpected(); }
  void close_breakers() override { unexpected(); }
  void redrive(RedriveOrder, std::shared_ptr<RedriveProgress>, RedriveEvents) override {
    unexpected();
  }
  void go_redrive(uint64_t) override { unexpected(); }
  void cancel_redrive(uint64_t) override { unexpected(); }
  void dead_letter_done(uint64_t, DeadLetterResult) override { unexpected(); }
  bool finish_move(const Origin&, std::vector<QueueId>) override { unexpected(); }

 private:
  [[noreturn]] static void unexpected() {
    throw std::logic_error("a session gave a command that FakeHandle does not implement");
  }

  const std::shared_ptr<FakeQueue> queue_;
};

}  // namespace

FakeQueue& fake(const QueueHandle& handle) {
  return dynamic_cast<const FakeHandle&>(handle).queue();
}

std::shared_ptr<QueueHandle> FakeHome::make_queue(std::string name, bool retry_enabled) {
  static std::atomic<uint64_t> last_id{0};  // Ids are unique across homes.
  QueueIdentity identity;
  identity.name = std::move(name);
  identity.vhost = "/";
  queues_.push_back(std::make_shared<FakeQueue>());
  queues_.back()->profile.identity = std::move(identity);
  queues_.back()->profile.figures.retry_enabled = retry_enabled;
  return std::make_shared<FakeHandle>(QueueId(++last_id), shard(), queues_.back());
}

void FakeHome::hold_publishes_up(bool held_up) {
  held_up_ = held_up;
  if (held_up) return;
  for (const ConnectionId id : std::exchange(waiting_, {})) {
    if (DeliverySink* sink = find_sink(id)) sink->on_room();
  }
}

}  // namespace tarry
