// tarrymqperf: loads an AMQP 0-9-1 broker and says what it did.

#include <CLI/CLI.hpp>
#include <iostream>

#include "perf/link.h"
#include "perf/options.h"
#include "tarrymq/io/privacy.h"
#include "tarrymq/io/uri.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/version.h"
#include "tarrymq/runtime/whole_number.h"

namespace {

using tarry::perf::Options;

void read_uri(const std::string& text, Options& options) {
  tarry::UriForm form = tarry::kBrokerForm;
  form.usual_host = options.host;
  const auto uri = tarry::Uri::parse(text, form);
  if (!uri) tarry::perf::die("--uri: " + uri.error());
  if (!uri->query.empty()) std::cerr << "tarrymqperf: the query of --uri is ignored\n";
  options.tls = uri->tls;
  options.host = uri->where.host;
  options.port = uri->where.port;
  options.user = uri->user.value_or(options.user);
  options.password = uri->password.value_or(options.password);
  options.vhost = uri->vhost.value_or(options.vhost);
}

/// Converts a duration such as 1m30s to a number of units of `unit_ms`.
CLI::Validator duration_in(uint64_t unit_ms) {
  return {[unit_ms](std::string& value) {
            const tarry::DurationRule rule{unit_ms, 0, tarry::kAgeMsMax};
            const auto ms = tarry::parse_duration_ms(value, rule);
            if (!ms) return "got '" + value + "', expected " + tarry::duration_form(rule);
            value = std::to_string(*ms) + (unit_ms == 1 ? "" : "e-3");
            return std::string();
          },
          ""};
}

std::string to_per_second(std::string& value) {
  const auto rate = tarry::parse_pace(value);
  if (!rate) return "got '" + value + "', expected " + std::string(tarry::kPaceForm);
  value = std::to_string(*rate);
  return "";
}

void add_delay(CLI::App* scenario, Options& options) {
  scenario
      ->add_option("--retry-min", options.retry_min_ms,
                   "Value of x-delayed-retry-min in ms (default 100)")
      ->transform(duration_in(1))
      ->check(CLI::PositiveNumber);
}

void add_rest(CLI::App* scenario, Options& options) {
  scenario->add_flag("--fill-only", options.fill_only,
                     "Fill the queues and leave the messages in them");
  scenario->add_flag("--drain-only", options.drain_only,
                     "Drain the messages that an earlier run with --fill-only left");
}

void add_failures(CLI::App* retry, Options& options) {
  retry
      ->add_option("--retry-jitter", options.jitter_percent,
                   "Value of x-delayed-retry-jitter. A retry is early before its shortest delay, "
                   "and late after its longest")
      ->check(CLI::Range(0, 100));
  retry
      ->add_option("--failing", options.failing_percent,
                   "Each message is rejected with this chance in percent (default 100)")
      ->check(CLI::Range(0, 100));
  retry->add_flag("--fill-first", options.fill_first,
                  "Publish all messages before the consumers and the measurement begin");
  auto* way = retry->add_option_group("Other ways to wait")->require_option(0, 1);
  way->add_flag("--wait-queue", options.wait_queue,
                "Delay the messages in a wait queue with a TTL, which works on any broker");
  way->add_flag("--by-rule", options.by_rule,
                "Declare no retries, because a rule gives those that the options describe")
      ->needs(retry->get_option("--retry-min"));
  way->add_flag("--own-delay", options.own_delay,
                "Reject through amq.retry, with an error text and a delay that the consumer draws "
                "from the jitter's range");
  way->add_flag("--planned", options.planned,
                "Reject nothing, but plan each message for a time in the jitter's range");
}

void add_scenarios(CLI::App& app, Options& options) {
  app.add_subcommand("throughput", "Runs publishers and consumers at full speed");
  app.add_subcommand("fanout",
                     "Like throughput, but a fanout exchange copies each message to every queue");
  app.add_subcommand("topic",
                     "Like throughput, but through a topic exchange. Each message goes to one "
                     "queue, and has a routing key of its own unless it is bare")
      ->add_option("--bindings", options.bindings, "Number of bindings per queue (default 3)")
      ->check(CLI::Range(1, 10000));
  app.add_subcommand(
      "latency", "Measures the time from publish to delivery at --rate (default 1000 per second)");
  app.add_subcommand(
      "confirm-latency",
      "Measures the time from publish to confirm, one message at a time per publisher");
  auto* churn = app.add_subcommand(
      "churn", "Creates and removes connections, channels or queues, one after another");
  churn->add_option("--what", options.churned, "What to create (default connections)")
      ->check(CLI::IsMember({"connections", "channels", "queues"}));
  churn->add_option("--hold", options.hold,
                    "Create this many and keep them all, to measure the cost of each");
  churn->add_flag("--pipelined", options.pipelined,
                  "With --hold, send many queue declarations without waiting for each reply");
  auto* backlog =
      app.add_subcommand("backlog", "Fills the queues with --count messages, then drains them");
  backlog->add_flag("--purge", options.purge, "Purge the queues instead of draining them");
  add_rest(backlog, options);
  backlog->add_option("--offset", options.offset,
                      "With --stream and --drain-only, read --count messages from this "
                      "x-stream-offset, such as 5000 or 2h (default first)");
  auto* retry =
      app.add_subcommand("retry", "Rejects each message --rejects times, then acknowledges it");
  auto* dead = app.add_subcommand("dead-letter", "Rejects each message until it is dead-lettered");
  auto* park = app.add_subcommand(
      "park",
      "Rejects each message once into a long delay, then drains the queues when all are due");
  retry
      ->add_option("--rejects", options.rejects,
                   "Number of times to reject each message (default 1)")
      ->check(CLI::Range(0, 1000));
  dead->add_option("--rejects", options.rejects,
                   "Value of x-delivery-limit (default 1); 0 rejects without requeue")
      ->check(CLI::Range(0, 1000));
  for (auto* scenario : {retry, dead, park}) add_delay(scenario, options);
  retry->add_option("--retry-multiplier", options.retry_multiplier,
                    "Value of x-delayed-retry-multiplier; 0 leaves it unset");
  retry
      ->add_option("--retry-max", options.retry_max_ms,
                   "Value of x-delayed-retry-max in ms; 0 leaves it unset")
      ->transform(duration_in(1));
  add_failures(retry, options);
  add_rest(park, options);
  app.add_subcommand("outage",
                     "Rejects everything until the queues have gathered --count messages, then "
                     "acknowledges each. The queues need retries and a breaker, as from "
                     "tarrymqctl protect, and --rate makes the outage longer")
      ->add_flag("--workers-away", options.workers_away,
                 "Connect the consumers only afterwards, which makes it a plain backlog");
}

void need(bool holds, const std::string& what) {
  if (!holds) tarry::perf::die(what);
}

void prepare_streams(Options& options) {
  const bool stored = options.scenario == "backlog";
  need(stored || options.scenario == "throughput" || options.scenario == "confirm-latency",
       "--stream works with throughput, backlog and confirm-latency");
  need(options.fed || options.consumers % options.queues == 0,
       "--stream needs the same number of consumers for each stream");
  options.durable = true;
  options.queue_arguments.emplace_back("x-queue-type", "stream");
  if (options.offset.empty()) options.offset = stored ? "first" : "next";
  // A stream refuses a reader that has no prefetch count or does not acknowledge.
  if (options.prefetch == 0) options.prefetch = 1000;
  if (options.ack_batch == 0) options.ack_batch = 100;
}

void prepare_retries(Options& options) {
  std::erase_if(options.queue_arguments, [&](const auto& argument) {
    if (argument.first != "x-delayed-retry-jitter") return false;
    std::string_view text = argument.second;
    if (text.ends_with('%')) text.remove_suffix(1);  // The broker takes that spelling too.
    const auto percent = tarry::whole_number<uint32_t>(text);
    need(percent && *percent <= 100, "x-delayed-retry-jitter takes a number from 0 to 100");
    options.jitter_percent = percent.value_or(0);
    return true;
  });
  if (options.wait_queue) options.jitter_percent = 0;  // A TTL has none.
  if (!options.planned) return;
  need(options.size_bytes >= 16, "--planned needs bodies of 16 bytes or more");
  options.stamped = true;
  options.rejects = 0;
}

int run(const std::string& scenario, Options& options) {
  using namespace tarry::perf;
  options.scenario = scenario;
  need(options.offset.empty() || (options.reads_stream() && options.drain_only),
       "--offset needs --stream and --drain-only, and does not work with --fed");
  need(options.max_behind == 0 || (scenario == "throughput" && options.consumers > 0),
       "--max-behind needs the scenario throughput and a consumer");
  if (options.stream) prepare_streams(options);
  if (scenario == "retry") prepare_retries(options);
  bool timed = options.seconds > 0, counted = options.count > 0;
  if (scenario == "fanout" || scenario == "topic") options.exchange_type = scenario;
  if (scenario == "retry" || scenario == "dead-letter" || scenario == "park" ||
      scenario == "backlog" || scenario == "outage") {
    if (!counted) options.count = 10'000;
    need(options.publishers > 0 && options.consumers > 0,
         scenario + " needs a publisher and a consumer");
    need(!timed, scenario + " takes --count, not --seconds");
    need(scenario == "backlog" || options.size_bytes >= 8,
         scenario + " needs bodies of 8 bytes or more");
    if (scenario == "retry" || scenario == "outage") {
      need(options.count >= options.publishers, scenario + " needs a message for each publisher");
      need(options.consumers >= std::min(options.queues, options.publishers),
           scenario + " needs a consumer for each queue that has a publisher");
    }
    if (scenario == "retry") return run_retry(options);
    if (scenario == "outage") return run_outage(options);
    if (scenario == "dead-letter") return run_dead_letter(options);
    return scenario == "park" ? run_park(options) : run_backlog(options);
  }
  if (!timed && !counted) options.seconds = 5;
  if (scenario == "churn") return run_churn(options);
  if (scenario == "confirm-latency") return run_confirm_latency(options);
  if (scenario == "latency") {
    if (options.rate == 0) options.rate = 1'000;
    need(options.size_bytes >= 16, "latency needs bodies of 16 bytes or more");
    need(options.publishers > 0 && options.consumers > 0,
         "latency needs a publisher and a consumer");
    return run_latency(options);
  }
  return run_throughput(options);
}

}  // namespace

