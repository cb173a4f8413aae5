#pragma once

#include <memory>
#include <string>
#include <vector>

#include "storage/log/log_readings.h"

namespace tarry {

/// Finds the first record of a segment that has at least a given ordinal and time. It bisects the
/// segment's bytes, so it needs no index and reads a few hundred KiB of any segment.
class StreamSeek final : public LogReading {
 public:
  static constexpr uint32_t kProbeBytes = 16 << 10;

  StreamSeek(const Segment& in, uint32_t ordinal, uint64_t from_ms)
      : LogReading(Kind::seek, in.number, kFileHeaderBytes, in.published_offset - kFileHeaderBytes),
        files_(in.files),
        ordinal_(ordinal),
        from_ms_(from_ms) {}

  std::string run() override;
  void finish(LogContext& log, Segment* current) override;

  bool finished = false;  // The shard may look at `found` once this is set.
  /// The wanted record starts here, or an earlier one if damage lies between them.
  LookUps::Place found{0, kFileHeaderBytes};

 private:
  bool is_before(const RecordHead& head) const {
    return head.ordinal < ordinal_ || head.published_ms < from_ms_;
  }
  std::string read_from(uint32_t offset, std::vector<std::byte>& out) const;
  std::string bisect(std::vector<std::byte>& probe);

  const std::shared_ptr<SegmentFiles> files_;
  const uint32_t ordinal_;
  const uint64_t from_ms_;
};

}  // namespace tarry
