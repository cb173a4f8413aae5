#include "storage/format/body_codec.h"

#include <fmt/core.h>

#include <algorithm>

#include "storage/format/record_codec.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry {
namespace {

constexpr size_t kBodyChecksumBytes = 4;
constexpr size_t kStoredBlockBytes = kBodyBlockBytes + kBodyChecksumBytes;
constexpr size_t kBodyNameDigits = 16;

size_t blocks_in(size_t bytes) { return (bytes + kBodyBlockBytes - 1) / kBodyBlockBytes; }

/// The seed ties a block to its file and its place. It is never 0, with which zeros would pass.
uint32_t block_seed(BodyReference body, size_t block) {
  return (checksum_seed(body.id) | 1) + 2 * static_cast<uint32_t>(block);
}

}  // namespace

std::string BodyReference::name() const { return fmt::format("{}/{:016x}", kBodiesDirectory, id); }

uint64_t BodyReference::file_bytes() const { return size + blocks_in(size) * kBodyChecksumBytes; }

uint32_t body_size_in_file(uint64_t file_bytes) {
  const uint64_t checksums = (file_bytes + kStoredBlockBytes - 1) / kStoredBlockBytes;
  return static_cast<uint32_t>(file_bytes - std::min(file_bytes, checksums * kBodyChecksumBytes));
}

std::optional<uint64_t> parse_body_name(const std::string& name) {
  return name.size() == kBodyNameDigits ? whole_number<uint64_t>(name, 16) : std::nullopt;
}

FileError BodyEncoder::append(File& file, ByteSpan bytes) {
  const uint64_t offset = written_ + written_ / kBodyBlockBytes * kBodyChecksumBytes;
  std::vector<std::byte> checksums((blocks_in(bytes.size()) + 1) * kBodyChecksumBytes);
  std::byte* next_checksum = checksums.data();
  std::vector<ByteSpan> pieces;
  while (!bytes.empty()) {
    const size_t within = written_ % kBodyBlockBytes;
    if (within == 0) checksum_ = block_seed(body_, written_ / kBodyBlockBytes);
    const ByteSpan part = bytes.first(std::min(bytes.size(), kBodyBlockBytes - within));
    bytes = bytes.subspan(part.size());
    checksum_ = checksum(part.data(), part.size(), checksum_);
    written_ += part.size();
    pieces.push_back(part);
    if (written_ % kBodyBlockBytes == 0 || bytes.empty()) {
      store_le(next_checksum, checksum_);
      pieces.emplace_back(next_checksum, kBodyChecksumBytes);
      next_checksum += kBodyChecksumBytes;
    }
  }
  return file.pwritev(pieces, offset);
}

BodyFile::Read read_body(FileSystem& files, const std::string& data_dir, BodyReference body,
                         size_t offset, size_t bytes) {
  const size_t end = offset + std::min<size_t>(bytes, body.size - offset);
  const size_t first_block = offset / kBodyBlockBytes, end_block = blocks_in(end);
  // Bytes past the end of a short file stay zero and fail their checksum.
  std::string buffer((end_block - first_block) * kStoredBlockBytes, '\0');
  const std::span<std::byte> stored = std::as_writable_bytes(std::span(buffer));
  const std::string path = data_dir + body.name();
  const auto file = files.open(path, FileSystem::Open::read);
  const FileError error =
      file ? (*file)->pread(stored, first_block * kStoredBlockBytes).error() : file.error();
  if (error) return {{}, read_failure_text(path, error)};

  for (size_t block = first_block; block < end_block; ++block) {
    const std::byte* p = stored.data() + (block - first_block) * kStoredBlockBytes;
    const size_t start = block * kBodyBlockBytes;
    const size_t length = std::min<size_t>(kBodyBlockBytes, body.size - start);
    if (load_le<uint32_t>(p + length) != checksum(p, length, block_seed(body, block)))
      return {{}, path + " is damaged at byte " + std::to_string(block * kStoredBlockBytes), true};
    const size_t from = std::max(start, offset), to = std::min(start + length, end);
    std::memmove(stored.data() + (from - offset), p + (from - start), to - from);
  }
  buffer.resize(end - offset);
  return {std::move(buffer), {}};
}

BodyFile::Read verify_body(FileSystem& files, const std::string& data_dir, BodyReference body,
                           size_t offset, size_t bytes) {
  constexpr size_t kStepBytes = 256u << 10;
  for (size_t at = offset; at < std::min<size_t>(offset + bytes, body.size); at += kStepBytes) {
    BodyFile::Read read = read_body(files, data_dir, body, at, kStepBytes);
    if (!read.failure.empty()) return read;
  }
  return {};
}

}  // namespace tarry