int main(int argc, char** argv) {
  const std::vector<std::string> words = tarry::take_arguments(argc, argv);
  Options options;
  std::string uri;
  std::vector<std::string> queue_arguments;
  CLI::App app(
      "Generates load on an AMQP 0-9-1 broker. The last line of output is the result as JSON.\n"
      "The exit status is 1 if a message was lost, duplicated, out of order or early.",
      "tarrymqperf");
  app.set_version_flag("--version", std::string("tarrymqperf ") + tarry::kBuild);
  app.require_subcommand(1);
  app.fallthrough();
  app.add_option("--uri", uri,
                 "Broker address: amqp://user:password@host:port/vhost, or amqps:// for TLS (the "
                 "certificate is not verified)");
  app.add_option("--publishers", options.publishers, "Number of publishing connections (default 1)")
      ->check(CLI::Range(0, 10000));
  app.add_option("--consumers", options.consumers, "Number of consuming connections (default 1)")
      ->check(CLI::Range(0, 10000));
  app.add_option("--queues", options.queues,
                 "Number of queues (default 1); connection i uses queue i modulo this number")
      ->check(CLI::Range(1, 100000));
  app.add_option(
      "--size", options.size_bytes,
      "Body size in bytes (default 16); bodies of 8 bytes or more are numbered and checked");
  app.add_option("--seconds", options.seconds,
                 "Seconds to publish for (default 5, unless --count is given)")
      ->transform(duration_in(1000));
  app.add_option("--count", options.count, "Total number of messages from all publishers")
      ->check(CLI::NonNegativeNumber);
  app.add_flag("--persistent", options.persistent, "Publish persistent messages (delivery mode 2)");
  app.add_flag("--bare", options.bare,
               "Omit the message_id, timestamp, content type and three headers of each message");
  app.add_flag("--durable", options.durable, "Declare durable queues");
  auto* stream = app.add_flag("--stream", options.stream,
                              "Declare streams, whose consumers each get every message; the "
                              "defaults are then --prefetch 1000 and --ack-batch 100");
  app.add_flag("--fed", options.fed, "Let the consumers share a queue that the stream feeds")
      ->needs(stream);
  app.add_option("--confirm-window", options.confirm_window,
                 "Maximum number of unconfirmed messages per publisher; 0 turns confirms off");
  app.add_option("--ack-batch", options.ack_batch,
                 "Acknowledge this many deliveries at once; 0 uses automatic acknowledgement");
  app.add_option("--prefetch", options.prefetch,
                 "Prefetch count of each consumer; 0 means no limit")
      ->check(CLI::Range(0, 65535));
  app.add_option("--rate", options.rate,
                 "Messages per second for each publisher; 0 means as fast as possible")
      ->transform(CLI::Validator(to_per_second, ""));
  app.add_option("--max-behind", options.max_behind,
                 "Pause publishing while the consumers are more than this many messages behind, "
                 "on average; 0 never pauses");
  app.add_option("--keys", options.keys,
                 "Give each message a header named key, with one of this many values at random; "
                 "order is then checked for each key");
  app.add_flag("--keys-in-turn", options.keys_in_turn, "Use the keys in turn, and not at random");
  app.add_option("--queue-args", queue_arguments, "Arguments for the queues, each as key=value");
  app.add_option("--queue-prefix", options.queue_prefix,
                 "Name the queues PREFIX.0, PREFIX.1 and so on (default tarrymqperf)");
  app.add_flag("--keep-queues", options.keep_queues, "Use existing queues, and do not delete them");
  app.add_option(
         "--drain-seconds", options.drain_seconds,
         "Seconds without progress after which the run stops waiting for messages (default 30)")
      ->transform(duration_in(1000));
  app.add_option("--broker-pid", options.broker_pid,
                 "Process id of the broker, to report its CPU time and memory");
  app.add_flag("--json-only", options.json_only,
               "Print only the JSON result, without a progress line every second");
  add_scenarios(app, options);
  try {
    app.parse(std::vector<std::string>(words.rbegin(), words.rend() - 1));
  } catch (const CLI::ParseError& error) {
    return app.exit(error);
  }

  if (!uri.empty()) read_uri(uri, options);
  for (const auto& entry : queue_arguments) {
    size_t equals = entry.find('=');
    if (equals == std::string::npos) tarry::perf::die("--queue-args takes key=value, not " + entry);
    options.queue_arguments.emplace_back(entry.substr(0, equals), entry.substr(equals + 1));
  }
  return run(app.get_subcommands().front()->get_name(), options);
}
