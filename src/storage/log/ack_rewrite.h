#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "storage/log/ack_replay.h"
#include "storage/log/segment.h"
#include "tarrymq/storage/store_shard.h"

namespace tarry {

class ChangeLog;

/// The next ack log of a segment, in a file that a start removes. It blocks.
class StagedAcks {
 public:
  /// On a leader, `changes` sends the followers each piece.
  StagedAcks(FileSystem& files, const std::string& data_dir, std::shared_ptr<SegmentFiles> segment,
             ChangeLog* changes);
  ~StagedAcks();
  StagedAcks(const StagedAcks&) = delete;
  StagedAcks& operator=(const StagedAcks&) = delete;

  /// Appends events that have their checksums. With `may_wait`, it waits for slow followers.
  [[nodiscard]] FileError append(ByteSpan events, bool may_wait = false);
  /// Makes the bytes durable, and gives the descriptor back.
  [[nodiscard]] FileError sync();
  /// Appends the present log from `offset` on, and takes its name. Only the barrier calls it.
  [[nodiscard]] FileError install(uint64_t offset);

  const std::shared_ptr<SegmentFiles>& segment() const { return segment_; }
  uint64_t end() const { return end_; }
  uint64_t digest() const { return digest_; }

 private:
  [[nodiscard]] FileError write(ByteSpan bytes, uint64_t offset);

  FileSystem& files_;
  const std::shared_ptr<SegmentFiles> segment_;
  ChangeLog* const changes_;
  const std::string directory_, path_;
  std::unique_ptr<File> file_;
  bool exists_ = false;
  uint64_t end_ = kFileHeaderBytes, synced_end_ = 0, digest_ = 0;
};

/// Replaces an ack log with one that says the same in as few events as it can (FORMAT.md
/// "Compacting an ack log"). The shard makes it, the removal thread writes the new log, and the
/// barrier installs that. Each of them leaves it alone once it has passed it on.
class AckRewrite {
 public:
  /// Covers what the segment has handed over so far.
  AckRewrite(FileSystem& files, const std::string& data_dir, const Segment& segment,
             ChangeLog* changes);

  /// Writes the staged log. After an error or a cancellation, it returns false and has ended.
  bool write();
  /// Removes the staged file if it is still there, and lets the shard know.
  void end(const FileError& failure);

  std::unique_ptr<StagedAcks> staged;
  const uint64_t old_end;  // The events from here on are copied as they are.
  const uint32_t live_records;
  uint64_t new_end = 0;  // They begin here in the new log.
  ErrorPlaces errors;    // in the new log
  bool found_damage = false;
  FileError error;
  std::atomic<bool> cancelled = false, ended = false;

  // The shard's own.
  Ticket ticket = 0;  // With it, the old log is durable as far as it is covered.
  bool running = false;

 private:
  void put_record(uint32_t ordinal);
  void put_notes(const Bitmap& ordinals, DeliveryNote note);
  ByteSpan read_old(uint64_t offset, size_t bytes);
  void flush(size_t bytes_min);

  ChangeLog* const changes_;
  std::unique_ptr<Segment> state_ = std::make_unique<Segment>();
  AckReplay replay_;
  std::optional<StreamReader> old_log_;
  std::vector<std::byte> read_, events_;
};

}  // namespace tarry
