// Scenario `park`: every message is rejected once into a delay (--retry-min) that outlasts the
// rejecting; then nobody consumes until all are due, and they are drained.

#include <poll.h>

#include <algorithm>
#include <atomic>
#include <cstdio>

#include "perf/delivery_reader.h"
#include "perf/process_stats.h"
#include "perf/publisher.h"
#include "perf/report.h"

namespace tarry::perf {
namespace {

/// Rejects, or acknowledges, `ack_batch` deliveries at once on each connection. Ends when
/// `messages` came, or when none came for drain_seconds.
class Parker {
 public:
  Parker(const Options& options, bool rejects)
      : options_(options),
        ledger_(options.publishers),
        rejects_(rejects),
        batch_(std::max(options.fitting_ack_batch(), 1u)),
        links_(options, false) {}
  ~Parker() {
    for (Link& link : links_.all) link.finish();
  }

  void run(uint64_t messages) {
    constexpr uint8_t kMultiple = 1, kRequeue = 2;
    int64_t last_move = now_ns(), patience = static_cast<int64_t>(options_.drain_seconds * 1e9);
    bool flushed = false;
    while (received < messages || !flushed) {
      if (links_.wait()) last_move = now_ns();
      if (now_ns() - last_move > patience) return;
      flushed = true;
      for (Receiver& link : links_.all) {
        uint64_t tag = 0;
        auto settle = [&](uint64_t to) {
          link.settle(rejects_ ? kBasicNack : kBasicAck, to, kMultiple | (rejects_ ? kRequeue : 0));
          link.unsettled = 0;
        };
        link.read([&](const Delivery& delivery) {
          if (!ledger_.note(delivery.number)) ++doubled;
          if (!rejects_ && !delivery.redelivered) ++fresh;
          tag = delivery.tag;
          if (++link.unsettled >= batch_) settle(tag);
          received.fetch_add(1, std::memory_order_relaxed);
        });
        if (link.unsettled > 0 && tag != 0) settle(tag);
        flushed = link.flush() && flushed;
      }
    }
  }
  std::atomic<uint64_t> received{0};
  uint64_t doubled = 0, fresh = 0;

 private:
  const Options& options_;
  Ledger ledger_;
  const bool rejects_;
  const uint32_t batch_;
  Receivers links_;
};

/// Runs a parker with a line a second; seconds it took.
double work(Parker& parker, const Options& options, const char* verb) {
  int64_t began = now_ns();
  const auto printer = each_second(options, [&, last = 0ul]() mutable {
    const uint64_t received = parker.received;
    std::printf("%s %lu/s\n", verb, received - last);
    last = received;
  });
  parker.run(options.count);
  return seconds_since(began);
}

}  // namespace

int run_park(const Options& options) {
  if (!options.drain_only) {
    declare_queues(options, {{"x-delayed-retry-min", std::to_string(options.retry_min_ms)},
                             {"x-delayed-retry-multiplier", "1"}});
  }
  Report report(options);
  ProcessStats before = process_stats(options.broker_pid);
  bool well = true;
  if (!options.drain_only) {
    Parker rejector(options, true);
    Filler filler(options);
    double seconds = work(rejector, options, "rejected");
    ProcessStats parked = process_stats(options.broker_pid);
    // Deliveries do not wait for the disk: what was rejected may still be unconfirmed, and a kill
    // that follows may take it away.
    bool confirmed = filler.wait(options.drain_seconds);
    well = confirmed && rejector.received == options.count && rejector.doubled == 0;
    report.number("messages", options.count)
        .number("rejected", rejector.received)
        .number("early_or_doubled", rejector.doubled)
        .rate("rejected_per_s", rejector.received, seconds)
        .number("rss_growth_bytes", grown(before.rss_bytes, parked.rss_bytes))
        .number("heap_growth_bytes", grown(before.heap_bytes, parked.heap_bytes))
        .real("park_cpu_ns_per_message", cpu_ns_each(before, parked, options.count), 0);
  }
  if (!options.fill_only) {
    constexpr uint64_t kGraceMs = 500;
    if (!options.drain_only) ::poll(nullptr, 0, static_cast<int>(options.retry_min_ms + kGraceMs));
    ProcessStats due = process_stats(options.broker_pid);
    Parker drainer(options, false);
    double seconds = work(drainer, options, "drained");
    ProcessStats drained = process_stats(options.broker_pid);
    // What a broker that was killed between two runs had not yet made durable of the rejections,
    // comes as fresh.
    bool fresh_allowed = options.drain_only;
    well = well && drainer.received == options.count && drainer.doubled == 0 &&
           (fresh_allowed || drainer.fresh == 0);
    report.number("drained", drainer.received)
        .number("lost", options.count - std::min<uint64_t>(options.count, drainer.received))
        .number("doubled", drainer.doubled)
        .rate("drained_per_s", drainer.received, seconds)
        .number("rss_growth_drained_bytes", grown(before.rss_bytes, drained.rss_bytes))
        .real("drain_cpu_ns_per_message", cpu_ns_each(due, drained, options.count), 0);
  }
  report.costs(before, process_stats(options.broker_pid), options.count).print();
  if (!options.keep_queues && !options.fill_only) delete_queues(options);
  return well ? 0 : 1;
}

}  // namespace tarry::perf
