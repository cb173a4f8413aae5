#pragma once

#include <algorithm>
#include <vector>

#include "perf/ledger.h"
#include "perf/options.h"
#include "perf/process_stats.h"
#include "perf/publisher.h"

namespace tarry::perf {

/// What the consumers found, all on their one thread.
struct Findings {
  /// A ledger for each reader of a stream, or for each queue of a fan-out, else one for all.
  Findings(uint32_t ledger_count, uint32_t publishers)
      : ledgers(ledger_count, Ledger(publishers)) {}
  std::vector<Ledger> ledgers;
  uint64_t doubled = 0, out_of_order = 0, redelivered = 0;
  uint64_t skipped = 0;  // by readers of stored messages, which may stop before the end
  int64_t last_ns = 0;
};

/// One run of publishers and consumers, each side on a thread of its own, with a line a second.
struct Load {
  /// `publishers` and `consumers` of this run; options.publishers is how many ever numbered
  /// messages.
  Load(const Options& options, uint32_t publishers, uint32_t consumers);
  /// Declares nothing. `already` messages are in the queues and wait for the consumers too.
  void run(uint64_t already = 0);

  /// Copies that consumers should get of each message.
  uint64_t copies() const {
    if (options.reads_stream()) return consumers / options.queues;
    return options.exchange_type == "fanout" ? options.queues : 1;
  }
  /// Deliveries that are due for what has been sent so far, and how many of them have not come.
  uint64_t expected() const { return (already + counters.sent - counters.refused) * copies(); }
  uint64_t behind() const {
    const uint64_t received = counters.received;
    return std::max(expected(), received) - received;
  }
  uint64_t lost() const;
  double publish_seconds() const { return static_cast<double>(publishing_ended - began) * 1e-9; }
  double confirm_seconds() const { return static_cast<double>(confirms_ended - began) * 1e-9; }
  double receive_seconds() const {
    return findings.last_ns == 0 ? 0 : static_cast<double>(findings.last_ns - began) * 1e-9;
  }
  /// Nothing lost, doubled, out of order, unconfirmed.
  bool well() const;

  const Options& options;
  const uint32_t publishers, consumers;
  Counters counters;
  Findings findings;
  ProcessStats before, after;
  int64_t began = 0, publishing_ended = 0, confirms_ended = 0;
  uint64_t already = 0;
  bool confirms_missing = false;
};

}  // namespace tarry::perf
