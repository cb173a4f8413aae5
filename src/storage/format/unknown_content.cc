#include "storage/format/unknown_content.h"

#include <algorithm>

#include "storage/format/ack_events.h"

namespace tarry {
namespace {

std::string kind_and_flags(std::byte kind, uint32_t flags) {
  std::string text = "of kind " + std::to_string(static_cast<int>(kind));
  return flags == 0 ? text : text + " with flags " + std::to_string(flags);
}

}  // namespace

std::string describe_unknown_head(const std::byte* p) {
  const uint32_t flags = static_cast<uint32_t>(p[13]) | static_cast<uint32_t>(p[15]) << 8;
  return "a record " + kind_and_flags(p[12], flags);
}

std::string unknown_in_record(ByteSpan bytes, uint32_t seed) {
  if (bytes.size() < kHeadBytes || head_is_known(bytes.data())) return {};
  if (!has_right_checksum(bytes, kHeadBytes, seed)) return {};
  return describe_unknown_head(bytes.data());
}

std::string unknown_in_event(ByteSpan bytes, uint32_t seed) {
  if (!has_right_checksum(bytes, kEventHeadBytes, seed) || decode_event(bytes, seed)) return {};
  return "a " + std::to_string(load_le<uint32_t>(bytes.data() + 4)) + "-byte ack event " +
         kind_and_flags(bytes[8], load_le<uint32_t>(bytes.data() + 8) >> 8);
}

std::string unknown_in_header(ByteSpan bytes) {
  const bool known =
      bytes[45] <= std::byte{1} && std::ranges::count(bytes.subspan(46, 14), std::byte{0}) == 14;
  return known ? "" : "a header with additional fields";
}

std::string unknown_content_text(const std::string& path, uint64_t offset,
                                 const std::string& what) {
  return path + " has " + what + " at byte " + std::to_string(offset) +
         ", which is unknown in storage format " + kReadableVersions +
         "; run the version of TarryMQ that wrote the file";
}

}  // namespace tarry
