#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "storage/log/ack_replay.h"
#include "storage/log/segment.h"
#include "storage/segment/staged_acks.h"
#include "tarrymq/storage/store_shard.h"

namespace tarry {

/// Replaces an ack log with one that says the same in as few events as it can (FORMAT.md
/// "Compacting an ack log"). The shard makes it, the removal thread writes the new log, and the
/// barrier installs that. Each of them leaves it alone once it has passed it on.
class AckRewrite {
 public:
  /// Covers what the segment has handed over so far.
  AckRewrite(FileSystem& files, const std::string& data_dir, const Segment& segment,
             Replicator* replicator);

  /// Writes the staged log. After an error or a cancellation, it returns false and has ended.
  bool write();
  /// Removes the staged file if it is still there, and lets the shard know.
  void end(const FileError& failure);

  std::unique_ptr<StagedAcks> staged;
  const uint64_t old_end;  // The events from here on are copied as they are.
  const uint32_t live_records;
  uint64_t new_end = 0;  // They begin here in the new log.
  ErrorPlaces errors, attempts;  // in the new log
  bool found_damage = false;
  FileError error;
  std::atomic<bool> cancelled = false, ended = false;

  // The shard's own.
  Ticket ticket = 0;  // With it, the old log is durable as far as it is covered.
  bool running = false;

 private:
  void put_record(uint32_t ordinal);
  void put_attempts(uint32_t ordinal);
  void put_notes(const Bitmap& ordinals, DeliveryNote note);
  ByteSpan read_old(uint64_t offset, size_t bytes);
  void flush(size_t bytes_min);

  Replicator* const replicator_;
  std::unique_ptr<Segment> state_ = std::make_unique<Segment>();
  AckReplay replay_;
  Bitmap in_batch_;  // A ParkedReading will look for these records, even if they are gone.
  std::optional<StreamReader> old_log_;
  std::vector<std::byte> read_, events_;
};

/// Changes the segment's offsets if the barrier has replaced its ack log, and then returns true.
/// What was read from the log just before must not be used in that case.
bool adopt_ack_log(Segment& segment, StoreShard::Impl& shard);

}  // namespace tarry
