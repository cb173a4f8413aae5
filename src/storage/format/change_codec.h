#pragma once

#include <cstdint>
#include <optional>
#include <vector>

#include "storage/format/ack_events.h"
#include "storage/format/journal_codec.h"
#include "storage/format/record_codec.h"
#include "tarrymq/storage/replication.h"

// The frames between a leader's store and a follower's. REPLICATION.md describes them.

namespace tarry {

inline constexpr size_t kChangeFrameHeadBytes = 16, kChangeHeadBytes = 32;
/// A leader asks a follower for at most this many bytes at a time.
inline constexpr uint32_t kFetchedBytesMax = uint32_t{512} << 10;

enum class ChangeFrameType : uint8_t {
  changes = 1,   // from the leader
  again = 2,     // from the leader, which has stopped sending and wants a new comparison
  holdings = 3,  // from the follower, which begins a comparison with them
  ack = 4,       // from the follower
  fetched = 5,   // from the follower, which answers each fetch with one entry
};

struct ChangeFrameHead {
  ChangeFrameType type = ChangeFrameType::changes;
  bool urgent = false;      // Somebody waits for the acknowledgement.
  uint32_t comparison = 0;  // The follower numbers them, and ignores the frames of earlier ones.
  uint64_t position = 0;    // 0 if there is none to acknowledge yet
};

enum class ChangeKind : uint8_t {
  write = 1,
  cut = 2,
  footer = 3,
  punch = 4,
  remove_segment = 5,
  remove_queue = 6,
  body = 7,
  remove_body = 8,
  definitions = 9,
  replace_buckets = 10,
  definitions_compared = 11,
  sync = 12,
  compared = 13,
  // The payload of these is the number of bytes that the leader wants.
  fetch_records = 14,
  fetch_body = 15,
  // The first brings a piece of a segment's next ack log, and the second installs that log.
  stage_acks = 16,
  replace_acks = 17,
  // Only a follower that has sent `holds_wipe` gets these (WIPE.md "Followers").
  begin_wipe = 18,
  wipe_records = 19,
  end_wipe = 20,
  // These are the entries of a follower's holdings.
  holds_segment = 32,
  holds_body = 33,
  holds_definitions = 34,
  holdings_end = 35,
  answers_fetches = 36,
  replaces_acks = 37,
  holds_wipe = 38,
};

/// The head of one entry of a frame. For a body, the queue id is its id and the number its size.
struct Change {
  static constexpr uint8_t kAckLog = 1;
  static constexpr uint8_t kEndsRecord = 2;
  static constexpr uint8_t kDoubtful = 4;   // The bytes fail their checksum on the leader.
  static constexpr uint8_t kContinued = 8;  // The next entry has more of the payload.
  static constexpr uint8_t kBodyFiles = 16, kPooled = 32;  // as the leader's segment
  static constexpr uint8_t kKeepOriginal = 64;  // The leader has found damage in this queue.
  static constexpr uint8_t kPartial = 128;      // The wipe has left something for later.

  ChangeKind kind = ChangeKind::write;
  uint8_t flags = 0;
  SegmentKey segment = {};
  uint64_t incarnation = 0;
  uint32_t offset = 0;

  bool has(uint8_t flag) const { return (flags & flag) != 0; }
  static Change about_body(ChangeKind kind, BodyReference body, uint32_t offset = 0) {
    return {.kind = kind, .segment = {.queue_id = body.id, .number = body.size}, .offset = offset};
  }
  BodyReference body() const { return {segment.queue_id, segment.number}; }
  static Change about_wipe(ChangeKind kind, uint64_t note, bool is_complete) {
    return {.kind = kind, .flags = is_complete ? uint8_t{0} : kPartial, .incarnation = note};
  }
  uint64_t wipe_note() const { return incarnation; }
};

struct OwnedChange {
  Change change;
  std::vector<std::byte> payload = {};
};

/// Returns nothing unless the runs ascend.
std::optional<std::vector<OrdinalRun>> decode_ordinal_runs(ByteSpan payload);

/// Continues a CRC-64. Ack logs hold CRC-32C values, so their digest uses another polynomial.
uint64_t extend_digest(uint64_t digest, ByteSpan bytes);

/// How much of a segment a node has. Two copies with equal extents are equal, because the records
/// of an incarnation have only one writer.
struct SegmentExtent {
  uint64_t incarnation = 0;
  uint32_t records_end = kFileHeaderBytes;  // of the whole and intact records
  bool sealed = false;
  uint32_t acks_end = kFileHeaderBytes;
  uint64_t acks_digest = 0;

  bool operator==(const SegmentExtent&) const = default;
};

/// A follower's segment. A stream with a rest goes on after its extent with unverified bytes.
struct SegmentHolding {
  SegmentExtent extent;
  bool records_rest = false, acks_rest = false;

  OwnedChange encode(const SegmentKey& key) const;
  static std::optional<SegmentHolding> decode(const Change& change, ByteSpan payload);
};

/// Gathers entries and sends them in frames of a bounded size.
class ChangeFrameWriter {
 public:
  explicit ChangeFrameWriter(ChangeChannel& channel) : channel_(channel) {}

  /// Sets the type and the comparison of the following frames.
  void begin(ChangeFrameType type, uint32_t comparison);
  /// A large payload is not copied, so it must live until send().
  void add(Change change, ByteSpan payload = {});
  bool empty() const { return bytes_ == 0; }
  void send(uint64_t position = 0, bool urgent = false);

 private:
  struct Borrowed {
    size_t after = 0;  // this many of the copied bytes
    ByteSpan bytes;
  };
  void add_entry(const Change& change, ByteSpan payload);

  ChangeChannel& channel_;
  ChangeFrameHead head_;
  std::vector<std::byte> copied_ = std::vector<std::byte>(kChangeFrameHeadBytes);
  std::vector<Borrowed> borrowed_;
  std::vector<ByteSpan> pieces_;
  size_t bytes_ = 0;
};

/// Walks the entries of one frame.
class ChangeFrameReader {
 public:
  explicit ChangeFrameReader(ByteSpan frame);

  const ChangeFrameHead& head() const { return head_; }
  /// Returns false at the end of the frame, or where it is malformed.
  bool next(Change& change, ByteSpan& payload);
  bool malformed() const { return malformed_; }

 private:
  ChangeFrameHead head_;
  ByteSpan rest_;
  bool malformed_ = false;
};

}  // namespace tarry
