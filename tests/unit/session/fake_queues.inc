// The definitions behind fake_queues.h.
#include "unit/session/fake_queues.h"

#include "tarrymq/amqp/methods.h"

namespace tarry {

struct QueueShard::Impl {
  Shard& shard;
  std::unordered_map<ConnectionId, DeliverySink*> sinks;
  bool held_up = false;
  std::vector<ConnectionId> told_of_room;
};

QueueShard::QueueShard(Shard& shard, Store&) : impl_(new Impl{shard, {}, false, {}}) {}
QueueShard::~QueueShard() = default;
Shard& QueueShard::shard() { return impl_->shard; }
void QueueShard::add_sink(ConnectionId id, DeliverySink& sink) { impl_->sinks[id] = &sink; }
void QueueShard::remove_sink(ConnectionId id) { impl_->sinks.erase(id); }
bool QueueShard::publishes_held_up() const { return impl_->held_up; }
bool QueueShard::publisher_must_wait(PublishShare&, uint64_t) { return impl_->held_up; }
void QueueShard::tell_of_room(ConnectionId id) { impl_->told_of_room.push_back(id); }
DeliverySink* QueueShard::find_sink(ConnectionId id) {
  auto it = impl_->sinks.find(id);
  return it == impl_->sinks.end() ? nullptr : it->second;
}
std::shared_ptr<QueueHandle> QueueShard::create(QueueId id, QueueIdentity identity, QueueSettings) {
  auto handle = std::shared_ptr<QueueHandle>(new QueueHandle(id, std::move(identity), *this));
  handle->actor_ = std::make_shared<QueueActor>();
  return handle;
}

void hold_publishes_up(QueueShard& home, bool held_up) {
  auto& impl = home.impl();
  impl.held_up = held_up;
  if (held_up) return;
  std::vector<ConnectionId> told;
  told.swap(impl.told_of_room);
  for (ConnectionId id : told) {
    if (DeliverySink* sink = home.find_sink(id)) sink->on_room();
  }
}

namespace {
std::unordered_map<const QueueHandle*, QueueActor*>& actors() {
  static std::unordered_map<const QueueHandle*, QueueActor*> map;
  return map;
}
/// Tests look at them after the queue.
std::vector<std::unique_ptr<QueueActor>>& all_actors() {
  static std::vector<std::unique_ptr<QueueActor>> all;
  return all;
}
}  // namespace

QueueHandle::QueueHandle(QueueId i, QueueIdentity identity_of, QueueShard& home)
    : id(i),
      identity(std::move(identity_of)),
      home_(home),
      figures_(std::make_shared<QueueFigures>()) {}

QueueActor& fake(const QueueHandle& handle) { return *actors().at(&handle); }

void set_timeout_ms(const QueueHandle& handle, uint64_t timeout_ms) {
  const_cast<QueueFigures&>(handle.figures()).consumer_timeout_ms = timeout_ms;
}

std::shared_ptr<QueueHandle> make_fake_queue(QueueShard& home, std::string name, bool retry_enabled) {
  static uint64_t last = 0;
  QueueIdentity identity;
  identity.name = std::move(name);
  identity.vhost = "/";
  identity.retry_enabled = retry_enabled;
  auto handle = home.create(QueueId(++last), std::move(identity), {});
  all_actors().push_back(std::make_unique<QueueActor>());
  actors()[handle.get()] = all_actors().back().get();
  return handle;
}

void forget_fake_queues() {
  actors().clear();
  all_actors().clear();
}

void QueueActor::reply(Requester to, uint64_t token, QueueReply r) {
  auto send = [to, token, r] {
    if (DeliverySink* sink = to.home->find_sink(to.connection)) sink->on_reply(token, r);
  };
  if (hold_replies) {
    held.push_back(send);
  } else {
    send();
  }
}
void QueueActor::release_held() {
  auto calls = std::move(held);
  held.clear();
  for (auto& call : calls) call();
}
void QueueActor::confirm(uint64_t first, uint64_t last, bool refused) {
  const Published& p = published.back();
  const ConfirmRange range{p.channel, p.channel_serial, first, last, refused};
  if (DeliverySink* sink = p.from.home->find_sink(p.from.connection)) sink->on_confirm({&range, 1});
}
void QueueActor::deliver(size_t consumer, const std::vector<std::string>& bodies, Extra extra) {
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
void QueueActor::cancel_from_queue(size_t consumer) {
  const ConsumeRequest& c = consumers.at(consumer);
  cancel_answered.insert(c.consumer);
  if (DeliverySink* sink = c.from.home->find_sink(c.from.connection))
    sink->on_cancelled(c.consumer);
}

Shard& QueueHandle::shard() const { return home_.shard(); }

void QueueHandle::publish(const PublishRequest& r) {
  QueueActor& f = fake(*this);
  f.order.push_back("publish");
  f.published.push_back({std::string(as_text(r.route)), std::string(as_text(r.header)),
                         std::string(as_text(r.body.bytes())), r.persistent, r.priority, r.ttl_ms,
                         r.has_delivery_count, r.publish_number, r.channel, r.channel_serial,
                         r.from});
  if (r.publish_number != 0 && f.confirm_at_once)
    f.confirm(r.publish_number, r.publish_number, f.refuse);
}
void QueueHandle::settle(Outcome outcome, std::span<const SettleRun> runs) {
  fake(*this).order.push_back("settle");
  for (const auto& run : runs) fake(*this).settled.push_back({outcome, run});
}
void QueueHandle::settle_by_word(OwnWord word) {
  QueueActor& f = fake(*this);
  f.order.push_back("word");
  f.words.push_back(word);
  if (word.publish_number == 0 || !f.confirm_at_once) return;
  const ConfirmRange range{word.channel, word.channel_serial, word.publish_number, word.publish_number, f.refuse};
  if (DeliverySink* sink = word.from.home->find_sink(word.from.connection)) sink->on_confirm({&range, 1});
}
void QueueHandle::consume(ConsumeRequest request, uint64_t token) {
  QueueActor& f = fake(*this);
  f.order.push_back("consume");
  const Requester from = request.from;
  QueueReply reply;
  reply.error = f.consume_error;
  if (!reply.error) f.consumers.push_back(std::move(request));
  f.reply(from, token, reply);
}
void QueueHandle::cancel(ConsumerId consumer, Requester from, uint64_t token, bool) {
  fake(*this).order.push_back("cancel");
  QueueActor& f = fake(*this);
  f.cancelled.push_back(consumer);
  auto answer = [&f, consumer, from, token] {
    f.cancel_answered.insert(consumer);
    if (DeliverySink* sink = from.home->find_sink(from.connection)) sink->on_reply(token, {});
  };
  if (f.hold_replies) {
    f.held.push_back(answer);
  } else {
    answer();
  }
}
void QueueHandle::get(bool no_ack, Requester from, uint64_t token) {
  QueueActor& f = fake(*this);
  if (f.hold_gets) return f.held.push_back([=, this] { get(no_ack, from, token); });
  f.order.push_back("get");
  if (f.ready.empty()) return f.reply(from, token, {});
  const std::string body = f.ready.front();
  f.ready.pop_front();
  const std::string route = make_route("", "q");
  const std::string header = PropertiesBuilder{}.build(body.size());
  Delivery d;
  d.record.route = as_bytes(route);
  d.record.header = as_bytes(header);
  d.record.body = as_bytes(body);
  d.position = {1, f.next_ordinal++, 16};
  QueueReply reply;
  reply.got = &d;
  reply.message_count = f.ready.size();
  if (DeliverySink* sink = from.home->find_sink(from.connection)) sink->on_reply(token, reply);
}
void QueueHandle::stat(bool, Requester from, uint64_t token) { fake(*this).reply(from, token, {}); }
void QueueHandle::sync(Requester from, uint64_t token) {
  fake(*this).order.push_back("sync");
  fake(*this).reply(from, token, {});
}
void QueueHandle::set_paused(ConsumerId consumer, bool paused) {
  fake(*this).paused.push_back({consumer, paused});
}
void QueueHandle::set_channel_limited(ConsumerId consumer, bool limited) {
  fake(*this).limited.push_back({consumer, limited});
}
void QueueHandle::grant(ConsumerId consumer, uint32_t credits) {
  fake(*this).granted.push_back({consumer, credits});
}

}  // namespace tarry
