#pragma once

#include <cstdint>
#include <optional>
#include <vector>

#include "storage/format/record_codec.h"

// These functions find what is whole in the bytes of a log file. They do no I/O.

namespace tarry {

/// Returns the offset of the first whole record or ack event at or after `from`.
std::optional<size_t> find_whole(ByteSpan file, size_t from, bool ack_log, uint32_t seed);

/// Computes the checksum seed of a segment that has lost its header. Any one record, even a damaged
/// one, yields some seed, so the next record or an event in `ack_log` has to confirm it.
std::optional<uint32_t> solve_segment_seed(ByteSpan file, ByteSpan ack_log);

struct MissingFooter {
  size_t offset = 0;  // where the whole records end
  std::vector<std::byte> bytes;
};
/// Makes the footer that seals an open segment. Returns nothing if the segment is sealed or empty,
/// or if it holds damage or unknown content, which the next start has to report.
std::optional<MissingFooter> missing_footer(ByteSpan segment, uint64_t incarnation);

}  // namespace tarry
