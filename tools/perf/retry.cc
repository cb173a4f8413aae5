// Scenario `retry`: every message is rejected k times, then acknowledged; how late (and whether
// ever early) it comes back. The delay of each rejection is reckoned here, from the moment before
// the rejection is sent.

#include <poll.h>

#include <algorithm>
#include <atomic>
#include <cstdio>
#include <memory>
#include <thread>
#include <vector>

#include "perf/delays.h"
#include "perf/delivery_reader.h"
#include "perf/histogram.h"
#include "perf/ledger.h"
#include "perf/link.h"
#include "perf/process_stats.h"
#include "perf/publisher.h"
#include "perf/report.h"
#include "perf/wire.h"

namespace tarry::perf {
namespace {

constexpr int64_t kMs = 1'000'000;

struct MessageState {
  int64_t rejected_ns = 0;  // 0 before the first rejection
  uint32_t rejections = 0;
  bool done = false;
};

/// All consumers on one thread, with poll: the pace is set by the delays.
class Rejector {
 public:
  Rejector(const Options& options, uint64_t per_publisher)
      : options_(options),
        states_(options.publishers, std::vector<MessageState>(per_publisher)),
        links_(options, false) {}

  void run(uint64_t messages, std::atomic<bool>& stop) {
    while (completed < messages && !stop) {
      links_.wait();
      for (Receiver& link : links_.all) {
        link.read([&](const Delivery& delivery) { on_message(link, delivery, link.arrived_ns()); });
        (void)link.flush();  // the rest waits for POLLOUT
      }
    }
    // Acknowledgements that are still in the buffer.
    for (int i = 0; i < 100; ++i) {
      bool all = true;
      for (Link& link : links_.all) all = link.flush() && all;
      if (all) break;
      ::poll(nullptr, 0, 10);
    }
  }

  std::atomic<uint64_t> completed{0}, rejected{0};
  uint64_t early = 0, doubled = 0;
  double early_worst_ms = 0;
  Histogram lags;   // of all returns, behind the latest time that their delays allow
  Histogram waits;  // from the first rejection, or from the publish of a planned job

 private:
  /// Only the broker knows what its jitter has drawn.
  Delays delays_of(uint64_t number, uint32_t rejections) const {
    const Delays range = Delays::of_retry(options_, rejections);
    if (!options_.own_delay && !options_.planned) return range;
    return {range.drawn_ms(number), range.drawn_ms(number)};
  }

  void time_return(uint64_t number, uint32_t rejections, int64_t waited_ns) {
    const Delays delays = delays_of(number, rejections);
    lags.record(waited_ns - static_cast<int64_t>(delays.most_ms) * kMs);
    if (rejections == 1) waits.record(waited_ns);
    const int64_t missing_ns = static_cast<int64_t>(delays.least_ms) * kMs - waited_ns;
    if (missing_ns <= 0) return;
    ++early;
    early_worst_ms = std::max(early_worst_ms, static_cast<double>(missing_ns) / kMs);
  }

  void reject(Link& link, const Delivery& delivery, uint32_t rejections) const {
    constexpr uint32_t kCauses = 10;
    // A wait queue gets the message as a dead letter, so there is no requeue.
    if (!options_.own_delay)
      return link.settle(kBasicReject, delivery.tag, options_.wait_queue ? 0 : 1);
    const auto cause = static_cast<char>('A' + MessageNumber::key(delivery.number, kCauses, false));
    link.settle_by_message(
        delivery.tag,
        {{"x-retry-delay", std::to_string(delays_of(delivery.number, rejections).least_ms)},
         {"x-retry-error", std::string("TimeoutError: service ") + cause +
                               " did not answer for order " + std::to_string(delivery.number)}});
  }

  void on_message(Link& link, const Delivery& delivery, int64_t arrived_ns) {
    uint32_t publisher = MessageNumber::publisher(delivery.number);
    uint64_t sequence = MessageNumber::sequence(delivery.number);
    if (publisher >= states_.size() || sequence >= states_[publisher].size())
      die("received a message that was never sent");
    MessageState& state = states_[publisher][sequence];
    if (options_.planned)
      time_return(delivery.number, 1, arrived_ns - static_cast<int64_t>(delivery.stamp));
    if (state.rejections > 0)
      time_return(delivery.number, state.rejections, arrived_ns - state.rejected_ns);
    if (state.done) ++doubled;
    if (state.rejections >= options_.rejects ||
        MessageNumber::key(delivery.number + 1, 100, false) >= options_.failing_percent) {
      link.settle(kBasicAck, delivery.tag, 0);
      if (!state.done) completed.fetch_add(1, std::memory_order_relaxed);
      state.done = true;
    } else {
      reject(link, delivery, ++state.rejections);
      state.rejected_ns = now_ns();
      rejected.fetch_add(1, std::memory_order_relaxed);
    }
  }

