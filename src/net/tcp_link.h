#pragma once

#include <memory>
#include <vector>

#include "net/link_shard.h"
#include "tarrymq/runtime/descriptor.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/runtime/shard_socket.h"
#include "tarrymq/session/connection.h"
#include "tarrymq/session/outbound_port.h"

namespace tarry {

/// One TCP socket and the connection behind it. It reads once per turn and sends once, at the
/// turn's end. Only its present shard may use it, whose LinkShard holds it.
class TcpLink final : public OutboundPort,
                      public TurnHook,
                      public std::enable_shared_from_this<TcpLink> {
 public:
  /// `tls`: on that socket, its handshake done; null: none.
  TcpLink(LinkShard& links, Descriptor socket, std::unique_ptr<TlsStream> tls);
  ~TcpLink() override;

  /// After construction by make_shared: makes the connection and begins to read.
  void start(Connection::Peer peer);
  const std::string& via_node() const { return via_node_; }

  OutboundBuffer& outbound() override { return outbound_; }
  void request_flush() override;
  void set_reading(bool on) override;
  void offer_input() override;
  void close_after_flush() override;
  void close_after_peer() override;
  void send_and_abort() override;
  void hang_up() override;
  bool closed_by_peer() override;
  int64_t unanswered_ms() override;
  /// At the end of the turn: whoever calls may be in the middle of the connection's work.
  void abort() override;
  bool leave_shard() override;
  void join_shard(Shard& shard) override;
  void on_turn_end() override;
  /// Counts in `progress` until the connection has handled what has arrived by now.
  void catch_up(const std::shared_ptr<CatchUp>& progress);
  /// Ends it at once: the connection is told, and the link leaves its shard.
  void finish_now();
  /// Ends it as soon as the connection is ready for that.
  void finish();

 private:
  // What is left to do for the socket; each state only goes on to a later one.
  enum class State : uint8_t {
    open,
    flushing,  // send what is left, then half-close
    draining,  // half-closed, or the peer's turn to close: what still comes is thrown away, so that
               // no reset overtakes our last bytes
    closed,
  };

  void watch(uint32_t events);
  void on_ready(uint32_t events);
  void on_readable();
  void read_on();
  bool receive();
  void take(const std::byte* data, size_t size);
  void offer_pending();
  void trim_pending();
  ssize_t write(ByteSpan bytes);
  void send();
  void end_catch_up();
  void begin_drain();
  void drain();
  void end_connection();

  LinkShard* links_;
  std::shared_ptr<TcpLink> travelling_;  // holds it between two shards
  ShardSocket socket_;  // EPOLLIN may stay on while nothing is read, until it is reported
  const std::unique_ptr<TlsStream> tls_;  // asked for once a read or write, never once a message
  OutboundBuffer outbound_;
  std::unique_ptr<Connection> connection_;
  std::string via_node_;
  std::vector<std::byte> pending_;  // received, not consumed yet
  MemoryClaim input_charge_{
      connection_memory.input};  // pending_, and what was received in this turn
  Timer close_timer_;
  std::shared_ptr<CatchUp> catch_up_;
  size_t catch_up_bytes_ = 0;  // that are still to be read for it, at most
  uint64_t read_in_turn_ = 0;
  State state_ = State::open;
  bool reading_ = true;
  bool offer_wanted_ = false;  // pending_ is worth offering again
  bool read_wanted_ = false;   // at the turn's end
  bool more_there_ = false;    // the last bite was a full one
  bool read_posted_ = false;
  bool failed_ = false;             // finish at the turn's end
  bool hung_up_ = false;            // output is discarded, and input is read to its end
  bool peer_closes_first_ = false;  // no half-close from our side
};

}  // namespace tarry
