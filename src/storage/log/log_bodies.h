#pragma once

#include <map>
#include <memory>
#include <vector>

#include "storage/bodies/stored_body.h"
#include "storage/log/segment.h"
#include "tarrymq/storage/backlog_log.h"
#include "tarrymq/storage/message_log.h"

namespace tarry {

class BodyStore;

/// The body files of one log's records. A log creates it with its first large message. It belongs
/// to the log's shard.
class LogBodies {
 public:
  explicit LogBodies(LogContext& log);

  /// Notes a record that was appended or recovered.
  void add(const Position& position, std::shared_ptr<StoredBody> body);
  /// The body of a record that refers to a file, or that copy_out() has returned.
  Body body_of(const Position& position, const std::byte* record, const RecordHead& head);
  /// Makes sure that the body can be delivered. `none` means that it is damaged, which is reported.
  Fetch check(const Position& position);
  /// Serves a record that holds its body itself but is too long for memory, as an earlier release
  /// or a larger machine may have written it. The body is copied to a file, and `front` is set to
  /// the bytes before it. `none` means that the record is damaged.
  Fetch copy_out(const Segment& segment, uint32_t offset, const RecordHead& head,
                 const std::byte*& front);

  /// Replaces the transient files with persistent copies, one after the other.
  KeepProgress keep_transient();

  /// Takes the bodies of the records in `run` that are gone. They stay valid until sweep().
  void take_gone(const Segment& segment, OrdinalRun run);
  /// Releases the taken bodies as soon as their records are durably gone.
  void sweep();
  /// Releases all bodies, because the log's files are being removed.
  void release_all();
  bool releasing() const { return !releasing_.empty(); }

  using Sizes = std::vector<std::pair<uint32_t, uint64_t>>;  // of files, by ascending ordinal
  Sizes sizes_in(const Segment& segment) const;
  uint64_t disk_bytes() const { return disk_bytes_; }
  uint64_t memory_bytes() const;

 private:
  class Reading;
  class Check;
  class Copy;
  struct Entry {
    std::shared_ptr<StoredBody> body;  // null if the record holds its body itself
    std::shared_ptr<Reading> reading;  // the check of `body`, or else the copy
  };
  struct Keeping {
    Position next;  // The bodies before it are done.
    bool copying = false;
    std::string failure;
  };
  void take_copy(const StoredBody::Copied& copied);
  Origin pin_of(const Position& position) const;

  LogContext& log_;
  BodyStore& store_;
  std::map<Position, Entry> entries_, gone_;
  std::vector<std::shared_ptr<std::vector<Origin>>> releasing_;  // pins that wait for the barrier
  std::shared_ptr<Keeping> keeping_;
  std::vector<std::shared_ptr<StoredBody>> replaced_;  // They may be lent out until sweep().
  uint64_t disk_bytes_ = 0;
};

}  // namespace tarry
