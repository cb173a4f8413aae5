#pragma once

#include <atomic>
#include <map>
#include <mutex>
#include <set>
#include <string>

#include "tarrymq/broker/management.h"

namespace tarry {

/// Values by their names. In a write, an empty value erases the record.
using Records = std::map<std::string, std::string>;

/// Stores incidents and past figures beside the audit's entries, so that they are replicated and
/// backed up with the definitions. No client waits for these writes.
class RecordOperations {
 public:
  virtual ~RecordOperations() = default;
  /// Returns what the start has found. It can be called once.
  virtual Records take_stored() = 0;
  /// Says whether the broker has started on a backup or another copy of its data.
  virtual bool is_copy() = 0;
  /// It is false while the disk refuses writes, or several are unfinished.
  virtual bool has_room() = 0;
  /// Writes all of the changes or none. A stop waits for the write that `is_last`.
  virtual void write(const Records& changes, bool is_last) = 0;

  /// An alarm sets its flag when it begins, because it may end before the recorder looks.
  std::atomic<bool> had_disk_alarm{false}, had_memory_alarm{false};

  /// One finding that needs action. `name` is that of a link, an exchange or a node, or "".
  struct Alert {
    std::string kind, vhost, queue, name;
    friend auto operator<=>(const Alert&, const Alert&) = default;
  };
  /// The recorder keeps these up to date for the metrics, which may have a server of their own.
  void set_alerts(std::set<Alert> alerts) {
    const std::lock_guard lock(alerts_mutex_);
    alerts_.swap(alerts);
  }
  std::set<Alert> alerts() const {
    const std::lock_guard lock(alerts_mutex_);
    return alerts_;
  }

 private:
  mutable std::mutex alerts_mutex_;
  std::set<Alert> alerts_;
};

}  // namespace tarry
