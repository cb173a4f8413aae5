#include "storage/files/repairs.h"

#include <algorithm>
#include <set>
#include <utility>

#include "storage/files/file_calls.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr size_t kSealsSyncedSinglyMax = 32;

void warn_of_repair(const std::string& what, const FileError& error) {
  log_for("storage")->warn("could not {}: {}; the broker will try again at the next start", what,
                           error.message());
}

/// The seals that have to wait for room.
struct PostponedSeals {
  std::vector<Repairs::Seal> seals;
  std::set<std::string> directories;
  std::string reason;
};

/// Changes the file of each seal durably, and drops the seals for which that fails.
template <class Change>
void change_durably(FileSystem& files, std::vector<Repairs::Seal>& seals, PostponedSeals& postponed,
                    Change change) {
  const bool at_once =
      seals.size() > kSealsSyncedSinglyMax && files.syncfs_is_reliable(seals[0].path);
  std::erase_if(seals, [&](const Repairs::Seal& seal) {
    // A start takes an open segment before a sealed one for damage, so a log is sealed in order.
    const std::string directory = seal.path.substr(0, seal.path.rfind('/'));
    if (postponed.directories.contains(directory)) {
      postponed.seals.push_back(seal);
      return true;
    }
    const FileError error = change_file(files, seal.path, [&](File& file) {
      const FileError changed = change(file, seal);
      return changed || at_once ? changed : file.sync_data();
    });
    if (means_out_of_room(error)) {
      postponed.seals.push_back(seal);
      postponed.directories.insert(directory);
      postponed.reason = "could not seal " + seal.path + ": " + error.message();
    } else if (error && !is_absent(error)) {
      warn_of_repair("seal " + seal.path, error);
    }
    return error.failed();
  });
  if (!at_once || seals.empty()) return;
  const FileError error =
      change_file(files, seals[0].path, [](File& file) { return file.sync_file_system(); });
  if (!error) return;
  warn_of_repair("sync the file system of " + seals[0].path, error);
  seals.clear();
}

}  // namespace

void Repairs::unlink(const std::string& path) {
  steps_.push_back({"unlink " + path, [path](FileSystem& files) { return files.unlink(path); }});
}

void Repairs::put_aside(const std::string& path) {
  steps_.push_back(
      {"rename " + path, [path](FileSystem& files) { return rename_to_damaged(files, path); }});
}

void Repairs::keep_original(const std::string& data_dir, const std::string& path) {
  auto run = [=](FileSystem& files) {
    if (const auto copy = copy_to_originals(files, data_dir, path))
      log_for("storage")->warn("{} is kept as {} before it is repaired", path, *copy);
    else
      log_for("storage")->error("could not keep a copy of {}: {}", path, copy.error().message());
    return FileError{};
  };
  steps_.push_back({"copy " + path, std::move(run)});
}

void Repairs::truncate(const std::string& path, uint64_t size_bytes) {
  auto run = [=](FileSystem& files) {
    return change_file(files, path, [&](File& file) { return file.truncate(size_bytes); });
  };
  steps_.push_back({"truncate " + path, std::move(run)});
}

void Repairs::write_header(const std::string& path, const FileHeader& header) {
  auto run = [=](FileSystem& files) { return rewrite_file_header(files, path, header); };
  steps_.push_back({"rewrite the header of " + path, std::move(run)});
}

void Repairs::overwrite(const std::string& path, uint64_t offset, std::vector<std::byte> bytes) {
  auto run = [path, offset, bytes = std::move(bytes)](FileSystem& files) {
    return change_file(files, path, [&](File& file) {
      const FileError error = write_at(file, bytes, offset);
      return error ? error : file.sync_data();
    });
  };
  steps_.push_back({"write to " + path, std::move(run)});
}

void Repairs::unlink_in_order(const std::string& directory,
                              std::vector<std::vector<std::string>> groups) {
  auto run = [directory, groups = std::move(groups)](FileSystem& files) -> FileError {
    for (const auto& group : groups) {
      for (const std::string& path : group) {
        const FileError error = files.unlink(path);
        if (error && !is_absent(error)) return error;
      }
      if (&group == &groups.back()) break;
      if (FileError error = files.sync_directory(directory)) return error;
    }
    return {};
  };
  steps_.push_back({"remove a segment in " + directory, std::move(run)});
}

void Repairs::take_over(Repairs other) {
  std::ranges::move(other.steps_, std::back_inserter(steps_));
  std::ranges::move(other.seals_, std::back_inserter(seals_));
  std::ranges::move(other.journal_steps_, std::back_inserter(journal_steps_));
}

std::string Repairs::apply(FileSystem& files) {
  for (const Step& step : std::exchange(steps_, {})) {
    if (FileError error = step.run(files)) warn_of_repair(step.what, error);
  }
  // A trailer must end its file, so the cut is durable before the footer is written.
  std::vector<Seal> to_cut, ready;
  for (Seal& one : std::exchange(seals_, {})) (one.cut ? to_cut : ready).push_back(std::move(one));
  PostponedSeals postponed;
  change_durably(files, to_cut, postponed,
                 [](File& file, const Seal& one) { return file.truncate(one.end); });
  for (Seal& one : to_cut) one.cut = false;
  std::ranges::move(to_cut, std::back_inserter(ready));
  std::ranges::sort(ready, {}, &Seal::path);
  change_durably(files, ready, postponed, [](File& file, const Seal& one) {
    const FileError error = write_at(file, one.footer, one.end);
    // After a clean stop, a part of a footer would look like damage.
    if (means_out_of_room(error)) (void)file.truncate(one.end);
    return error;
  });
  seals_ = std::move(postponed.seals);
  return postponed.reason;
}

}  // namespace tarry
