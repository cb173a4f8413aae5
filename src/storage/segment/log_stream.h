#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <mutex>
#include <string>
#include <vector>

#include "storage/files/open_files.h"
#include "storage/files/segment_pool.h"
#include "storage/format/journal_codec.h"
#include "storage/format/record_codec.h"
#include "storage/journal/journal_slice.h"
#include "tarrymq/runtime/shared_value.h"
#include "tarrymq/storage/file_system.h"

namespace tarry {

class Journal;
class JournalIndex;
class StreamReader;

/// `directory/NNNNNNNN`, in hexadecimal digits.
std::string segment_base_name(const std::string& directory, uint32_t number);
/// The id in 16 hexadecimal digits.
std::string queue_directory_name(uint64_t queue_id);
/// The directory of a durable segment.
std::string log_directory(const std::string& data_dir, const SegmentKey& segment);

/// Says which log this is and where its files are. A directory usually ends with the queue's id and
/// the lane, and the logs then share what precedes them.
class LogPlace {
 public:
  LogPlace(std::string directory, uint64_t queue_id, uint8_t lane);

  std::string directory() const;
  SegmentKey key(uint32_t segment) const { return {queue_id_, lane_, segment}; }

 private:
  SharedValue<std::string> root_;
  uint64_t queue_id_;
  uint8_t lane_;
  bool has_usual_end_;
};

/// What the two streams of a segment have in common. It does not change, so any thread may read it.
struct SegmentHome {
  FileSystem& files;
  std::shared_ptr<OpenFiles> open_files;
  const JournalIndex& journal;
  LogPlace place;
  uint64_t incarnation = 0;
  uint32_t number = 0;
  bool body_files = false;  // Its records may refer to body files.

  SegmentKey key() const { return place.key(number); }
  std::string base_name() const { return segment_base_name(place.directory(), number); }
};

/// One append-only byte stream of a segment (its records, or its ack events) in one file or, after
/// failed writes or syncs, in several: a *part* holds the bytes from its start offset on, at the
/// same offsets, and what an earlier part holds from there on is void. So a position stays what it
/// is when its bytes move. Small writes go to the journal instead, whose bytes overrule all parts
/// until they are written back. Any thread may read; the rest is for the barrier's thread.
class LogStream {
 public:
  struct Part {
    uint32_t index = 0;
    uint64_t start = kFileHeaderBytes;
    bool on_disk = true;  // false while it has no file
  };
  LogStream(const SegmentHome& home, bool ack_log) : home_(home), ack_log_(ack_log) {}
  ~LogStream() { delete disk_.load(); }
  LogStream(const LogStream&) = delete;
  LogStream& operator=(const LogStream&) = delete;

  /// Takes over a stream that is already on disk. Call it before any other use. `parts` are the
  /// valid parts, and `clean_end` is where the stream continues. With `cut`, other bytes follow
  /// there, so the stream continues in a new part.
  void restore(std::vector<Part> parts, uint64_t clean_end, bool cut);

  /// Its file may be one that was written before, and go to the pool in the end. Before use.
  void use_pool(std::shared_ptr<SegmentPool> pool) { disk().pool = std::move(pool); }
  bool uses_pool() const { return has_disk() && disk().pool != nullptr; }
  FileHeader header() const;

  // -- Writing

