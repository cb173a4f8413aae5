#pragma once

#include <algorithm>
#include <deque>
#include <functional>
#include <list>
#include <memory>
#include <string>
#include <unordered_map>
#include <vector>

#include "session/blocked_peer.h"
#include "session/channel.h"
#include "session/channel_table.h"
#include "session/consume/body_sender.h"
#include "session/consume/consumer.h"
#include "session/consume/queue_refs.h"
#include "session/heartbeat.h"
#include "session/memory_share.h"
#include "session/placement.h"
#include "session/publish/id_traffic.h"
#include "session/publish/queue_spread.h"
#include "session/token_watch.h"
#include "tarrymq/amqp/frame_decoder.h"
#include "tarrymq/amqp/frame_encoder.h"
#include "tarrymq/amqp/methods.h"
#include "tarrymq/runtime/invariant.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/runtime/slices.h"
#include "tarrymq/session/connection.h"
#include "tarrymq/session/connection_list.h"

namespace tarry {

/// The connection's state machine. Answers of queues find it by its id at the ConnectionHome, and
/// other answers by a Pin, so that one that comes too late finds nothing.
class ConnectionImpl final : public Connection, public DeliverySink, public TurnHook {
 public:
  using Consumer = ChannelConsumer;
  ConnectionImpl(ConnectionHome& home, AccessPort& access, const SessionSettings& settings,
                 Peer peer, OutboundPort& port, ConnectionList& list);
  ~ConnectionImpl() override;

  /// For a callback that is to run on this shard. The connection does not move while a copy
  /// exists, and the pointer inside becomes null when it has closed.
  using Pin = std::shared_ptr<ConnectionImpl*>;
  Pin pin() const { return self_; }
  /// Wraps such a callback, so that it holds a Pin and does not run once the connection has closed.
  template <class F>
  auto while_alive(F then) {
    return [pin = self_, then = std::move(then)](auto&&... result) {
      if (*pin) then(std::forward<decltype(result)>(result)...);
    };
  }
  /// Null when it is gone or has moved. On the home shard; `id` must be a connection's.
  static ConnectionImpl* find(ConnectionHome& home, ConnectionId id);

  // -- Connection
  ConnectionId id() const override { return id_; }
  size_t on_bytes(ByteSpan bytes) override;
  size_t publish_width() const override { return publish_width_; }
  void on_sent() override;
  bool outlive_peer() override {
    if (!running() || login_->of_link) return false;  // A link sends again what was not confirmed.
    heartbeat_.stop();
    blocked_.note_departure();
    settle_auto_acks(UINT64_MAX, Outcome::not_delivered);
    return true;
  }
  bool ignore_alarms(bool on) override {
    if (running()) blocked_.ignore_alarms(on);
    return running();
  }
  bool ready_to_end() override;
  void on_closed() override;
  void close(uint16_t code, std::string text) override;
  void set_blocked(bool blocked, std::string reason) override {
    affine_.check();
    blocked_.set_alarm(blocked, std::move(reason));
  }
  void move_to(ConnectionHome& home) override { placement_.move_to(home); }

  // -- DeliverySink
  void on_deliver(ConsumerId consumer, std::span<const Delivery> batch) override;
  void on_confirm(std::span<const ConfirmRange> ranges) override;
  void on_reply(uint64_t token, const QueueReply& reply) override;
  void on_cancelled(ConsumerId consumer) override;
  void on_credit_wanted(ConsumerId consumer) override;
  void on_credit_returned(ConsumerId consumer, uint32_t count) override;
  void on_room() override;

  // -- TurnHook
  void on_turn_end() override;

  /// Takes the state of the alarms from the list.
  void read_alarms();

  // -- For channels and the other parts

