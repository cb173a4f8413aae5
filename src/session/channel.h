#pragma once

#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <unordered_map>
#include <vector>

#include "session/connection_timers.h"
#include "session/consume/consumer.h"
#include "session/consume/deadlines.h"
#include "session/consume/direct_reply.h"
#include "session/consume/pause_sweep.h"
#include "session/consume/receipts.h"
#include "session/consume/rejections.h"
#include "session/consume/unacked.h"
#include "session/owed_replies.h"
#include "session/publish/confirm_pace.h"
#include "session/publish/confirms.h"
#include "session/publish/route_cache.h"
#include "session/publish/transaction.h"
#include "session/publish/unproven.h"
#include "tarrymq/amqp/methods.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/runtime/lazy_container.h"
#include "tarrymq/session/connection_list.h"
#include "tarrymq/session/vhost_port.h"

namespace tarry {

/// One channel: content assembly, publishes and their confirms, consumers, unacknowledged
/// deliveries, transaction. Owned by its connection; everything on its shard. A method that fails
/// reports to the connection (fail), after which the channel may be closing: callers look at
/// `open()` again.
class Channel {
 public:
  using Consumer = ChannelConsumer;
  Channel(ConnectionImpl& connection, uint16_t number, uint32_t serial);
  ~Channel();

  const uint16_t number;
  const uint32_t serial;  // tells it from its successor on the same number
  bool open() const { return !closing_; }
  bool owes() const { return !owed_.empty(); }  // replies that wait for the disk
  bool expects_content() const { return content_.state != Content::State::none; }
  /// While it expects content: which.
  const char* expected_content() const {
    return content_.state == Content::State::header ? "header for class 60" : "body";
  }
  const std::shared_ptr<ChannelFigures>& figures() const { return figures_; }
  size_t consumer_count() const { return consumers_.size(); }
  const std::unordered_map<std::string, Consumer*>& consumers() const { return consumers_; }

  // -- Frames (publish.cc, content.cc)

  /// basic.publish, with the bytes behind its frame: header and body frame are used in place when
  /// they are all there. Returns how many of `rest` were used, or kPostponed during an alarm.
  size_t on_publish(ByteSpan payload, ByteSpan rest);
  void on_header(ByteSpan payload);
  void on_body(ByteSpan payload);

  // -- Methods (channel.cc, consume.cc, settle.cc, transaction.cc, declare.cc)
  void on_method(const Method& m);
  void settle_tag(uint64_t tag, bool multiple, Outcome outcome);

  // -- From the queues, by way of the connection
  void deliver(Consumer& consumer, std::span<const Delivery> batch);
  void on_confirm(const ConfirmRange& range);
  void on_cancelled(Consumer& consumer);
  void credit_wanted(Consumer& consumer);
  void credit_returned(Consumer& consumer, uint32_t count);

  // -- Direct reply-to (direct_reply.cc)
  bool deliver_reply(const ReplyAddress& address, ByteSpan route, ByteSpan header, Body body);
  bool hears(const ReplyAddress& address) const { return replies_ && replies_->address == address; }

  // -- For the connection

  uint64_t timeout_ms_of(const UnackedRun& run) const;  // 0: none
  std::optional<SteadyTime> timeout_of(const UnackedRun& run) const;
  /// The instant at which a delivery has been out for longer than its queue allows
  /// (x-consumer-timeout); none: never.
  std::optional<SteadyTime> next_timeout() const;
  /// Takes back the late deliveries, or closes the channel. Returns false if some are left.
  bool check_timeouts(SteadyTime now);
  /// Pauses or resumes the consumer, as its channel and its connection require now.
  void pause_consumer(Consumer& consumer);
  void flush_confirms();
  /// Ends a delivery at once, although the client has not settled it on this channel.
  void take_back(uint64_t tag, Outcome outcome);
  /// What was put off to the end of the turn: credit, commits, confirms, figures.
  void end_turn();

 private:
  friend class ConnectionImpl;
  friend class ChannelEnding;
  friend class Deadlines;
  friend class IdTraffic;
  friend class OwnWords;
  friend class Rejections;
  friend class RightsSweep;

