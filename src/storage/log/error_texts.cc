// The error texts that consumers left (retry-spec 35): in memory until their events are written,
// then in the ack log. They are read as records are: without blocking, or by the store's thread.
#include <algorithm>
#include <utility>

#include "storage/format/ack_events.h"
#include "storage/log/log_state.h"
#include "storage/log/log_readings.h"

namespace tarry {
namespace {

constexpr uint32_t kLengthBytes = 4;
constexpr size_t kTextBytes = kLengthBytes + kErrorTextBytesMax;

/// The text in what could be read of it; none: too little of it.
std::optional<std::string> text_in(ByteSpan bytes, bool whole) {
  const bool enough = bytes.size() >= kLengthBytes &&
                      load_le<uint32_t>(bytes.data()) <= bytes.size() - kLengthBytes;
  if (!enough && !whole) return std::nullopt;
  return text_behind_length(bytes);
}

}  // namespace

std::string ErrorReading::run() {
  std::byte bytes[kTextBytes];
  const auto n = files->acks().read(bytes, place);
  if (!n) return n.error();
  text = *text_in({bytes, *n}, true);
  return {};
}

void ErrorReading::finish() { log->error_read(*this); }

void ErrorReading::begin_again() {
  outdated = true;  // The waker makes the reader ask again.
  finish();
}

/// Where the text of a record begins in the ack log, with its length; 0: it is in memory, or there
/// is none. `text`: what is in memory.
uint64_t LogState::error_place(const Segment& segment, uint32_t ordinal, std::string& text) const {
  if (const std::string* kept = segment.errors.text(ordinal)) {
    text = *kept;
    return 0;
  }
  const ErrorPlace place = segment.errors.place(ordinal);
  if (place.bytes == 0) return 0;
  const uint64_t start = place.offset - kLengthBytes;
  if (start >= segment.events_offset) {
    text = text_behind_length(ByteSpan(segment.events).subspan(start - segment.events_offset));
    return 0;
  }
  // Handed over: its events are kept until they are on disk.
  if (auto handed = shard_.event_text(*segment.files, start)) {
    text = std::move(*handed);
    return 0;
  }
  if (auto read = read_errors_.find({segment.number, start}); read != read_errors_.end()) {
    text = read->second;
    return 0;
  }
  return start;
}

/// A record that was found is given out once park_error() has its text without waiting for the
/// disk.
Fetch LogState::with_error(Segment& segment, const Fetched& found) {
  if (!found.has_error) [[likely]]
    return Fetch::ok;
  std::string in_memory;
  const uint64_t place = error_place(segment, found.position.ordinal, in_memory);
  if (place == 0) return Fetch::ok;
  for (const auto& reading : error_readings_) {
    if (reading->segment == segment.number && reading->place == place) return Fetch::pending;
  }
  std::byte bytes[kTextBytes];
  const auto n = segment.files->acks().read_nowait(bytes, place);
  if (adopt_ack_log(segment)) return with_error(segment, found);
  if (n) {
    if (auto text = text_in({bytes, *n}, false)) {
      // One turn may look at thousands of records. The page cache has the texts that are dropped.
      read_errors_.clear();
      keep_read_error(segment.number, place, std::move(*text));
      return Fetch::ok;
    }
  }
  auto reading = std::make_shared<ErrorReading>();
  reading->files = segment.files;
  reading->segment = segment.number;
  reading->place = place;
  reading->ack_replacements = segment.ack_replacements;
  error_readings_.push_back(reading);
  start_reading(reading);
  return Fetch::pending;
}

void LogState::error_read(ErrorReading& reading) {
  if (!reading.outdated) keep_read_error(reading.segment, reading.place, std::move(reading.text));
  std::erase_if(error_readings_, [&](const auto& r) { return r.get() == &reading; });
  if (waker) waker();
}

void LogState::keep_read_error(uint32_t segment, uint64_t place, std::string text) {
  read_errors_.insert_or_assign({segment, place}, std::move(text));
  shard_.list_sweep(*this);
}

std::string LogState::park_error(const Position& position) {
  Segment* segment = find(position.segment);
  if (!segment || segment->errors.empty()) return {};
  std::string text;
  const uint64_t place = error_place(*segment, position.ordinal, text);
  if (place == 0) return text;
  // This is not the record that was read last.
  ErrorReading reading;
  reading.files = segment->files;
  reading.place = place;
  (void)reading.run();  // after a failure the text stays on disk for the next reader
  return adopt_ack_log(*segment) ? park_error(position) : reading.text;
}

}  // namespace tarry
