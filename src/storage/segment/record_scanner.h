#pragma once

#include <optional>
#include <string>
#include <vector>

#include "storage/format/ack_events.h"
#include "storage/segment/stream_reader.h"

namespace tarry {

/// Verifies the records of a segment through a small window, so that a start needs the same memory
/// for any size of segment or record. It blocks. After a read error its answers mean nothing, so
/// the caller must ask the stream for its error before it acts on them.
class RecordScanner {
 public:
  RecordScanner(StreamReader& stream, size_t end, uint32_t seed)
      : stream_(stream), end_(end), seed_(seed) {}

  /// As check_record(), for the record at `at`.
  std::optional<RecordHead> whole_record(size_t at);
  /// As unknown_in_record(), for the record at `at`.
  std::string unknown_record(size_t at);
  /// The size of the message's body, for a record that whole_record() has accepted.
  uint32_t message_bytes(size_t at, const RecordHead& head);

  struct Found {
    size_t at;
    uint32_t ordinal;
  };
  /// Finds the first whole record after `at` that has one of `ordinals`.
  std::optional<Found> next_whole_record(size_t at, OrdinalRun ordinals);
  /// Reports whether a search has passed over something that may have been a record.
  bool was_hasty() const { return hasty_; }

 private:
  static constexpr size_t kWindowBytes = 256u << 10;
  /// The range must fit the window and end by `end_`. The result is valid until the next call.
  const std::byte* view(size_t at, size_t bytes);
  bool has_right_checksum(size_t at, size_t length);
  bool has_successor(size_t at, const RecordHead& head);

  StreamReader& stream_;
  const size_t end_;
  const uint32_t seed_;
  std::vector<std::byte> window_;
  size_t window_start_ = 0;
  bool hasty_ = false;
};

}  // namespace tarry
