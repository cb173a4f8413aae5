#pragma once

#include <span>
#include <string>
#include <vector>

#include "fuzz/fuzz_support.h"
#include "storage/format/ack_events.h"
#include "storage/format/record_codec.h"
#include "tarrymq/storage/file_system.h"

// The fuzz targets of the storage module share these helpers.

namespace tarry::fuzz {

inline constexpr uint64_t kIncarnation = 0x1122334455667788;
inline constexpr uint32_t kSegmentNumber = 0x2a;
inline constexpr uint64_t kQueueId = 7;
inline constexpr const char* kLogDirectory = "/d/queues/0000000000000007/0";

/// Corrects the checksum of each record or event, as far as their lengths lead, and of a trailer.
inline void correct_checksums(std::span<std::byte> bytes, bool ack_log, uint64_t incarnation) {
  const uint32_t seed = checksum_seed(incarnation), least = ack_log ? kEventHeadBytes : kHeadBytes;
  for (size_t at = 0; at + least <= bytes.size();) {
    const auto length = load_le<uint32_t>(bytes.data() + at + 4);
    if (length < least || length > bytes.size() - at) break;
    store_le<uint32_t>(bytes.data() + at, checksum(bytes.data() + at + 4, length - 4, seed));
    at += length;
  }
  if (ack_log || bytes.size() < kTrailerBytes) return;
  constexpr size_t kIncarnationAt = 48, kChecksumAt = 60;
  const std::span<std::byte> trailer = bytes.last(kTrailerBytes);
  if (!as_text(trailer).starts_with("TMQFOOT\n")) return;
  store_le<uint64_t>(&trailer[kIncarnationAt], incarnation);
  store_le<uint32_t>(&trailer[kChecksumAt], checksum(trailer.data(), kChecksumAt, seed));
}

inline void put_file(FileSystem& files, const std::string& path, ByteSpan bytes) {
  for (size_t slash = path.find('/', 1); slash != std::string::npos;
       slash = path.find('/', slash + 1)) {
    (void)files.make_directory(path.substr(0, slash));
  }
  auto file = files.open(path, FileSystem::Open::create);
  FUZZ_CHECK(file.has_value());
  FUZZ_CHECK(!(*file)->pwritev({&bytes, 1}, 0));
  FUZZ_CHECK(!(*file)->sync_data());
}

/// Writes a file of the segment with what a fuzzer does not guess: a header and, with `repair`, the
/// checksums.
inline void put_stream(FileSystem& files, ByteSpan body, bool ack_log, bool repair) {
  std::vector<std::byte> bytes(kFileHeaderBytes);
  encode_file_header(bytes.data(), {.ack_log = ack_log,
                                    .number = kSegmentNumber,
                                    .incarnation = kIncarnation,
                                    .queue_id = kQueueId});
  bytes.insert(bytes.end(), body.begin(), body.end());
  if (repair) correct_checksums(std::span(bytes).subspan(kFileHeaderBytes), ack_log, kIncarnation);
  put_file(files, std::string(kLogDirectory) + (ack_log ? "/0000002a.ack" : "/0000002a.seg"),
           bytes);
}

}  // namespace tarry::fuzz
