// Copies a running store (FORMAT.md "Backup") in four steps, once erased messages are wiped.
//
// Step 1 occupies the removal thread and the store thread, so that no directory is removed, no
// definition is written and no space is reclaimed.
//
// Step 2 runs between two rounds of the barrier, when the files are what a crash would leave. It
// hard-links each file of the logs and the journal into a staging directory, notes its size, and
// makes a RocksDB checkpoint of the definitions there.
//
// Step 3 lets these threads continue. The noted bytes do not change: files only grow, the links
// keep unlinked files alive, no holes are punched, and no file enters the pool to be overwritten.
// Only gaps may be filled from the journal, and the copy of the journal overrules those bytes.
//
// Step 4 copies the noted bytes to the target, syncs them and reads them back.
#include "tarrymq/storage/backup.h"

#include <filesystem>
#include <functional>
#include <future>
#include <vector>

#include "storage/backup/backup_copy.h"
#include "storage/files/data_directory.h"
#include "storage/files/directory_remover.h"
#include "storage/log/store_context.h"
#include "storage/rocksdb/definition_reader.h"
#include "storage/rocksdb/rocks_stores.h"
#include "storage/wipe/wiper.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/storage/copy_mark.h"
#include "tarrymq/storage/replace_file.h"

namespace tarry {
namespace {

/// The directory that a backup is written to. It is called `<directory>.partial` until it is
/// complete. A crash at any point leaves it absent, empty, marked as incomplete, or complete.
///
/// A function that returns a string returns "" on success and an error line otherwise.
class BackupTarget {
 public:
  BackupTarget(FileSystem& files, std::string directory)
      : files_(files), directory_(std::move(directory)), partial_(directory_ + ".partial") {}

  /// The path to write the files to.
  const std::string& path() const { return partial_; }

  /// Checks that the directory is new, that its parent exists and that it is outside `data_dir`.
  std::string check(const std::string& data_dir) const;
  /// Creates the directory and marks it as incomplete.
  std::string create();
  /// Removes the mark and gives the directory its final name. Requires that everything in it is
  /// durable.
  std::string complete();
  /// Removes whatever the calls above have created. If that fails, it logs a warning.
  void discard();

 private:
  enum class State { absent, empty, marked, unmarked, renamed };

  std::string mark_path() const { return partial_ + "/" + kIncompleteBackupName; }
  FileError mark();
  FileError remove();

  FileSystem& files_;
  const std::string directory_, partial_;
  State state_ = State::absent;
};

std::string BackupTarget::check(const std::string& data_dir) const {
  if (!directory_.starts_with('/')) return "'" + directory_ + "' is not an absolute path";
  const std::string parent = parent_directory(directory_);
  const auto parent_status = files_.status(parent);
  if (!parent_status) return parent + ": " + parent_status.error().message();
  if (!parent_status->directory) return parent + " is not a directory";
  for (const std::string& path : {directory_, partial_}) {
    const FileError error = files_.status(path).error();
    if (!error) return path + " already exists; a backup needs a new directory";
    if (!is_absent(error)) return path + ": " + error.message();
  }
  // This only resolves symbolic links, which FileSystem does not model.
  std::error_code error;
  const auto target = std::filesystem::weakly_canonical(directory_, error) / "";
  if (error) return directory_ + ": " + error.message();
  const auto source = std::filesystem::weakly_canonical(data_dir, error) / "";
  if (error) return data_dir + ": " + error.message();
  if (target.string().starts_with(source.string()))
    return directory_ + " is inside the data directory " + data_dir;
  return {};
}

std::string BackupTarget::create() {
  if (FileError error = files_.make_directory(partial_)) return cannot("create", partial_, error);
  state_ = State::empty;
  return cannot("create", mark_path(), mark());
}

FileError BackupTarget::mark() {
  auto file = files_.open(mark_path(), FileSystem::Open::create);
  if (!file) return file.error();
  if (FileError error = (*file)->sync_data()) return error;
  if (FileError error = files_.sync_directory(partial_)) return error;
  state_ = State::marked;
  return {};
}

std::string BackupTarget::complete() {
  state_ = State::unmarked;  // even an unlink that fails may have taken effect
  if (FileError error = files_.unlink(mark_path())) return cannot("remove", mark_path(), error);
  if (FileError error = files_.sync_directory(partial_)) return cannot("sync", partial_, error);
  if (FileError error = files_.rename(partial_, directory_))
    return cannot("rename", partial_ + " to " + directory_, error);
  state_ = State::renamed;
  const std::string parent = parent_directory(directory_);
  return cannot("sync", parent, files_.sync_directory(parent));
}

void BackupTarget::discard() {
  const FileError error = remove();
  if (!error) return;
  log_for("storage")->warn("could not remove the failed backup {}: {}",
                           state_ == State::renamed ? directory_ : partial_, error.message());
}

/// Undoes the steps in reverse order. Files are removed only while the mark is durable, because a
/// backup that lacks some of them would otherwise open like a complete one.
FileError BackupTarget::remove() {
  if (state_ == State::absent) return {};
  if (state_ == State::renamed) {
    if (FileError error = files_.rename(directory_, partial_)) return error;
    state_ = State::unmarked;
    if (FileError error = files_.sync_directory(parent_directory(partial_))) return error;
  }
  if (state_ == State::unmarked) {
    if (FileError error = mark()) return error;
  }
  if (state_ == State::marked) {
    const auto entries = files_.list(partial_);
    if (!entries) return entries.error();
    for (const DirectoryEntry& entry : *entries) {
      if (entry.name == kIncompleteBackupName) continue;
      const std::string path = partial_ + "/" + entry.name;
      const FileError error =
          entry.directory ? remove_tree(files_, path).error() : files_.unlink(path);
      if (error) return error;
    }
    if (FileError error = files_.sync_directory(partial_)) return error;
  }
  return remove_tree(files_, partial_).error();
}

/// A file to copy. Its path is the same below the staging directory and below the target.
struct StagedFile {
  std::string path;
  uint64_t bytes = 0;
};

bool means_no_hard_links(const FileError& error) {
  namespace errc = boost::system::errc;
  return error == errc::operation_not_permitted || error == errc::permission_denied ||
         error == errc::operation_not_supported || error == errc::function_not_supported ||
         error == errc::cross_device_link || error == errc::too_many_links;
}

/// Each function returns "" on success and an error line otherwise.
class Backup {
 public:
  Backup(Store& store, const std::string& directory, BackupProgress& progress,
         const std::atomic<bool>& cancel)
      : store_(context_of(store)),
        databases_(databases_of(store)),
        files_(store_.files),
        data_dir_(store_.options.data_dir),
        staging_(data_dir_ + kBackupLinksDirectory),
        target_(files_, directory),
        progress_(progress),
        cancel_(cancel),
        copier_(files_, cancel) {}