  ConnectionHome& home() { return *home_; }
  Shard& shard() { return home_->shard(); }
  Placement& placement() { return placement_; }
  ConnectionTimers& timer_set() { return timers_; }
  BlockedPeer& blocked() { return blocked_; }
  MemoryShare& memory() { return memory_; }
  OwedChanges& owed() { return owed_; }
  [[gnu::cold, gnu::noinline]] IdTraffic& id_traffic() {
    if (!id_traffic_) id_traffic_ = std::make_unique<IdTraffic>(*this);
    return *id_traffic_;
  }
  OutboundPort& port() { return port_; }
  ConnectionFigures& figures() { return *figures_; }  // once it has been opened
  bool running() const { return state_ == State::running; }
  VhostPort& vhost() { return *vhost_; }
  const Login& login() const { return *login_; }
  bool token_has_ended() const { return token_ && token_->has_ended(); }
  const SessionSettings& settings() const { return settings_; }
  Requester requester() { return {home_, id_}; }
  Actor actor() { return {login_.get(), id_, requester()}; }
  QueueRefs& queues() { return queues_; }
  ConnectionList& list() { return list_; }
  uint32_t frame_max() const { return frame_max_; }
  uint32_t method() const { return method_; }
  bool client_takes_cancel() const { return capability_cancel_; }
  bool client_takes_blocked() const { return capability_blocked_; }
  /// True: basic.qos without `global` limits the channel, live, as the specification has it, and
  /// not each new consumer.
  bool qos_is_of_the_channel() const { return qos_is_of_the_channel_; }
  bool rejects_before_cancel() const { return rejects_before_cancel_; }
  bool invents_message_ids() const { return invents_message_ids_; }
  const std::string& name() const { return name_; }

  template <class M>
  void send(uint16_t channel, const M& m) {
    append_method(port_.outbound(), channel, m);
    flush_later();
  }
  /// Returns a content header that fits into one frame: `header` itself, or a shortened copy that
  /// is valid until the next call on this shard. Every header that is sent passes through here.
  ByteSpan fit_into_frame(ByteSpan header) {
    if (header.size() + kFrameOverheadBytes <= frame_max_) [[likely]]
      return header;
    return shorten(header);
  }
  OutboundBuffer& outbound() { return port_.outbound(); }
  void flush_later() { shard().at_turn_end(TurnStage::connections, *this); }
  void touch(Channel& channel);
  BodySender& body_sender();

  /// What a peer did wrong becomes channel.close or connection.close. `method`: the offending one.
  /// After the replies that are owed before it.
  void fail(Channel* channel, const PeerError& error, uint32_t method);
  void fail(Channel* channel, const PeerError& error) { fail(channel, error, method_); }
  /// The same for an error that closes the connection.
  void fail_with(uint16_t code, std::string text, std::optional<uint32_t> method = {});
  /// Closes without waiting for the client, which may therefore miss the reason.
  void close_now(uint16_t code, const std::string& text);

  /// No input is taken until as many end_wait() have come.
  void begin_wait() { ++waits_; }
  void end_wait();
  bool waits() const { return waits_ > 0; }
  bool reading() const { return reading_; }
  /// Call it when the result of takes_input() may have changed.
  void update_reading();
  void on_content_frame(const DecodedFrame& frame);
  /// For answers: the channel if it is still that one and open.
  Channel* open_channel(uint16_t number, uint32_t serial);
  Channel* channel(uint16_t number) { return channels_.find(number); }  // may be null or closing
  std::vector<uint16_t> channel_numbers() const { return channels_.numbers(); }
  size_t channel_count() const { return channels_.size(); }
  void set_next_serial_for_test(uint32_t serial) { next_serial_ = serial; }

  /// Returns true once the connection has begun to give up its channels.
  bool released() const { return released_; }

  // -- Work that may be too long for one turn (pacing.cc)

  /// Runs a slice of the job at once, unless others are before it. No input is taken while jobs
  /// are left. They run in order and always to their end, so a job may refer to a channel that is
  /// open when it starts: the job that ends the channel comes later.
  void start_job(SlicedJob job);
  /// Runs `then` when the jobs that have been started are done, perhaps at once.
  void after_jobs(const std::function<void()>& then);
  bool has_jobs() const { return !jobs_.empty(); }

  // -- A commit that gives its publishes to the queues in slices (transaction.cc)

  /// Names the channel that does so, or null when it has finished. The connection does not end
  /// in between.
  void set_committer(Channel* channel);
  bool committing() const { return committer_ != nullptr; }
  void touch_committer() {
    if (committer_) touch(*committer_);
  }
  /// False while the queues, the disk or the client are behind. The committer is touched when that
  /// may have changed.
  bool may_commit_more() const;
  /// Call it after publishing `bytes`. It waits for on_room() if the connection has used its share.
  void wait_if_held_up(uint64_t bytes);
  /// True if the connection only waits for its commit to end.
  bool ending() const { return peer_lost_ || postponed_close_; }

