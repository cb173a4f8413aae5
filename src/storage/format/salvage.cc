#include "storage/format/salvage.h"

#include <algorithm>

#include "storage/format/ack_events.h"
#include "storage/format/segment_index.h"
#include "storage/format/unknown_content.h"

namespace tarry {
namespace {

// Message bodies can look like the heads of long records. A search therefore gives up when it has
// checksummed this many times the size of the file.
constexpr uint64_t kSalvagePasses = 16;

std::optional<RecordHead> plausible_head(ByteSpan file, size_t at) {
  if (at + kHeadBytes > file.size()) return {};
  const RecordHead head = load_head(file.data() + at);
  if (!head_makes_sense(head) || head.length > file.size() - at) return {};
  if (head.ordinal > (at - kFileHeaderBytes) / kHeadBytes) return {};
  return head;
}

/// Runs CRC-32C backwards, from the stored checksum to the value that it began with.
uint32_t seed_of_record(ByteSpan record) {
  constexpr uint32_t kPolynomial = 0x82F6'3B78;
  auto state = load_le<uint32_t>(record.data());
  for (size_t at = record.size(); at-- > 4;) {
    for (int bit = 0; bit < 8; ++bit)
      state = (state >> 31) != 0 ? (state ^ kPolynomial) << 1 | 1 : state << 1;
    state ^= static_cast<uint32_t>(record[at]);
  }
  return state;
}

/// Returns the end of the unbroken run of records that begins at `at`.
size_t end_of_records(ByteSpan file, size_t at, uint32_t seed) {
  while (at < file.size()) {
    const auto head = check_record(file.subspan(at), seed);
    if (!head) return at;
    at += head->covered_bytes();
  }
  return file.size();
}

}  // namespace

std::optional<size_t> find_whole(ByteSpan file, size_t from, bool ack_log, uint32_t seed) {
  uint64_t tried = 0;
  for (size_t at = from; at < file.size() && tried <= kSalvagePasses * file.size(); ++at) {
    if (ack_log) {
      if (decode_event(file.subspan(at), seed)) return at;
    } else if (const auto head = plausible_head(file, at)) {
      if (check_record(file.subspan(at), seed)) return at;
      tried += head->length;
    }
  }
  return {};
}

std::optional<uint32_t> solve_segment_seed(ByteSpan file, ByteSpan ack_log) {
  if (file.size() < kFileHeaderBytes + kHeadBytes) return {};
  // A reused file ends with zeros, and holds records of its former segment behind its own.
  const ByteSpan tail = file.last(kTrailerBytes);
  const bool reused =
      std::all_of(tail.begin(), tail.end(), [](std::byte b) { return b == std::byte{0}; });
  std::optional<uint32_t> found;
  uint64_t tried = 0;
  for (size_t at = kFileHeaderBytes; at < file.size(); ++at) {
    const auto head = plausible_head(file, at);
    if (!head || head->kind != RecordKind::record) continue;
    const bool first = at == kFileHeaderBytes;
    const auto next = plausible_head(file, at + head->length);
    if (!first && !(next && next->ordinal == head->ordinal + 1)) continue;
    tried += uint64_t{head->length} + (next ? next->length : 0);
    if (tried > kSalvagePasses * file.size()) return {};
    const uint32_t seed = seed_of_record(file.subspan(at, head->length));
    if (first && find_whole(ack_log, kFileHeaderBytes, true, seed)) return seed;
    if (!next || !check_record(file.subspan(at + head->length), seed)) continue;
    const size_t end = end_of_records(file, at, seed);
    // Records that lead up to the erased trailer are the former segment's.
    const auto last = plausible_head(file, end);
    if (reused && last && end + last->length == file.size()) return {};
    if (first || reused) return seed;
    // These records may be part of a message's body. In that case the segment's own come later.
    found = seed;
    at = end - 1;
  }
  return found;
}

std::optional<MissingFooter> missing_footer(ByteSpan segment, uint64_t incarnation) {
  const uint32_t seed = checksum_seed(incarnation);
  if (segment.size() <= kFileHeaderBytes || decode_trailer(segment.last(kTrailerBytes), seed))
    return {};
  SegmentIndex index;
  size_t at = kFileHeaderBytes;
  for (;;) {
    if (!unknown_in_record(segment.subspan(at), seed).empty()) return {};
    const auto head = check_record(segment.subspan(at), seed);
    if (!head || head->ordinal != index.summary().count) break;
    if (head->kind == RecordKind::record) {
      index.add(*head, body_size(segment.data() + at, *head));
      at += head->length;
    } else if (head->kind == RecordKind::skip && at + head->header_bytes < segment.size()) {
      index.add_skip(head->ttl_ms, head->header_bytes);
      at += head->header_bytes;
    } else {
      break;
    }
  }
  if (index.summary().count == 0 || find_whole(segment, at + 1, false, seed)) return {};
  return MissingFooter{at, index.footer(static_cast<uint32_t>(at), incarnation)};
}

}  // namespace tarry