  /// Where routing sends a message. The targets are in routes_ or in asked_targets_.
  struct Way {
    const RouteTargets* targets = nullptr;
    bool nowhere = false, deduplicates = false, held_to_be_stored = false;  // as in Routed
  };
  /// What has become of a published message.
  enum class Fate : uint8_t {
    refused,       // The channel or the connection is closing.
    for_broker,    // It was a word to amq.retry, and so reaches no queue.
    held,          // It waits for the commit of its transaction.
    being_stored,  // It is published once its body is in a file.
    sent,
    sent_by_cache,  // So is each next message that differs only in its body (publish_alike).
  };
  /// The key under which an exchange that deduplicates has noted a message.
  struct Noted {
    std::string exchange, value;
  };

  struct Content {
    enum class State : uint8_t { none, header, body } state = State::none;
    std::string route, header, body;
    bool mandatory = false;
    uint64_t body_size = 0, received = 0;
    std::shared_ptr<BodyFile> file;  // takes the body if it is set
    MemoryClaim charge{process_memory.unfinished};
    Way way;  // It has targets if the message was routed before it went to the file.
  };

  /// Wraps a callback so that it runs only while this channel is open (connection_impl.h).
  template <class F>
  auto while_open(F then);

  // content.cc
  void publish_content();
  /// True if copies of the body for all targets would need too much memory.
  bool too_large_to_copy(uint64_t body_bytes, size_t targets) const;
  /// Guesses whether a quorum queue will get the message whose header has just arrived.
  bool is_bound_for_quorum(const PropertiesView& view);
  /// Writes the body of a whole message to a new file, and then publishes it.
  Fate publish_through_file(const HeldPublishes::Publish& message, bool persistent);

  // spill.cc
  /// Writes to a file. If `wait` is set, the connection takes no input until all writes are done.
  void spill(BodyFile& file, std::string bytes, bool wait);
  /// Counts a write as spill() does, and returns the function that has to get its result.
  std::function<void(const std::string&)> begin_spill(bool wait);
  void spilled(const std::string& failure);
  void watch_for_stall();
  void refuse_unfinished(const std::string& why);
  void refuse_for_memory();

  // publish.cc
  bool check_header(ByteSpan payload, PropertiesView& view);
  bool check_properties(const PropertiesView& view, uint32_t& ttl_ms);
  /// `request` comes with the route, the header and the body. These functions fill in the rest.
  Fate publish(PublishRequest& request, bool mandatory, const PropertiesView& view);
  Fate publish_uncached(PublishRequest request, bool mandatory, const PropertiesView& view);
  Fate route_and_publish(PublishRequest& request, bool mandatory, const PropertiesView& view);
  Fate publish_to_queues(const Way& way, PublishRequest& request, bool mandatory,
                         const PropertiesView& view);
  Fate publish_to_only_queue(PublishRequest& request, bool mandatory, const PropertiesView& view);
  bool holds_publishes() const { return tx_ && !tx_->committing; }
  /// These two return no targets if the route is not in the cache, or if the channel has failed.
  Way cached_way(ByteSpan route, const PropertiesView& view);
  Way ask_way(ByteSpan route, const PropertiesView& view);
  void post_with_checks(const Way& way, PublishRequest request, bool mandatory,
                        const PropertiesView& view);
  void post(const RouteTargets& targets, PublishRequest& request, bool mandatory,
            Noted* noted = nullptr);
  void post_copies(const RouteTargets& targets, PublishRequest& request, Noted* noted);
  void settle_noted(uint64_t tag, bool multiple, bool ack);
  void return_unroutable(ByteSpan route, ByteSpan header, Body body);

  /// Returns the next publish number, whose confirm waits for so many queues.
  uint64_t expect_confirm(uint32_t queues) {
    return unproven_ ? expect_proven_confirm(queues) : confirms_->add(queues);
  }

  // unproven.cc
  uint64_t expect_proven_confirm(uint32_t queues);
  /// Takes the place of return_unroutable() and expect_confirm().
  void return_when_proven(const PublishRequest& request);
  void release_proven();
  void stop_input_for_returns(bool stop);

  // wide_publish.cc
  void post_in_slices(const RouteTargets& targets, const PublishRequest& request);

  // publish_alike.cc
  /// The publishes behind one that went to `targets`, while all that is before their bodies are the
  /// same bytes but for the body's size: then what was found out of that one holds for them.
  /// `first`: its method and header frame, one behind the other; `rest`: what lies behind its body.
  /// Returns how many of `rest` were used.
  size_t publish_alike(const RouteTargets& targets, PublishRequest& request, bool mandatory,
                       ByteSpan first, ByteSpan rest);

