// A copy of a live store (FORMAT.md "Backup").
//
// 1. The store thread is held, so that no definition is written, no directory removed, no space
// given back.
// 2. Between two rounds of the barrier, when the files are what a crash would leave, each file of a
// log gets a second
//    name in a folder of the data directory, and the definitions a checkpoint there (RocksDB's own,
//    of the same kind).
// 3. Both go on. Files only grow behind the sizes noted, a name that goes takes no bytes with it;
// holes wait, and no file is given to the pool to be written over.
// 4. The noted bytes are copied below `<directory>.partial`, synced and read back. It gets its name
// when all of it is there.
#include "tarrymq/storage/backup.h"

#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>
#include <filesystem>
#include <future>
#include <vector>

#include "storage/backup_copy.h"
#include "storage/definition_reader.h"
#include "storage/store_impl.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

std::string cause() { return std::strerror(errno); }

/// A file to copy: where its second name is, and how many of its bytes count.
struct Noted {
  std::string path;  // below the staging folder and the backup alike: "/queues/..."
  uint64_t bytes = 0;
};

bool means_no_hard_links(int error) {
  return error == EPERM || error == EACCES || error == EOPNOTSUPP || error == ENOSYS ||
         error == EXDEV || error == EMLINK;
}

class Backup {
 public:
  Backup(Store& store, std::string directory, BackupProgress& progress,
         const std::atomic<bool>& cancel)
      : impl_(store.impl()),
        data_dir_(impl_.options.data_dir),
        staging_(data_dir_ + "/" + kBackupLinksName),
        directory_(std::move(directory)),
        partial_(directory_ + ".partial"),
        progress_(progress),
        copier_(impl_.files, cancel) {}

  std::string run() {
    if (std::string error = check_target(); !error.empty()) return error;
    if (impl_.backup_running.exchange(true)) return "another backup is being made";
    impl_.pool->closed = true;
    std::string error = note_all();
    if (error.empty()) error = copy_all();
    std::error_code ignored;  // what is left of it goes at the next start, or is the user's to see
    std::filesystem::remove_all(staging_, ignored);
    if (!error.empty() && !made_.empty()) std::filesystem::remove_all(made_, ignored);
    impl_.pool->closed = false;
    impl_.backup_running = false;
    return error;
  }

 private:
  std::string check_target() const {
    if (!directory_.starts_with('/')) return "'" + directory_ + "' is no absolute path";
    struct stat found {};
    for (const std::string& path : {directory_, partial_}) {
      if (::lstat(path.c_str(), &found) == 0)
        return path + " is there already; a backup wants a new directory";
      if (errno != ENOENT && errno != ENOTDIR) return path + ": " + cause();
    }
    const std::string above = directory_.substr(0, std::max<size_t>(directory_.rfind('/'), 1));
    if (::stat(above.c_str(), &found) != 0) return above + ": " + cause();
    if (!S_ISDIR(found.st_mode)) return above + " is no directory";
    std::error_code error;
    const auto canonical = std::filesystem::weakly_canonical(directory_, error).string() + "/";
    if (error) return directory_ + ": " + error.message();
    const auto own = std::filesystem::weakly_canonical(data_dir_, error).string() + "/";
    if (error) return data_dir_ + ": " + error.message();
    if (canonical.starts_with(own))
      return directory_ + " is inside of the data directory " + data_dir_;
    return {};
  }

  /// Steps 1 to 3. Waits for both threads.
  std::string note_all() {
    std::promise<std::string> noted;
    auto answer = noted.get_future();
    impl_.store_thread.run([this, &noted] { noted.set_value(hold_and_note()); });
    return answer.get();
  }

  /// On the store thread.
  std::string hold_and_note() {
    std::error_code error;
    std::filesystem::remove_all(staging_, error);
    if (error) return "cannot remove " + staging_ + ": " + error.message();
    if (!std::filesystem::create_directories(staging_, error))
      return "cannot make " + staging_ + ": " + error.message();
    if (impl_.barrier->disk_alarm()) return "the disk alarm is on; make room, then ask again";
    std::promise<std::string> linked;
    auto answer = linked.get_future();
    if (!impl_.barrier->run([this, &linked] { linked.set_value(note_files("/queues")); }))
      return "the broker is stopping";
    if (std::string wrong = answer.get(); !wrong.empty()) return wrong;
    fingerprint_ = impl_.fingerprint();
    return fingerprint_.empty() ? "the definitions cannot be read; the log has the cause" : "";
  }

  /// On the barrier's thread, with the store thread waiting.
  std::string note_files(const std::string& top) {
    if (std::string wrong = link_tree(top); !wrong.empty()) return wrong;
    bodies_ = impl_.bodies->pinned();
    std::erase_if(bodies_, [](const auto& body) {
      return body->health == StoredBody::Health::missing_at_start;
    });
    if (!bodies_.empty()) directories_.emplace_back(kBodiesDirectory);
    for (const auto& body : bodies_) progress_.bytes_total += body->reference().file_bytes();
    const std::string definitions = std::string("/") + kRocksDirectoryName;
    if (std::string wrong = impl_.checkpoint(staging_ + definitions); !wrong.empty()) return wrong;
    return note_checkpoint(definitions);
  }

