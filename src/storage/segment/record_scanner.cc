#include "storage/segment/record_scanner.h"

#include <algorithm>
#include <array>

#include "storage/format/unknown_content.h"

namespace tarry {

const std::byte* RecordScanner::view(size_t at, size_t bytes) {
  if (at < window_start_ || at + bytes > window_start_ + window_.size()) [[unlikely]] {
    window_.resize(std::min(kWindowBytes, end_ - at));
    window_start_ = at;
    (void)stream_.read(window_, at);  // the stream remembers an error
  }
  return window_.data() + (at - window_start_);
}

bool RecordScanner::has_right_checksum(size_t at, size_t length) {
  if (length < kHeadBytes || length > end_ - at) return false;
  const auto stored = load_le<uint32_t>(view(at, std::min(length, kWindowBytes)));
  uint32_t sum = seed_;
  for (size_t done = sizeof stored; done < length;) {
    const size_t step = std::min(length - done, kWindowBytes - sizeof stored);
    sum = checksum(view(at + done, step), step, sum);
    done += step;
  }
  return sum == stored;
}

std::optional<RecordHead> RecordScanner::whole_record(size_t at) {
  if (at + kHeadBytes > end_) return {};
  const RecordHead head = load_head(view(at, kHeadBytes));
  if (!head_makes_sense(head) || !has_right_checksum(at, head.length)) return {};
  return head;
}

std::string RecordScanner::unknown_record(size_t at) {
  if (at + kHeadBytes > end_ || head_is_known(view(at, kHeadBytes))) return {};
  if (!has_right_checksum(at, load_head(view(at, kHeadBytes)).length)) return {};
  return describe_unknown_head(view(at, kHeadBytes));
}

uint32_t RecordScanner::message_bytes(size_t at, const RecordHead& head) {
  if (!head.has_body_file()) return head.body_bytes();
  return BodyReference::load(view(at + head.length - kBodyReferenceBytes, kBodyReferenceBytes))
      .size;
}

/// Reports whether the end, or a head with the next ordinal, follows what may be a record.
bool RecordScanner::has_successor(size_t at, const RecordHead& head) {
  std::array<std::byte, kHeadBytes> next{};
  return at + head.length + kHeadBytes > end_ ||
         (stream_.read(next, at + head.length) &&
          load_head(next.data()).ordinal == head.ordinal + 1);
}

/// In a file that was written over, another segment's records follow. They fail this one's seed,
/// but their bodies may look like heads of long records, so the search has a limit. After half of
/// it, only the likeliest heads are tried.
std::optional<RecordScanner::Found> RecordScanner::next_whole_record(size_t at,
                                                                     OrdinalRun ordinals) {
  constexpr uint64_t kPassesMax = 32;  // times the file's bytes, in checksums
  uint64_t tried_bytes = 0;
  for (size_t next = at + 1; next + kHeadBytes <= end_; ++next) {
    const RecordHead candidate = load_head(view(next, kHeadBytes));
    // As in decode_trailer(): each ordinal before it takes a head's bytes.
    if (candidate.ordinal < ordinals.first ||
        candidate.ordinal - ordinals.first >= ordinals.count ||
        candidate.ordinal > (next - kFileHeaderBytes) / kHeadBytes) {
      continue;
    }
    if (candidate.kind == RecordKind::footer || !head_makes_sense(candidate)) continue;
    if (candidate.length > end_ - next) continue;
    if (tried_bytes > kPassesMax / 2 * end_) {
      hasty_ = true;
      if (!has_successor(next, candidate)) continue;
    }
    if (has_right_checksum(next, candidate.length)) return Found{next, candidate.ordinal};
    tried_bytes += candidate.length;
    if (tried_bytes > kPassesMax * end_) break;
  }
  return {};
}

}  // namespace tarry