  // own_word.cc
  /// Moves the word to its queue. Returns false, and leaves it, if the delivery was overdue.
  bool send_word(const UnackedRun& run, OwnWord& word);

  // consume.cc
  void on(const method::BasicConsume& m);
  void on(const method::BasicCancel& m);
  void on(const method::BasicGet& m);
  void consume_answered(ConsumerId id, const QueueReply& reply, bool no_wait);
  void get_answered(const std::shared_ptr<QueueHandle>& queue, const QueueReply& reply,
                    bool no_ack);
  void end_consumer(Consumer& consumer);

  // direct_reply.cc
  void consume_replies(const method::BasicConsume& m, std::string_view name, std::string tag);
  bool address_request(const PropertiesView& view, ByteSpan header, std::string& out);
  void publish_reply(ByteSpan route, bool mandatory, ByteSpan header, Body body);

  // prefetch.cc
  void on(const method::BasicQos& m);
  void limit_consumers(bool limited);
  void forget_credit(Consumer& consumer);
  void share_credit();
  uint64_t credit_left() const;

  // settle.cc
  void on(const method::BasicRecover& m);
  void on(const method::BasicRecoverAsync& m);
  void recover();
  void settle_run(const UnackedRun& run, bool owns_use, Outcome outcome);
  /// Settles all deliveries up to `tag`, in slices if there are many.
  void settle_through(uint64_t tag, Outcome outcome);
  void give_back(const UnackedRun& run, Outcome outcome);
  void free_room(const UnackedRun& run) {
    if (run.settle.consumer.value != 0 && !(tx_ && tx_->room_is_free))
      shared_prefetch_->remove(run.count());
  }
  void hold(const UnackedRun& one);
  void watch_deadlines(const UnackedRun& run) {
    const auto ms = run.queue->handle->figures().job_deadline_ms.load(std::memory_order_relaxed);
    if (ms == 0) [[likely]]
      return;
    if (!deadlines_) deadlines_ = std::make_unique<Deadlines>(connection_, *this, unacked_);
    deadlines_->watch(run, ms);
  }
  void watch_rejections(const QueueRef& queue) {
    if (!rejections_ && Rejections::needed_for(queue.handle->figures(), connection_)) [[unlikely]]
      rejections_ = std::make_unique<Rejections>(connection_, *this);
  }

  // deliver.cc
  /// Pauses or resumes some consumers if channel.flow or the unacknowledged deliveries require it.
  void pause_consumers();
  ByteSpan header_of(const Delivery& delivery, bool with_note = false);
  /// Returns null unless a delivery from this queue that has to be acknowledged gets a receipt.
  Receipts* receipts_for(const QueueHandle& queue, bool is_asked_for = false);
  /// The result fits into a frame, and is valid until the next call.
  ByteSpan with_receipt(ByteSpan header, ByteSpan receipt);
  /// Call it after the frames that body.bytes() went into. `tag` is 0 if nothing acknowledges it.
  void send_if_in_file(Body body, uint64_t tag) {
    if (body.in_file()) [[unlikely]]
      send_file(body.file(), tag);
  }
  void send_file(BodyFile& file, uint64_t tag);

  // transaction.cc
  void on(const method::ConfirmSelect& m);
  void on(const method::TxSelect& m);
  void on(const method::TxCommit& m);
  void on(const method::TxRollback& m);
  Fate hold_publish(const HeldPublishes::Publish& message, bool is_cancel = false);
  void hold_settlement(Transaction::Settlement settlement);
  void check_transaction_memory();
  void commit_slice();
  void read_held_piece(uint32_t attempt);
  void resume_commit();
  void continue_commit();
  void commit_settlements();
  void note_synced();
  void commit_done();

  // channel.cc
  /// Takes no more commands or answers, and drops what is unfinished. ChannelEnding does the rest.
  void stop();
  /// Asks for another end_turn(), when the shard has room for more long work.
  void come_back();
  /// Sends `ok` when the connection's jobs are done, unless the channel has closed by then.
  template <class Ok>
  void send_after_jobs(Ok ok);
  void on(const method::ChannelFlow& m);
  void on(const method::ChannelFlowOk& m);
  void on(const method::BasicCancelOk& m);
  void on(const method::AccessRequest& m);

