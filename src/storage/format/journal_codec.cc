#include "storage/format/journal_codec.h"

#include <fmt/core.h>

#include <charconv>

#include "storage/format/record_codec.h"

namespace tarry {
namespace {

constexpr uint32_t kJournalPayloadSeed = 0x6a726e6c;
constexpr uint8_t kJournalAckLog = 1, kJournalCopy = 2, kJournalSeals = 4, kJournalHasFile = 8;
constexpr uint8_t kJournalFlags = kJournalAckLog | kJournalCopy | kJournalSeals | kJournalHasFile;
constexpr size_t kPlaceAt = 4, kPayloadBytesAt = 8, kPayloadChecksumAt = 12, kJournalKindAt = 16,
                 kJournalFlagsAt = 17, kJournalLaneAt = 18, kJournalVersionAt = 19,
                 kJournalSegmentAt = 20, kJournalQueueAt = 24, kJournalIncarnationAt = 32,
                 kJournalOffsetAt = 40;

uint32_t journal_head_checksum(const std::byte* head, uint32_t seed) {
  return checksum(head + kPlaceAt, kJournalHeadBytes - kPlaceAt, seed);
}

}  // namespace

uint32_t journal_payload_checksum(ByteSpan payload) {
  return checksum(payload.data(), payload.size(), kJournalPayloadSeed);
}

void encode_journal_head(std::byte* out, const JournalRecord& record) {
  store_le(out + kPayloadBytesAt, record.payload_bytes);
  store_le(out + kPayloadChecksumAt, record.payload_checksum);
  out[kJournalKindAt] = static_cast<std::byte>(record.kind);
  out[kJournalFlagsAt] = static_cast<std::byte>(
      (record.ack_log ? kJournalAckLog : 0) | (record.copy ? kJournalCopy : 0) |
      (record.seals ? kJournalSeals : 0) | (record.has_file ? kJournalHasFile : 0));
  out[kJournalLaneAt] = std::byte{record.segment.lane};
  out[kJournalVersionAt] = std::byte{kJournalVersion};
  store_le(out + kJournalSegmentAt, record.segment.number);
  store_le(out + kJournalQueueAt, record.segment.queue_id);
  store_le(out + kJournalIncarnationAt, record.incarnation);
  store_le(out + kJournalOffsetAt, record.offset);
}

void seal_journal_head(std::byte* head, uint32_t seed, uint32_t offset) {
  store_le(head + kPlaceAt, seed ^ offset);
  store_le(head, journal_head_checksum(head, seed));
}

bool journal_head_is_intact(const std::byte* head, uint32_t seed, uint32_t offset) {
  return load_le<uint32_t>(head + kPlaceAt) == (seed ^ offset) &&
         load_le<uint32_t>(head) == journal_head_checksum(head, seed);
}

std::string unknown_in_journal_head(const std::byte* head) {
  const auto version = static_cast<unsigned>(head[kJournalVersionAt]);
  if (version != kJournalVersion) return "a record of format version " + std::to_string(version);
  const auto kind = static_cast<JournalKind>(head[kJournalKindAt]);
  if (kind < JournalKind::write || kind > JournalKind::mark)
    return "a record of kind " + std::to_string(static_cast<unsigned>(kind));
  if (const auto flags = static_cast<unsigned>(head[kJournalFlagsAt]); flags > kJournalFlags)
    return "a record with the flags " + std::to_string(flags);
  const JournalRecord record = decode_journal_head(head);
  // Earlier releases let the offsets of an ack log wrap, and the index skips those writes.
  const bool fits =
      (record.ack_log || record.fits_stream()) && checksum_seed(record.incarnation) != 0;
  return kind != JournalKind::write || fits ? "" : "a write that no segment can hold";
}

bool JournalRecord::fits_stream() const {
  return offset >= kFileHeaderBytes && payload_bytes <= UINT32_MAX - offset;
}

JournalRecord decode_journal_head(const std::byte* head) {
  const auto flags = static_cast<uint8_t>(head[kJournalFlagsAt]);
  return {.kind = static_cast<JournalKind>(head[kJournalKindAt]),
          .segment = {.queue_id = load_le<uint64_t>(head + kJournalQueueAt),
                      .lane = static_cast<uint8_t>(head[kJournalLaneAt]),
                      .number = load_le<uint32_t>(head + kJournalSegmentAt)},
          .incarnation = load_le<uint64_t>(head + kJournalIncarnationAt),
          .offset = load_le<uint32_t>(head + kJournalOffsetAt),
          .ack_log = (flags & kJournalAckLog) != 0,
          .copy = (flags & kJournalCopy) != 0,
          .seals = (flags & kJournalSeals) != 0,
          .has_file = (flags & kJournalHasFile) != 0,
          .payload_bytes = load_le<uint32_t>(head + kPayloadBytesAt),
          .payload_checksum = load_le<uint32_t>(head + kPayloadChecksumAt)};
}

std::string JournalFileName::text() const {
  return fmt::format("{:08x}-{:08x}.jnl", sequence, seed);
}

std::optional<JournalFileName> JournalFileName::parse(const std::string& name) {
  constexpr size_t kDigits = 8;
  constexpr int kBase = 16;
  JournalFileName parsed;
  if (name.size() <= 2 * kDigits) return {};
  (void)std::from_chars(name.data(), name.data() + kDigits, parsed.sequence, kBase);
  (void)std::from_chars(name.data() + kDigits + 1, name.data() + 2 * kDigits + 1, parsed.seed,
                        kBase);
  return parsed.text() == name ? std::optional(parsed) : std::nullopt;
}

}  // namespace tarry