  /// `bytes` must live until they are durable (clear_durable) or dropped.
  void add(uint64_t offset, ByteSpan bytes);
  void add_owned(uint64_t offset, std::vector<std::byte> bytes);
  /// Calls `visit(offset, bytes, owned)` for what was added from `from` on and is not written yet.
  template <class Visit>
  void visit_added(uint64_t from, Visit visit) const {
    size_t i = pieces_.size();
    while (i > unwritten_from_ && pieces_[i - 1].offset + pieces_[i - 1].bytes > from) --i;
    for (; i < pieces_.size(); ++i) {
      const Piece& piece = pieces_[i];
      const bool owned = !piece.owned.empty();
      const uint64_t known = from > piece.offset ? from - piece.offset : 0;
      const ByteSpan bytes(owned ? piece.owned.data() : piece.data, piece.bytes);
      visit(piece.offset + known, bytes.subspan(known), owned);
    }
  }
  bool unwritten() const { return unwritten_from_ < pieces_.size(); }
  bool unsynced() const { return unsynced_; }
  /// Writes what was added. `created` is set if a file was made.
  [[nodiscard]] FileError write(bool& created);
  /// Reports whether what was added is less than `bytes_max`, and the file needs no sync anyway.
  bool suits_journal(uint32_t bytes_max) const;
  /// Appends what was added to the journal, which is responsible for it from then on.
  void write_to(Journal& journal, bool segment_has_file);
  /// Makes the journal forget the bytes from the stream's end on.
  void cut_in(Journal& journal);
  // A follower corrects its copy with the next two. They require that all that was added is
  // durable.
  /// Replaces bytes with one journal record, so that a crash leaves the old ones or the new ones.
  void overwrite_in(Journal& journal, uint64_t offset, ByteSpan bytes);
  /// Ends the stream at `offset`. The files are cut durably, and the journal with its next commit.
  [[nodiscard]] FileError cut(uint64_t offset, Journal& journal);
  /// Renames a complete and durable file over the last part, which then is the only one. Requires
  /// that all that was added is durable, and that the journal holds nothing of the stream.
  [[nodiscard]] FileError replace_with(const std::string& path, uint64_t end);
  /// Removes what replace_with() has made void. Requires that its rename is durable.
  void drop_replaced(SegmentPool& pool);
  /// Writes the journal's bytes to the files, and adds those to `written` for their sync. `created`
  /// is set if their directory needs a sync too. Requires that nothing else waits for a sync.
  [[nodiscard]] FileError write_back(const JournalSlice& slice, std::vector<std::byte>& buffer,
                                     std::vector<std::shared_ptr<File>>& written, bool& created);
  /// Says that what write_back() wrote is durable, names included.
  void written_back();
  /// Reports whether the files may lack bytes that only the journal has. Any thread.
  bool in_journal() const { return in_journal_.load(std::memory_order_acquire); }
  /// Reports whether some bytes are durable in a file.
  bool has_durable_file() const { return has_durable_file_; }
  /// The file that was written. It stays open until its sync or release_file(), because the kernel
  /// may forget the write errors of a closed file.
  std::shared_ptr<File> unsynced_file() const { return has_disk() ? disk().writing : nullptr; }
  /// After this, only syncfs can make the stream durable.
  void release_file() {
    if (has_disk()) disk().writing.reset();
  }
  /// What was written is durable at the level that counts: the memory is no longer needed.
  void clear_durable();
  /// After a failed write or sync: what is not durable goes to a new file, and the failed one gives
  /// its space back.
  void leave_failed_file();
  void drop_pieces();
  /// Nothing follows what was added: the file is cut behind it, if it is longer.
  void end_here() { ends_here_ = true; }
  /// Written, but perhaps not on the disk.
  uint64_t unsynced_bytes() const;
  /// Gives the file to the pool, if it is one that is worth it. The name it has there.
  std::unique_ptr<std::string> give_to_pool();
  /// Of an ack log: renames one of its parts to `.gone`, which says that the segment is being
  /// removed. If the ack log has no file, it makes an empty one of that name.
  [[nodiscard]] FileError retire();
  /// Gives back the space of what retire() renamed.
  void empty_retired();
  /// Unlinks all parts, last what retire() renamed. Missing ones are fine. `discard_to` may
  /// take the files and unlink them later.
  [[nodiscard]] FileError unlink_all(SegmentPool* discard_to = nullptr);
  /// Leaves all parts to SegmentPool::unlink_later().
  void unlink_later(SegmentPool& pool);
  bool on_disk() const { return on_disk_; }
  /// Any thread, as reading.
  bool single_part() {
    if (!has_disk()) return true;
    std::lock_guard lock(disk().mutex);
    return disk().parts.size() == 1 && disk().parts[0].index == 0;
  }
  uint64_t end() const { return end_; }  // of what was added

  // -- Reading, any thread

