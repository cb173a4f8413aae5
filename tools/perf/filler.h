#pragma once

#include <atomic>
#include <cstdint>
#include <thread>

#include "perf/ledger.h"
#include "perf/link.h"
#include "perf/publisher.h"

namespace tarry::perf {

/// Publishes options.count messages from options.publishers connections on a thread of its own.
class Filler {
 public:
  explicit Filler(const Options& options);
  ~Filler();
  /// Waits until everything is sent and, with a confirm window, confirmed; false when that takes
  /// longer than `seconds`.
  bool wait(double seconds) const;
  /// The same, but it waits for as long as there is progress, and otherwise ends the program.
  void finish(double patience_seconds) const;
  Counters counters;

 private:
  void run();
  Publishers publishers_;
  std::atomic<bool> done_{false}, stop_{false};
  std::thread thread_;
};

}  // namespace tarry::perf
