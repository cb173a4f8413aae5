#include "sim/mix/client.h"

#include <algorithm>

#include "sim/text_sink.h"
#include "tarrymq/amqp/frame_decoder.h"
#include "tarrymq/amqp/frame_encoder.h"
#include "tarrymq/amqp/properties.h"

namespace tarry::sim::mix {
namespace {

constexpr uint32_t kFrameBytes = 4096;

FieldValue integer(uint64_t value) { return FieldValue::int64(static_cast<int64_t>(value)); }

}  // namespace

void Client::trace(const std::string& text) const {
  scene_.report.trace("client " + std::to_string(serial_) + " " + text);
}

template <class M>
void Client::say(const M& method, uint16_t channel) {
  TextSink sink;
  append_method(sink, channel, method);
  link_->write(sink.text);
}

void Client::send(const method::BasicPublish& method, const std::string& header,
                  const std::string& body) {
  say(method);
  TextSink sink;
  append_content(sink, 1, as_bytes(header), as_bytes(body), kFrameBytes);
  link_->write(sink.text);
}

SimLink::Ends Client::ends() {
  const auto taken = [this](uint64_t bytes) {
    for (; !when_taken_.empty() && when_taken_.front().first <= bytes; when_taken_.pop_front())
      when_taken_.front().second();
  };
  return {taken, [this] {
            closing_ = true;
            if (kind_ >= Kind::worker) scene_.ledger.worker_left(queue_, serial_);
          }};
}

void Client::open(std::shared_ptr<SimLink> link) {
  link_ = std::move(link);
  link_->start();
  link_->write(kProtocolHeader);
  const std::string properties = FieldTable().encode();
  say(method::ConnectionStartOk{as_bytes(properties), "PLAIN", {"\0guest\0guest", 12}, "en_US"}, 0);
  say(method::ConnectionTuneOk{0, kFrameBytes, 0}, 0);
  say(method::ConnectionOpen{"/"}, 0);
  say(method::ChannelOpen{});
  const uint64_t percent = scene_.plan.transaction_percent;
  transacts_ = kind_ == Kind::publisher && percent > 0 && random_.percent(percent);
  if (transacts_) return say(method::TxSelect{});
  if (kind_ == Kind::publisher) return say(method::ConfirmSelect{});
  if (kind_ >= Kind::worker) scene_.ledger.worker_came(queue_, serial_);
  if (kind_ != Kind::poller) subscribe();
}

void Client::subscribe() {
  const bool reads = kind_ == Kind::reader;
  const std::string queue = reads ? kStream : scene_.plan.queues[queue_].name;
  const auto prefetch = static_cast<uint16_t>(random_.size(1, 12));
  trace("consumes " + queue + " with a prefetch of " + std::to_string(prefetch));
  say(method::BasicQos{0, prefetch,
                       !reads && !scene_.plan.queues[queue_].quorum && random_.one_in(4)});
  FieldTable table;
  if (reads) {
    table.set("x-stream-offset", FieldValue::text("first"));
    table.set("x-stream-automatic-offset-tracking", FieldValue::boolean(true));
  }
  const std::string arguments = table.encode();
  say(method::BasicConsume{queue, "reports", false, false, false, false, as_bytes(arguments)});
}

void Client::act() {
  const Plan& plan = scene_.plan;
  if (closing_) return;
  if (kind_ == Kind::publisher) return publish_some();
  if (kind_ == Kind::unreliable_worker && plan.has(Feature::hangs) && random_.one_in(10)) {
    hangs_ = !hangs_;
    trace(hangs_ ? "hangs" : "wakes up");
  }
  if (hangs_) return;
  for (uint64_t n = random_.size(1, 8); n > 0 && !held_.empty(); --n) {
    const size_t index = random_.one_in(4) ? random_.below(held_.size()) : 0;
    Reply reply = Reply::ack;
    if (kind_ != Kind::reader &&
        (is_failing(held_[index]) || random_.percent(plan.failure_percent)))
      reply = static_cast<Reply>(
          random_.weighted({0, 6, 1, plan.queues[queue_].delay_ms > 0 ? 1U : 0U}));
    settle(index, reply);
  }
  poll();
}

bool Client::is_failing(const Delivery& delivery) const {
  return kind_ != Kind::reader &&
         scene_.plan.failing_keys.contains(scene_.ledger.messages()[delivery.id.second].key);
}

bool Client::work() {
  if (hangs_ || closing_ || held_.empty()) return false;
  // Without retries, a message that is requeued would be back at once, for ever.
  const Reply failure = scene_.plan.queues[queue_].delay_ms > 0 ? Reply::requeue : Reply::reject;
  while (!held_.empty()) settle(0, is_failing(held_.front()) ? failure : Reply::ack);
  poll();
  return true;
}

void Client::poll() {
  if (kind_ == Kind::poller && !std::exchange(polling_, true))
    say(method::BasicGet{scene_.plan.queues[queue_].name, false});
}

void Client::publish_some() {
  const Plan& plan = scene_.plan;
  const std::vector<Message>& messages = scene_.ledger.messages();
  if (transacts_ && !unconfirmed_.empty()) return;
  if (!scene_.to_repeat.empty() && messages.size() < 2 * plan.messages) {
    for (const uint64_t number : std::exchange(scene_.to_repeat, {})) {
      const Message earlier = messages[number];
      scene_.report.count("repeated publishes");
      publish(earlier.queue, earlier.key, earlier.ids);
    }
  } else {
    if (messages.size() >= plan.messages || !random_.one_in(1 + plan.burst / 8)) return;
    const size_t index = random_.below(plan.queues.size());
    std::optional<size_t> queue = index;
    if (plan.has_stream() &&
        random_.percent(plan.queues[index].fed ? (plan.job_ids > 0 ? 50 : 85) : 30))
      queue.reset();
    const uint64_t key = random_.below(plan.keys + 1);
    for (uint64_t n = random_.size(1, plan.burst); n > 0; --n) {
      const JobIdValues ids = draw_ids();
      publish(queue, random_.one_in(4) ? random_.below(plan.keys + 1) : key, ids);
      if (plan.cancel_percent > 0 && random_.percent(plan.cancel_percent)) cancel(index);
    }
  }
  if (!transacts_) return;
  const bool commits = !random_.one_in(8);
  trace(commits ? "commits" : "rolls back");
  commits ? say(method::TxCommit{}) : say(method::TxRollback{});
}

void Client::hand_over() {
  for (const auto& [tag, sent] : unconfirmed_) {
    if (!sent.cancels && scene_.plan.job_ids > 0) scene_.to_repeat.push_back(sent.number);
  }
}

JobIdValues Client::draw_ids() {
  const uint64_t most = scene_.plan.job_ids;
  if (most == 0 || random_.one_in(8)) return {};
  const uint64_t id = random_.between(1, most);
  return {0, id, random_.one_in(2) ? id : random_.below(most + 1)};
}

void Client::cancel(size_t queue) {
  const QueuePlan& plan = scene_.plan.queues[queue];
  const std::vector<Message>& messages = scene_.ledger.messages();
  const Message& recent = messages[messages.size() - random_.size(1, messages.size())];
  const uint64_t job = recent.ids.at(static_cast<size_t>(plan.ids.source));
  if (job == 0) return;
  const bool mandatory = random_.one_in(2);
  Unconfirmed& sent =
      unconfirmed_[++publishes_] = {scene_.ledger.cancel_sent(queue, job, serial_), true};
  if (mandatory) sent.returned = false;
  if (transacts_) scene_.report.count("cancels in transactions");
  trace("sends the cancel " + std::to_string(sent.number) + " to " + plan.name + ": id " +
        std::to_string(job) + (mandatory ? ", mandatory" : ""));
  PropertiesBuilder properties;
  properties.correlation_id = std::to_string(publishes_);
  properties.headers.emplace().set(
      "x-retry-cancel", random_.one_in(2) ? integer(job) : FieldValue::text(std::to_string(job)));
  send({"amq.retry", plan.name, mandatory}, properties.build(0), "");
}

void Client::publish(std::optional<size_t> queue, uint64_t key, const JobIdValues& ids) {
  const Plan& plan = scene_.plan;
  Message message{scene_.ledger.messages().size(), key, serial_, 0, 0, queue};
  message.padding = random_.size(1, random_.one_in(6) ? 12'000 : 200);
  message.persistent = !plan.has(Feature::transient_messages) || random_.one_in(2);
  PropertiesBuilder properties;
  properties.delivery_mode = message.persistent ? 2 : 1;
  if (plan.has(Feature::priorities)) properties.priority = static_cast<uint8_t>(random_.below(7));
  FieldTable& headers = properties.headers.emplace();
  if (key > 0) headers.set("key", integer(key));
  message.ids = ids;
  const auto [none, message_id, header_id] = ids;
  if (message_id > 0) {
    properties.message_id = std::to_string(message_id);
    scene_.report.count("publishes with an id");
  }
  if (header_id > 0) headers.set("job", integer(header_id));
  if (plan.has(Feature::due_times) && random_.one_in(4)) {
    message.due_ms = scene_.ledger.now_ms() + random_.size(1, kPlannedMaxMs);
    for (const char* name : {"eta", "x-opt-delivery-time"})
      headers.set(name, integer(message.due_ms));
  }
  std::string target = queue ? plan.queues[*queue].name : kStream;
  message.through_wait_queue = queue && plan.queues[*queue].wait_ms > 0 && random_.one_in(3);
  if (message.through_wait_queue) target += ".wait";
  const std::string body = message.body();
  trace("publishes " + std::to_string(message.number) + " to " + target + ": key " +
        std::to_string(key) + ", " + std::to_string(body.size()) + " bytes" +
        (message.persistent ? "" : ", transient") +
        (message_id > 0 ? ", ids " + std::to_string(message_id) + " " + std::to_string(header_id)
                        : "") +
        (message.due_ms > 0 ? ", due in " + std::to_string(message.due_ms - scene_.ledger.now_ms())
                            : ""));
  scene_.ledger.published(message);
  unconfirmed_[++publishes_] = {message.number};
  send({"", target}, properties.build(body.size()), body);
}

void Client::settle(size_t index, Reply reply) {
  const Delivery delivery = held_[index];
  held_.erase(held_.begin() + static_cast<ptrdiff_t>(index));
  const uint64_t snooze_ms = reply == Reply::snooze ? random_.size(1, kDelayMaxMs) : 0;
  if (reply == Reply::ack) {
    say(method::BasicAck{delivery.tag, false});
  } else if (reply == Reply::snooze) {
    PropertiesBuilder properties;
    FieldTable& headers = properties.headers.emplace();
    headers.set("x-retry-delay", integer(snooze_ms));
    headers.set("x-retry-free", FieldValue::boolean(true));
    send({"amq.retry", std::to_string(delivery.tag)}, properties.build(0), "");
  } else {
    say(method::BasicReject{delivery.tag, reply == Reply::requeue});
  }
  if (kind_ == Kind::reader) return;
  when_taken_.emplace_back(link_->written(), [=, this] {
    constexpr std::array kVerbs{"acknowledges ", "requeues ", "rejects ", "snoozes "};
    trace(kVerbs.at(static_cast<size_t>(reply)) + scene_.plan.queues[queue_].name + "/" +
          std::to_string(delivery.id.second));
    scene_.ledger.settled(delivery, reply, snooze_ms);
  });
}

void Client::read() {
  if (closing_) return;
  if (link_->appended() > (sent_at_.empty() ? parsed_ : sent_at_.back().first))
    sent_at_.emplace_back(link_->appended(),
                          Moment{.round = scene_.ledger.round(), .ms = scene_.ledger.now_ms()});
  if (!link_->readable()) return;
  input_ += link_->read();
  ByteSpan rest = as_bytes(input_);
  for (DecodedFrame frame = decode_frame(rest, kFrameBytes); frame.status != FrameStatus::need_more;
       frame = decode_frame(rest, kFrameBytes)) {
    if (frame.status != FrameStatus::frame) return scene_.report.fault("a frame is malformed");
    rest = rest.subspan(frame.total_bytes);
    parsed_ += frame.total_bytes;
    while (sent_at_.front().first < parsed_) sent_at_.pop_front();
    if (frame.type == FrameType::method) on_method(*parse_method(frame.payload));
    if (frame.type == FrameType::header) on_header(frame.payload);
    if (frame.type != FrameType::body) continue;
    body_ += as_text(frame.payload);
    if (body_.size() >= body_size_) on_message();
  }
  input_.erase(0, input_.size() - rest.size());
}

bool Client::may_be_closed() const {
  // A body that cannot be written ends a channel, and so does a get that cannot read.
  return scene_.disk_fails() || std::ranges::any_of(unconfirmed_, [this](const auto& entry) {
           if (entry.second.cancels) return scene_.ledger.may_refuse_cancel(entry.second.number);
           const auto queue = scene_.ledger.messages()[entry.second.number].queue;
           return transacts_ && queue && scene_.plan.queues[*queue].max_length > 0;
         });
}

void Client::on_method(const Method& method) {
  const auto begin = [this](uint64_t tag) {
    incoming_ = {{queue_, 0}, serial_, tag, sent_at_.front().second.ms, 0, {}};
    incoming_.round = sent_at_.front().second.round;
  };
  const auto closed = [this](std::string_view reason) {
    if (!may_be_closed())
      scene_.report.fault("the broker closes a channel: " + std::string(reason));
    ends().ended();
    link_->cut();
  };
  if (const auto* m = std::get_if<method::BasicDeliver>(&method)) begin(m->delivery_tag);
  if (const auto* m = std::get_if<method::BasicGetOk>(&method)) begin(m->delivery_tag);
  if (std::holds_alternative<method::BasicGetEmpty>(method)) polling_ = false;
  if (const auto* m = std::get_if<method::BasicAck>(&method))
    on_confirm(m->delivery_tag, m->multiple, Answer::confirmed);
  if (const auto* m = std::get_if<method::BasicNack>(&method))
    on_confirm(m->delivery_tag, m->multiple,
               scene_.disk_fails() ? Answer::failed : Answer::refused);
  if (std::holds_alternative<method::TxCommitOk>(method))
    on_confirm(publishes_, true, Answer::confirmed);
  if (std::holds_alternative<method::TxRollbackOk>(method))
    on_confirm(publishes_, true, Answer::rolled_back);
  returning_ = std::holds_alternative<method::BasicReturn>(method);
  if (const auto* m = std::get_if<method::ChannelClose>(&method)) closed(m->reply_text);
  if (const auto* m = std::get_if<method::ConnectionClose>(&method)) closed(m->reply_text);
}

void Client::on_confirm(uint64_t tag, bool multiple, Answer answer) {
  if (!unconfirmed_.contains(tag)) scene_.report.fault("a confirm comes that is not owed");
  std::erase_if(unconfirmed_, [&](const auto& entry) {
    if (multiple ? entry.first > tag : entry.first != tag) return false;
    const Unconfirmed& sent = entry.second;
    trace(std::string(answer == Answer::confirmed ? "has a confirm for " : "has a refusal for ") +
          (sent.cancels ? "the cancel " : "") + std::to_string(sent.number) +
          (sent.returned == true ? ", returned" : ""));
    sent.cancels ? scene_.ledger.cancel_answered(sent.number, answer, sent.returned)
                 : scene_.ledger.answered(sent.number, answer);
    return true;
  });
}

void Client::on_return(const PropertiesView& view) {
  const auto sent =
      unconfirmed_.find(std::stoul("0" + std::string(view.correlation_id.value_or(""))));
  if (sent == unconfirmed_.end() || sent->second.returned != false)
    return scene_.report.fault("a return comes that is not owed");
  sent->second.returned = true;
}

void Client::on_header(ByteSpan payload) {
  const PropertiesView view = *PropertiesView::parse(payload);
  if (returning_) return on_return(view);
  body_size_ = view.body_size;
  body_.clear();
  if (view.headers.empty()) return;
  const FieldTable headers = *FieldTable::decode(view.headers);
  if (const auto* count = headers.find("x-delivery-count")) incoming_.count = *count->integer();
  if (const auto* offset = headers.find("x-stream-offset")) incoming_.offset = offset->integer();
  incoming_.has_died = headers.find("x-death") != nullptr;
}

void Client::on_message() {
  const uint64_t number = incoming_.id.second = std::strtoull(body_.c_str(), nullptr, 10);
  const std::vector<Message>& messages = scene_.ledger.messages();
  if (number >= messages.size() || messages[number].body() != body_)
    return scene_.report.fault("a body has changed: " + body_.substr(0, 20));
  polling_ = false;
  held_.push_back(incoming_);
  if (kind_ != Kind::reader) {
    trace("gets " + scene_.plan.queues[queue_].name + "/" + std::to_string(number) + ": key " +
          std::to_string(messages[number].key) + ", count " + std::to_string(incoming_.count));
    return scene_.ledger.delivered(incoming_, hangs_);
  }
  const uint64_t offset = incoming_.offset.value_or(0);
  trace("reads " + std::to_string(number) + " at the offset " + std::to_string(offset));
  if (offset < std::exchange(next_offset_, offset + 1)) scene_.report.fault("a reader goes back");
  scene_.ledger.read_from_stream(offset, number);
}

}  // namespace tarry::sim::mix
