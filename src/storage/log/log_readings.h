#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "storage/log/segment.h"
#include "tarrymq/runtime/shard.h"

namespace tarry {

class LogReadings;

/// A read that the store's thread does for a log. It holds no descriptor while it waits. The
/// members here belong to the shard; those of a derived class belong to the store's thread until
/// the reading is back.
class LogReading {
 public:
  /// The first three read records: a window, or what follows damage that the cursor or a look-up
  /// has met.
  enum class Kind : uint8_t { window, cursor_damage, gap, error_text, parked, seek, repair, other };

  LogReading(Kind k, uint32_t number, uint64_t from = 0, uint32_t size = 0)
      : kind(k), segment(number), start(from), bytes(size) {}
  virtual ~LogReading() = default;
  /// Makes one attempt on the store's thread. Returns "", or the file and the cause of the failure.
  virtual std::string run() = 0;
  /// Gives the result to the log, on its shard. `current` is null if the reading is outdated.
  virtual void finish(LogContext& log, Segment* current) = 0;
  /// Called after a failure, so that an unreadable file does not keep other logs waiting.
  virtual void release_memory() {}
  bool reads_records() const { return kind <= Kind::gap; }

  const Kind kind;
  const uint32_t segment;
  const uint64_t start;
  const uint32_t bytes;
  /// A reading of the ack log sets it to the segment's count when it takes its offsets.
  std::optional<uint32_t> ack_replacements;
  bool acks_replaced = false;  // Those offsets no longer hold, so the result must not be used.
  bool outdated = false;       // The same, because the segment has changed or gone.

 private:
  friend class LogReadings;
  LogReadings* owner_ = nullptr;  // null once the log is gone
  bool running_ = false, failed_ = false;
};

/// Runs a log's reads on the store's thread, and repeats those that fail. A failed read says
/// nothing about the bytes on disk, so it stays pending until it succeeds or its records are gone.
class LogReadings {
 public:
  explicit LogReadings(LogContext& log) : log_(log) {}
  ~LogReadings();

  /// A reading with `nothing_to_read` only goes through the shard's queue.
  void start(std::shared_ptr<LogReading> reading, bool nothing_to_read = false);
  const std::vector<std::shared_ptr<LogReading>>& pending() const { return pending_; }
  bool has(LogReading::Kind kind, const Segment& segment, uint64_t start) const;
  /// See MessageLog::read_failure().
  const std::string& failure() const;

 private:
  struct Failure {
    explicit Failure(std::function<void()> retry) : timer(std::move(retry)) {}
    Timer timer;
    uint32_t attempts = 0;
    std::string text;
  };
  void send(const std::shared_ptr<LogReading>& reading);
  void take_back(const std::shared_ptr<LogReading>& reading, const std::string& failure);
  void fail(LogReading& reading, const std::string& failure);

  LogContext& log_;
  std::vector<std::shared_ptr<LogReading>> pending_;
  std::unique_ptr<Failure> failure_;  // null while all reads succeed
};

}  // namespace tarry
