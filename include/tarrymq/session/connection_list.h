#pragma once

#include <atomic>
#include <cstdint>
#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/queue/connection_home.h"
#include "tarrymq/runtime/task.h"
#include "tarrymq/session/message_sizes.h"
#include "tarrymq/session/vhost_port.h"

namespace tarry {

/// One open channel as a listing shows it. Written by the connection's shard (at the end of a turn
/// in which something changed), read by any thread.
struct ChannelFigures {
  explicit ChannelFigures(uint16_t n) : number(n) {}
  const uint16_t number;
  std::atomic<uint32_t> consumers{0};
  std::atomic<uint32_t> prefetch{0}, global_prefetch{0};  // 0: no limit
  std::atomic<uint64_t> unacked{0}, unconfirmed{0}, uncommitted{0};
  std::atomic<uint64_t> published{0}, confirmed{0}, returned{0};
  /// Deliveries that the client acknowledged, and those that it rejected with basic.reject,
  /// basic.nack or amq.retry. A requeue by basic.recover or by a close counts as neither.
  std::atomic<uint64_t> acked{0}, rejected{0};
  std::atomic<uint64_t> delivered{0}, delivered_no_ack{0}, got{0}, got_no_ack{0}, got_empty{0},
      redelivered{0};
  std::atomic<uint64_t> unroutable{0};   // went to no queue and was not to be returned
  std::atomic<int64_t> active_at_ns{0};  // broker time of the last turn in which it did something
  std::atomic<uint64_t> published_with_confirm{0};
  std::atomic<uint64_t> uncommitted_acks{0};  // includes rejections
  std::atomic<bool> confirm{false}, transactional{false}, flow_active{true};
};

enum class ConnectionState : uint8_t { running, blocked, closing, closed };
const char* connection_state_name(ConnectionState state);

/// Why the broker closes a connection.
struct CloseOrder {
  uint16_t code = 0;
  std::string text;
};

/// One open connection as a listing shows it: `info` is constant, the rest is read by any thread.
class ConnectionFigures {
 public:
  explicit ConnectionFigures(ConnectionInfo i) : info(std::move(i)) {}
  const ConnectionInfo info;
  std::atomic<ConnectionState> state{ConnectionState::running};
  std::atomic<uint64_t> bytes_in{0}, bytes_out{0};
  std::atomic<uint64_t> receives{0}, sends{0};  // of the socket
  std::atomic<uint64_t> unsent_bytes{0};        // that the socket did not take yet
  std::atomic<uint32_t> channel_count{0}, consumer_count{0};
  MessageSizeCounter published_sizes;

  std::vector<std::shared_ptr<const ChannelFigures>> channels() const;
  std::shared_ptr<const ChannelFigures> channel(uint16_t number) const;  // null if it is not open
  void add_channel(std::shared_ptr<const ChannelFigures> channel);
  void remove_channel(uint16_t number);

  /// The list reaches a crowd of connections in slices. It sets these at once, so that a connection
  /// that has input or a delivery before then knows what is coming.
  std::atomic<bool> close_ordered{false}, alarms_changed{false};
  /// Returns the order, once `close_ordered` is set.
  std::shared_ptr<const CloseOrder> close_order() const;

 private:
  friend class ConnectionList;
  mutable std::mutex mutex_;
  std::shared_ptr<const CloseOrder> close_order_;
  std::shared_ptr<std::atomic<size_t>> channels_of_user_;  // null while it is not listed
  std::map<uint16_t, std::shared_ptr<const ChannelFigures>>
      channels_;  // by number: 65,535 are closed one by one
  bool departed_ = false;  // Its channels are no longer among channels_of_user_.
  uint64_t channels_opened_ = 0;
  uint64_t past_published_with_confirm_ = 0;
  uint64_t past_published_ = 0, past_confirmed_ = 0, past_returned_ = 0,
           past_unroutable_ = 0;  // of closed channels
};

/// What all connections did since the start, those that are gone included.
struct ConnectionTotals {
  uint64_t bytes_in = 0, bytes_out = 0, channels_opened = 0, channels_closed = 0;
  uint64_t published = 0, confirmed = 0, returned = 0, unroutable = 0;
  uint64_t published_with_confirm = 0, receives = 0, sends = 0;
  MessageSizes published_sizes;
};

/// The connections that are open (from connection.open to the end), over all shards. One a process;
/// outlives them. Any thread may call everything here.
class ConnectionList {
 public:
  ConnectionList();
  ~ConnectionList();
  ConnectionList(const ConnectionList&) = delete;
  ConnectionList& operator=(const ConnectionList&) = delete;

