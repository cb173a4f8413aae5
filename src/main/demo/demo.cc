#include "main/demo/demo.h"

#include <stdlib.h>

#include <cerrno>
#include <chrono>
#include <cstdio>
#include <cstring>
#include <filesystem>
#include <set>
#include <string>

#include "main/daemon.h"
#include "main/process_steps.h"
#include "main/start_watch.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/io/listening.h"
#include "tarrymq/links/blocking_client.h"
#include "tarrymq/runtime/disk_space.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/settings/settings.h"

namespace tarry {
namespace {

constexpr char kDemoDeadLetters[] = "failed-messages";
constexpr uint16_t kDemoBreakerFailures = 5;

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

double demo_clock_ms() {
  const auto now = std::chrono::steady_clock::now();
  return std::chrono::duration<double, std::milli>(now.time_since_epoch()).count();
}

void open_demo_queue(DemoClient& client, std::string_view queue, FieldTable arguments) {
  arguments.set("x-dead-letter-exchange", FieldValue::text(""));
  arguments.set("x-dead-letter-routing-key", FieldValue::text(kDemoDeadLetters));
  client.declare(queue, arguments);
  client.call(method::BasicConsume{.queue = queue});
}

void conclude_scene(DemoClient& client, bool right, const std::string& results) {
  client.say((right ? "\ndone: " : "\nWRONG: ") + results);
  if (!right) client.give_up("the results are wrong");
}

/// Prints the letter, and returns the reason of its death.
std::string show_dead_letter(DemoClient& client, const links::Message& letter) {
  client.say(fmt::format("\nThe message is now in '{}':\n  body     {}", letter.key,
                         printable(letter.body)));
  const FieldTable headers = links::headers_of(letter);
  const FieldValue* deaths = headers.find("x-death");
  const FieldArray* list = deaths ? deaths->array() : nullptr;
  const FieldTable* death = list && !list->empty() ? list->front().table() : nullptr;
  std::string text;
  for (const char* name : {"queue", "count", "reason"}) {
    const FieldValue* value = death ? death->find(name) : nullptr;
    text = value ? printable(value->to_text()) : "-";
    client.say(fmt::format("  x-death  {:<7} {}", name, text));
  }
  return text;
}

void show_retries(DemoClient& client) {
  constexpr int64_t kLimit = 5, kMinMs = 200, kMaxMs = 3000;
  FieldTable arguments;
  arguments.set("x-delayed-retry-min", FieldValue::int64(kMinMs));
  arguments.set("x-delayed-retry-multiplier", FieldValue::int64(2));
  arguments.set("x-delayed-retry-max", FieldValue::int64(kMaxMs));
  arguments.set("x-delivery-limit", FieldValue::int64(kLimit));
  open_demo_queue(client, "orders", arguments);
  client.publish("orders", "order 4711");
  client.say(fmt::format(
      "Queue 'orders' retries after {} ms and doubles the delay each time, up to {} ms.\n"
      "After {} redeliveries, it moves a rejected message to '{}'.\n"
      "The demo publishes 'order 4711' and rejects every delivery:\n\n"
      "delivery  x-delivery-count  planned delay  real delay",
      kMinMs, kMaxMs, kLimit, kDemoDeadLetters));

  int64_t deliveries = 0, early = 0, miscounted = 0;
  double rejected_at_ms = 0;
  std::string reason = "-";
  while (const auto delivery = client.receive()) {
    const double real_ms = demo_clock_ms() - rejected_at_ms;
    if (delivery->key == kDemoDeadLetters) {
      reason = show_dead_letter(client, *delivery);
      break;
    }
    const FieldTable headers = links::headers_of(*delivery);
    const FieldValue* header = headers.find("x-delivery-count");
    const int64_t count = header ? header->integer().value_or(-1) : 0;
    if (count != deliveries) ++miscounted;
    if (++deliveries == 1) {
      client.say("       1                 -              -           -");
    } else {
      const int64_t planned_ms = std::min(kMinMs << (deliveries - 2), kMaxMs);
      if (real_ms < static_cast<double>(planned_ms)) ++early;
      client.say(
          fmt::format("{:8}  {:16}  {:10} ms  {:7.1f} ms", deliveries, count, planned_ms, real_ms));
    }
    if (deliveries > kLimit + 1) break;
    rejected_at_ms = demo_clock_ms();
    client.send(method::BasicNack{.delivery_tag = delivery->tag, .requeue = true});
  }
  conclude_scene(client,
                 deliveries == kLimit + 1 && early + miscounted == 0 && reason == "delivery_limit",
                 fmt::format("{} deliveries, {} early, reason {}", deliveries, early, reason));
}

void show_outage(DemoClient& client) {
  constexpr size_t kPayments = 200;
  constexpr double kOutageS = 2;
  FieldTable arguments;
  arguments.set("x-delayed-retry-delays", FieldValue::text("100ms,200ms,200ms"));
  arguments.set("x-breaker-failures", FieldValue::int64(kDemoBreakerFailures));
  open_demo_queue(client, "payments", arguments);
  for (size_t i = 0; i < kPayments; ++i) client.publish("payments", fmt::format("payment {}", i));
  client.say(fmt::format(
      "\nQueue 'payments' has {} messages and retries for only 0.5 s, but the bank is down for "
      "{:.0f} s.\nWith x-breaker-failures: {}, the broker notices the outage:\n",
      kPayments, kOutageS, kDemoBreakerFailures));

  std::set<std::string> paid;
  size_t failed = 0, dead = 0;
  const double begin_ms = demo_clock_ms();
  while (paid.size() < kPayments && dead == 0) {
    const auto delivery = client.receive();
    if (!delivery) return;
    const double seconds = (demo_clock_ms() - begin_ms) / 1000;
    const auto tell = [&](const std::string& event) {
      client.say(fmt::format("{:5.1f} s  {}", seconds, event));
    };
    if (delivery->key == kDemoDeadLetters) {
      ++dead;
    } else if (seconds >= kOutageS && failed > kDemoBreakerFailures) {  // Always show a probe.
      if (paid.empty()) tell("a probe succeeds, so the breaker closes");
      paid.insert(delivery->body);
      client.send(method::BasicAck{delivery->tag});
    } else if (++failed >= kDemoBreakerFailures) {
      // The first calls fail together, so that on a slow machine no retry comes between them.
      const bool opens = failed == kDemoBreakerFailures;
      tell(opens ? fmt::format("{} different messages have failed, so the breaker opens", failed)
                 : "a probe fails, which costs no retry");
      client.send(method::BasicNack{delivery->tag, opens, true});
    }
  }
  conclude_scene(client, dead == 0,
                 fmt::format("{} of {} paid, {} dead letters, {} failed calls", paid.size(),
                             kPayments, dead, failed));
}

int show_scenes(const Settings& settings) {
  const SystemClock clock;
  OAuth no_provider(clock);
  const auto daemon = Daemon::start(settings, no_provider);
  if (stop_requested()) return fail(kExitFailed, "the demo stopped: it was interrupted");
  if (!daemon) return fail(kExitRefused, daemon.error());
  DemoClient client(settings);
  client.say("The demo runs a temporary broker: " + printable((*daemon)->where()) + "\n");
  client.call(method::BasicQos{.prefetch_count = kDemoBreakerFailures});
  client.declare(kDemoDeadLetters, {});
  client.call(method::BasicConsume{.queue = kDemoDeadLetters, .no_ack = true});
  show_retries(client);
  show_outage(client);
  client.close();
  client.say(
      "\nTo start a broker that keeps running, repeat the command without --demo.\n"
      "The README has a worker to try on it, and docs/tutorial.md goes on from there.");
  if (client.failure().empty()) return kExitWell;
  return fail(kExitFailed, "the demo stopped: " + client.failure());
}

/// Makes a new directory in `parent` and sets data_dir. Returns "" or what is wrong with `parent`.
std::string make_demo_directory(const std::string& parent, Settings& settings) {
  constexpr uint64_t kMiB = 1 << 20, kDataMiB = 8;
  const uint64_t needed_mib = settings.disk_free_min_bytes / kMiB + kDataMiB;
  struct statvfs disk {};
  if (::statvfs(parent.c_str(), &disk) == 0 && disk_space_of(disk).free_bytes < needed_mib * kMiB)
    return fmt::format("less than {} MiB are free", needed_mib);
  settings.data_dir = parent + "/tarrymq-demo-XXXXXX";
  return ::mkdtemp(settings.data_dir.data()) ? "" : std::strerror(errno);
}

}  // namespace

int run_demo(const SettingLayer& flags) {
  block_signals();
  const SettingLayer own{"the demo",
                         {{"bind", "127.0.0.1"},
                          {"amqp_port", "0"},
                          {"http_port", "0"},
                          {"workers", "1"},
                          {"log_level", "error"},
                          {"disk_free_min_bytes", "1048576"}}};
  auto settings = resolve_settings(std::vector{own, flags});
  if (settings) settings = look_up_bind(*settings);
  if (!settings) return fail(kExitRefused, settings.error().line);
  if (const std::string error = set_up_logs(*settings); !error.empty())
    return fail(kExitRefused, error);
  if (settings->amqp_port == 0) {
    const auto free_port = open_port(settings->bind_addresses, 0, "amqp_port");
    if (!free_port) return fail(kExitRefused, free_port.error());
    settings->amqp_port = free_port->number;
  }

  const char* variable = ::getenv("TMPDIR");
  const bool chosen = variable != nullptr && *variable != '\0';
  const std::string parent = chosen ? variable : "/tmp";
  const std::string error = make_demo_directory(parent, *settings);
  // A container with a read-only root can still write to /dev/shm.
  if (!error.empty() && (chosen || !make_demo_directory("/dev/shm", *settings).empty())) {
    return fail(kExitRefused, "the demo cannot keep its data in " + parent + ": " + error +
                                  "; set TMPDIR to a writable directory with enough space");
  }
  const int status = show_scenes(*settings);
  std::error_code left;
  std::filesystem::remove_all(settings->data_dir, left);
  if (left) return fail(kExitFailed, "cannot remove " + settings->data_dir + ": " + left.message());
  return status;
}

}  // namespace tarry
