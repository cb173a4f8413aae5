#include "storage/stream/stream_seek.h"

#include <algorithm>

#include "storage/log/log_context.h"

namespace tarry {

std::string StreamSeek::read_from(uint32_t offset, std::vector<std::byte>& out) const {
  out.assign(std::min<uint64_t>(kProbeBytes, start + bytes - offset), std::byte{});
  return read_records(*files_, offset, out);
}

/// Only a real record has the right checksum, because no client knows the segment's seed. A probe
/// that finds none, as within a long record, counts as too far.
std::string StreamSeek::bisect(std::vector<std::byte>& probe) {
  for (auto end = static_cast<uint32_t>(start + bytes); found.offset + kProbeBytes < end;) {
    const uint32_t middle = found.offset + (end - found.offset) / 2;
    if (std::string failure = read_from(middle, probe); !failure.empty()) return failure;
    std::optional<RecordHead> head;
    uint32_t at = 0;
    for (; at + kHeadBytes <= probe.size(); ++at) {
      if (probe[at + 12] != static_cast<std::byte>(RecordKind::record)) continue;
      head = check_record(ByteSpan(probe).subspan(at), files_->seed());
      if (head) break;
    }
    if (head && is_before(*head)) {
      found = {head->ordinal, middle + at};
    } else {
      end = middle;
    }
  }
  return {};
}

/// The last steps go from head to head. A head counts once the next one has the next ordinal, and
/// the reader verifies what it is given.
std::string StreamSeek::run() {
  std::vector<std::byte> probe;
  if (std::string failure = bisect(probe); !failure.empty()) return failure;
  probe.clear();
  uint32_t probe_start = 0;
  for (LookUps::Place next = found; next.offset + uint64_t{kHeadBytes} <= start + bytes;) {
    if (next.offset + kHeadBytes > probe_start + probe.size()) {
      probe_start = next.offset;
      if (std::string failure = read_from(probe_start, probe); !failure.empty()) return failure;
    }
    const RecordHead head = load_head(probe.data() + (next.offset - probe_start));
    if (head.kind != RecordKind::record || head.ordinal != next.ordinal || !head_makes_sense(head))
      break;
    found = next;
    if (!is_before(head) || head.length > start + bytes - next.offset) break;
    next = {next.ordinal + 1, next.offset + head.length};
  }
  return {};
}

void StreamSeek::finish(LogContext& log, Segment*) {
  finished = true;
  log.wake();
}

}  // namespace tarry
