#include "storage/log/error_texts.h"

#include <utility>

#include "storage/format/ack_events.h"
#include "storage/log/ack_rewrite.h"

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

class ErrorTexts::Reading final : public LogReading {
 public:
  Reading(ErrorTexts& texts, const Segment& of, uint64_t place)
      : LogReading(Kind::error_text, of.number, place), texts_(texts), files_(of.files) {
    ack_replacements = of.ack_replacements;
  }

  std::string run() override {
    std::byte buffer[kTextBytes];
    const auto n = files_->acks().read(buffer, start);
    if (!n) return n.error();
    text = *text_in({buffer, *n}, true);
    return {};
  }
  void finish(LogContext& log, Segment* current) override {
    if (current != nullptr && !acks_replaced) texts_.keep(*current, start, std::move(text));
    log.wake();  // The reader asks again.
  }

  std::string text;

 private:
  ErrorTexts& texts_;
  const std::shared_ptr<SegmentFiles> files_;
};

/// Where the text of a record begins in the ack log, with its length; 0: it is in memory, or there
/// is none. `text`: what is in memory.
uint64_t ErrorTexts::place_of(const Segment& segment, uint32_t ordinal, std::string& text) const {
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
  if (auto handed = log_.shard.event_text(*segment.files, start)) {
    text = std::move(*handed);
    return 0;
  }
  if (auto read = read_.find({segment.number, segment.ack_replacements, start});
      read != read_.end()) {
    text = read->second;
    return 0;
  }
  return start;
}

Fetch ErrorTexts::load(Segment& segment, uint32_t ordinal) {
  std::string in_memory;
  const uint64_t place = place_of(segment, ordinal, in_memory);
  if (place == 0) return Fetch::ok;
  if (log_.readings.has(LogReading::Kind::error_text, segment, place)) return Fetch::pending;
  std::byte bytes[kTextBytes];
  const auto n = segment.files->acks().read_nowait(bytes, place);
  if (adopt_ack_log(segment, log_.shard)) return load(segment, ordinal);
  if (n) {
    if (auto text = text_in({bytes, *n}, false)) {
      // One turn may look at thousands of records. The page cache has the texts that are dropped.
      read_.clear();
      keep(segment, place, std::move(*text));
      return Fetch::ok;
    }
  }
  log_.readings.start(std::make_shared<Reading>(*this, segment, place));
  return Fetch::pending;
}

void ErrorTexts::keep(const Segment& segment, uint64_t place, std::string text) {
  read_.insert_or_assign({segment.number, segment.ack_replacements, place}, std::move(text));
  log_.list_sweep();
}

std::string ErrorTexts::text_of(const Position& position) {
  Segment* segment = log_.find(position.segment);
  if (!segment || segment->errors.empty()) return {};
  std::string text;
  const uint64_t place = place_of(*segment, position.ordinal, text);
  if (place == 0) return text;
  // This is not the record that was read last.
  Reading reading(*this, *segment, place);
  (void)reading.run();  // after a failure the text stays on disk for the next reader
  return adopt_ack_log(*segment, log_.shard) ? text_of(position) : reading.text;
}

}  // namespace tarry
