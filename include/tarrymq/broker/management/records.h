#pragma once

#include <atomic>
#include <map>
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
};

}  // namespace tarry
