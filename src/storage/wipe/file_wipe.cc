#include "storage/wipe/file_wipe.h"

#include <utility>

#include "storage/files/data_directory.h"
#include "storage/files/file_calls.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/whole_number.h"
#include "tarrymq/storage/replace_file.h"

namespace tarry {
namespace {

constexpr char kWipedName[] = "/wiped";
constexpr int64_t kWipeRetryMs = 1000;

/// Returns the path of one such file below `directory`, or "".
std::string find_damaged_file(FileSystem& files, const std::string& directory) {
  const auto entries = files.list(directory);
  if (!entries) return {};
  for (const DirectoryEntry& entry : *entries) {
    std::string path = directory + "/" + entry.name;
    if (entry.name.ends_with(".damaged")) return path;
    if (entry.directory && !(path = find_damaged_file(files, path)).empty()) return path;
  }
  return {};
}

void name_what_is_out_of_reach(FileSystem& files, const std::string& data_dir) {
  const auto warn = [](const std::string& what) {
    log_for("storage")->warn(
        "the wipe leaves out {}, which may hold erased messages; remove that when no repair needs "
        "it",
        what);
  };
  for (const char* name : {kOriginalsDirectory, kSetAsideDirectory}) {
    if (const auto entries = files.list(data_dir + name); entries && !entries->empty())
      warn(data_dir + name);
  }
  for (const char* name : {"/queues", kJournalDirectory}) {
    if (const std::string path = find_damaged_file(files, data_dir + name); !path.empty())
      warn("each file like " + path);
  }
}

std::string store_wipe_note(FileSystem& files, const std::string& data_dir, uint64_t note) {
  const std::string path = data_dir + kWipedName, text = std::to_string(note);
  const FileError error = replace_file(files, path, as_bytes(text));
  return error ? "cannot write " + path + ": " + error.message() : "";
}

}  // namespace

/// A file that cannot be read only causes one more wipe.
uint64_t FileWipe::completed_note() const {
  const auto bytes = read_whole_file(parts_.files, parts_.data_dir + kWipedName);
  return bytes ? whole_number<uint64_t>(as_text(*bytes)).value_or(0) : 0;
}

std::string FileWipe::close_pool(SegmentPool& pool) {
  pool.set_wiping(true);
  const FileError error = pool.trim_all();
  return error ? "cannot truncate a reused segment: " + error.message() : "";
}

bool FileWipe::attempt(SteadyTime now,
                       const std::function<void(const std::shared_ptr<Attempt>&)>& begin) {
  if (!attempt_ && now >= next_attempt_) begin(attempt_ = std::make_shared<Attempt>());
  if (!attempt_ || !attempt_->ended) return false;
  const std::shared_ptr<Attempt> ended = std::exchange(attempt_, nullptr);
  if (ended->too_early) return false;
  if (!ended->failure.empty() && failure_.empty())
    log_for("storage")->warn("{}; the wipe will try again", ended->failure);
  failure_ = ended->failure;
  if (!failure_.empty()) next_attempt_ = now.plus_ms(kWipeRetryMs);
  return failure_.empty();
}

bool FileWipe::prepare(SteadyTime now) {
  return attempt(now, [this](const std::shared_ptr<Attempt>& one) {
    parts_.barrier.when_all_synced([one, &pool = parts_.pool] {
      one->failure = close_pool(pool);
      one->ended = true;
    });
  });
}

bool FileWipe::finish(SteadyTime now, const Work& rest, uint64_t note) {
  const auto retire_journal = [this](const std::shared_ptr<Attempt>& one) {
    parts_.barrier.retire_journal([one] { one->ended = true; });
  };
  const auto remove_rest = [&](const std::shared_ptr<Attempt>& one) {
    parts_.on_removal_thread([one, rest, note, parts = parts_] {
      parts.pool.unlink_discarded();
      one->too_early = parts.remover.has_due();
      if (!one->too_early) {
        one->failure = parts.remover.has_failed() ? "cannot remove a deleted queue" : rest();
        if (one->failure.empty() && note != 0)
          one->failure = store_wipe_note(parts.files, parts.data_dir, note);
        if (one->failure.empty()) name_what_is_out_of_reach(parts.files, parts.data_dir);
      }
      one->ended = true;
    });
  };
  journal_is_retired_ = journal_is_retired_ || attempt(now, retire_journal);
  if (!journal_is_retired_ || !attempt(now, remove_rest)) return false;
  reset();
  return true;
}

void FileWipe::reset() {
  attempt_.reset();
  journal_is_retired_ = false;
  failure_.clear();
  parts_.pool.set_wiping(false);
}

}  // namespace tarry
