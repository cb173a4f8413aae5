#pragma once

#include <atomic>
#include <deque>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <thread>

#include "perf/delays.h"
#include "perf/histogram.h"
#include "perf/ledger.h"
#include "perf/link.h"

namespace tarry::perf {

/// What both sides count, read by the printing thread.
struct Counters {
  std::atomic<uint64_t> sent{0}, confirmed{0}, refused{0}, received{0};
  std::atomic<bool> publishing_done{false};
  Histogram confirm_times;  // Only the publishers' thread may use it while that runs.
};

/// One connection that publishes as fast as its window, its rate and the socket allow. The messages
/// of a batch are encoded once; only their numbers are written anew before each send. The publisher
/// thread's own.
class Publisher {
 public:
  Publisher(const Options& options, uint32_t index, uint64_t count, Counters& counters);
  int fd() const { return link_.fd(); }
  /// Reads all that the socket has. Returns true if anything was confirmed.
  bool read_confirms();
  /// Sends until the socket is full or nothing may be sent. Returns true if it sent anything.
  bool send(int64_t now, bool may_begin_batches);
  /// Does both, for a caller that does not know whether the socket is readable.
  bool pump(int64_t now, bool may_begin_batches) {
    const bool confirmed = read_confirms();
    return send(now, may_begin_batches) || confirmed;
  }
  bool sent_all() const { return sequence_ >= count_ && batch_at_ == batch_end_; }
  /// When the rate allows the next message, ns; 0 before the first.
  int64_t next_due() const {
    return began_ + static_cast<int64_t>(static_cast<double>(sequence_) * 1e9 / rate_);
  }
  bool between_batches() const { return batch_at_ == batch_end_; }
  bool all_confirmed() const { return window_ == 0 || in_flight() == 0; }
  /// True if nothing can be sent until a confirm arrives.
  bool window_full() const { return window_ > 0 && in_flight() >= window_ && between_batches(); }

 private:
  uint64_t in_flight() const { return sequence_ - settled_to_ - settled_ahead_.size(); }
  bool begin_batch(int64_t now);
  void fill_blanks(uint64_t messages, int64_t now);
  void settle(uint64_t tag, bool multiple, bool well, int64_t now);
  void time_confirms(uint64_t first_tag, uint64_t last_tag, int64_t now);

  Link link_;
  Counters& counters_;
  const uint32_t index_, window_, keys_;
  const uint32_t topics_;  // the queues that the routing keys name in turn; 0 if the key is fixed
  const bool keys_in_turn_, bare_;
  const std::optional<Delays> plans_;  // set if each message is planned for a time of its own
  const uint64_t count_;
  const double rate_;
  std::string batch_;  // of kept messages, each `stride_` long
  size_t stride_ = 0;
  Blanks blanks_;
  bool numbered_ = false, stamped_ = false;
  uint64_t batch_messages_ = 1;
  size_t batch_at_ = 0, batch_end_ = 0;
  uint64_t sequence_ = 0;  // of the next message; also how many were begun
  int64_t began_ = 0;
  // Confirms: tags run from 1. All up to settled_to_ are settled, and those in the set.
  uint64_t settled_to_ = 0;
  std::set<uint64_t> settled_ahead_;
  struct SentBatch {
    uint64_t last_tag;
    int64_t began_ns;
  };
  std::deque<SentBatch> unconfirmed_;
};

using Publishers = std::vector<std::unique_ptr<Publisher>>;
/// Makes `number` publishers that share options.count, unless only the time ends the run.
Publishers make_publishers(const Options& options, uint32_t number, Counters& counters);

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
