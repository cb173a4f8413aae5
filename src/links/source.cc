#include "links/source.h"

#include <algorithm>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/queue/keep_backlog.h"
#include "tarrymq/runtime/retry_names.h"
#include "tarrymq/runtime/utf8.h"

namespace tarry::links {
namespace {

constexpr uint64_t kMessageOverheadBytes = 400;

}  // namespace

std::string collecting_queue(const Shared& shared, const WantedLink& shovel) {
  const std::string name =
      "tarry.shovel." + shared.options.node_name + "." + shovel.vhost + "." + shovel.name;
  return std::string(utf8_prefix(name, 240)) + "." + shovel.record.id;
}

Source::Source(Run& run)
    : Peer(run, "source", run.definition.source, run.status.source),
      definition_(run.definition),
      queue_(run.status.source.place.queue.value_or(collecting_queue(run.shared, run.link))),
      acks_at_once_(definition_.ack_mode == "no-ack"),
      gate_(run),
      demand_(run, [this] { follow_demand(); }),
      arriving_(run.shared),
      claim_(run.shared.shares),
      stream_(run, queue_) {}

void Source::collect() {
  binding_ = true;
  connect();
}

void Source::start(Target& target) {
  if (std::exchange(target_, &target)) return;
  definition_.source.place.exchange ? begin_consuming() : connect();
}

void Source::clean_up(bool deletes) {
  cleanup_deletes_ = deletes;
  connect();
}

void Source::on_open() {
  const LinkPlace& place = definition_.source.place;
  const auto finish = [this](const Method&) {
    run_.finishing = cleanup_answered_ = true;
    run_.wake();
  };
  const bool drains = (definition_.ends_after_queue_length || definition_.ends_after_count) &&
                      !run_.link.record.bookmark;  // A stream holds nothing back.
  if (!cleanup_deletes_)
    drains&& uri().scheme != LinkUri::Scheme::local ? mark() : declare();
  else if (*cleanup_deletes_)
    client().call(method::QueueDelete{.queue = queue_}, finish);
  else
    client().call(method::QueueUnbind{queue_, *place.exchange, *place.key},
                  [this, finish](const Method&) {
                    client().call(method::QueueDelete{.queue = queue_, .if_empty = true}, finish);
                  });
}

/// After a cut or a failover, the source holds messages for the earlier connection until it misses
/// its heartbeats, and AMQP does not show them. A shovel that ends by itself would end without
/// them. It therefore keeps an exclusive queue there, which lasts as long as the connection.
void Source::mark() {
  marking_ = true;
  const std::string name = "tarry.drain." + run_.link.record.id;
  client().call(method::QueueDeclare{.queue = name, .exclusive = true}, [this](const Method&) {
    marking_ = false;
    declare();
  });
}

void Source::wait_for_earlier_run(int64_t wait_ms, bool marks_again) {
  wait_end_ms_ = monotonic_ms() + wait_ms;
  marks_again_ = marks_again;
  run_.status.waiting_for = "the source to give up the shovel's earlier connection";
}

void Source::declare() {
  client().call(method::QueueDeclare{.queue = queue_, .passive = true},
                [this](const Method& reply) { on_declared(reply); });
}

void Source::on_closed() {
  if (window_ > 0) run_.link.source_let_go = true;
}

/// A queue that the link did not make for itself is declared only at the first start. A new, empty
/// one would hide that the old one was deleted.
void Source::on_channel_error(uint16_t code, const std::string& text) {
  constexpr int32_t kDayMs = 86'400'000;
  constexpr int64_t kMarkAgainMs = 2000, kUsualHeartbeatS = 30;
  if (cleanup_deletes_) {
    run_.finishing = cleanup_answered_ = true;
    return code == reply::not_found ? run_.wake() : fail(text);
  }
  if (std::exchange(marking_, false)) {
    if (code == reply::resource_locked) return wait_for_earlier_run(kMarkAgainMs, true);
    // It may not declare queues there, so only time shows that an earlier connection has ended.
    if (run_.link.source_let_go || run_.link.record.started_ms == 0) return declare();
    const int64_t heartbeat_s = client().heartbeat_s();
    return wait_for_earlier_run(3000 * (heartbeat_s > 0 ? heartbeat_s : kUsualHeartbeatS), false);
  }
  if (stream_.learns_from(code, text)) {
    consumer_.clear();
    looking_ = false;
    if (!run_.finishing) consume(window_);
    return;
  }
  const bool was_probing = std::exchange(probing_, false);
  const bool missing = code == reply::not_found;
  if (missing && text.find("no queue") != std::string::npos) stream_.start_over();
  // It may be allowed to consume from what it may not look at.
  if (was_probing && code == reply::access_refused && !definition_.source.place.exchange) {
    if (definition_.ends_after_queue_length)
      return fail(text + "; queue-length needs the right to look at the queue");
    may_look_ = false;
    return on_declared(method::QueueDeclareOk{});
  }
  if (!missing || !was_probing) {
    binding_ = false;
    run_.hurries = missing && definition_.source.place.exchange;
    if (!unbinding_) return fail(text);
    return fail("an old binding cannot be removed; grant the right, or delete the shovel: " + text);
  }
  if (!definition_.source.place.exchange &&
      (definition_.source.predeclared || run_.link.record.started_ms != 0))
    return fail("the queue '" + queue_ + "' is missing, and the link waits for it");
  // A queue elsewhere has to outlast any outage. One here does not age while this broker is down,
  // and an import of definitions can leave it without its shovel.
  FieldTable arguments = definition_.source.queue_arguments;
  if (definition_.source.place.exchange && uri().scheme == LinkUri::Scheme::local &&
      !arguments.find("x-expires"))
    arguments.set("x-expires", FieldValue::int32(kDayMs));
  const std::string table = arguments.encode();
  client().call(
      method::QueueDeclare{.queue = queue_, .durable = true, .arguments = as_bytes(table)},
      [this](const Method& reply) { on_declared(reply); });
}

void Source::on_declared(const Method& reply) {
  probing_ = false;
  found_length_ = std::get<method::QueueDeclareOk>(reply).message_count;
  if (definition_.source.place.exchange) return bind();
  prepared_ = true;
  begin_consuming();
}

/// A binding goes with its exchange, and no broker tells a consumer of that. So it is repeated.
void Source::bind() {
  constexpr int64_t kHereMs = 500, kElsewhereMs = 2000;
  const LinkPlace& place = definition_.source.place;
  client().call(method::QueueBind{queue_, *place.exchange, *place.key}, [this](const Method&) {
    next_bind_ms_ =
        monotonic_ms() + (uri().scheme == LinkUri::Scheme::local ? kHereMs : kElsewhereMs);
    if (!prepared_) unbind_old();
  });
}

/// The new binding exists by now, so no event falls between the two.
void Source::unbind_old() {
  std::vector<LinkPlace>& old = run_.link.record.old_bindings;
  unbinding_ = !old.empty();
  if (unbinding_) {
    return client().call(method::QueueUnbind{queue_, *old.back().exchange, *old.back().key},
                         [this, &old](const Method&) {
                           old.pop_back();
                           unbind_old();
                         });
  }
  binding_ = false;
  prepared_ = true;
  begin_consuming();
  run_.wake();
}

void Source::begin_consuming() {
  if (!prepared_ || !target_ || run_.finishing) return;
  std::optional<uint64_t>& remaining = run_.link.record.remaining;
  if (!remaining && definition_.ends_after_queue_length) remaining = found_length_;
  if (!remaining) remaining = definition_.ends_after_count;
  to_take_ = remaining;
  arrived_ms_ = now_ms_ = monotonic_ms();
  if (definition_.is_federation() || demand_.applies()) {
    started_ = true;
    ask_for_room();
  } else if (to_take_ == 0U) {
    run_.done = true;
  } else {
    consume(static_cast<uint16_t>(
        std::min<uint64_t>(definition_.prefetch, to_take_.value_or(UINT64_MAX))));
  }
  run_.wake();
}

/// A queue elsewhere gives each message to only one leader. The one that is cut off then does harm
/// only if its count is lost, or if it hands messages to this broker without confirms, which would
/// prove its lead.
bool Source::needs_gate() const {
  if (uri().scheme == LinkUri::Scheme::local || stream_.is_stream()) return true;
  if (!definition_.target.is_local()) return to_take_.has_value();
  return definition_.ack_mode != "on-confirm";
}

/// A consumer that it replaces is cancelled afterwards, so an auto-delete queue stays.
void Source::consume(uint16_t window) {
  std::string tag = run_.status.consumer_tag;
  if (!consumer_.empty())
    tag = std::string(utf8_prefix(tag, 240)) + "." + std::to_string(++consumers_made_);
  else
    next_look_ms_ = 0;
  FieldTable arguments = definition_.consumer_arguments;
  arguments.set(kKeepBacklogArgument, FieldValue::boolean(true));
  if (definition_.calls_url()) {
    arguments.set(kIdentifyArgument, FieldValue::boolean(true));
    // The target applies it, because only it knows which requests have been sent, and when.
    arguments.set("x-consumer-timeout", FieldValue::int32(0));
  }
  run_.link.source_let_go = false;
  if (!started_ && !definition_.calls_url()) stream_.prepare(arguments, uri());
  if (needs_gate()) gate_.apply();
  const std::string table = arguments.encode();
  client().call(method::BasicQos{.prefetch_count = window});
  client().call(
      method::BasicConsume{.queue = queue_, .consumer_tag = tag, .arguments = as_bytes(table)},
      [this](const Method&) {
        constexpr int64_t kFirstMessageMs = 10'000;
        if (std::exchange(started_, true)) return;
        stream_.begin();
        check_stream_ms_ = monotonic_ms() + kFirstMessageMs;
        run_.wake();
      });
  if (!consumer_.empty()) client().call(method::BasicCancel{consumer_});
  consumer_ = std::move(tag);
  window_ = window;
  credit_ms_ = monotonic_ms();
  left_in_window_ = 0;
  flush();
}

void Source::cancel() {
  if (consumer_.empty()) return;
  cancelling_ = true;
  client().call(method::BasicCancel{std::exchange(consumer_, {})}, [this](const Method&) {
    cancelling_ = false;
    may_ask_ = true;
    ask_for_room();
  });
  flush();
}

void Source::on_cancelled() {
  stream_.start_over();
  fail("the queue '" + queue_ + "' was deleted or is unavailable");
}

/// A message that is larger than its link's share has to find room in the other pool. A link that
/// is stuck therefore cannot keep the small messages of other links waiting.
std::optional<uint64_t> Source::admit(uint64_t message_bytes) {
  constexpr uint64_t kShareMax = 32 << 20;
  Shared& shared = run_.shared;
  const uint64_t bytes = message_bytes + kMessageOverheadBytes;
  // A vhost with few links gets its part, however many another one has.
  const uint64_t parts =
      std::min(shared.runs.total(), shared.runs.vhosts() * shared.runs.of(run_.link.vhost));
  const uint64_t share = std::min(kShareMax, shared.shares.size() / parts);
  skipping_ = run_.finishing || to_take_ == 0U;
  too_large_ = bytes > shared.large.size();
  arriving_.bytes = 0;
  if (skipping_ || too_large_) return 0;
  const bool large = bytes > share;
  const bool fits = large
                        ? held_.empty() && bytes <= shared.large.left()
                        : held_.empty() || (held_bytes_ + bytes <= share && !shared.shares.full());
  // The prefetch sets no limit if messages are acknowledged at once.
  if (!fits || held_.size() >= 2U * definition_.prefetch) return std::nullopt;
  arriving_.bytes = large ? 0 : bytes;
  arriving_.large.set(large ? bytes : 0);
  return bytes;
}

void Source::on_delivery(MessagePtr message) {
  if (stream_.keeps_bookmark() && stream_.is_repeat(*message)) {
    arriving_.large.set(0);
    return acks_.push_back(passed_tag_ = message->tag);
  }
  if (skipping_) return;
  if (window_ == 0 || message->tag <= std::exchange(arriving_.tag, message->tag))
    return fail("the server sent an unexpected delivery");
  arrived_ms_ = now_ms_;
  if (to_take_ && --*to_take_ == 0) cancel();
  arriving_.since_ms = arrived_ms_;
  if (stream_.keeps_bookmark()) newest_ = arriving_.of_stream = message;
  held_bytes_ += arriving_.bytes;
  held_.push_back(std::move(arriving_));  // Its tag stays for the check above.
  if (too_large_) {
    gate_.note_bypass();
    const std::string why = "its " + std::to_string(message->body_bytes) +
                            " bytes are more than a link may hold, which is an eighth of "
                            "memory_limit_bytes";
    return definition_.calls_url() ? retry(*message, "not sent: " + why, {})
                                   : leave(*message, why, why);
  }
  if (gate_.try_pass()) return hand_over(std::move(message));
  gate_.wait(std::move(message));
}

void Source::hand_over(MessagePtr message) {
  if (acks_at_once_) acks_.push_back(message->tag);
  if (demand_.try_pass()) {
    target_->take(std::move(message));
  } else {
    demand_.wait(std::move(message));
  }
  if (run_.target_readers) flush();  // The window may have to grow.
}

void Source::release(const Message& message) {
  const auto held = held_.front().tag == message.tag
                        ? held_.begin()
                        : std::ranges::lower_bound(held_, message.tag, {}, &Held::tag);
  held_bytes_ -= held->bytes;
  held_.erase(held);
  gate_.note_settled();
  may_ask_ = true;
  flush();
  resume();
}

void Source::accept(const Message& message) {
  if (!acks_at_once_) acks_.push_back(message.tag);
  ++uncounted_;
  release(message);
}

void Source::refuse(const Message& message, const std::string& why, std::string brief) {
  if (brief.empty()) brief = why;
  if (acks_at_once_) {
    ++run_.status.refused;
    const std::string lost = "a message is lost, because ack-mode is no-ack: ";
    run_.note(lost + why, lost + brief);
    return accept(message);
  }
  // A webhook is the queue's consumer, and its refusal ends a message as any consumer's does.
  if (uri().scheme != LinkUri::Scheme::local ||
      (!definition_.calls_url() && !run_.shared.host.keeps_dead_letters(*uri().vhost, queue_)))
    return leave(message, why, brief);
  ++run_.status.refused;
  run_.note(why, brief);
  settle_by_word(message, {{{"x-retry-error", FieldValue::text(why)},
                            {"x-retry-permanent", FieldValue::boolean(true)}}});
}

void Source::retry(const Message& message, const std::string& why, std::optional<int64_t> delay_ms,
                   const std::string& brief) {
  ++run_.status.returned;
  run_.note(why, brief);
  FieldTable headers{{{"x-retry-error", FieldValue::text(why)}}};
  if (delay_ms) headers.set("x-retry-delay", FieldValue::int64(*delay_ms));
  settle_by_word(message, std::move(headers));
}

void Source::settle_by_word(const Message& message, FieldTable headers) {
  PropertiesBuilder properties;
  properties.headers = std::move(headers);
  auto word = std::make_shared<Message>();
  word->exchange = kRetryExchange;
  word->key = std::to_string(message.tag);
  word->header = properties.build(0);
  if (is_open()) client().publish(std::move(word), false);
  ++uncounted_;
  release(message);
}

/// Such messages fill the consumer's prefetch, and a new consumer has all of it again.
void Source::leave(const Message& message, const std::string& why, const std::string& brief) {
  constexpr size_t kLeftMax = 10'000;
  ++run_.status.refused;
  const auto view = PropertiesView::parse(as_bytes(message.header));
  const std::string id =
      view && view->message_id ? " with the id '" + std::string(*view->message_id) + "'" : "";
  // A stream keeps it in any case. A bookmark that stayed there would repeat all that follows.
  if (const auto offset = stream_.is_stream() ? stream_offset_of(message) : std::nullopt) {
    const std::string stays = "the message at offset " + std::to_string(*offset) +
                              " stays in the stream, and is not copied: ";
    run_.note(stays + why, stays + brief);
    return accept(message);
  }
  run_.note("a message" + id + " stays in the source: " + why,
            "a message stays in the source: " + brief);
  if (left_++ == 0) first_left_ms_ = arrived_ms_;
  first_left_tag_ = std::min(first_left_tag_, message.tag);
  release(message);
  if (stream_.is_stream()) return;  // A new consumer would read again what this one has read.
  if (2 * ++left_in_window_ > window_ && left_ < kLeftMax && !consumer_.empty() && is_open() &&
      !run_.finishing)
    consume(window_);
}

void Source::before_write() {
  claim_.set_whole_kib(held_bytes_);
  move_bookmark();
  ask_for_room();
  follow_demand();
  const bool withheld = withholds_acks();
  may_ack_ = false;
  withheld_ms_ = withheld && !acks_.empty() ? std::min(withheld_ms_, now_ms_) : INT64_MAX;
  if (withheld) return;
  const bool holds = !held_.empty() && !acks_at_once_;
  const uint64_t first_open = std::min(first_left_tag_, holds ? held_.front().tag : UINT64_MAX);
  uint64_t last_before = 0;
  for (const uint64_t tag : acks_) {
    if (tag < first_open)
      last_before = std::max(last_before, tag);
    else
      client().send(method::BasicAck{tag, false});
  }
  if (last_before != 0) client().send(method::BasicAck{last_before, true});
  if (!acks_.empty()) credit_ms_ = monotonic_ms();
  acks_.clear();
  prove_settled();
}

/// A message counts as moved only when the source has certainly seen its acknowledgement, and a
/// source here has stored it. If that were lost, the message would count twice and the shovel would
/// end too early. The gate needs the same answer, and the proof that this node still leads.
void Source::prove_settled() {
  const bool counts = to_take_ && uncounted_ > 0;
  if (saving_ || (!counts && !gate_.needs_proof())) return;
  const uint64_t counted = counts ? std::exchange(uncounted_, 0) : 0, room = gate_.begin_proof();
  // The next leader goes on at the bookmark that it has, whatever was acknowledged.
  if (gate_.applies() && stream_.keeps_bookmark() && !definition_.is_federation()) {
    saving_ = true;
    return run_.shared.host.save_shovel(run_.link, gate_.on_loop([this, room] {
      saving_ = false;
      on_proven(0, room);
    }));
  }
  // A session here answers a link's commit without a transaction, and proves the lead first.
  if (uri().scheme == LinkUri::Scheme::local) {
    return client().call(method::TxCommit{},
                         [this, counted, room](const Method&) { on_proven(counted, room); });
  }
  if (gate_.applies()) gate_.when_leading([this, room] { on_proven(0, room); });
  if (!counts) return;
  client().call(method::BasicQos{.prefetch_count = window_},
                [this, counted](const Method&) { on_proven(counted, 0); });
}

void Source::on_proven(uint64_t counted, uint64_t room) {
  if (counted > 0) {
    uint64_t& remaining = *run_.link.record.remaining;
    remaining -= std::min(remaining, counted);
    run_.done = remaining == 0;
  }
  gate_.end_proof(room);
  if (run_.done || run_.finishing) return run_.wake();
  while (MessagePtr next = run_.finishing ? nullptr : gate_.next()) hand_over(std::move(next));
  if (!acks_.empty() || gate_.needs_proof()) flush();
}

/// The bookmark stands at the oldest message that is not settled. A shovel that ends by itself
/// counts only what is before it, because the rest may come again.
void Source::move_bookmark() {
  if (!newest_ || !stream_.keeps_bookmark()) return;
  const bool behind = held_.empty();
  const MessagePtr at = behind ? std::move(newest_) : held_.front().of_stream;
  const uint64_t passed = behind ? at->tag : at->tag - 1;
  uncounted_ = 0;
  if (passed == passed_tag_) return;
  stream_.move_to(*at, behind);
  const uint64_t count = passed - std::exchange(passed_tag_, passed);
  if (!to_take_) return;
  uint64_t& remaining = *run_.link.record.remaining;
  remaining -= std::min(remaining, count);
  run_.done = remaining == 0;
  if (run_.done || run_.finishing) run_.wake();
}

/// The answer shows that it is not the line which keeps the message back.
void Source::check_stream() {
  check_stream_ms_ = INT64_MAX;
  if (!stream_.misses_repeat(found_length_)) return;
  client().call(method::BasicQos{.prefetch_count = window_}, [this](const Method&) {
    if (!stream_.misses_repeat(found_length_)) return;
    stream_.start_over();
    fail("the stream '" + queue_ + "' has been declared anew, and is read from its first message");
  });
  flush();
}

/// Others may have taken what a queue-length shovel has counted. Another consumer, such as the
/// link's own from before a cut, may still give messages back.
void Source::end_if_empty(int64_t now_ms) {
  if (now_ms < arrived_ms_ + 1000 || !held_.empty() || left_ > 0 || client().awaits_reply()) return;
  arrived_ms_ = now_ms;
  client().call(method::QueueDeclare{.queue = queue_, .passive = true},
                [this, expected = to_take_](const Method& reply) {
                  const auto& queue = std::get<method::QueueDeclareOk>(reply);
                  if (queue.message_count == 0 && queue.consumer_count <= 1 && to_take_ == expected)
                    run_.done = true;
                });
  flush();
}

void Source::tick(int64_t now_ms) {
  constexpr int64_t kHoldMaxMs = 20 * 60'000, kNoRoomMs = 250;
  keep_alive(now_ms_ = now_ms);
  resume();
  move_bookmark();
  if (!is_open() || run_.finishing) return;
  if (now_ms >= wait_end_ms_) {
    wait_end_ms_ = INT64_MAX;
    marks_again_ ? mark() : declare();
    flush();
  }
  if (now_ms >= next_bind_ms_) {
    next_bind_ms_ = INT64_MAX;
    // A queue with x-expires and without a consumer ends unless it is declared now and then.
    started_ ? bind() : declare();
    flush();
  }
  if (!started_) return;
  if (now_ms >= check_stream_ms_) check_stream();
  const int64_t oldest_ms = std::min(left_ > 0 ? first_left_ms_ : now_ms,
                                     held_.empty() ? now_ms : held_.front().since_ms);
  // RabbitMQ closes a channel that has held a delivery for 30 minutes.
  if (now_ms > oldest_ms + kHoldMaxMs && !definition_.calls_url())
    return fail("the link gives back the messages that it has held for 20 minutes");
  if (definition_.ends_after_queue_length) end_if_empty(now_ms);
  std::string& waiting_for = run_.status.waiting_for;
  waiting_for = client().stalled() && held_.empty() ? "memory" : held_.empty() ? "messages" : "";
  if (gate_.has_waiting()) waiting_for = "the followers";
  demand_.tick(now_ms, held_.size() - demand_.waiting());
  follow_demand();
  if (!acks_.empty() && !withholds_acks()) flush();
  if (demand_.waiting() > 0 || demand_.window() == 0) waiting_for = "readers";
  if (!definition_.is_federation()) return;
  const bool consumed = has_readers();
  if (!consumed || now_ms > room_ms_ + kNoRoomMs) {
    rest();
    if (held_.empty()) waiting_for = consumed ? "consumers with room" : "consumers";
  }
  may_ask_ = true;
  ask_for_room();
}

}  // namespace tarry::links
