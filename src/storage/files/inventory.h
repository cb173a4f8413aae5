#pragma once

#include <cstdint>
#include <map>
#include <string>

#include "storage/format/journal_codec.h"
#include "tarrymq/storage/file_system.h"

namespace tarry {

/// The files of all logs and their sizes at a clean stop (FORMAT.md "inventory"). With it the next
/// start notices what no checksum shows: a file that vanished, or one that was cut at the end of a
/// record. While a store runs, the inventory only names the journal's files. Every start replaces
/// or removes it, so it is never out of date. Not changed after read(): any thread.
class Inventory {
 public:
  using Sizes = std::map<std::string, uint64_t>;  // by file name, bytes

  /// Returns what the last run left, which may be nothing. A failed open or read is an error.
  static Result<Inventory> read(FileSystem& files, const std::string& data_dir);
  /// Removes it durably. It is no error if there is none.
  [[nodiscard]] static FileError remove(FileSystem& files, const std::string& data_dir);
  /// Writes it anew, when nothing else writes to the directory any more.
  /// `definitions`: their fingerprint, one word. `journal`: where each of its files ends.
  [[nodiscard]] static FileError write(FileSystem& files, const std::string& data_dir,
                                       const std::string& definitions, const Sizes& journal);
  /// Writes a follower's. Its files may have unfinished tails, so `held` says instead where the
  /// whole records of each segment end.
  [[nodiscard]] static FileError write_held(FileSystem& files, const std::string& data_dir,
                                            const std::map<SegmentKey, uint32_t>& held,
                                            const Sizes& journal);
  /// Writes that of a running store. `journal` has the files whose names are durable, each with
  /// the least end of its records.
  [[nodiscard]] static FileError write_running(FileSystem& files, const std::string& data_dir,
                                               const Sizes& journal);

  /// The files in `directory` (a lane's or the journal's) at the last stop. Null: nothing is known
  /// about it.
  const Sizes* of(const std::string& directory) const;
  const std::map<std::string, Sizes>& by_directory() const { return sizes_; }
  const std::map<SegmentKey, uint32_t>& held() const { return held_; }
  /// The journal files that must exist however the last run ended, with their least ends.
  const Sizes& needed() const { return needed_; }
  /// The fingerprint of the definitions at the last stop; "" if it is not known.
  const std::string& definitions() const { return definitions_; }

 private:
  std::map<std::string, Sizes> sizes_;
  std::map<SegmentKey, uint32_t> held_;
  Sizes needed_;
  std::string definitions_;
};

}  // namespace tarry
