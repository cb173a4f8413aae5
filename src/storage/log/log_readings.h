#pragma once

#include <memory>
#include <string>

#include "storage/segment/replicator.h"
#include "storage/segment/segment_files.h"
#include "tarrymq/runtime/process_memory.h"

namespace tarry {

class LogState;

/// A read that the store's thread does for a log (log_readings.cc). It holds no descriptor while it
/// waits. The members here belong to the shard; those of a derived class belong to the store's
/// thread until the reading is back.
class LogReading {
 public:
  virtual ~LogReading() = default;
  /// Makes one attempt on the store's thread. Returns "", or the file and the cause of the failure.
  virtual std::string run() = 0;
  /// Gives the result to the log, on its shard.
  virtual void finish() = 0;
  /// Called after a failure, so that an unreadable file does not keep other logs waiting.
  virtual void release_memory() {}
  virtual bool reads_acks() const { return false; }
  /// Takes the place of finish() if the ack log that it has read was replaced meanwhile.
  virtual void begin_again() {}

  LogState* log = nullptr;  // null once the log is gone
  uint32_t segment = 0;
  bool running = false;
  uint32_t ack_replacements = 0;  // of the segment when the offsets were taken
  bool outdated = false;  // the segment has changed or gone, so the result must not be used
};

/// Reads a window of records, or looks for the next whole record behind damage.
class ReadRequest final : public LogReading {
 public:
  std::string run() override { return resyncs ? resync() : read_window(); }
  void finish() override;
  void release_memory() override { claim.set(0); }

  std::shared_ptr<SegmentFiles> files;
  uint32_t start = 0, bytes = 0;
  MemoryClaim claim{process_memory.read_windows};
  bool is_long = false;
  std::unique_ptr<std::byte[]> data;
  // resync(): where the damage is, how many ordinals there are, and what was found (count:
  // nothing).
  bool resyncs = false;
  bool finds_gap = false;  // it was not the cursor that came by
  uint32_t ordinal = 0, count = 0, next = 0, next_offset = 0;

 private:
  std::string read_window();
  std::string resync();
};

/// Reads an error text from a segment's ack log.
class ErrorReading final : public LogReading {
 public:
  std::string run() override;
  void finish() override;
  bool reads_acks() const override { return true; }
  void begin_again() override;

  std::shared_ptr<SegmentFiles> files;
  uint64_t place = 0;  // where its length is
  std::string text;
};

/// Has a leader's damaged records repaired, from one offset on.
class RepairReading final : public LogReading {
 public:
  std::string run() override { return repair->run(files->records().path(offset) + " is damaged"); }
  void finish() override;

  std::shared_ptr<SegmentFiles> files;
  uint32_t offset = 0;
  std::unique_ptr<DamageRepair> repair;  // null once it has finished
};

}  // namespace tarry