  // -- The steps of a move that change the connection itself (placement.cc)

  /// Returns false, and stays, if it waits for anything besides the move.
  bool leave_shard();
  void join_shard(ConnectionHome& home);

  // -- The LeadCheck, which a single node always passes (unproven.cc)

  LeadCheck::Mark lead_mark() const;
  bool led_after(LeadCheck::Mark mark) const;
  /// Runs `then` on this shard, perhaps at once, and perhaps after the connection has ended.
  void when_led_after(LeadCheck::Mark mark, std::function<void()> then);

  // -- The order of queue.delete-ok and basic.cancel (cancel_order.cc)

  /// Holds back the cancels of this queue's consumers until the deletion has been answered.
  void begin_deletion(const std::string& queue);
  /// Call it after each answer of the vhost, with the channel that asked, or null if it is gone.
  void note_vhost_answer(const Channel* channel);
  void release_cancels();

  /// A token for a command to a queue; `then` runs with its reply, and with a null channel when the
  /// channel that asked is gone. `waits`: no input is taken until then.
  uint64_t expect_reply(Channel& channel, bool waits,
                        std::function<void(Channel*, const QueueReply&)> then);
  /// For a reply that no one waits for; runs whatever became of the channel.
  uint64_t expect_reply(std::function<void(const QueueReply&)> then);

  Consumer& add_consumer(Channel& channel, std::string tag,
                         const std::shared_ptr<QueueHandle>& queue);
  Consumer* find_consumer(ConsumerId id);
  void drop_consumer(ConsumerId id);
  uint32_t consumer_count() const { return static_cast<uint32_t>(consumers_.size()); }

  /// An auto-ack delivery was encoded: it is settled once the socket took it.
  void settle_when_sent(QueueRef& queue, const SettleRun& one);
  bool send_reply(ByteSpan route, ByteSpan header, Body body);
  bool reply_name_known(std::string_view name);
  void note_reply_to(std::string_view name) {
    if (reply_to_ != name) reply_to_ = name;
  }
  bool awaits_replies_in(const QueueIdentity& queue) const {
    return queue.auto_delete || queue.name == reply_to_;
  }
  /// A delivery from a queue with a consumer timeout went out.
  void watch_timeouts(const Channel& channel, const UnackedRun& run);
  /// Returns true if so much is unsent that the consumers have to pause.
  bool outbound_full() const { return outbound_full_; }
  void note_pause_told(Consumer& consumer) { pause_sweep_.note_told(consumer); }
  bool admit_publish() {
    published_in_read_ = true;
    return blocked_.admit_publish();
  }
  static constexpr size_t kPostponed = SIZE_MAX;  // in place of a number of bytes used
  void note_published() { published_in_read_ = true; }
  /// Call it before a queue gets a publish.
  void before_publish(const std::shared_ptr<QueueHandle>& queue) {
    if (queue->figures().judges_publishes.load(std::memory_order_relaxed)) [[unlikely]]
      id_traffic().before_command(queue);
  }
  bool waits_for_ids() const { return id_traffic_ && id_traffic_->stops_input(); }
  QueueSpread& spread() { return spread_; }
  void count_size(uint64_t body_bytes) { figures_->published_sizes.observe(body_bytes); }
  /// Counts the extra copies of a message with several targets. It may stop the input in mid-read.
  void note_copies(uint64_t bytes);
  bool takes_input() const {
    if (state_ == State::closing) return !in_line_;
    return state_ != State::ended && waits_ == 0 && !held_up_ && !blocked_.stopped() &&
           !owed_.stops_input() && !unread_;
  }
  void resume_if_read();

 private:
  friend class Deadlines;
  /// What is unsent behind the last delivery are answers and returned messages: of a peer that does
  /// not read them, no more is asked for. Deliveries do not count: a client may well send something
  /// large while something large is on its way to it, and read only then.
  uint64_t unread_from() const { return std::max(port_.outbound().sent(), delivered_up_to_); }

