#pragma once

#include <cstdint>
#include <map>
#include <optional>

#include "storage/format/journal_codec.h"

namespace tarry {

/// How far the last run had synced the files of its logs, according to the journal's marks
/// (JOURNAL.md "Marks"). A start fills it, and after that any thread may read it.
class SyncedEnds {
 public:
  /// Takes each record of the journal in order.
  void apply(const JournalRecord& record);
  /// Returns the offset from which on a power cut may have torn the stream's files. Returns nothing
  /// if all of their bytes have to count as synced.
  std::optional<uint32_t> of(const SegmentKey& segment, bool ack_log) const;

 private:
  struct Place {
    uint32_t segment = 0, offset = 0;
  };
  /// A log writes its records in order, so one place stands for all of its segments. The keys have
  /// the segment number 0.
  std::map<SegmentKey, Place> records_;
  std::map<SegmentKey, uint32_t> acks_;
};

}  // namespace tarry