  std::string run() {
    if (std::string failure = target_.check(data_dir_); !failure.empty()) return failure;
    // A wipe waits for the backup that is running.
    if (std::string failure = store_.backup_running ? "" : store_.wiper->await(cancel_);
        !failure.empty())
      return failure;
    if (store_.backup_running.exchange(true)) return "another backup is running";
    store_.pool->closed = true;
    std::string failure = stage();
    if (failure.empty()) failure = target_.create();
    if (failure.empty()) failure = copy_files();
    if (failure.empty()) failure = verify_and_sync();
    if (failure.empty()) failure = target_.complete();
    if (const auto removed = remove_tree(files_, staging_); !removed) {
      log_for("storage")->warn("could not remove {}: {}; the next backup or start tries again",
                               staging_, removed.error().message());
    }
    if (!failure.empty()) target_.discard();
    store_.pool->closed = false;
    store_.backup_running = false;
    return failure;
  }

 private:
  // -- Steps 1 to 3

  std::string stage() {
    return run_on(store_.removal_thread, [this] {
      return run_on(store_.store_thread, [this] { return stage_on_store_thread(); });
    });
  }

  static std::string run_on(WorkerThread& thread, const std::function<std::string()>& work) {
    std::promise<std::string> done;
    auto answer = done.get_future();
    thread.run([&work, &done] { done.set_value(work()); });
    return answer.get();
  }

  std::string stage_on_store_thread() {
    if (FileError error = remove_tree(files_, staging_).error())
      return cannot("remove", staging_, error);
    if (FileError error = files_.make_directory(staging_)) return cannot("create", staging_, error);
    if (store_.barrier->alarm().on()) return "the disk alarm is on; free some space and try again";
    std::promise<std::string> linked;
    auto answer = linked.get_future();
    if (!store_.barrier->run([this, &linked] { linked.set_value(stage_on_barrier_thread()); }))
      return "the broker is stopping";
    if (std::string failure = answer.get(); !failure.empty()) return failure;
    fingerprint_ = databases_.fingerprint();
    return fingerprint_.empty() ? "the definitions cannot be read; the log has the cause" : "";
  }

  std::string stage_on_barrier_thread() {
    if (std::string failure = link_tree("/queues"); !failure.empty()) return failure;
    if (std::string failure = link_journal(); !failure.empty()) return failure;
    bodies_ = store_.bodies->pinned();
    std::erase_if(bodies_, [](const auto& body) {
      return body->health == StoredBody::Health::missing_at_start;
    });
    if (!bodies_.empty()) directories_.emplace_back(kBodiesDirectory);
    for (const auto& body : bodies_) progress_.bytes_total += body->reference().file_bytes();
    return stage_definitions(std::string("/") + kRocksDirectoryName);
  }

  std::string link_tree(const std::string& path) {
    if (FileError error = files_.make_directory(staging_ + path))
      return cannot("create", staging_ + path, error);
    directories_.push_back(path);
    const auto entries = files_.list(data_dir_ + path);
    if (!entries) return cannot("list", data_dir_ + path, entries.error());
    for (const DirectoryEntry& entry : *entries) {
      if (entry.name.ends_with(".damaged")) continue;
      const std::string child = path + "/" + entry.name;
      const auto status = files_.status(data_dir_ + child);
      if (!status) return cannot("read", data_dir_ + child, status.error());
      std::string failure =
          status->directory ? link_tree(child) : link_file(child, status->size_bytes);
      if (!failure.empty()) return failure;
    }
    return {};
  }