  // declare.cc
  void on(const method::ExchangeDeclare& m);
  void on(const method::ExchangeDelete& m);
  void on(const method::ExchangeBind& m);
  void on(const method::ExchangeUnbind& m);
  void on(const method::QueueDeclare& m);
  void on(const method::QueueDelete& m);
  void on(const method::QueueBind& m);
  void on(const method::QueueUnbind& m);
  void on(const method::QueuePurge& m);
  /// "" is the last queue declared on this channel; false (and 404) if there is none.
  bool resolve_queue(std::string_view name, std::string& out);
  /// `lasting` says that a success promises something that outlives a change of leader.
  template <class T, class F>
  VhostAnswer<T> answer(bool lasting, F then);
  template <class Ok>
  VhostAnswer<void> plain_answer(bool no_wait, bool lasting = true);
  /// Behind the replies that are owed, and once the change with this number is durable, if any.
  template <class Ok>
  void reply(uint64_t change, bool no_wait, const Ok& ok);
  void owe_silently(uint64_t change);  // owed.cc
  /// Copies the counters to where other threads read them.
  void publish_figures();

  ConnectionImpl& connection_;
  std::shared_ptr<ChannelFigures> figures_;
  bool closing_ = false;  // channel.close was sent: only close and close-ok count
  bool touched_ = false;  // in the connection's list for the turn's end
  bool flow_active_ = true;
  bool paused_ = false;  // for the channel's own reasons; the connection has one more
  bool coming_back_ = false;
  std::optional<SteadyTime> timed_out_at_;  // closing because of it
  bool consumer_timeouts_ = false;          // a consumer came with one of its own
  /// Up to this one, an unknown tag is no error, because a timeout or amq.retry may have ended it.
  uint64_t forgiven_tag_ = 0;
  LazyContainer<std::map<ConsumerId, uint64_t>> timeouts_of_cancelled_;  // in ms
  uint32_t convoy_ = 0;                     // of its publishes with confirms (kConvoyKey)
  std::string last_queue_;
  std::string only_queue_;  // If it is set, all publishes go there (kOnlyQueueArgument).
  bool imports_ = false;    // kImportsArgument
  OwedReplies owed_;

  Content content_;
  uint32_t writes_out_ = 0;
  bool waits_for_writes_ = false;
  bool progressed_ = false;  // since the stall timer last fired
  std::unique_ptr<ConnectionTimer> stall_timer_;
  RouteCache routes_;
  RouteTargets asked_targets_;  // scratch: of a route that is not in the cache
  /// The figures of the exchange that gave asked_targets_, if its message may be unroutable.
  std::shared_ptr<ExchangeFigures> asked_exchange_;
  std::string rewritten_header_;  // scratch

  std::unique_ptr<Confirms> confirms_;  // confirm.select
  std::unique_ptr<ConfirmPace> pace_;   // from its first confirm on
  std::unique_ptr<Unproven> unproven_;  // the same, only in a cluster
  std::unique_ptr<Transaction> tx_;     // tx.select
  uint64_t tx_publish_number_ = 0;
  uint64_t nacked_publishes_ = 0;
  std::map<uint64_t, Noted> noted_in_;  // by publish number, until its queues have answered

  uint64_t delivery_tag_ = 0;  // last given
  Unacked unacked_;
  std::unique_ptr<Receipts> receipts_;
  std::unique_ptr<Rejections> rejections_;
  std::unique_ptr<Deadlines> deadlines_;
  std::unordered_map<std::string, Consumer*> consumers_;  // by tag
  PauseSweep<&Consumer::in_channel_sweep> pause_sweep_;
  std::unique_ptr<ReplyConsumer> replies_;                // of direct reply-to

  uint16_t prefetch_ = 0;      // of consumers to come; 0: none
  const std::shared_ptr<SharedPrefetch> shared_prefetch_ = std::make_shared<SharedPrefetch>();
  uint64_t granted_out_ = 0;         // granted to consumers and not used
  CreditLine waiting_;

  uint64_t published_ = 0, confirmed_ = 0, returned_ = 0, unroutable_ = 0;
  uint64_t acked_ = 0, rejected_ = 0;
  uint64_t delivered_ = 0, delivered_no_ack_ = 0, got_ = 0, got_no_ack_ = 0, got_empty_ = 0,
           redelivered_ = 0;
};

}  // namespace tarry
