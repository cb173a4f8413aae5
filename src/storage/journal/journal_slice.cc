#include "storage/journal/journal_slice.h"

#include <algorithm>

namespace tarry {

bool JournalSlice::covers(uint64_t offset, uint64_t bytes) const {
  uint64_t at = offset;
  for (auto piece = std::ranges::upper_bound(pieces, offset, {}, &Piece::end);
       piece != pieces.end() && piece->offset <= at && at < offset + bytes; ++piece) {
    at = piece->end();
  }
  return at >= offset + bytes;
}

FileError JournalSlice::overlay(std::span<std::byte> out, uint64_t offset, Blocking blocking,
                                std::string* failed_path) const {
  const uint64_t out_end = offset + out.size();
  for (auto piece = std::ranges::upper_bound(pieces, offset, {}, &Piece::end);
       piece != pieces.end() && piece->offset < out_end; ++piece) {
    const uint64_t from = std::max<uint64_t>(offset, piece->offset);
    const uint64_t to = std::min<uint64_t>(out_end, piece->end());
    if (FileError error = piece->file->read(out.subspan(from - offset, to - from),
                                            piece->place + (from - piece->offset), blocking)) {
      if (failed_path != nullptr) *failed_path = piece->file->path();
      return error;
    }
  }
  return {};
}

std::vector<JournalSlice::Run> JournalSlice::runs(uint32_t bytes_max) const {
  std::vector<Run> joined;
  for (const Piece& piece : pieces) {
    const bool continues = !joined.empty() && joined.back().bytes < bytes_max &&
                           joined.back().offset + joined.back().bytes == piece.offset;
    if (continues) {
      joined.back().bytes += piece.bytes;
    } else {
      joined.push_back({piece.offset, piece.bytes});
    }
  }
  return joined;
}

}  // namespace tarry