  enum class State : uint8_t {
    header,      // waits for the protocol header
    start,       // connection.start was sent
    logging_in,  // start-ok came, access is asked
    tune,        // tune was sent
    opening,     // tune-ok came, waits for open
    running,
    closing,  // connection.close was sent, waits for close-ok
    ended,    // nothing is taken any more; the port closes when it has flushed
  };
  struct PendingReply {
    uint16_t channel;
    uint32_t serial;  // 0: no channel
    bool waits;
    std::function<void(Channel*, const QueueReply&)> then;
  };
  /// A queue.delete of this connection whose reply has not been sent yet.
  struct Deletion {
    static constexpr uint64_t kUnanswered = UINT64_MAX;
    std::string queue;
    uint64_t change = kUnanswered;  // the reply has been sent once this change is durable
    std::vector<ConsumerId> cancelled{};
  };
  struct AutoAck {
    uint64_t end;  // position in the outbound stream behind the last of them
    QueueRef* queue;
    SettleRun run;
  };

  // connection.cc
  size_t take_frames(ByteSpan bytes);
  /// Returns how many bytes of `rest` it used, or kPostponed if the frame has to be offered again.
  size_t on_method_frame(const DecodedFrame& frame, ByteSpan rest);
  void follow_orders();
  void on_connection_method(const Method& m);
  void on_channel_method(uint16_t number, const DecodedFrame& frame, Channel* channel);
  void wait_for_room();

  // closing.cc
  void on_deadline();
  void begin_close(uint16_t code, std::string_view text, uint32_t method);
  void end(bool peer_said_goodbye = false);
  void release_all(const std::shared_ptr<Farewell>& farewell = nullptr);
  void continue_ending();
  void close_channel(Channel& channel);
  void remove_channel(uint16_t number);
  void on(const method::ConnectionClose& m);

  // deliver.cc
  ByteSpan shorten(ByteSpan header);
  void check_outbound();
  void settle_auto_acks(uint64_t up_to, Outcome outcome);
  void refuse_deliveries(Consumer& consumer, std::span<const Delivery> batch);

  // pacing.cc
  void spend(int64_t steps);
  /// Counts the method at hand. If it returns false, the input waits in the shard's line.
  bool admit_method();
  void join_line();
  void leave_line();
  void run_jobs(Slice slice = Slice());

  // handshake.cc
  size_t on_protocol_header(ByteSpan bytes);
  void on(const method::ConnectionStartOk& m);
  void log_in_answered(std::unique_ptr<Login> login, std::string_view hint);
  void refuse_log_in(std::string_view hint = {});
  /// Returns the limit for a frame that is above frame_max. Clients cannot split a token, which is
  /// often longer than the frames before connection.tune.
  uint32_t limit_of_large(ByteSpan frame) const {
    constexpr uint32_t kTokenFrameBytes = 32 << 10;
    const bool may_have_token = static_cast<FrameType>(frame[0]) == FrameType::method &&
                                load_be<uint16_t>(frame.data() + 1) == 0 &&
                                (token_ || (state_ == State::start && access_.takes_tokens()));
    return may_have_token ? std::max(frame_max_, kTokenFrameBytes) : frame_max_;
  }
  void on(const method::ConnectionTuneOk& m);
  void on(const method::ConnectionOpen& m);
  void on(const method::ConnectionUpdateSecret& m);
  void open_channel_method(uint16_t number);

  // direct_reply.cc
  bool take_reply(const ReplyAddress& address, ByteSpan route, ByteSpan header, Body body);

  // timeouts.cc
  void check_timeouts();
  void check_timeouts_by(SteadyTime at);

  ConnectionHome* home_;
  AccessPort& access_;
  const SessionSettings& settings_;
  const Peer peer_;
  OutboundPort& port_;
  ConnectionList& list_;
  const ConnectionId id_;
  ShardAffine affine_;
  const Pin self_ = std::make_shared<ConnectionImpl*>(this);
  ConnectionTimers timers_;
  Placement placement_{*this};
  Heartbeat heartbeat_{*this};
  BlockedPeer blocked_{*this};
  MemoryShare memory_{*this};
  OwedChanges owed_{*this};

  State state_ = State::header;
  uint32_t frame_max_ = kFrameMaxLowest;  // until tune
  uint16_t channel_max_ = 0;
  uint32_t method_ = 0;  // the one being worked on (class and method id)
  std::string name_, mechanism_;
  FieldTable client_properties_;
  bool qos_is_of_the_channel_ = false, rejects_before_cancel_ = false, invents_message_ids_ = false;
  bool capability_cancel_ = false, capability_blocked_ = false, capability_auth_close_ = false;
  std::unique_ptr<Login> login_;
  std::unique_ptr<TokenWatch> token_;  // null for a local user
  std::shared_ptr<VhostPort> vhost_;
  std::shared_ptr<ConnectionFigures> figures_;  // null until access_ and list_ hear of it

