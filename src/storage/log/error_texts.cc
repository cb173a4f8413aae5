#include "storage/log/error_texts.h"

#include <algorithm>
#include <utility>

#include "storage/format/ack_events.h"
#include "storage/log/ack_rewrite.h"

namespace tarry {
namespace {

constexpr uint32_t kLengthBytes = 4;
constexpr size_t kBlocksKept = 64;  // The messages of each attempt have theirs in another place.
constexpr size_t kTextBlockBytes = kLengthBytes + kErrorTextBytesMax;
constexpr size_t kOnwardBlockBytes = 8 * kTextBlockBytes;

}  // namespace

/// Returns how much to read for a text, which is `least` for a reader that jumps. One that goes on
/// where a block ends gets twice as much as that has. What follows the text is of use only as far
/// as it is written, and in the same part of the file.
uint32_t ErrorTexts::block_bytes(const Segment& segment, uint64_t start, uint32_t text_bytes,
                                 size_t least) const {
  constexpr uint64_t kSkippedBytesMax = 1024;
  const uint64_t end =
      std::min({segment.events_offset, log_.shard.first_awaited_event(*segment.files),
                segment.files->acks().part_end(start)});
  if (const auto* before = block_before(segment, start)) {
    const size_t bytes = before->second.size();
    if (start <= std::get<uint64_t>(before->first) + bytes + kSkippedBytesMax)
      least = std::max(least, 2 * bytes + kSkippedBytesMax);
  }
  const size_t most = process_memory.read_windows.tight() ? kTextBlockBytes : kOnwardBlockBytes;
  return static_cast<uint32_t>(std::max<uint64_t>(
      std::min({std::max(end, start) - start, least, most}), kLengthBytes + text_bytes));
}

/// Returns the last block of the segment's ack log that begins at or before `start`, or null.
const ErrorTexts::Blocks::value_type* ErrorTexts::block_before(const Segment& segment,
                                                               uint64_t start) const {
  auto block = read_.view().upper_bound({segment.number, segment.ack_replacements, start});
  if (block == read_.view().begin()) return nullptr;
  const auto& [number, replacements, from] = (--block)->first;
  return number == segment.number && replacements == segment.ack_replacements ? &*block : nullptr;
}

class ErrorTexts::Reading final : public LogReading {
 public:
  Reading(ErrorTexts& texts, const Segment& of, uint64_t place, uint32_t size)
      : LogReading(Kind::error_text, of.number, place, size), texts_(texts), files_(of.files) {
    ack_replacements = of.ack_replacements;
  }

  std::string run() override {
    block.resize(bytes);
    const auto n = files_->acks().read(std::as_writable_bytes(std::span(block)), start);
    block.resize(n ? *n : 0);
    return n ? "" : n.error();
  }
  void finish(LogContext& log, Segment* current) override {
    if (current != nullptr && !acks_replaced) texts_.keep(*current, start, std::move(block));
    log.wake();  // The reader asks again.
  }

  std::string block;

 private:
  ErrorTexts& texts_;
  const std::shared_ptr<SegmentFiles> files_;
};

/// Where the text of a record begins in the ack log, with its length; 0: it is in memory, or there
/// is none. `text`: what is in memory.
uint64_t ErrorTexts::place_of(const Segment& segment, const ErrorPlaces& places, uint32_t ordinal,
                              std::string& text) const {
  text.clear();
  if (const std::string* kept = places.text(ordinal)) {
    text = *kept;
    return 0;
  }
  const ErrorPlace place = places.place(ordinal);
  if (place.bytes == 0) return 0;
  const auto held = held_from(segment, place);
  if (!held) return place.offset - kLengthBytes;
  text.append(held->substr(0, place.bytes));
  return 0;
}

std::optional<std::string_view> ErrorTexts::held_from(const Segment& segment,
                                                      ErrorPlace place) const {
  const uint64_t start = place.offset - kLengthBytes;
  if (start >= segment.events_offset)
    return as_text(segment.events).substr(place.offset - segment.events_offset);
  if (const auto* before = block_before(segment, start)) {
    const uint64_t from = std::get<uint64_t>(before->first);
    const std::string_view block = before->second;
    // A file that is too short gives the block of a text without that text, which is then lost.
    if (from == start || place.offset + place.bytes <= from + block.size())
      return block.substr(std::min<size_t>(place.offset - from, block.size()));
  }
  // Handed over: its events are kept until they are on disk.
  return log_.shard.event_text(*segment.files, place.offset);
}

Fetch ErrorTexts::load(Segment& segment, const ErrorPlaces& places, uint32_t ordinal,
                       std::string& text) {
  const uint64_t place = place_of(segment, places, ordinal, text);
  if (place == 0) return Fetch::ok;
  if (log_.readings.has(LogReading::Kind::error_text, segment, place)) return Fetch::pending;
  const uint32_t text_bytes = places.place(ordinal).bytes;
  std::string block(block_bytes(segment, place, text_bytes, 0), '\0');
  const auto n = segment.files->acks().read_nowait(std::as_writable_bytes(std::span(block)), place);
  if (adopt_ack_log(segment, log_.shard)) return load(segment, places, ordinal, text);
  if (n && *n >= kLengthBytes + text_bytes) {
    block.resize(*n);
    text = text_behind_length(as_bytes(block));
    // One turn may look at thousands of records. The page cache has the texts that are dropped.
    trim();
    keep(segment, place, std::move(block));
    return Fetch::ok;
  }
  // The disk reads a whole page anyway.
  const uint32_t size = block_bytes(segment, place, text_bytes, kTextBlockBytes);
  log_.readings.start(
      std::make_shared<Reading>(*this, segment, place, std::min<uint32_t>(size, kTextBlockBytes)));
  return Fetch::pending;
}

void ErrorTexts::trim_blocks(bool idle) {
  if (!idle &&
      read_bytes_ <= (process_memory.read_windows.tight() ? 1 : kBlocksKept) * kTextBlockBytes)
    return;
  read_.clear();
  read_bytes_ = 0;
  claim_.set(0);
}

void ErrorTexts::keep(const Segment& segment, uint64_t place, std::string block) {
  read_bytes_ += std::max(block.capacity(), kTextBlockBytes);
  read_.get().insert_or_assign({segment.number, segment.ack_replacements, place}, std::move(block));
  claim_.set(read_bytes_);
  log_.list_sweep();
  log_.list_lazy();
}

std::string ErrorTexts::text_of(const Position& position) {
  Segment* segment = log_.find(position.segment);
  if (!segment || segment->errors.empty()) return {};
  std::string text;
  const uint64_t place = place_of(*segment, segment->errors, position.ordinal, text);
  if (place == 0) return text;
  // This is not the record that was read last.
  Reading reading(*this, *segment, place,
                  kLengthBytes + segment->errors.place(position.ordinal).bytes);
  (void)reading.run();  // after a failure the text stays on disk for the next reader
  if (adopt_ack_log(*segment, log_.shard)) return text_of(position);
  return text_behind_length(as_bytes(reading.block));
}

}  // namespace tarry
