#pragma once

#include <memory>

#include "sim/scenario/history.h"
#include "sim/sim_link.h"
#include "tarrymq/amqp/methods.h"

namespace tarry::scenario {

/// Sends steps over one AMQP connection and writes what comes back into the history's last round.
/// It throws if the broker breaks the protocol.
class Client {
 public:
  Client(int number, History& history, Broker& broker, size_t shard);
  ~Client();

  bool connected() const { return !link_->ended(); }
  bool has_channel() const { return open_; }
  void open_channel();
  /// Returns false if the step lacks its object, such as a delivery to settle.
  bool can_do(const Step& step) const;
  /// Returns true if sending the step now could cost an earlier request its answer.
  bool must_wait_before(const Step& step) const;
  bool idle() const { return replies_.empty() && confirms_.empty(); }
  const std::set<int>& consumers() const { return consumers_; }

  /// `id` names the message or consumer that the step creates.
  void send(const Step& step, int id);
  /// Records that the broker is about to close the connection.
  void expect_shutdown();
  void read();

 private:
  struct Reply {
    uint32_t method;
    Request* request;  // null if the model does not need to know
  };

  template <class M>
  void write(const M& method, uint16_t channel = 1);
  template <class M>
  void call(const M& method, uint32_t reply, Request* request = nullptr);
  void send_topology(Request& request);
  void consume(Request& request, int id);
  void publish(Request& request, int id);
  void settle(Request& request);
  void end_transaction(Request& request);
  void round_trip(Request& request);
  void await_confirm(Request& request);

  void on_method(uint32_t id, const Method& method);
  void on_reply(uint32_t id, const Method& method);
  void on_content(const Method& method, ByteSpan header, ByteSpan body);
  void on_confirm(uint64_t number, bool multiple, const char* answer);
  void on_channel_error(int code);
  void forget_channel();
  Request& add_request(Action action);

  const int number_;
  History& history_;
  SessionSettings settings_;
  std::shared_ptr<sim::SimLink> link_;
  bool open_ = false;
  std::deque<Reply> replies_;
  std::map<uint64_t, Request*> confirms_;
  Request* may_fail_ = nullptr;  // the latest request that can close the channel
  Request* leaving_ = nullptr;   // the end of the connection answers it
  uint64_t published_ = 0, last_tag_ = 0;
  std::set<int> held_, consumers_, no_ack_consumers_;
  Request transaction_;
};

}  // namespace tarry::scenario
