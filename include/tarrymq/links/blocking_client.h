#pragma once

#include <deque>
#include <functional>
#include <string>

#include "tarrymq/amqp/field_table.h"
#include "tarrymq/io/socket_stream.h"
#include "tarrymq/links/amqp_client.h"

namespace tarry::links {

/// An AMQP connection with one channel, for a thread that may wait. After the first failure it does
/// nothing more, so a caller need not check each step. With TLS, the process must ignore SIGPIPE.
class BlockingClient : private AmqpClient::Events {
 public:
  BlockingClient(LinkUri uri, std::string name)
      : uri_(std::move(uri)), client_(uri_, std::move(name), *this) {}

  void open();
  void close();
  /// What these two send leaves when the client next waits. A body must be under 128 KiB.
  void send(const auto& method) { client_.send(method); }
  void publish(MessagePtr message) { client_.publish(std::move(message), false); }
  /// Waits for the reply, and shows it to `reply`.
  void call(const auto& method, AmqpClient::Reply reply = {}) {
    client_.call(method, std::move(reply));
    wait_for([this] { return !client_.awaits_reply(); });
  }
  /// Waits for a delivery to any consumer. It returns null after a failure.
  MessagePtr receive();
  /// Takes a message that has to be settled. It also returns null if the queue is empty.
  MessagePtr get(std::string_view queue);

  void give_up(const std::string& why, uint16_t reply_code = 0);
  /// Returns "" or the first failure.
  const std::string& failure() const { return failure_; }
  /// Returns the code with which the broker has closed the channel or the connection, or 0.
  uint16_t reply_code() const { return reply_code_; }
  bool has_ended() const { return client_.ended(); }

 protected:
  /// It is called at least 20 times a second during a wait, and may give up.
  virtual void while_waiting(const AmqpClient&) {}

 private:
  void on_open() override {}
  void on_channel_error(uint16_t code, const std::string& text) override { give_up(text, code); }
  std::optional<uint64_t> admit(uint64_t message_bytes) override;
  void on_delivery(MessagePtr message) override { delivered_.push_back(std::move(message)); }

  void wait_for(const std::function<bool()>& is_done);
  /// Returns false if nothing has happened for a moment.
  bool exchange_bytes();

  const LinkUri uri_;
  AmqpClient client_;
  SocketStream stream_;
  std::string unparsed_, failure_;
  std::deque<MessagePtr> delivered_;
  int64_t sent_ms_ = 0;
  uint16_t reply_code_ = 0;
};

/// Returns an empty table if the message has no headers, or malformed properties.
FieldTable headers_of(const Message& message);

}  // namespace tarry::links
