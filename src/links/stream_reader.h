#pragma once

#include <optional>
#include <string>

#include "links/run.h"

namespace tarry::links {

/// Finds out during one run whether a shovel's source is a stream, and keeps the shovel's bookmark
/// in it. An acknowledgement removes nothing from a stream, so only the bookmark says where the
/// next run has to begin.
class StreamReader {
 public:
  StreamReader(Run& run, const std::string& queue) : run_(run), queue_(queue) {}

  /// Completes the arguments of a consumer.
  void prepare(FieldTable& arguments, const LinkUri& uri);
  /// Returns true if this refusal of the consumer shows a stream. The source then consumes again.
  bool learns_from(uint16_t code, const std::string& text);
  /// The source has accepted the consumer.
  void begin();

  bool is_stream() const { return is_stream_; }
  /// It is false if the stream itself keeps the place.
  bool keeps_bookmark() const { return keeps_; }
  /// Call this for each delivery while keeps_bookmark(). It returns true for the message that an
  /// earlier run has ended with.
  bool is_repeat(const Message& message) { return !std::exchange(read_, true) && look_at(message); }
  /// Sets the bookmark to this message, or behind it.
  void move_to(const Message& message, bool behind);

  /// Reports whether a message should have come by now, if the stream is still the same one.
  /// `length` is its number of messages, or 0 if that is unknown.
  bool misses_repeat(uint64_t length) const;
  /// The stream has been deleted, so the next run begins with the first message of its successor.
  void start_over();

 private:
  bool look_at(const Message& first);
  void note_gap(uint64_t first_kept);

  Run& run_;
  const std::string& queue_;
  bool is_stream_ = false, probes_ = false, keeps_ = false, read_ = false;
  uint64_t stream_id_ = 0;
  std::optional<StreamBookmark> start_;
  std::optional<uint64_t> repeat_;  // the offset of the message that it has asked for again
};

std::optional<uint64_t> stream_offset_of(const Message& message);

}  // namespace tarry::links
