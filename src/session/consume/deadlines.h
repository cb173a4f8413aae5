#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <tuple>
#include <unordered_map>
#include <utility>
#include <vector>

#include "session/connection_timers.h"
#include "session/consume/unacked.h"

namespace tarry {

class Channel;

/// Gives the overdue deliveries of one channel back to their queues (job-spec 21 to 26). Their tags
/// stay in the channel's Unacked, so the client can still settle them, and this class passes those
/// answers on as late ones. A channel has one from its first delivery with a deadline.
class Deadlines {
 public:
  Deadlines(ConnectionImpl& connection, Channel& channel, const Unacked& unacked)
      : connection_(connection), channel_(channel), unacked_(unacked) {}

  /// Applies the present deadlines of the queues to the deliveries that are out.
  static void review(ConnectionImpl& connection);
  /// Starts the clocks of these deliveries. Those that run already can only get a shorter deadline.
  void watch(const UnackedRun& run, uint32_t deadline_ms);
  /// `run` holds the tag. Returns false if the delivery is overdue already.
  bool extend(const UnackedRun& run, uint64_t tag, uint32_t extension_ms);
  /// The client has settled these deliveries, perhaps in a transaction that is still open.
  void stop_clocks(const UnackedRun& run);
  /// Ends the deliveries, and settles them with their queue.
  void settle(const UnackedRun& run, Outcome outcome);
  /// Ends one delivery. Returns false if it was overdue, which its queue has then been told.
  bool end(const UnackedRun& one);
  /// Under a channel's prefetch, a message goes to the consumer whose credit arrives first. Returns
  /// true for a hung one, whose channel then hears of the request a little later.
  bool postpone_credit(ConsumerId consumer);

 private:
  struct Countdown {
    SteadyTime since, extended_until;
    uint32_t deadline_ms = 0;
  };
  /// A consumer, which may have been cancelled, or all the gets. A consumer's deliveries become
  /// overdue in order, so a restart of one clock holds for those behind it.
  struct Holder {
    std::map<uint64_t, Countdown> clocks;  // by tag
    OverdueTags overdue;
  };
  /// An overdue delivery, for whose answer the queue waits if the message has to die otherwise.
  struct Grace {
    UnackedRun one;
    SteadyTime since;
    uint32_t deadline_ms = 0;
  };
  using Expired = std::vector<std::pair<uint64_t, uint32_t>>;         // tags and their deadlines
  using Message = std::tuple<uint64_t, uint8_t, uint64_t, uint32_t>;  // queue, lane and position

  bool is_hung(ConsumerId consumer) const;
  void note_answer(const UnackedRun& run, uint64_t passed_tag);
  void answer_late(const UnackedRun& one, bool acked);
  void tell_queue(const UnackedRun& run, int change);
  void check();
  void find_overdue(ConsumerId consumer, Holder& holder, Expired& tags) const;
  void take_back(uint64_t tag, uint32_t deadline_ms);
  size_t end_graces();
  bool is_to_blame(uint64_t tag);
  DeliveryTag full_tag(uint64_t tag) const;
  UnackedRun delivery_of(uint64_t tag) const;
  Message message_of(uint64_t tag) const;

  ConnectionImpl& connection_;
  Channel& channel_;
  const Unacked& unacked_;

  std::unordered_map<ConsumerId, Holder> holders_;
  std::vector<ConsumerId> wanting_credit_;
  std::set<uint64_t> overdue_;        // tags
  std::map<uint64_t, Grace> graces_;  // by tag
  struct {
    uint64_t tag = 0;
    SteadyTime at;
  } settled_;                 // the latest settlement of any consumer
  uint64_t passed_tag_ = 0;   // of the latest answer, which may also be an extension
  bool stalled_ = false;      // A delivery to a consumer has become overdue since then.
  std::set<Message> blamed_;  // The worker has hung on these.
  SteadyTime alarm_until_;
  ConnectionTimer timer_{connection_, [this] { check(); }};
};

}  // namespace tarry