  std::string link_journal() {
    journal_ends_ = store_.barrier->journal().written_ends();
    if (FileError error = files_.make_directory(staging_ + kJournalDirectory))
      return cannot("create", staging_ + kJournalDirectory, error);
    directories_.emplace_back(kJournalDirectory);
    for (const auto& [name, bytes] : journal_ends_) {
      if (std::string failure = link_file(kJournalDirectory + ("/" + name), bytes);
          !failure.empty())
        return failure;
    }
    return {};
  }

  std::string link_file(const std::string& path, uint64_t size_bytes) {
    const std::string from = data_dir_ + path, to = staging_ + path;
    // A reused file is longer than its content, and the rest of it may still change.
    const uint64_t bytes = store_.pool->end_of(from).value_or(size_bytes);
    if (const FileError error = files_.link(from, to)) {
      if (!means_no_hard_links(error)) return cannot("link", from + " to " + to, error);
      // Without hard links the bytes have to be copied now, while nothing writes.
      BackupProgress uncounted;
      if (std::string failure = copier_.copy(from, to, bytes, uncounted); !failure.empty())
        return failure;
    }
    add_staged(path, bytes);
    return {};
  }

  std::string stage_definitions(const std::string& path) {
    if (std::string failure = databases_.checkpoint(staging_ + path); !failure.empty())
      return failure;
    directories_.push_back(path);
    const auto entries = files_.list(staging_ + path);
    if (!entries) return cannot("list", staging_ + path, entries.error());
    for (const DirectoryEntry& entry : *entries) {
      const std::string child = path + "/" + entry.name;
      const auto status = files_.status(staging_ + child);
      if (!status) return cannot("read", staging_ + child, status.error());
      add_staged(child, status->size_bytes);
    }
    return {};
  }

  void add_staged(const std::string& path, uint64_t bytes) {
    staged_.push_back({path, bytes});
    progress_.bytes_total += bytes;
  }

  // -- Step 4

  std::string copy_files() {
    const std::string& to = target_.path();
    for (const std::string& path : directories_) {
      if (FileError error = files_.make_directory(to + path))
        return cannot("create", to + path, error);
    }
    for (const StagedFile& file : staged_) {
      std::string failure =
          copier_.copy(staging_ + file.path, to + file.path, file.bytes, progress_);
      if (!failure.empty()) return failure;
    }
    for (; !bodies_.empty(); bodies_.pop_back()) {
      const std::string name = bodies_.back()->reference().name();
      std::string failure = copier_.copy(data_dir_ + name, to + name, std::nullopt, progress_);
      if (!failure.empty()) return failure;
    }
    return copy_clock();
  }

  /// The clock file needs no staging, because it is only ever replaced as a whole.
  std::string copy_clock() {
    const std::string from = data_dir_ + "/clock";
    const FileError error = files_.status(from).error();
    if (is_absent(error)) return {};
    if (error) return cannot("read", from, error);
    BackupProgress uncounted;
    return copier_.copy(from, target_.path() + "/clock", std::nullopt, uncounted);
  }

  std::string verify_and_sync() {
    const std::string& to = target_.path();
    const auto copied = read_definitions(RocksOptions{to + "/" + kRocksDirectoryName});
    if (!copied) return copied.error().text;
    if (copied->fingerprint != fingerprint_)
      return "the definitions in " + to + " differ from those of the broker";
    if (FileError error = set_copy_mark(files_, to)) return cannot("mark", to, error);
    // With an inventory, a start notices files that are lost when the backup is moved later.
    if (FileError error = Inventory::write(files_, to, fingerprint_, journal_ends_))
      return cannot("write the inventory of", to, error);
    for (auto path = directories_.rbegin(); path != directories_.rend(); ++path) {
      if (FileError error = files_.sync_directory(to + *path))
        return cannot("sync", to + *path, error);
    }
    return cannot("sync", to, files_.sync_directory(to));
  }

  StoreContext& store_;
  const RocksStores& databases_;
  FileSystem& files_;
  const std::string data_dir_, staging_;
  BackupTarget target_;
  BackupProgress& progress_;
  const std::atomic<bool>& cancel_;
  BackupCopier copier_;
  std::string fingerprint_;               // of the definitions at the checkpoint
  std::vector<std::string> directories_;  // parents come before their children
  std::vector<StagedFile> staged_;
  Inventory::Sizes journal_ends_;
  std::vector<std::shared_ptr<StoredBody>> bodies_;  // holding them keeps their files
};

}  // namespace

Result<void, std::string> back_up(Store& store, const std::string& directory,
                                  BackupProgress& progress, const std::atomic<bool>& cancel) {
  std::string failure = Backup(store, directory, progress, cancel).run();
  if (failure.empty()) return {};
  log_for("storage")->error("the backup to {} failed: {}", directory, failure);
  return failure;
}

}  // namespace tarry
