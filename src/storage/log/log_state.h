#pragma once

#include <functional>
#include <vector>

#include "storage/log/log_writer.h"

namespace tarry {

/// The inside of a MessageLog: its parts, and the order in which they work when the shard calls.
/// Each part is given those that it uses.
struct LogState : LogContext {
  using LogContext::LogContext;
  ~LogState() { shard.forget(*this); }

  /// Opens what is on the disk (log_recovery.cc). After an error, `why` names the file and the
  /// cause.
  FileError recover(const MessageLog::Options& given, std::string& why);
  /// Frees what is no longer needed, at the end of a turn.
  void sweep();
  /// Writes delivered marks, compacts, and closes what is idle. Returns false when there is nothing
  /// more to come.
  bool lazy_tick();

  LogReader reader{*this};
  Compactor compactor{*this, reader};
  LogWriter writer{*this, reader, compactor};
  std::function<void()> size_watcher;
  struct Recovered {
    std::vector<RecoveredPark> parked;
    std::vector<ParkedBatch> batches;
    std::vector<RecoveredOrigin> origins;
  };
  LazyContainer<Recovered> recovered;
};

}  // namespace tarry
