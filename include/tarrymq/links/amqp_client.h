#pragma once

#include <deque>
#include <functional>
#include <optional>
#include <string>

#include "tarrymq/amqp/frame_encoder.h"
#include "tarrymq/io/uri.h"
#include "tarrymq/links/message.h"

namespace tarry::links {

/// Advice for a connection without TLS that ends before it is open.
inline constexpr char kMayWantTls[] =
    "; check the port and the login, and write amqps:// if the port has TLS";

/// The client's side of an AMQP connection with one channel. It does no I/O and reads no clock.
class AmqpClient {
 public:
  /// None of these may destroy the client.
  class Events {
   public:
    virtual ~Events() = default;
    virtual void on_open() = 0;
    /// The server has closed the channel, and calls that had no answer get none. A new channel is
    /// already being opened.
    virtual void on_channel_error(uint16_t code, const std::string& text) = 0;
    /// Returns how many bytes of a body to keep. With nothing, feed() stops before this message.
    virtual std::optional<uint64_t> admit(uint64_t /*message_bytes*/) { return 0; }
    virtual void on_delivery(MessagePtr) {}
    virtual void on_return(const Message&) {}
    virtual void on_confirm(uint64_t /*number*/, bool /*multiple*/, bool /*accepted*/) {}
    virtual void on_cancelled() {}
  };
  using Reply = std::function<void(const Method&)>;

  /// `uri` and `events` outlive the client. The server shows `name` for the connection.
  AmqpClient(const LinkUri& uri, std::string name, Events& events);

  /// Handles the whole frames in `bytes`, and returns how many bytes they had.
  size_t feed(ByteSpan bytes);
  /// Returns the next bytes to send, which stay the same until sent() has taken them.
  ByteSpan output();
  void sent(size_t bytes) { sent_ += bytes; }

  /// These three use the channel. They require has_room() if anything has been published. The
  /// message of a basic.get arrives as a delivery, after the reply.
  void send(const auto& method) { append_method(out_, 1, method); }
  template <class M>
  void call(const M& method, Reply reply = {}) {
    send(method);
    calls_.push_back({M::id + 1, std::move(reply)});  // So it is with all that a link calls.
  }
  /// The header must fit into a frame.
  void publish(MessagePtr message, bool mandatory);
  /// Does nothing if the server knows no convoys (kConvoyKey). It requires has_room() too.
  void begin_convoy();
  void heartbeat() { append_heartbeat(out_); }
  void close();
  /// Frees the buffer if it is empty.
  void trim() {
    if (out_.bytes.empty()) out_.bytes.shrink_to_fit();
  }

  bool open() const { return state_ == State::open; }
  bool ended() const { return state_ == State::ended; }
  /// Says why it has ended, or is "" if close() was the cause.
  const std::string& failure() const { return failure_; }
  /// The reply code with which the server has closed the connection, or 0.
  uint16_t close_code() const { return close_code_; }
  bool has_room() const { return !large_ && out_.bytes.size() < kOutputBytes; }
  bool has_output() const { return large_ || sent_ < out_.bytes.size(); }
  bool awaits_reply() const { return !calls_.empty(); }
  bool stalled() const { return stalled_; }  // by admit()
  uint64_t replies() const { return replies_; }
  const std::optional<std::string>& blocked() const { return blocked_; }
  bool is_external() const { return external_; }  // The certificate has named the user.
  uint32_t frame_max() const { return frame_max_; }
  int64_t heartbeat_s() const { return heartbeat_s_; }

 private:
  static constexpr size_t kOutputBytes = 128 << 10;
  static constexpr uint32_t kUsualFrameBytes = 128 << 10, kFrameBytesMax = 1 << 20;
  enum class State : uint8_t { start, tune, opening, open, closing, ended };
  struct Call {
    uint32_t reply_id;
    Reply reply;
  };

  bool begin_delivery(ByteSpan payload);
  void expect_message(uint64_t tag, bool redelivered, std::string_view exchange,
                      std::string_view key);
  void on_connection_method(const Method& method, uint32_t id);
  void on_channel_method(const Method& method, uint32_t id);
  void on_header(ByteSpan payload);
  void on_body(ByteSpan payload);
  void log_in(const method::ConnectionStart& start);
  void fail(std::string why);

  const LinkUri& uri_;
  const std::string name_;
  Events& events_;
  State state_ = State::start;
  std::string failure_;
  uint16_t close_code_ = 0;
  bool external_ = false, knows_convoys_ = false;
  uint32_t frame_max_ = kUsualFrameBytes;
  int64_t heartbeat_s_ = 0;
  std::optional<std::string> blocked_;
  std::deque<Call> calls_;
  uint64_t replies_ = 0;

  FrameString out_;
  size_t sent_ = 0;   // of out_
  MessagePtr large_;  // Its body goes out a frame at a time.
  size_t large_sent_ = 0;

  MessagePtr arriving_;
  bool is_return_ = false, stalled_ = false;
  uint64_t bytes_to_come_ = 0, bytes_to_keep_ = 0;
};

}  // namespace tarry::links
