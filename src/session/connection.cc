#include "tarrymq/session/connection.h"

#include <algorithm>
#include <atomic>
#include <utility>

#include "session/connection_impl.h"

namespace tarry {
namespace {

template <class Id>
Id next_id() {
  static std::atomic<uint64_t> last{0};
  return Id(last.fetch_add(1, std::memory_order_relaxed) + 1);
}

}  // namespace

std::unique_ptr<Connection> Connection::create(ConnectionHome& home, AccessPort& access,
                                               const SessionSettings& settings, Peer peer,
                                               OutboundPort& port, ConnectionList& list) {
  return std::make_unique<ConnectionImpl>(home, access, settings, std::move(peer), port, list);
}

ConnectionImpl::ConnectionImpl(ConnectionHome& home, AccessPort& access,
                               const SessionSettings& settings, Peer peer, OutboundPort& port,
                               ConnectionList& list)
    : home_(&home),
      access_(access),
      settings_(settings),
      peer_(std::move(peer)),
      port_(port),
      list_(list),
      id_(next_id<ConnectionId>()),
      affine_(home.shard()) {
  name_ = peer_.host + ":" + std::to_string(peer_.port) + " -> " + peer_.local_host + ":" +
          std::to_string(peer_.local_port);
  home_->add_sink(id_, *this);
  deadline_.schedule_in(settings_.handshake_timeout_ms);
}

ConnectionImpl::~ConnectionImpl() { on_closed(); }

ConnectionImpl* ConnectionImpl::find(ConnectionHome& home, ConnectionId id) {
  TARRY_INVARIANT(id.value != 0);  // that one is the dead-letter router
  return static_cast<ConnectionImpl*>(home.find_sink(id));
}

// -- Input

void ConnectionImpl::update_reading() {
  if (in_on_bytes_) return;
  const bool wanted = takes_input();
  if (wanted == reading_ || state_ == State::ended) return;
  reading_ = wanted;
  if (wanted) heartbeat_.note_heard(shard().steady_now());  // earlier silence does not count
  port_.set_reading(wanted);
}

void ConnectionImpl::end_wait() {
  TARRY_INVARIANT(waits_ > 0);
  --waits_;
  memory_.end_get();
  update_reading();
}

void ConnectionImpl::on_room() {
  affine_.check();
  held_up_ = false;
  touch_committer();
  resumed_ = true;
  update_reading();
}

void ConnectionImpl::wait_for_room() {
  if (!std::exchange(held_up_, true)) home_->tell_of_room(id_);
}

void ConnectionImpl::note_copies(uint64_t bytes) {
  if (copied_bytes_ == 0) {
    const bool room = resumed_ || !home_->publishes_held_up();
    copied_bytes_max_ = room ? PublishShare::kTurnBytes : PublishShare::kLightBytes;
  }
  copied_bytes_ += bytes;
  if (copied_bytes_ >= copied_bytes_max_) wait_for_room();
}

void ConnectionImpl::wait_if_held_up(uint64_t bytes) {
  resumed_ = published_in_read_ = false;
  publish_width_ = std::exchange(spread_, {}).width();
  if (home_->publisher_must_wait(share_, bytes + std::exchange(copied_bytes_, 0))) wait_for_room();
}

size_t ConnectionImpl::on_bytes(ByteSpan bytes) {
  affine_.check();
  if (state_ == State::ended) return bytes.size();
  heartbeat_.note_heard(shard().steady_now());
  in_on_bytes_ = true;
  size_t used = 0;
  if (figures_ && (figures_->close_ordered || figures_->alarms_changed)) [[unlikely]]
    follow_orders();
  if (state_ == State::header && admit_method()) used = on_protocol_header(bytes);
  if (state_ != State::header && state_ != State::ended) used += take_frames(bytes.subspan(used));
  in_on_bytes_ = served_ = false;
  queues_.flush();
  if (published_in_read_) wait_if_held_up(used);
  bytes_in_ += used;
  ++receives_;
  if (figures_) {
    figures_->bytes_in.store(bytes_in_, std::memory_order_relaxed);
    figures_->receives.store(receives_, std::memory_order_relaxed);
  }
  update_reading();
  return state_ == State::ended ? bytes.size() : used;
}

void ConnectionImpl::read_alarms() {
  figures_->alarms_changed = false;
  const std::vector<std::string> alarms = list_.alarms();
  set_blocked(!alarms.empty(), alarms.empty() ? std::string() : alarms.front());
}

/// The list has news for a crowd of connections, and has not reached this one yet.
void ConnectionImpl::follow_orders() {
  if (figures_->alarms_changed) read_alarms();
  if (!figures_->close_ordered || state_ != State::running) return;
  const auto order = figures_->close_order();
  close(order->code, order->text);
}

size_t ConnectionImpl::take_frames(ByteSpan bytes) {
  size_t used = memory_.in_split_body() ? memory_.take_split_body(bytes) : 0;
  if (memory_.in_split_body()) return used;
  const OutboundBuffer& out = port_.outbound();
  const bool gets_wait = connection_memory.gets.full() || connection_memory.output.full();
  const uint64_t answers_up_to = unread_from() + memory_.unread_bytes_max();
  while (takes_input()) {
    if (out.appended() > answers_up_to && state_ != State::closing) [[unlikely]] {
      unread_ = true;
      break;
    }
    const ByteSpan rest = bytes.subspan(used);
    uint32_t limit = frame_max_;
    DecodedFrame frame = decode_frame(rest, limit);
    if (frame.status == FrameStatus::too_large) [[unlikely]] {
      limit = limit_of_large(rest);
      frame = decode_frame(rest, limit);
    }
    if (frame.status == FrameStatus::need_more) return used + memory_.take_incomplete_frame(rest);
    if (frame.status != FrameStatus::frame) {
      // Nobody knows where the next frame begins: what is here is thrown away.
      if (state_ != State::closing) fail(nullptr, frame_error(frame.status, rest, limit), 0);
      return bytes.size();
    }
    if (owed_.holds(frame)) [[unlikely]]
      break;
    if (gets_wait && memory_.postpone_get(frame)) [[unlikely]]
      break;
    used += frame.total_bytes;
    method_ = 0;
    switch (frame.type) {
      case FrameType::method: {
        const size_t more = on_method_frame(frame, bytes.subspan(used));
        if (more == kPostponed) [[unlikely]]
          return used - frame.total_bytes;
        used += more;
        break;
      }
      case FrameType::header:
      case FrameType::body:
        on_content_frame(frame);
        break;
      case FrameType::heartbeat:
        if (state_ == State::closing) break;
        if (frame.channel != 0) {
          fail_with(reply::unexpected_frame,
                    "heartbeat frame on channel " + std::to_string(frame.channel), 0);
        } else if (!frame.payload.empty()) {
          fail_with(reply::frame_error, "heartbeat frame with a payload", 0);
        }
        break;
    }
  }
  return used;
}

/// Counts the frames at the front of `rest` that repeat a settlement for the tags after `tag`.
static uint64_t count_repeats(const DecodedFrame& frame, ByteSpan rest, uint64_t tag,
                              uint64_t most) {
  constexpr size_t kBytes = 21, kTagAt = 11, kBitsAt = 19;
  constexpr uint64_t kRepeatsMax = 255;  // So many are settled within the call.
  if (frame.total_bytes != kBytes) return 0;
  const std::byte* first = rest.data() - kBytes;
  most = std::min({most, kRepeatsMax, rest.size() / kBytes});
  for (uint64_t count = 0; count < most; ++count) {
    const std::byte* next = &rest[count * kBytes];
    if (std::memcmp(next, first, kTagAt) != 0 || load_be<uint64_t>(next + kTagAt) != ++tag ||
        std::memcmp(next + kBitsAt, first + kBitsAt, kBytes - kBitsAt) != 0)
      return count;
  }
  return most;
}

size_t ConnectionImpl::on_method_frame(const DecodedFrame& frame, ByteSpan rest) {
  method_ = peek_method_id(frame.payload);
  if (frame.channel == 0) {
    if (!admit_method()) return kPostponed;
    auto m = parse_method(frame.payload);
    if (m) {
      on_connection_method(*m);
    } else if (state_ != State::closing) {
      fail(nullptr, m.error());
    }
    return 0;
  }
  if (state_ == State::closing) return 0;
  if (state_ != State::running) {
    fail_with(reply::channel_error, "expected 'connection.open' before any channel");
    return 0;
  }
  Channel* c = channel(frame.channel);
  if (!c || !c->open()) {
    if (!admit_method()) return kPostponed;
    on_channel_method(frame.channel, frame, c);
    return 0;
  }
  if (c->expects_content()) {
    fail_with(reply::unexpected_frame,
              "expected content " + std::string(c->expected_content()) + ", got method frame " +
                  method_name(method_) + " instead",
              method_id::basic_publish);
    return 0;
  }
  if (c->rejections_ && c->rejections_->take_method(method_, frame.payload)) [[unlikely]]
    return 0;
  // Settling the oldest deliveries one by one is the same as settling them at once.
  const auto settle = [&](uint64_t tag, bool multiple, Outcome outcome) {
    const uint64_t most =
        rest.empty() || c->rejections_ || c->tx_ ? 0 : c->unacked_.count_behind_oldest(tag);
    const uint64_t more = most == 0 ? 0 : count_repeats(frame, rest, tag, most);
    c->settle_tag(tag + more, multiple || more > 0, outcome);
    return more * frame.total_bytes;
  };
  switch (method_) {  // the hot ones first
    case method_id::basic_publish:
      return c->on_publish(frame.payload, rest);
    case method_id::basic_ack: {
      method::BasicAck m;
      if (!parse_ack(frame.payload, m)) break;
      return settle(m.delivery_tag, m.multiple, Outcome::ack);
    }
    case method_id::basic_reject: {
      method::BasicReject m;
      if (!parse_reject(frame.payload, m)) break;
      return settle(m.delivery_tag, false, m.requeue ? Outcome::reject_requeue : Outcome::drop);
    }
    case method_id::basic_nack: {
      method::BasicNack m;
      if (!parse_nack(frame.payload, m)) break;
      return settle(m.delivery_tag, m.multiple, m.requeue ? Outcome::nack_requeue : Outcome::drop);
    }
    default:
      break;
  }
  if (!admit_method()) return kPostponed;
  on_channel_method(frame.channel, frame, c);
  return 0;
}

void ConnectionImpl::on_channel_method(uint16_t number, const DecodedFrame& frame, Channel* c) {
  if (method_ == method_id::channel_close_ok) {
    // Also the late answer to a close that crossed the client's own: nothing is left of that
    // channel then.
    if (c && !c->open()) remove_channel(number);
    return;
  }
  if (c && !c->open() && method_ != method_id::channel_close) return;
  auto m = parse_method(frame.payload);
  if (!m) return fail(nullptr, m.error());
  if (method_ == method_id::channel_open) return open_channel_method(number);
  if (!c) return fail_with(reply::channel_error, "expected 'channel.open'");
  if (method_ == method_id::channel_close) {
    c->flush_confirms();
    return close_channel(*c);
  }
  if (method_id::klass(method_) == class_id::connection) {
    return fail_with(reply::command_invalid, "method " + method_name(method_) + " on channel " +
                                                 std::to_string(number) + ", expected channel 0");
  }
  c->on_method(*m);
}

void ConnectionImpl::on_content_frame(const DecodedFrame& frame) {
  if (state_ == State::closing) return;
  Channel* c = channel(frame.channel);
  if (c && !c->open()) return;
  if (frame.channel == 0 || state_ != State::running) {
    return fail_with(
        reply::unexpected_frame,
        "content frame on channel " + std::to_string(frame.channel) + ", expected a method frame",
        0);
  }
  if (!c) return fail_with(reply::channel_error, "expected 'channel.open'", 0);
  method_ = method_id::basic_publish;
  if (frame.type == FrameType::header) {
    c->on_header(frame.payload);
  } else {
    c->on_body(frame.payload);
  }
}

void ConnectionImpl::on_connection_method(const Method& m) {
  if (auto* close = std::get_if<method::ConnectionClose>(&m)) return on(*close);
  if (auto* ok = std::get_if<method::ConnectionCloseOk>(&m); ok && state_ == State::closing)
    return end();
  if (state_ == State::closing) return;
  if (auto* ok = std::get_if<method::ConnectionStartOk>(&m); ok && state_ == State::start)
    return on(*ok);
  if (auto* ok = std::get_if<method::ConnectionTuneOk>(&m); ok && state_ == State::tune)
    return on(*ok);
  if (auto* open = std::get_if<method::ConnectionOpen>(&m); open && state_ == State::opening)
    return on(*open);
  if (auto* secret = std::get_if<method::ConnectionUpdateSecret>(&m); secret && running())
    return on(*secret);
  if (state_ == State::running)
    return fail_with(reply::channel_error, "unexpected method in connection state running");
  static constexpr const char* kNames[] = {"header", "starting", "logging in", "tuning", "opening"};
  fail_with(reply::command_invalid, "unexpected method " + method_name(method_) +
                                        " in connection state " +
                                        kNames[static_cast<size_t>(state_)]);
}

// -- Answers from queues

Channel* ConnectionImpl::open_channel(uint16_t number, uint32_t serial) {
  Channel* c = state_ == State::running ? channel(number) : nullptr;
  return c && c->serial == serial && c->open() ? c : nullptr;
}

uint64_t ConnectionImpl::expect_reply(Channel& c, bool waits,
                                      std::function<void(Channel*, const QueueReply&)> then) {
  if (waits) begin_wait();
  pending_replies_[next_token_] = {c.number, c.serial, waits, std::move(then)};
  return next_token_++;
}

uint64_t ConnectionImpl::expect_reply(std::function<void(const QueueReply&)> then) {
  pending_replies_[next_token_] = {
      0, 0, false, [then = std::move(then)](Channel*, const QueueReply& reply) { then(reply); }};
  return next_token_++;
}

void ConnectionImpl::on_reply(uint64_t token, const QueueReply& reply) {
  affine_.check();
  const auto it = pending_replies_.find(token);
  if (it == pending_replies_.end()) return;
  PendingReply pending = std::move(it->second);
  pending_replies_.erase(it);
  pending.then(pending.serial == 0 ? nullptr : open_channel(pending.channel, pending.serial),
               reply);
  flush_later();
  if (pending.waits) end_wait();
}

void ConnectionImpl::on_confirm(std::span<const ConfirmRange> ranges) {
  affine_.check();
  for (const ConfirmRange& range : ranges) {
    if (Channel* c = open_channel(range.channel, range.channel_serial))
      c->on_confirm(range);
    else if (range.channel == 0)
      id_traffic().on_confirm(range);
  }
}

void ConnectionImpl::on_credit_wanted(ConsumerId id) {
  affine_.check();
  Consumer* consumer = find_consumer(id);
  if (!consumer || !consumer->channel) return;
  Channel& c = *consumer->channel;
  if (!c.deadlines_ || !c.deadlines_->postpone_credit(id)) c.credit_wanted(*consumer);
}

void ConnectionImpl::on_credit_returned(ConsumerId id, uint32_t count) {
  affine_.check();
  Consumer* consumer = find_consumer(id);
  if (consumer && consumer->channel) consumer->channel->credit_returned(*consumer, count);
}

// -- Consumers

ChannelConsumer& ConnectionImpl::add_consumer(Channel& c, std::string tag,
                                              const std::shared_ptr<QueueHandle>& queue) {
  const auto consumer_id = next_id<ConsumerId>();
  auto consumer =
      std::make_unique<Consumer>(consumer_id, std::move(tag), c.number, queues_.hold(queue));
  consumer->channel = &c;
  auto& slot = consumers_[consumer_id];
  slot = std::move(consumer);
  memory_.charge_channels();
  return *slot;
}

ChannelConsumer* ConnectionImpl::find_consumer(ConsumerId consumer_id) {
  auto it = consumers_.find(consumer_id);
  return it == consumers_.end() ? nullptr : it->second.get();
}

void ConnectionImpl::drop_consumer(ConsumerId consumer_id) {
  auto it = consumers_.find(consumer_id);
  if (it == consumers_.end()) return;
  queues_.release(it->second->queue);
  const std::shared_ptr<Farewell> farewell = std::move(it->second->farewell);
  consumers_.erase(it);
  memory_.charge_channels();
  if (farewell) farewell->one_left();
  flush_later();
}

// -- The turn's end

void ConnectionImpl::touch(Channel& c) {
  if (c.touched_) return;
  c.touched_ = true;
  touched_.push_back(&c);
  flush_later();
}

void ConnectionImpl::on_turn_end() {
  affine_.check();
  owed_.ask_for_disk();
  check_outbound();
  for (size_t i = 0; i < touched_.size(); ++i) touched_[i]->end_turn();
  touched_.clear();
  if (postponed_close_ && !committer_) {
    const auto reason = std::move(postponed_close_);
    close(reason->code, reason->text);
  }
  if (port_waits_) [[unlikely]]
    continue_ending();
  if (touched_.empty()) removed_.clear();  // Otherwise this hook runs again.
  queues_.flush();
  placement_.review();
  const size_t unsent = port_.outbound().unsent_bytes();
  if (figures_) {
    figures_->consumer_count.store(consumer_count(), std::memory_order_relaxed);
    figures_->unsent_bytes.store(unsent, std::memory_order_relaxed);
  }
  if (unsent == 0) return;
  port_.request_flush();
  memory_.watch_reader();
}

}  // namespace tarry
