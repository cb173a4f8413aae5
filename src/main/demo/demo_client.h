#pragma once

#include <optional>
#include <string>

#include "tarrymq/amqp/field_table.h"
#include "tarrymq/amqp/frame_encoder.h"
#include "tarrymq/runtime/descriptor.h"
#include "tarrymq/settings/settings.h"

namespace tarry {

/// The demo's AMQP connection and its output, for the main thread. After the first failure, or a
/// signal to stop, it neither waits nor prints, so a scene need not check each step.
class DemoClient {
 public:
  struct Delivery {
    std::string queue, body;
    uint64_t tag = 0;
    FieldTable headers;
  };

  explicit DemoClient(const Settings& settings);
  void close();

  void declare(std::string_view queue, const FieldTable& arguments);
  /// The body must fit into one frame, and must not be empty.
  void publish(std::string_view queue, std::string_view body);
  void consume(std::string_view queue);
  /// Sends a method on the channel. It leaves when the client next waits for the broker.
  void send(const auto& method) { append_method(out_, 1, method); }
  /// Waits for a message from any queue. It returns nothing after a failure.
  std::optional<Delivery> receive();

  void say(const std::string& line);
  void give_up(const std::string& why);
  /// Returns "" or the reason why the demo cannot go on.
  const std::string& failure() const { return failure_; }

 private:
  void exchange_bytes();
  /// The payload is valid until the next call. It is empty after a failure.
  ByteSpan next_frame();
  /// Skips other methods. It returns nothing after a failure.
  template <class M>
  std::optional<M> await();

  Descriptor socket_;
  FrameString out_;
  std::string in_, failure_;
  size_t taken_bytes_ = 0;  // of in_
};

}  // namespace tarry
