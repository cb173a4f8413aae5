#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "tarrymq/runtime/clock.h"
#include "tarrymq/runtime/result.h"

namespace tarry {

class FileSystem;

/// The time since the machine booted, including suspends. Nobody can set this clock.
struct BootTime {
  std::string id;  // identifies the boot; empty if it is not known
  int64_t ns = 0;
};
BootTime boot_time_now();

/// What is kept of broker time from one run to the next (retry-spec 29).
struct StoredTime {
  int64_t offset_ns = 0;  // broker time minus the system's wall clock
  int64_t broker_ns = 0;  // broker time when it was written; the next run starts no earlier
  BootTime boot = {};     // taken at the same instant
};

/// Returns broker time minus the wall clock for a run that begins now. If the machine has not
/// rebooted, this follows from the boot time, so no step of the wall clock matters. After a reboot
/// only the wall clock is left, and a step that was not recorded counts as time that has passed.
int64_t offset_at_start(const StoredTime& stored, const BootTime& boot_now, WallTime system_now);

/// Returns broker time minus the wall clock, given how far broker time is ahead of steady time. A
/// node of a cluster gets that from its leader, so its own wall clock does not matter.
int64_t offset_for_time_ahead(int64_t ahead_ns);

/// Reads and writes `<data_dir>/clock` (storage/FORMAT.md "Clock"). The file describes this
/// machine's clock, which is why it is not part of the definitions. Only the main thread calls, and
/// the calls block.
class BrokerTimeFile {
 public:
  BrokerTimeFile(FileSystem& files, const std::string& data_dir)
      : files_(files), path_(data_dir + "/clock") {}
  /// Returns no time if the file is absent or damaged, and logs the latter. If the file cannot be
  /// read, the error names it and the cause.
  Result<std::optional<StoredTime>, std::string> read() const;
  /// Writes the file if the wall clock was stepped by more than 100 ms since the last write, if
  /// that write is 30 s old, or if `force` is set. A failure is logged, and the next call tries
  /// again.
  void keep(const SystemClock& clock, bool force = false);

 private:
  FileSystem& files_;
  const std::string path_;
  std::optional<StoredTime> last_;
  bool failing_ = false;  // the failure has been logged
};

}  // namespace tarry
