#pragma once

#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>

#include "storage/log/log_context.h"

namespace tarry {

/// Reads the error texts that consumers left (retry-spec 35), and the histories of attempts. They
/// are in memory until their events are written, and then in the ack log. They are read as records
/// are: without blocking, or by the store's thread.
class ErrorTexts {
 public:
  explicit ErrorTexts(LogContext& log) : log_(log) {}

  /// Gets the text that `places` has for a record, or "". It never waits for the disk.
  Fetch load(Segment& segment, const ErrorPlaces& places, uint32_t ordinal, std::string& text);
  /// Returns `ok` once text_of() has the record's error text without waiting for the disk.
  Fetch load(Segment& segment, uint32_t ordinal) {
    std::string unused;
    return load(segment, segment.errors, ordinal, unused);
  }
  std::string text_of(const Position& position);
  /// Returns the bytes of the ack log that are in memory, from a text on. They are valid until the
  /// log changes or reads.
  std::optional<std::string_view> held_from(const Segment& segment, ErrorPlace place) const;
  /// Forgets what was read if that is too much, or in any case if the log is `idle`.
  void trim(bool idle = false) {
    if (!read_.empty()) trim_blocks(idle);
  }

 private:
  class Reading;
  /// A block begins with the text that it was read for, and may have those of the next records.
  /// The key is the segment, its count of replaced ack logs, and the place.
  using Blocks = std::map<std::tuple<uint32_t, uint32_t, uint64_t>, std::string>;

  uint64_t place_of(const Segment& segment, const ErrorPlaces& places, uint32_t ordinal,
                    std::string& text) const;
  uint32_t block_bytes(const Segment& segment, uint64_t start, uint32_t text_bytes,
                       size_t least) const;
  const Blocks::value_type* block_before(const Segment& segment, uint64_t start) const;
  void trim_blocks(bool idle);
  void keep(const Segment& segment, uint64_t place, std::string block);

  LogContext& log_;
  LazyContainer<Blocks> read_;
  size_t read_bytes_ = 0;
  MemoryClaim claim_{process_memory.read_windows};
};

}  // namespace tarry
