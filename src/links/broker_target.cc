#include "links/broker_target.h"

#include <algorithm>

#include "tarrymq/amqp/only_queue.h"

namespace tarry::links {
namespace {

constexpr uint64_t kComparedBytes = 64 << 10;
constexpr size_t kExchangesMax = 100;

}  // namespace

BrokerTarget::BrokerTarget(Run& run, Source& source)
    : Peer(run, "target", run.definition.target, run.status.target),
      source_(source),
      forwarder_{run.definition, run.status, run.shared.options.node_name, run.link.record.id, {}},
      confirms_(run.definition.ack_mode == "on-confirm") {
  connect();
}

/// A message that a source has delivered in vain may count towards its delivery limit, so the
/// target is looked at first.
void BrokerTarget::on_open() {
  const bool local = uri().scheme == LinkUri::Scheme::local;
  // A user of an upstream is not the user of the same name here.
  if (!run_.definition.is_federation() && (local || !client().is_external()))
    forwarder_.target_user = local ? run_.link.record.owner : uri().user.value_or("guest");
  const LinkPlace& place = run_.status.target.place;
  const auto then = [this](const Method&) { prepare_channel(); };
  if (place.queue && !run_.definition.is_federation())
    client().call(method::QueueDeclare{.queue = *place.queue, .passive = true}, then);
  else if (!place.exchange.value_or("").empty())
    client().call(method::ExchangeDeclare{*place.exchange, "direct", true}, then);
  else
    prepare_channel();
}

void BrokerTarget::prepare_channel() {
  probing_ = false;
  published_ = 0;
  client().begin_convoy();
  if (run_.definition.as_is) {
    FieldTable marks{{{std::string(kOnlyQueueArgument), FieldValue::boolean(true)}}};
    if (run_.definition.imports) marks.set(kImportsArgument, FieldValue::boolean(true));
    const std::string arguments = marks.encode();
    client().send(method::QueueDeclare{.queue = *run_.status.target.place.queue,
                                       .passive = true,
                                       .no_wait = true,
                                       .arguments = as_bytes(arguments)});
  }
  const auto then = [this](const Method&) {
    if (std::exchange(ready_, true)) return;
    if (run_.probe) unsent_.push_back(run_.probe);
    run_.wake();
  };
  confirms_ ? client().call(method::ConfirmSelect{}, then) : then({});
}

void BrokerTarget::on_channel_error(uint16_t code, const std::string& text) {
  if (ready_) return on_publish_error(code, text);
  if (!std::exchange(probing_, false)) return fail(text);
  // It may be allowed to publish to what it may not look at.
  if (code != reply::not_found) return prepare_channel();
  const LinkDefinition::End& end = run_.definition.target;
  if (!end.place.queue) return fail(text);
  if (end.predeclared || run_.link.record.started_ms != 0)
    return fail("the queue '" + *end.place.queue + "' is missing, and the link waits for it");
  const std::string arguments = end.queue_arguments.encode();
  client().call(
      method::QueueDeclare{
          .queue = *end.place.queue, .durable = true, .arguments = as_bytes(arguments)},
      [this](const Method&) { prepare_channel(); });
}

/// The error does not say which message caused it, so the suspects are published one at a time.
void BrokerTarget::on_publish_error(uint16_t code, const std::string& text) {
  if (!confirms_ || in_flight_.empty()) return fail(text);
  prepare_channel();
  const LinkPlace& place = run_.status.target.place;
  const bool by_content = code == reply::precondition_failed;
  const bool for_all = !by_content && (place.queue || (place.exchange && place.key));
  const std::string why = "the target refused it: " + text;
  std::map<uint64_t, MessagePtr> again;
  for (MessagePtr& message : in_flight_) {
    message->suspect = !for_all;
    if (for_all || (in_flight_.size() == 1 && !by_content))
      hold(std::move(message), for_all, "the target refuses publishes: " + text);
    else if (in_flight_.size() > 1 || ++message->refusals < 2)
      again[message->tag] = message;
    else if (!end_probe(*message))
      source_.refuse(*message, why);
  }
  in_flight_.clear();
  publish_first(std::move(again));
}

void BrokerTarget::publish_first(std::map<uint64_t, MessagePtr> messages) {
  for (auto it = messages.rbegin(); it != messages.rend(); ++it)
    unsent_.push_front(std::move(it->second));
  flush();
}

void BrokerTarget::take(MessagePtr message) {
  if (!is_open() || run_.for_good) return;
  const Forwarder::Outcome outcome = forwarder_.prepare(*message);
  if (outcome == Forwarder::Outcome::loop) {
    run_.for_good = true;
    return run_.fail("loop");
  }
  if (outcome == Forwarder::Outcome::malformed)
    return source_.refuse(*message, "its properties are malformed");
  if (message->header.size() + kFrameOverheadBytes > client().frame_max())
    return source_.refuse(*message, "its properties are larger than the target's frame_max");
  unsent_.push_back(std::move(message));
  flush();
}

/// A refusal closes the channel, and all that is in flight then arrives twice. The usual causes are
/// the size and a missing exchange, so a message that is new in either way goes alone.
bool BrokerTarget::is_untried(const Message& message) const {
  if (!confirms_) return false;
  if (message.body.size() > largest_accepted_) return true;
  if (run_.definition.as_is) return false;
  const std::string& exchange = message.exchange;
  return !run_.status.target.place.exchange && !exchange.empty() && !exchange.starts_with("amq.") &&
         accepted_exchanges_.size() < kExchangesMax && !accepted_exchanges_.contains(exchange);
}

void BrokerTarget::before_write() {
  if (!confirms_ && !client().has_output()) {
    for (; !in_flight_.empty(); in_flight_.pop_front()) succeed(*in_flight_.front());
    if (run_.finishing) run_.wake();
  }
  client().output();  // It makes room if all has been sent.
  if (stopped_ || client().blocked() || (run_.finishing && confirms_)) return;
  while (!unsent_.empty() && client().has_room() && in_flight_.size() < in_flight_max_) {
    MessagePtr& next = unsent_.front();
    next->suspect = next->suspect || is_untried(*next);
    if (!in_flight_.empty() && (next->suspect || in_flight_.front()->suspect)) return;
    next->returned = false;
    client().publish(next, true);
    next->number = ++published_;
    in_flight_.push_back(std::move(next));
    unsent_.pop_front();
  }
}

std::optional<uint64_t> BrokerTarget::admit(uint64_t) { return kComparedBytes; }

/// A return does not say which publish it belongs to. Of equal messages any one will do. If none is
/// certainly equal, all that could be meant are published again, which may double but loses none.
void BrokerTarget::on_return(const Message& returned) {
  if (!confirms_) {
    ++run_.status.returned;
    return run_.note("an unroutable message is lost, because ack-mode is not on-confirm");
  }
  std::vector<Message*> alike;
  for (const MessagePtr& one : in_flight_) {
    Message& sent = *one;
    if (sent.key != returned.key || sent.exchange != returned.exchange ||
        sent.body_bytes != returned.body_bytes || !sent.body.starts_with(returned.body))
      continue;
    if (!sent.returned && sent.header == returned.header && sent.body == returned.body) {
      sent.returned = true;
      return;
    }
    alike.push_back(&sent);
  }
  for (Message* sent : alike) sent->returned = true;
  if (!alike.empty()) return;
  lost_track_ = true;
  fail("the server returned a message that is not in flight");
}

void BrokerTarget::on_confirm(uint64_t number, bool multiple, bool accepted) {
  if (!confirms_ || lost_track_) return;
  const auto first =
      std::ranges::lower_bound(in_flight_, multiple ? 0 : number, {}, &Message::number);
  auto it = first;
  for (; it != in_flight_.end() && (*it)->number <= number; ++it) {
    MessagePtr& message = *it;
    if (message->suspect) {
      largest_accepted_ = std::max(largest_accepted_, message->body.size());
      if (accepted_exchanges_.size() < kExchangesMax) accepted_exchanges_.insert(message->exchange);
    }
    if (!accepted) {
      hold(std::move(message), true, "the target rejects messages, perhaps because it is full");
    } else if (!message->returned) {
      succeed(*message);
    } else if (run_.definition.source.place.exchange && !run_.definition.target.place.queue) {
      ++run_.status.returned;  // Nobody wants this event.
      if (!end_probe(*message)) source_.accept(*message);
    } else {
      const std::string why = run_.definition.as_is
                                  ? "the target queue is missing"
                                  : "the target has no queue for the exchange '" +
                                        message->exchange + "' and the key '" + message->key + "'";
      hold(std::move(message), run_.status.target.place.queue.has_value(), why);
    }
  }
  in_flight_.erase(first, it);
  if (run_.finishing && in_flight_.empty()) run_.wake();
}

bool BrokerTarget::end_probe(const Message& message) {
  stuck_ = false;
  if (&message != run_.probe.get()) return false;
  run_.probe.reset();
  run_.wake();
  return true;
}

void BrokerTarget::succeed(const Message& message) {
  ++run_.status.forwarded;
  if (in_flight_max_ < SIZE_MAX) ++in_flight_max_;
  if (message.was_held) pause_ms_ = 0;
  if (!end_probe(message)) source_.accept(message);
}

void BrokerTarget::hold(MessagePtr message, bool stops_all, const std::string& why) {
  constexpr int64_t kPauseMinMs = 1000, kPauseMaxMs = 60'000;
  ++run_.status.returned;
  if (!stops_all && end_probe(*message)) return;
  stuck_ = stops_all;
  if (held_.empty()) {
    pause_ms_ = std::clamp(pause_ms_ * 2, kPauseMinMs, kPauseMaxMs);
    next_attempt_ms_ = monotonic_ms() + pause_ms_;
    run_.status.next_attempt_ms = run_.shared.host.broker_ms() + static_cast<uint64_t>(pause_ms_);
    run_.note(why);
  }
  stopped_ = stopped_ || stops_all;
  message->was_held = true;
  const uint64_t tag = message->tag;
  held_[tag] = std::move(message);
}

void BrokerTarget::tick(int64_t now_ms) {
  keep_alive(now_ms);
  if (!is_open() || run_.finishing) return;
  // A message that is refused late must get its place among the held ones first.
  const bool awaits_answers = stopped_ && (!in_flight_.empty() || !client().has_room());
  if (!held_.empty() && now_ms >= next_attempt_ms_ && !awaits_answers) {
    if (std::exchange(stopped_, false)) {
      // The oldest message tries alone, and each success lets one more be in flight.
      in_flight_max_ = 1;
      client().begin_convoy();
    }
    run_.status.next_attempt_ms = 0;
    publish_first(std::exchange(held_, {}));
  }
  const bool blocked = client().blocked().has_value();
  stuck_ = stuck_ || blocked;
  run_.status.blocked_status = blocked ? "blocked" : held_.empty() ? "running" : "flow";
  if (blocked)
    run_.status.waiting_for = "the end of the target's alarm (" + *client().blocked() + ")";
  else if (!held_.empty())
    run_.status.waiting_for = "the target to accept messages";
}

MessagePtr BrokerTarget::stuck_message() const {
  if (!stuck_ || !confirms_) return nullptr;
  if (!held_.empty()) return held_.begin()->second;
  return in_flight_.empty() ? run_.probe : in_flight_.front();
}

bool BrokerTarget::busy() const {
  return is_open() && (!in_flight_.empty() || (!confirms_ && !unsent_.empty()));
}

}  // namespace tarry::links
