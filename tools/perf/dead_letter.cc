// Scenario `dead-letter`: every message is rejected until it dies, and must come out of the
// dead-letter queue once.
// --rejects 0: rejected without requeue, which any broker understands; else the delivery limit is
// --rejects.

#include <poll.h>

#include <algorithm>
#include <atomic>
#include <cstdio>
#include <memory>
#include <thread>
#include <vector>

#include "perf/delivery_reader.h"
#include "perf/publisher.h"
#include "perf/report.h"

namespace tarry::perf {
namespace {

std::string dead_name(const Options& options) { return options.queue_prefix + ".dead"; }

void declare_dying(const Options& options) {
  Link link(options);
  delete_queue(link, dead_name(options));
  declare_queue(link, dead_name(options), options.durable, {});
  Arguments arguments = {{"x-dead-letter-exchange", ""},
                         {"x-dead-letter-routing-key", dead_name(options)}};
  if (options.rejects > 0) {
    arguments.insert(arguments.end(),
                     {{"x-delayed-retry-min", std::to_string(options.retry_min_ms)},
                      {"x-delayed-retry-multiplier", "1"},
                      {"x-delivery-limit", std::to_string(options.rejects)}});
  }
  declare_queues(options, arguments);
}

/// Rejects what comes from the queues and counts what comes from the dead-letter queue; one thread.
class Undertaker {
 public:
  explicit Undertaker(const Options& options)
      : options_(options),
        ledger_(options.publishers),
        due_ns_(options.publishers, std::vector<int64_t>(options.count / options.publishers + 1)),
        links_(options, false) {
    consume(links_.all.emplace_back(options), dead_name(options), true);
    links_.all.back().make_asynchronous();
  }
  void run(const std::atomic<bool>& stop) {
    while (!stop) {
      links_.wait();
      for (Receiver& link : links_.all) {
        link.read([&](const Delivery& delivery) {
          if (&link == &links_.all.back()) {  // of the dead-letter queue
            last_letter_ns = link.arrived_ns();
            if (!ledger_.note(delivery.number))
              ++doubled;
            else
              buried.fetch_add(1, std::memory_order_relaxed);
            return;
          }
          last_rejection_ns = link.arrived_ns();
          time_retry(delivery.number, last_rejection_ns);
          link.settle(kBasicReject, delivery.tag, options_.rejects > 0 ? 1 : 0);  // requeue
          rejected.fetch_add(1, std::memory_order_relaxed);
        });
        (void)link.flush();
      }
    }
  }
  std::atomic<uint64_t> rejected{0}, buried{0};
  uint64_t doubled = 0;
  int64_t last_rejection_ns = 0, last_letter_ns = 0;
  Histogram lags;  // how long after its due time each retry arrived

 private:
  void time_retry(uint64_t number, int64_t now) {
    const uint32_t publisher = MessageNumber::publisher(number);
    const uint64_t sequence = MessageNumber::sequence(number);
    if (publisher >= due_ns_.size() || sequence >= due_ns_[publisher].size())
      die("received a message that was never sent");
    int64_t& due = due_ns_[publisher][sequence];
    if (due != 0) lags.record(now - due);
    due = now + static_cast<int64_t>(options_.retry_min_ms) * 1'000'000;
  }

  const Options& options_;
  Ledger ledger_;
  std::vector<std::vector<int64_t>> due_ns_;  // by publisher and sequence; 0 before a rejection
  Receivers links_;
};

}  // namespace

int run_dead_letter(const Options& options) {
  declare_dying(options);
  Undertaker undertaker(options);
  ProcessStats before = process_stats(options.broker_pid);
  int64_t began = now_ns(), last_move = began,
          patience = static_cast<int64_t>(options.drain_seconds * 1e9);
  std::atomic<bool> stop{false};
  std::thread rejecting([&] { undertaker.run(stop); });
  auto filler = std::make_unique<Filler>(options);
  uint64_t last = 0;
  auto printer = each_second(options, [&] {
    std::printf("sent %lu  rejected %lu  dead %lu\n", filler->counters.sent.load(),
                undertaker.rejected.load(), undertaker.buried.load());
  });
  while (undertaker.buried < options.count && now_ns() - last_move < patience) {
    ::poll(nullptr, 0, 2);
    uint64_t moved = undertaker.rejected + undertaker.buried;
    if (moved != last) last_move = now_ns();
    last = moved;
  }
  double seconds = seconds_since(began);
  stop = true;
  rejecting.join();
  printer = {};
  ProcessStats after = options.broker_pid > 0 ? process_stats(options.broker_pid) : before;
  uint64_t buried = undertaker.buried, rejections = options.count * (options.rejects + 1ull);
  Report(options)
      .number("messages", options.count)
      .number("dead", buried)
      .number("lost", options.count - buried)
      .number("doubled", undertaker.doubled)
      .number("rejected", undertaker.rejected)
      .number("rejections_expected", rejections)
      .real("lag_p50_ms", static_cast<double>(undertaker.lags.at(0.5)) * 1e-6, 3)
      .real("lag_p99_ms", static_cast<double>(undertaker.lags.at(0.99)) * 1e-6, 3)
      .real("lag_max_ms", static_cast<double>(undertaker.lags.max()) * 1e-6, 3)
      .real("last_letter_ms",
            static_cast<double>(undertaker.last_letter_ns - undertaker.last_rejection_ns) * 1e-6, 3)
      .rate("dead_per_s", buried, seconds)
      .real("seconds", seconds, 3)
      .costs(before, after, options.count)
      .print();
  filler.reset();
  if (!options.keep_queues) {
    delete_queues(options);
    Link link(options);
    delete_queue(link, dead_name(options));
  }
  return buried == options.count && undertaker.doubled == 0 && undertaker.rejected == rejections
             ? 0
             : 1;
}

}  // namespace tarry::perf
