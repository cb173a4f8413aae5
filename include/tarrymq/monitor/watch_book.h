#pragma once

#include <map>
#include <mutex>
#include <optional>
#include <set>
#include <string>
#include <unordered_map>

#include "tarrymq/broker/management/records.h"
#include "tarrymq/monitor/queue_watch.h"

namespace tarry::monitor {

/// What the recorder remembers from one survey to the next. Requests judge by the same memory, so
/// that the overview and the timeline agree. Any thread may use it. Times are broker time.
class WatchBook {
 public:
  /// Takes its own records out of `stored`. It stores no more watches than fit into `bytes_max`.
  void open(Records& stored, uint64_t bytes_max, uint64_t now_ms);
  /// A queue's key is its id.
  std::optional<QueueWatch> find(uint64_t key) const;
  void put(uint64_t key, const QueueWatch& watch, bool is_durable);
  /// Forgets the watches that were not put since the last call.
  void end_survey();
  /// Adds what has to be written. Unless it `is_last`, that is only a part.
  void take_changes(Records& changes, bool is_last);

  /// Returns for how long in all the recorder has lately seen a peer in trouble. See peer_of().
  uint64_t trouble_ms(const std::string& subject) const;
  /// Notes those that are in trouble now, and forgets those that have not been for `quiet_ms`.
  void note_trouble(const std::set<std::string>& subjects, uint64_t now_ms, uint64_t quiet_ms);

 private:
  struct Entry {
    QueueWatch watch;
    size_t gist = 0;  // a hash of what is worth a write
    bool is_seen = false, is_stored = false;
  };
  struct Trouble {
    uint64_t total_ms = 0, seen_ms = 0;
  };

  mutable std::mutex mutex_;  // guards what follows
  std::unordered_map<uint64_t, Entry> entries_;
  std::set<uint64_t> changed_;  // It includes those that are to be erased.
  size_t stored_count_ = 0, stored_max_ = 0;
  std::map<std::string, Trouble> troubles_;
  uint64_t troubles_noted_ms_ = 0;
};

}  // namespace tarry::monitor
