#pragma once

#include <string>

#include "tarrymq/links/blocking_client.h"
#include "tarrymq/settings/settings.h"

namespace tarry {

/// The demo's AMQP connection and its output, for the main thread. After the first failure, or a
/// signal to stop, it neither waits nor prints, so a scene need not check each step.
class DemoClient final : public links::BlockingClient {
 public:
  explicit DemoClient(const Settings& settings);

  void declare(std::string_view queue, const FieldTable& arguments);
  /// Publishes a persistent message, whose routing key is the queue's name.
  void publish(std::string_view queue, std::string_view body);
  void say(const std::string& line);

 private:
  void while_waiting(const links::AmqpClient& client) override;
};

}  // namespace tarry
