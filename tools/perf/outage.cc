// Scenario `outage`: the workers reject every message until the queues have gathered --count of
// them. Then their service is back, and they acknowledge each one.

#include <optional>

#include "perf/delivery_reader.h"
#include "perf/process_stats.h"
#include "perf/publisher.h"
#include "perf/report.h"

namespace tarry::perf {
namespace {

class Workers {
 public:
  explicit Workers(const Options& options) : ledger_(options.publishers), links_(options, false) {}
  ~Workers() {
    for (Link& link : links_.all) link.finish();
  }

  /// Settles what has arrived, or waits a moment. Returns true if it has sent all settlements.
  bool work(bool service_is_up) {
    constexpr uint8_t kRequeue = 1;
    links_.wait();
    bool flushed = true;
    for (size_t i = 0; i < links_.all.size(); ++i) {
      if (links_.polled[i].revents == 0 && links_.all[i].out.empty()) continue;
      Receiver& link = links_.all[i];
      link.read([&](const Delivery& delivery) {
        link.settle(service_is_up ? kBasicAck : kBasicReject, delivery.tag,
                    service_is_up ? 0 : kRequeue);
        ++(!service_is_up ? rejected : ledger_.note(delivery.number) ? completed : doubled);
      });
      flushed = link.flush() && flushed;
    }
    return flushed;
  }

  uint64_t completed = 0, rejected = 0, doubled = 0;

 private:
  Ledger ledger_;
  Receivers links_;
};

}  // namespace

int run_outage(const Options& options) {
  if (!options.keep_queues) declare_queues(options, {});
  std::optional<Workers> workers;
  if (!options.workers_away) workers.emplace(options);
  {
    const Filler filler(options);
    const int64_t began_ns = now_ns();
    while (workers && (!filler.wait(0) ||
                       (workers->rejected == 0 && seconds_since(began_ns) < options.drain_seconds)))
      workers->work(false);
    filler.finish(options.drain_seconds);
  }

  const ProcessStats before = process_stats(options.broker_pid);
  const int64_t returned_ns = now_ns();
  if (!workers) workers.emplace(options);
  // A breaker learns of the service's return only from its next probe.
  int64_t first_ns = returned_ns, last_ns = returned_ns;
  for (bool flushed = true; (workers->completed < options.count || !flushed) &&
                            seconds_since(last_ns) < options.drain_seconds;) {
    const uint64_t completed = workers->completed;
    flushed = workers->work(true);
    if (workers->completed > completed) last_ns = now_ns();
    if (completed == 0) first_ns = last_ns;
  }
  const ProcessStats after = process_stats(options.broker_pid);
  const double seconds = static_cast<double>(last_ns - first_ns) * 1e-9;
  const bool well = workers->completed == options.count && workers->doubled == 0;
  Report(options)
      .number("messages", options.count)
      .number("rejected", workers->rejected)
      .number("lost", options.count - workers->completed)
      .number("doubled", workers->doubled)
      .real("first_success_s", static_cast<double>(first_ns - returned_ns) * 1e-9, 3)
      .real("catch_up_s", seconds, 3)
      .rate("completed_per_s", workers->completed, seconds)
      .costs(before, after, options.count)
      .reads(before, after, options.count)
      .print();
  if (workers->rejected >= options.count)
    warn(
        "no breaker has spared the messages. Run tarrymqctl protect for the queues, and use many "
        "more messages than the prefetch count");
  workers.reset();
  if (!options.keep_queues) delete_queues(options);
  return well ? 0 : 1;
}

}  // namespace tarry::perf