  /// These four cost as much as their result, which is in no particular order.
  std::vector<std::shared_ptr<const ConnectionFigures>> all() const;
  std::vector<std::shared_ptr<const ConnectionFigures>> of_user(std::string_view user) const;
  std::vector<std::shared_ptr<const ConnectionFigures>> of_vhost(std::string_view vhost) const;
  std::vector<std::shared_ptr<const ConnectionFigures>> named(std::string_view name) const;
  std::shared_ptr<const ConnectionFigures> find(ConnectionId id) const;
  size_t size() const;
  /// These three leave out the connections whose clients are gone, so that those lock nobody out.
  size_t count_of_user(std::string_view user) const;
  size_t count_of_vhost(std::string_view vhost) const;
  size_t channel_count_of_user(std::string_view user) const;
  ConnectionTotals totals() const;
  std::vector<std::string> alarms() const;  // the reasons that are on, as given to set_blocked

  /// Calls `done`, on any thread, with the queue of each consumer of a channel.
  void consumed_queues(ConnectionId id, uint16_t channel,
                       std::function<void(std::vector<std::shared_ptr<QueueHandle>>)> done) const;

  /// connection.close from the broker's side (320 by the administrator or at shutdown).
  /// Asynchronous: the connection leaves the list once it has ended. False if there is no such
  /// connection. While hundreds of closes are under way, further ones are carried out in slices,
  /// but those connections accept no more commands or deliveries from the call on.
  bool close(ConnectionId id, uint16_t code, const std::string& text);
  void close_all(uint16_t code, const std::string& text);
  void close_of_user(std::string_view user, uint16_t code, const std::string& text);
  void close_of_vhost(std::string_view vhost, uint16_t code, const std::string& text);
  /// Makes the connections of a local user in a vhost give up what the user may no longer do. That
  /// counts as a close for the next function. Returns false if there are none.
  bool follow_rights(std::string_view user, std::string_view vhost);
  /// Runs `then`, at once or on some shard, when all connections that were told to close have sent
  /// their deliveries back. It does not wait for those that are in the middle of a commit.
  void when_closes_are_done(Task then);
  /// Alarms, told apart by their reason: Connection::set_blocked on every connection, those to come
  /// included, while any is on.
  void set_blocked(bool blocked, const std::string& reason);
  /// Closes the newest connection that an alarm has stopped, so that a client can take its place.
  /// It is asynchronous, and repeating it meanwhile closes no other. False if there is none.
  bool close_a_stopped_publisher();
  /// Makes every connection apply its queues' deadlines to the deliveries that are out.
  void review_deadlines();
  /// Returns true for an address of direct reply-to at which nobody listens any more.
  bool is_former_reply_address(std::string_view name) const;

  /// How many commits are giving their publishes to the queues. A stop waits for them.
  std::atomic<uint32_t> commits{0};
  /// How often a connection has moved to another shard.
  std::atomic<uint64_t> moves{0};

  // -- For the session module
  /// Hold this from the check of a limit until the connection or channel is added. Otherwise two
  /// shards could both take the last place. Do not take it while holding another lock.
  std::mutex admission;
  void add(std::shared_ptr<ConnectionFigures> figures, ConnectionHome& home);
  void remove(ConnectionId id);
  void note_stopped(ConnectionId id, ConnectionHome* home);  // null: it is read again
  void note_departed(ConnectionId id);
  /// Who hears replies (direct reply-to), by the secret of the address. Any thread.
  void add_reply_consumer(uint64_t secret);
  void remove_reply_consumer(uint64_t secret);
  bool has_reply_consumer(uint64_t secret) const;
  /// Returns the connection's first home, for ConnectionHome::reach(), or null if it is not listed.
  ConnectionHome* home_of(ConnectionId id) const;

 private:
  struct State;
  static void add_up(ConnectionTotals& sum, const ConnectionFigures& figures);
  bool close(ConnectionId id, const std::shared_ptr<const CloseOrder>& order);
  void close_each(const std::vector<std::shared_ptr<const ConnectionFigures>>& connections,
                  CloseOrder order);

  const std::shared_ptr<State> state_;
};

}  // namespace tarry
