#include "storage/offline/journal_snapshot.h"

#include <algorithm>
#include <array>
#include <utility>

namespace tarry {
namespace {

constexpr size_t kSnapshotOpenFilesMax = 64;
constexpr int kSnapshotAttemptsMax = 5;

}  // namespace

void keep_repeated(std::vector<std::string>& findings, const std::vector<std::string>& earlier) {
  std::erase_if(findings, [&](const std::string& line) {
    return std::find(earlier.begin(), earlier.end(), line) == earlier.end();
  });
}

JournalSnapshot::JournalSnapshot(FileSystem& files, std::string data_dir)
    : files_(files),
      data_dir_(std::move(data_dir)),
      open_files_(std::make_shared<OpenFiles>(kSnapshotOpenFilesMax)),
      index_(std::make_unique<JournalIndex>(0)) {
  auto first = load();
  if (!first) {
    error_ = first.error().text;
    return;
  }
  damage_ = std::move(first->damage);
  if (damage_.empty()) return;
  if (const auto second = load()) keep_repeated(damage_, second->damage);
}

Result<LoadedJournal, StoreFailure> JournalSnapshot::load() {
  const auto inventory = Inventory::read(files_, data_dir_);
  if (!inventory) return read_failure(data_dir_ + "/inventory", inventory.error());
  for (int attempt = 1;; ++attempt) {
    auto index = std::make_unique<JournalIndex>(0);
    Manifest unused;
    auto loaded = load_journal(files_, open_files_, data_dir_, *inventory, true, *index, unused);
    if (loaded) index_ = std::move(index);
    // A running broker may retire a file after it was listed.
    if (loaded || !is_absent(loaded.error().code) || attempt == kSnapshotAttemptsMax) {
      return loaded;
    }
  }
}

bool JournalSnapshot::outdated() const {
  std::vector<std::string> names, known;
  if (const auto entries = files_.list(data_dir_ + kJournalDirectory)) {
    for (const DirectoryEntry& entry : *entries) {
      if (JournalFileName::parse(entry.name)) names.push_back(entry.name);
    }
  }
  for (const auto& file : index_->files()) known.push_back(file->name().text());
  if (!std::ranges::is_permutation(names, known)) return true;
  if (known.empty()) return false;
  JournalFile& last = *index_->files().back();
  std::array<std::byte, kJournalHeadBytes> head{};
  return last.read(head, last.end, Blocking::yes) ||
         journal_head_is_intact(head.data(), last.name().seed, last.end);
}

bool JournalSnapshot::refresh() { return error_.empty() && outdated() && load().has_value(); }

}  // namespace tarry