  ChannelTable channels_;
  std::vector<std::unique_ptr<Channel>> removed_;  // may be on the stack until the turn's end
  std::vector<Channel*> touched_;
  uint32_t next_serial_ = 1;

  QueueRefs queues_;
  std::unordered_map<ConsumerId, std::unique_ptr<Consumer>> consumers_;
  PauseSweep<&Consumer::in_connection_sweep> pause_sweep_;
  bool sweep_in_line_ = false;
  std::unordered_map<uint64_t, PendingReply> pending_replies_;  // by token
  uint64_t next_token_ = 1;
  std::deque<AutoAck> auto_acks_;
  bool auto_ack_open_ = false;  // the last entry may grow
  std::vector<Deletion> deletions_;  // oldest first

  std::unique_ptr<BodySender> body_sender_;  // null until a body is sent from a file
  std::unique_ptr<IdTraffic> id_traffic_;
  Channel* committer_ = nullptr;
  std::unique_ptr<PeerError> postponed_close_;
  bool peer_lost_ = false, shortened_a_header_ = false;

  std::list<SlicedJob> jobs_;
  uint64_t turn_number_ = 0;
  int64_t turn_steps_ = 0;  // spent in that turn
  uint32_t methods_taken_ = 0;
  bool waits_for_jobs_ = false;
  bool in_line_ = false;     // the input, or the end after a lost peer, waits in the shard's line
  bool served_ = false;      // it has just left the line, so it needs no room
  bool port_waits_ = false;  // ready_to_end() has returned false

  int waits_ = 0;
  bool in_on_bytes_ = false;
  bool reading_ = true;
  bool held_up_ = false;  // it waits for on_room() (docs/internals/scheduling.md)
  bool resumed_ = false;  // it has waited, and has not published since
  bool published_in_read_ = false;
  uint64_t copied_bytes_ = 0, copied_bytes_max_ = 0;  // in this read
  QueueSpread spread_;                                // likewise
  size_t publish_width_ = 1;
  PublishShare share_;
  std::string reply_to_;  // of its latest request
  bool outbound_full_ = false;
  bool unread_ = false;           // so many answers are unsent that no more input is taken
  uint64_t delivered_up_to_ = 0;  // of what was appended to outbound()
  bool released_ = false;
  bool gone_ = false;  // on_closed was called

  uint64_t bytes_in_ = 0, receives_ = 0, sends_ = 0;
  ConnectionTimer deadline_{*this, [this] { on_deadline(); }};  // of the handshake or the close
  ConnectionTimer timeouts_{*this, [this] { check_timeouts(); }};
};

inline void ConnectionTimer::schedule_at(SteadyTime due) {
  if (!is_linked()) connection_.timer_set().push_back(*this);
  connection_.shard().timers().schedule(timer_, due);
}

inline void ConnectionTimer::schedule_in(int64_t ms) {
  schedule_at(connection_.shard().steady_now().plus_ms(ms));
}

template <class F>
auto Channel::while_open(F then) {
  return [pin = connection_.pin(), channel = number, channel_serial = serial,
          then = std::move(then)](auto&&... result) {
    ConnectionImpl* connection = *pin;
    if (connection && connection->open_channel(channel, channel_serial))
      then(std::forward<decltype(result)>(result)...);
  };
}

template <class Ok>
void Channel::send_after_jobs(Ok ok) {
  if (!connection_.has_jobs()) return connection_.send(number, ok);
  connection_.after_jobs(while_open([this, ok] { connection_.send(number, ok); }));
}

inline bool Channel::too_large_to_copy(uint64_t body_bytes, size_t targets) const {
  constexpr uint64_t kSharedBytesMin = 1024;  // a reference to a file costs memory, too
  const SessionSettings& settings = connection_.settings();
  return body_bytes > settings.large_message_bytes ||
         (targets > 1 && body_bytes >= kSharedBytesMin &&
          body_bytes * targets > process_memory.unfinished.size());
}

}  // namespace tarry
