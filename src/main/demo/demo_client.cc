#include "main/demo/demo_client.h"

#include <cerrno>
#include <cstdio>
#include <cstring>

#include "main/process_steps.h"
#include "tarrymq/amqp/properties.h"

namespace tarry {
namespace {

LinkUri demo_uri(const Settings& settings) {
  LinkUri uri;
  uri.where = {settings.bind, static_cast<uint16_t>(settings.amqp_port)};
  uri.user = settings.default_user;
  uri.password = settings.default_password;
  uri.vhost = settings.default_vhost;
  uri.mechanisms = {"PLAIN"};
  uri.heartbeat_s = 0;  // The user may suspend the demo.
  uri.connection_timeout_ms = 60'000;
  return uri;
}

}  // namespace

DemoClient::DemoClient(const Settings& settings) : BlockingClient(demo_uri(settings), "the demo") {
  open();
}

void DemoClient::declare(std::string_view queue, const FieldTable& arguments) {
  const std::string table = arguments.encode();
  call(method::QueueDeclare{.queue = queue, .durable = true, .arguments = as_bytes(table)});
}

void DemoClient::publish(std::string_view queue, std::string_view body) {
  PropertiesBuilder properties;
  properties.delivery_mode = 2;
  const auto message = std::make_shared<links::Message>();
  message->key = queue;
  message->header = properties.build(body.size());
  message->body = body;
  BlockingClient::publish(message);
}

void DemoClient::while_waiting(const links::AmqpClient& client) {
  const sigset_t signals = awaited_signals();
  const timespec at_once{};
  if (::sigtimedwait(&signals, nullptr, &at_once) > 0) give_up("it was interrupted");
  if (client.blocked()) give_up("the broker blocks publishers: " + *client.blocked());
}

void DemoClient::say(const std::string& line) {
  if (failure().empty() && (std::puts(line.c_str()) < 0 || std::fflush(stdout) != 0))
    give_up(std::string("cannot write the output: ") + std::strerror(errno));
}

}  // namespace tarry
