#include "storage/format/change_codec.h"

#include <isa-l/crc64.h>

#include <algorithm>

namespace tarry {
namespace {

constexpr size_t kEntryPayloadBytesMax = size_t{512} << 10, kFullFrameBytes = size_t{1} << 20;
constexpr size_t kCopiedPayloadBytesMax = 1024;
static_assert(kChangeFrameHeadBytes + kFullFrameBytes + kChangeHeadBytes + kEntryPayloadBytesMax <=
              kChangeFrameBytesMax);
static_assert(kFetchedBytesMax <= kEntryPayloadBytesMax);

constexpr uint8_t kHoldsFooter = 1, kHoldsRecordsRest = 2, kHoldsAcksRest = 4;
constexpr size_t kHoldingPayloadBytes = 12;

}  // namespace

uint64_t extend_digest(uint64_t digest, ByteSpan bytes) {
  return crc64_ecma_refl(digest, reinterpret_cast<const unsigned char*>(bytes.data()),
                         bytes.size());
}

std::optional<std::vector<OrdinalRun>> decode_ordinal_runs(ByteSpan payload) {
  std::vector<OrdinalRun> runs(payload.size() / sizeof(OrdinalRun));
  std::ranges::copy(payload.first(runs.size() * sizeof(OrdinalRun)),
                    std::as_writable_bytes(std::span(runs)).begin());
  uint64_t end = 0;
  for (const OrdinalRun& run : runs) {
    if (run.first < end) return {};
    end = uint64_t{run.first} + run.count;
  }
  return end <= UINT32_MAX ? std::optional(std::move(runs)) : std::nullopt;
}

OwnedChange SegmentHolding::encode(const SegmentKey& key) const {
  const int flags = (extent.sealed ? kHoldsFooter : 0) | (records_rest ? kHoldsRecordsRest : 0) |
                    (acks_rest ? kHoldsAcksRest : 0);
  OwnedChange entry{{ChangeKind::holds_segment, static_cast<uint8_t>(flags), key,
                     extent.incarnation, extent.records_end},
                    std::vector<std::byte>(kHoldingPayloadBytes)};
  store_le(entry.payload.data(), extent.acks_end);
  store_le(entry.payload.data() + 4, extent.acks_digest);
  return entry;
}

std::optional<SegmentHolding> SegmentHolding::decode(const Change& change, ByteSpan payload) {
  if (payload.size() < kHoldingPayloadBytes) return {};
  const SegmentExtent extent{change.incarnation, change.offset, change.has(kHoldsFooter),
                             load_le<uint32_t>(payload.data()),
                             load_le<uint64_t>(payload.data() + 4)};
  if (std::min(extent.records_end, extent.acks_end) < kFileHeaderBytes) return {};
  return SegmentHolding{extent, change.has(kHoldsRecordsRest), change.has(kHoldsAcksRest)};
}

void ChangeFrameWriter::begin(ChangeFrameType type, uint32_t comparison) {
  head_ = {.type = type, .comparison = comparison};
}

void ChangeFrameWriter::add(Change change, ByteSpan payload) {
  const bool has_offsets = change.kind == ChangeKind::write || change.kind == ChangeKind::body ||
                           change.kind == ChangeKind::stage_acks;
  while (payload.size() > kEntryPayloadBytesMax) {
    Change part = change;
    part.flags = static_cast<uint8_t>(has_offsets ? part.flags & ~Change::kEndsRecord
                                                  : part.flags | Change::kContinued);
    add_entry(part, payload.first(kEntryPayloadBytesMax));
    payload = payload.subspan(kEntryPayloadBytesMax);
    if (has_offsets) change.offset += kEntryPayloadBytesMax;
  }
  add_entry(change, payload);
}

void ChangeFrameWriter::add_entry(const Change& change, ByteSpan payload) {
  if (bytes_ >= kFullFrameBytes) send();
  copied_.resize(copied_.size() + kChangeHeadBytes);
  std::byte* head = copied_.data() + copied_.size() - kChangeHeadBytes;
  head[0] = static_cast<std::byte>(change.kind);
  head[1] = std::byte{change.flags};
  head[2] = std::byte{change.segment.lane};
  store_le(head + 4, change.segment.number);
  store_le(head + 8, change.segment.queue_id);
  store_le(head + 16, change.incarnation);
  store_le(head + 24, change.offset);
  store_le(head + 28, static_cast<uint32_t>(payload.size()));
  if (payload.size() <= kCopiedPayloadBytesMax) {
    copied_.insert(copied_.end(), payload.begin(), payload.end());
  } else {
    borrowed_.push_back({copied_.size(), payload});
  }
  bytes_ += kChangeHeadBytes + payload.size();
}

void ChangeFrameWriter::send(uint64_t position, bool urgent) {
  copied_[0] = static_cast<std::byte>(head_.type);
  copied_[1] = static_cast<std::byte>(urgent);
  store_le(copied_.data() + 4, head_.comparison);
  store_le(copied_.data() + 8, position);
  const ByteSpan copied(copied_);
  size_t at = 0;
  for (const Borrowed& piece : borrowed_) {
    pieces_.push_back(copied.subspan(at, piece.after - at));
    pieces_.push_back(piece.bytes);
    at = piece.after;
  }
  if (at < copied.size()) pieces_.push_back(copied.subspan(at));
  channel_.send_changes(pieces_);
  pieces_.clear();
  borrowed_.clear();
  copied_.resize(kChangeFrameHeadBytes);
  bytes_ = 0;
}

ChangeFrameReader::ChangeFrameReader(ByteSpan frame)
    : malformed_(frame.size() < kChangeFrameHeadBytes) {
  if (malformed_) return;
  head_ = {static_cast<ChangeFrameType>(frame[0]), frame[1] != std::byte{0},
           load_le<uint32_t>(frame.data() + 4), load_le<uint64_t>(frame.data() + 8)};
  rest_ = frame.subspan(kChangeFrameHeadBytes);
}

bool ChangeFrameReader::next(Change& change, ByteSpan& payload) {
  if (rest_.empty()) return false;
  const std::byte* head = rest_.data();
  malformed_ = rest_.size() < kChangeHeadBytes ||
               load_le<uint32_t>(head + 28) > rest_.size() - kChangeHeadBytes;
  if (malformed_) return false;
  change = {
      static_cast<ChangeKind>(head[0]),
      static_cast<uint8_t>(head[1]),
      {load_le<uint64_t>(head + 8), static_cast<uint8_t>(head[2]), load_le<uint32_t>(head + 4)},
      load_le<uint64_t>(head + 16),
      load_le<uint32_t>(head + 24)};
  payload = rest_.subspan(kChangeHeadBytes, load_le<uint32_t>(head + 28));
  rest_ = rest_.subspan(kChangeHeadBytes + payload.size());
  return true;
}

}  // namespace tarry