  std::string link_tree(const std::string& path) {
    std::error_code error;
    std::filesystem::create_directory(staging_ + path, error);
    if (error) return "cannot make " + staging_ + path + ": " + error.message();
    directories_.push_back(path);
    for (auto it = std::filesystem::directory_iterator(data_dir_ + path, error);
         !error && it != end(it); it.increment(error)) {
      const std::string child = path + "/" + it->path().filename().string();
      const bool is_directory = it->is_directory(error);
      if (error) return "cannot read " + data_dir_ + child + ": " + error.message();
      if (is_directory) {
        if (std::string wrong = link_tree(child); !wrong.empty()) return wrong;
      } else if (!child.ends_with(".damaged")) {
        if (std::string wrong = link_one(child); !wrong.empty()) return wrong;
      }
    }
    return error ? "cannot list " + data_dir_ + path + ": " + error.message() : "";
  }

  std::string link_one(const std::string& path) {
    const std::string from = data_dir_ + path, to = staging_ + path;
    struct stat found {};
    if (::stat(from.c_str(), &found) != 0) return "cannot read " + from + ": " + cause();
    // What lies behind the end of a file that is written over is nothing's, and may yet change.
    const uint64_t bytes = impl_.pool->end_of(from).value_or(static_cast<uint64_t>(found.st_size));
    if (::link(from.c_str(), to.c_str()) != 0) {
      if (!means_no_hard_links(errno)) return "cannot link " + from + " to " + to + ": " + cause();
      // A file system without hard links: the bytes now, while everything stands still.
      BackupProgress aside;
      if (std::string wrong = copier_.copy(from, to, bytes, aside); !wrong.empty()) return wrong;
    }
    notes_.push_back({path, bytes});
    progress_.bytes_total += bytes;
    return {};
  }

  /// The checkpoint is nobody's but ours: its files are final.
  std::string note_checkpoint(const std::string& path) {
    directories_.push_back(path);
    std::error_code error;
    for (auto it = std::filesystem::directory_iterator(staging_ + path, error);
         !error && it != end(it); it.increment(error)) {
      const uint64_t bytes = it->file_size(error);
      if (error) break;
      notes_.push_back({path + "/" + it->path().filename().string(), bytes});
      progress_.bytes_total += bytes;
    }
    return error ? "cannot list " + staging_ + path + ": " + error.message() : "";
  }

  std::string copy_all() {
    std::error_code error;
    if (!std::filesystem::create_directory(partial_, error)) {
      return "cannot make " + partial_ + ": " + (error ? error.message() : "it is there already");
    }
    made_ = partial_;
    for (const std::string& path : directories_) {
      std::filesystem::create_directory(partial_ + path, error);
      if (error) return "cannot make " + partial_ + path + ": " + error.message();
    }
    for (const Noted& one : notes_) {
      std::string wrong =
          copier_.copy(staging_ + one.path, partial_ + one.path, one.bytes, progress_);
      if (!wrong.empty()) return wrong;
    }
    for (; !bodies_.empty(); bodies_.pop_back()) {
      const std::string name = bodies_.back()->reference().name();
      std::string wrong = copier_.copy(data_dir_ + name, partial_ + name, std::nullopt, progress_);
      if (!wrong.empty()) return wrong;
    }
    if (std::string wrong = copy_clock(); !wrong.empty()) return wrong;
    const auto copied = read_definitions(RocksOptions{partial_ + "/" + kRocksDirectoryName});
    if (!copied) return copied.error().text;
    if (copied->fingerprint != fingerprint_)
      return "the definitions in " + partial_ + " differ from those of the broker";
    // As after a clean stop: a start on the copy notices what got lost on the way there.
    if (FileError wrong = Inventory::write(impl_.files, partial_, fingerprint_)) {
      return "cannot write the inventory of " + partial_ + ": " + wrong.message();
    }
    for (auto path = directories_.rbegin(); path != directories_.rend(); ++path) {
      if (std::string wrong = sync_path(partial_ + *path); !wrong.empty()) return wrong;
    }
    if (std::string wrong = sync_path(partial_); !wrong.empty()) return wrong;
    if (::rename(partial_.c_str(), directory_.c_str()) != 0)
      return "cannot name it " + directory_ + ": " + cause();
    made_ = directory_;
    return sync_path(directory_.substr(0, std::max<size_t>(directory_.rfind('/'), 1)));
  }

  std::string sync_path(const std::string& path) {
    const FileError error = impl_.files.sync_directory(path);
    return error ? "cannot sync " + path + ": " + error.message() : "";
  }

  /// It is replaced as a whole whenever it changes, so any moment's is one. There may be none.
  std::string copy_clock() {
    struct stat found {};
    const std::string from = data_dir_ + "/clock";
    if (::stat(from.c_str(), &found) != 0)
      return errno == ENOENT ? "" : "cannot read " + from + ": " + cause();
    BackupProgress aside;
    return copier_.copy(from, partial_ + "/clock", std::nullopt, aside);
  }

  Store::Impl& impl_;
  const std::string data_dir_, staging_, directory_, partial_;
  BackupProgress& progress_;
  BackupCopier copier_;
  std::string fingerprint_;               // of the definitions at the checkpoint
  std::vector<std::string> directories_;  // each behind the one it lies in
  std::vector<Noted> notes_;
  std::vector<std::shared_ptr<StoredBody>> bodies_;  // holding them keeps their files
  std::string made_;  // the directory to remove if the backup fails
};

}  // namespace

Result<void, std::string> back_up(Store& store, const std::string& directory,
                                  BackupProgress& progress, const std::atomic<bool>& cancel) {
  std::string error = Backup(store, directory, progress, cancel).run();
  if (error.empty()) return {};
  log_for("storage")->error("no backup to {}: {}", directory, error);
  return error;
}

}  // namespace tarry
