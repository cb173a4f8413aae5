#pragma once

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "storage/replication/change_log.h"

namespace tarry {

class RecordScanner;

/// Reads what a follower lacks of one segment, and turns it into changes. It blocks.
class SegmentCopy {
 public:
  /// `flags` go into every change.
  SegmentCopy(const ChangeCatalog::Segment& ours, const SegmentHolding& theirs, uint8_t flags);

  static bool is_needed(const SegmentExtent& ours, const SegmentHolding& theirs);
  static bool lacks_only_footer(const SegmentExtent& ours, const SegmentHolding& theirs);
  /// Estimates how many bytes the follower lacks.
  static uint64_t missing_bytes(const SegmentExtent& ours, const SegmentExtent& theirs);

  const SegmentFiles& files() const { return *files_; }
  bool finished() const { return stage_ == Stage::finished; }
  /// Reads about `budget` bytes, lowers it by that much, and appends the changes to `out`. After a
  /// failed read it returns the error line, and the next call repeats that read.
  std::string step(int64_t& budget, std::vector<OwnedChange>& out);

 private:
  enum class Stage : uint8_t { begin, records, end_of_records, check_acks, acks, finished };
  /// Bytes that are to be sent as they are.
  struct Run {
    uint32_t offset = 0, end = 0;
    uint8_t flags = 0;
  };
  void begin(std::vector<OwnedChange>& out);
  void begin_acks();
  std::string copy_records(int64_t& budget, std::vector<OwnedChange>& out);
  void find_run(RecordScanner& scanner, const StreamReader& reader, int64_t& budget);
  std::string end_records(int64_t& budget, std::vector<OwnedChange>& out);
  std::string check_acks(int64_t& budget);
  std::string copy_acks(int64_t& budget, std::vector<OwnedChange>& out);
  [[nodiscard]] bool send_run(StreamReader& reader, int64_t& budget, std::vector<OwnedChange>& out);
  Change change(ChangeKind kind, uint32_t offset, uint8_t flags = 0) const;

  std::shared_ptr<SegmentFiles> files_;
  SegmentExtent ours_;
  uint32_t footer_bytes_ = 0;
  SegmentHolding theirs_;
  uint8_t flags_ = 0;

  Stage stage_ = Stage::begin;
  uint32_t at_ = kFileHeaderBytes;  // how far the present stream was examined
  uint64_t digest_ = 0;
  Run run_;
  bool replaces_ = false;  // the follower's ack log
};

}  // namespace tarry
