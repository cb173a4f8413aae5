#include "storage/journal/journal_file.h"

#include <algorithm>

namespace tarry {

FileError JournalFile::read(std::span<std::byte> out, uint64_t offset, Blocking blocking) {
  if (out.empty()) return {};
  std::shared_ptr<File> file = cached_.get(0).file;
  if (blocking == Blocking::no) {
    if (file) {
      if (const auto got = file->pread_nowait(out, offset); got && *got == out.size()) return {};
    }
    return make_error_code(boost::system::errc::resource_unavailable_try_again);
  }
  if (!file) {
    auto opened = files_.open(path_, FileSystem::Open::read);
    if (!opened) return opened.error();
    file = std::move(*opened);
    cached_.put({file, 0, false});
  }
  const auto got = file->pread(out, offset);
  if (!got) {
    cached_.clear();  // the descriptor may be stale, so the next attempt opens a new one
    return got.error();
  }
  std::ranges::fill(out.subspan(*got), std::byte{0});
  return {};
}

}  // namespace tarry
