#pragma once

#include <cstdint>
#include <string>

#include "storage/format/record_codec.h"

// Bytes that have the right checksum but mean nothing to this program were written by another
// version. They are not damage, so they must never be skipped or cut off (FORMAT.md "Versions").
//
// Each unknown_in_*() looks at the start of `bytes`. It returns a description such as "a record of
// kind 9", or "" if this program understands the bytes or their checksum is wrong.

namespace tarry {

/// Looks only at the head at `p`.
inline bool head_is_known(const std::byte* p) {
  const auto kind = static_cast<RecordKind>(p[12]);
  int known = kind == RecordKind::record ? kFlagPersistent | kFlagOrigin | kFlagCounter : 0;
  if (known != 0 && load_head(p).body_bytes() == kBodyReferenceBytes) known |= kFlagBodyFile;
  return kind >= RecordKind::record && kind <= RecordKind::footer &&
         (static_cast<int>(p[13]) & ~known) == 0 && p[15] == std::byte{0};
}

/// Describes a head that is not known. The caller has verified the checksum of its record.
std::string describe_unknown_head(const std::byte* p);
std::string unknown_in_record(ByteSpan bytes, uint32_t seed);
std::string unknown_in_event(ByteSpan bytes, uint32_t seed);
/// The caller has verified the checksum.
std::string unknown_in_header(ByteSpan bytes);

/// The sentence that refuses `what`. It names the file and the format version.
std::string unknown_content_text(const std::string& path, uint64_t offset, const std::string& what);

}  // namespace tarry