  const Options& options_;
  std::vector<std::vector<MessageState>> states_;  // by publisher and sequence
  Receivers links_;
};

std::string wait_queue_name(const Options& options, uint32_t queue) {
  return queue_name(options, queue) + ".wait";
}

/// The wait-queue pattern, with standard arguments alone: dead letters go to a queue whose messages
/// expire back.
void declare_wait_queues(const Options& options) {
  Link link(options);
  for (uint32_t i = 0; i < options.queues; ++i) {
    if (!options.keep_queues) delete_queue(link, queue_name(options, i));
    delete_queue(link, wait_queue_name(options, i));
    Arguments waiting = {{"x-message-ttl", std::to_string(options.retry_min_ms)},
                         {"x-dead-letter-exchange", ""},
                         {"x-dead-letter-routing-key", queue_name(options, i)}};
    declare_queue(link, wait_queue_name(options, i), options.durable, waiting);
    auto arguments = options.queue_arguments;
    arguments.insert(arguments.end(), {{"x-dead-letter-exchange", ""},
                                       {"x-dead-letter-routing-key", wait_queue_name(options, i)}});
    declare_queue(link, queue_name(options, i), options.durable, arguments);
  }
}

Arguments retry_arguments(const Options& options) {
  if (options.planned) return {{"x-job-due-by", "header:eta"}};
  if (options.by_rule) return {};
  Arguments arguments = {{"x-delayed-retry-min", std::to_string(options.retry_min_ms)},
                         {"x-delivery-limit", std::to_string(options.rejects + 5)}};
  // Even 0 is named, or the queue would inherit the jitter of a rule.
  arguments.emplace_back("x-delayed-retry-jitter", std::to_string(options.jitter_percent));
  if (options.retry_multiplier > 0) {
    arguments.emplace_back("x-delayed-retry-multiplier", std::to_string(options.retry_multiplier));
  }
  if (options.retry_max_ms > 0)
    arguments.emplace_back("x-delayed-retry-max", std::to_string(options.retry_max_ms));
  return arguments;
}

}  // namespace

int run_retry(const Options& options) {
  if (options.wait_queue)
    declare_wait_queues(options);
  else
    declare_queues(options, retry_arguments(options));
  uint64_t share = options.count / options.publishers, messages = share * options.publishers;
  Options published = options;
  published.count = messages;
  std::unique_ptr<Filler> filler;
  if (options.fill_first) {
    filler = std::make_unique<Filler>(published);
    filler->finish(options.drain_seconds);
  }
  Rejector rejector(options, share);
  ProcessStats before = process_stats(options.broker_pid);
  int64_t began = now_ns();
  std::atomic<bool> stop{false};
  std::thread rejecting([&] {
    rejector.run(messages, stop);
    stop = true;
  });
  if (!filler) filler = std::make_unique<Filler>(published);
  // The slowest way through: every delay, one after another, and the patience on top of the last
  // sign of life.
  uint64_t last = 0;
  const uint64_t delay_ms = Delays::of_retry(options, std::max(options.rejects, 1U)).most_ms;
  const int64_t longest =
      static_cast<int64_t>(delay_ms) * kMs + static_cast<int64_t>(options.drain_seconds * 1e9);
  int64_t last_move = began;
  for (int second = 1; !stop; ++second) {
    while (!stop && now_ns() < began + second * 1'000 * kMs) ::poll(nullptr, 0, 10);
    uint64_t moved = rejector.completed + rejector.rejected;
    if (!options.json_only && !stop) {
      std::printf("%4d s  sent %lu  rejected %lu  completed %lu\n", second,
                  filler->counters.sent.load(), rejector.rejected.load(),
                  rejector.completed.load());
      std::fflush(stdout);
    }
    if (moved != last) last_move = now_ns();
    last = moved;
    if (now_ns() - last_move > longest) stop = true;
  }
  rejecting.join();
  double seconds = seconds_since(began);
  ProcessStats after = options.broker_pid > 0 ? process_stats(options.broker_pid) : before;
  uint64_t completed = rejector.completed;
  const Histogram& lags = rejector.lags;
  auto ms = [](uint64_t ns) { return static_cast<double>(ns) / kMs; };
  Report(options)
      .text("by", options.wait_queue ? "wait-queue" : "retry")
      .number("messages", messages)
      .number("completed", completed)
      .number("lost", messages - completed)
      .number("doubled", rejector.doubled)
      .number("rejected", rejector.rejected)
      .number("early", rejector.early)
      .real("early_worst_ms", rejector.early_worst_ms, 3)
      .real("lag_p50_ms", ms(lags.at(0.5)), 3)
      .real("lag_p99_ms", ms(lags.at(0.99)), 3)
      .real("lag_p999_ms", ms(lags.at(0.999)), 3)
      .real("lag_max_ms", ms(lags.max()), 3)
      .real("wait_p1_ms", ms(rejector.waits.at(0.01)), 3)
      .real("wait_p50_ms", ms(rejector.waits.at(0.5)), 3)
      .real("wait_p99_ms", ms(rejector.waits.at(0.99)), 3)
      .rate("completed_per_s", completed, seconds)
      .real("seconds", seconds, 3)
      .costs(before, after, messages)
      .reads(before, after, messages)
      .print();
  if (completed < messages)
    warn(
        "some messages did not arrive. If too many fail in a row, a breaker holds the rest back; "
        "then lower --failing");
  if (rejector.early > 0 && options.by_rule)
    warn(
        "some retries came early. Check that a rule covers the queues, and that --retry-min and "
        "--retry-jitter describe it");
  filler.reset();
  if (!options.keep_queues) delete_queues(options);
  if (options.wait_queue) {
    Link link(options);
    for (uint32_t i = 0; i < options.queues; ++i) delete_queue(link, wait_queue_name(options, i));
  }
  return completed == messages && rejector.early == 0 && rejector.doubled == 0 ? 0 : 1;
}

}  // namespace tarry::perf
