#pragma once

#include <deque>
#include <optional>
#include <string>
#include <vector>

#include "links/demand_gate.h"
#include "links/lead_gate.h"
#include "links/peer.h"
#include "links/stream_reader.h"

namespace tarry::links {

/// Returns the name of the queue in which a shovel from an exchange collects the events.
std::string collecting_queue(const Shared& shared, const WantedLink& shovel);

/// The end from which a link takes its messages. It decides how many to ask for, holds them until
/// the target has reported their fate, and settles them.
class Source final : public Peer {
 public:
  explicit Source(Run& run);

  /// Binds its queue to the exchange, so that events are collected even while the target is away.
  void collect();
  void start(Target& target);
  /// Instead of consuming, removes the queue through which the link read an exchange. Without
  /// `deletes`, one that has messages is only unbound.
  void clean_up(bool deletes);
  /// Reports whether the server has done that, or has refused it.
  bool cleanup_answered() const { return cleanup_answered_; }
  void tick(int64_t now_ms);
  bool started() const { return started_; }
  bool consumes() const { return !consumer_.empty(); }
  /// Reports whether an answer that counts is still to come.
  bool busy() { return is_open() && to_take_ && (uncounted_ > 0 || client().awaits_reply()); }
  /// Reports whether collect() is still under way.
  bool is_binding() const { return binding_ && has_socket(); }
  size_t held() const { return held_.size() + left_; }

  /// Acknowledges a message.
  void accept(const Message& message);
  /// Dead-letters a message if its queue is here and can, and otherwise leaves it unacknowledged.
  /// For `brief` here and below, see Run::note().
  void refuse(const Message& message, const std::string& why, std::string brief = "");
  /// Lets a queue here deliver the message again.
  void retry(const Message& message, const std::string& why, std::optional<int64_t> delay_ms,
             const std::string& brief = "");

 private:
  struct Held {
    explicit Held(Shared& shared) : large(shared.large) {}
    uint64_t tag = 0;
    uint64_t bytes = 0;  // of the link's share
    MemoryClaim large;
    int64_t since_ms = 0;
    MessagePtr of_stream;
  };

  void on_open() override;
  void on_channel_error(uint16_t code, const std::string& text) override;
  std::optional<uint64_t> admit(uint64_t message_bytes) override;
  void on_delivery(MessagePtr message) override;
  void on_cancelled() override;
  void before_write() override;
  void on_closed() override;

  void mark();
  void wait_for_earlier_run(int64_t wait_ms, bool marks_again);
  void declare();
  void on_declared(const Method& reply);
  void bind();
  void unbind_old();
  void begin_consuming();
  void consume(uint16_t window);
  void cancel();
  void hand_over(MessagePtr message);
  void follow_demand();
  void release(const Message& message);
  void leave(const Message& message, const std::string& why, const std::string& brief);
  void settle_by_word(const Message& message, FieldTable headers);
  bool needs_gate() const;
  void prove_settled();
  void on_proven(uint64_t counted, uint64_t room);
  void move_bookmark();
  void check_stream();
  void end_if_empty(int64_t now_ms);
  void ask_for_room();
  void on_room(uint32_t room);
  bool has_readers() const;
  bool has_credit() const { return held_.size() + acks_.size() < window_; }
  bool withholds_acks() const;
  bool awaits_deliveries();
  void rest();
  void leave_or_stay(bool has_other_consumers, bool has_backlog);

  const LinkDefinition& definition_;
  const std::string queue_;
  const bool acks_at_once_;
  LeadGate gate_;
  DemandGate demand_;
  Target* target_ = nullptr;
  std::optional<bool> cleanup_deletes_;
  bool cleanup_answered_ = false;
  bool probing_ = true, prepared_ = false, started_ = false;
  uint64_t found_length_ = 0;  // of the queue

  std::string consumer_;  // its tag, or "" while there is none
  uint16_t window_ = 0;   // its prefetch
  size_t consumers_made_ = 0;
  bool cancelling_ = false;

  std::deque<Held> held_;  // in the order of their tags
  Held arriving_;
  uint64_t held_bytes_ = 0;
  MemoryClaim claim_;
  bool skipping_ = false, too_large_ = false;  // The message that is arriving stays in the source.
  int64_t now_ms_ = 0, arrived_ms_ = 0;        // as exact as the ticks
  std::vector<uint64_t> acks_;  // that have not been sent

  // What is left unacknowledged for good:
  uint64_t first_left_tag_ = UINT64_MAX;
  int64_t first_left_ms_ = 0;
  size_t left_ = 0, left_in_window_ = 0;

  // Of a shovel that ends by itself:
  std::optional<uint64_t> to_take_;
  uint64_t uncounted_ = 0;
  bool marking_ = false, marks_again_ = false;
  int64_t wait_end_ms_ = INT64_MAX;  // while the source may hold messages for an earlier run

  // Of a shovel from an exchange:
  bool binding_ = false, unbinding_ = false;
  int64_t next_bind_ms_ = INT64_MAX;

  // Of a shovel from a stream:
  StreamReader stream_;
  MessagePtr newest_;        // until the bookmark is behind it
  uint64_t passed_tag_ = 0;  // The bookmark is behind this delivery.
  int64_t check_stream_ms_ = INT64_MAX;
  bool saving_ = false;  // the bookmark, for the gate

  // Of a federation link:
  std::shared_ptr<const std::function<void(uint32_t)>> room_waiter_;  // null unless it has asked
  const std::shared_ptr<int> alive_ = std::make_shared<int>();  // for an answer that comes late
  bool may_ask_ = true;
  int64_t room_ms_ = 0;  // when the queue last had room

  // Of that or a shovel on demand:
  bool may_ack_ = false, had_readers_ = false;
  bool may_look_ = true, looking_ = false;  // at the source's counts, with a passive declaration
  int64_t next_look_ms_ = 0;
  int64_t credit_ms_ = 0;            // when the source was last allowed to deliver more
  int64_t withheld_ms_ = INT64_MAX;  // since when `acks_` have waited
};

}  // namespace tarry::links