  /// Counts the calls of replace_with(). If it is the same after a read, the read saw only one
  /// file.
  uint32_t replacements() { return reader(kFileHeaderBytes).replacements; }
  /// Returns where the part that rules at `offset` ceases to.
  uint64_t part_end(uint64_t offset) { return reader(offset).end; }
  /// Reports whether read_nowait() has a chance at `offset`.
  bool is_open(uint64_t offset) { return in_journal() || reader(offset).file != nullptr; }
  /// Reads from the part that rules at `offset` and from the journal, and opens files as needed.
  /// Returns fewer bytes only at the end of the stream. The error names the file and the cause.
  Result<size_t, std::string> read(std::span<std::byte> out, uint64_t offset);
  /// Reads only what is in memory, which may be fewer bytes or none.
  Result<size_t> read_nowait(std::span<std::byte> out, uint64_t offset) {
    return read(out, offset, Blocking::no, nullptr);
  }
  /// See File::will_read(). It does nothing unless the file is open.
  void will_read(uint64_t offset, uint64_t bytes) {
    if (const auto file = reader(offset).file) file->will_read(offset, bytes);
  }
  /// Returns a reader of all that is durable now, which does not use the cache of open files.
  StreamReader snapshot();
  /// The file that rules at `offset`; by default the one that is written.
  std::string path(uint64_t offset = UINT64_MAX);
  uint64_t durable_end() const { return durable_end_; }

  static std::string part_name(const std::string& base, bool ack_log, uint32_t part);
  static std::string retired_name(const std::string& base) { return base + ".gone"; }

 private:
  struct Piece {
    uint64_t offset;
    const std::byte* data;
    size_t bytes;
    std::vector<std::byte> owned;
  };
  struct Reader {
    std::shared_ptr<File> file;  // null if it is not open; holding it keeps a descriptor in use
    Part part;
    uint64_t end = UINT64_MAX;  // where the part ceases to rule
    uint32_t replacements = 0;
  };
  /// Most streams of small queues stay in the journal, so this is made when it is first needed.
  struct Disk {
    explicit Disk(std::shared_ptr<OpenFiles> open_files) : cached(std::move(open_files)) {}

    OpenFiles::Slot cached;
    std::shared_ptr<SegmentPool> pool;  // null: it has nothing to do with it
    std::shared_ptr<File> writing;
    std::vector<size_t> parts_written_back;  // by the last write_back()
    std::unique_ptr<File> replaced;          // between replace_with() and drop_replaced()

    std::mutex mutex;  // the rest; taken once a batch or read window
    std::vector<Part> parts{Part{.on_disk = false}};
    uint32_t replacements = 0;
  };
  bool has_disk() const { return disk_.load(std::memory_order_acquire) != nullptr; }
  /// Any thread.
  Disk& disk() const;
  std::string part_path(uint32_t part) const {
    return part_name(home_.base_name(), ack_log_, part);
  }
  Reader reader(uint64_t offset);
  Result<size_t> read(std::span<std::byte> out, uint64_t offset, Blocking blocking,
                      std::string* failed_journal_path);
  Result<size_t> read_file(Reader from, std::span<std::byte> out, uint64_t offset,
                           Blocking blocking);
  JournalRecord journal_record(uint64_t offset) const;
  Result<std::shared_ptr<File>> open_part(bool& created);
  [[nodiscard]] FileError write_header(File& file, const Part& part) const;
  [[nodiscard]] FileError write_back_part(size_t index, const JournalSlice& slice,
                                          std::vector<std::byte>& buffer,
                                          std::vector<std::shared_ptr<File>>& written,
                                          bool& created);
  [[nodiscard]] FileError write_end();
  void start_new_part();

  const SegmentHome& home_;
  mutable std::atomic<Disk*> disk_ = nullptr;  // owned
  std::vector<Piece> pieces_;  // not durable yet
  size_t unwritten_from_ = 0;
  uint64_t end_ = kFileHeaderBytes;
  std::atomic<uint64_t> durable_end_ = kFileHeaderBytes;
  const bool ack_log_;
  bool written_over_ = false;  // part 0 may go on behind what was written
  bool ends_here_ = false;
  bool unsynced_ = false;
  std::atomic<bool> on_disk_ = false, in_journal_ = false;
  bool has_durable_file_ = false;
  bool part_created_ = false;
};

}  // namespace tarry
