#include "storage/backup/backup_copy.h"

#include <algorithm>
#include <array>
#include <cstring>

#include "storage/format/record_codec.h"

namespace tarry {
namespace {

/// Writes the pages of `piece` that are not all zeros.
FileError write_sparsely(File& file, ByteSpan piece, uint64_t offset) {
  static constexpr std::array<std::byte, 4096> kZeroPage{};
  const auto has_data = [&](size_t at) {
    return std::memcmp(&piece[at], kZeroPage.data(),
                       std::min(kZeroPage.size(), piece.size() - at)) != 0;
  };
  for (size_t at = 0; at < piece.size(); at += kZeroPage.size()) {
    const size_t begin = at;
    while (at < piece.size() && has_data(at)) at += kZeroPage.size();
    if (at == begin) continue;
    const ByteSpan run = piece.subspan(begin, std::min(at, piece.size()) - begin);
    if (FileError error = file.pwritev({&run, 1}, offset + begin)) return error;
  }
  return {};
}

}  // namespace

template <class Use>
Result<BackupCopier::Digest, std::string> BackupCopier::read(const std::string& path,
                                                             std::optional<uint64_t> bytes,
                                                             Use use) {
  const auto file = files_.open(path, FileSystem::Open::read);
  if (!file) return read_failure_text(path, file.error());
  Digest digest;
  for (const uint64_t end = bytes.value_or(UINT64_MAX); digest.bytes < end;) {
    if (cancel_.load(std::memory_order_relaxed)) return std::string("cancelled");
    const size_t wanted = std::min<uint64_t>(buffer_.size(), end - digest.bytes);
    const auto got = (*file)->pread({buffer_.data(), wanted}, digest.bytes);
    if (!got) return read_failure_text(path, got.error());
    if (*got == 0 && bytes) return path + " has become shorter since the backup began";
    if (*got == 0) break;
    if (std::string failure = use(ByteSpan(buffer_.data(), *got), digest.bytes); !failure.empty())
      return failure;
    digest.sum = checksum(buffer_.data(), *got, digest.sum);
    digest.bytes += *got;
  }
  return digest;
}

std::string BackupCopier::copy(const std::string& from, const std::string& to,
                               std::optional<uint64_t> bytes, BackupProgress& progress) {
  auto out = files_.open(to, FileSystem::Open::create);
  if (!out) return cannot("write", to, out.error());
  const auto original = read(from, bytes, [&](ByteSpan piece, uint64_t offset) {
    progress.bytes += piece.size();
    return cannot("write", to, write_sparsely(**out, piece, offset));
  });
  if (!original) return original.error();
  if (FileError error = (*out)->truncate(original->bytes)) return cannot("write", to, error);
  if (FileError error = (*out)->sync_data()) return cannot("write", to, error);
  (*out)->drop_cached_pages();
  out->reset();
  const auto copied = read(to, std::nullopt, [](ByteSpan, uint64_t) { return std::string(); });
  if (!copied) return copied.error();
  if (*copied != *original) return to + " differs from " + from + " after it was copied";
  ++progress.files;
  return {};
}

}  // namespace tarry
