#include "storage/files/inventory.h"

#include <sstream>
#include <string_view>
#include <utility>
#include <vector>

#include "storage/files/file_calls.h"
#include "storage/format/journal_codec.h"
#include "storage/format/record_codec.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/storage/replace_file.h"

namespace tarry {
namespace {

constexpr char kInventoryName[] = "/inventory";
constexpr char kInventoryWord[] = "tarrymq-inventory";
constexpr std::string_view kHeldPrefix = "/held/", kNeededPrefix = "/needed/";
constexpr int kInventoryVersion = 1;

uint32_t text_checksum(const std::string& text) {
  return checksum(as_bytes(text).data(), text.size(), 0);
}

/// Lines "bytes path", the path below the data directory, of what is in `path` and below.
FileError list_sizes(FileSystem& files, const std::string& data_dir, const std::string& path,
                     std::string& out) {
  auto entries = files.list(data_dir + path);
  if (!entries) return entries.error();
  for (const DirectoryEntry& entry : *entries) {
    const std::string child = path + "/" + entry.name;
    if (entry.directory) {
      if (FileError error = list_sizes(files, data_dir, child, out)) return error;
    } else if (!entry.name.ends_with(".damaged")) {
      const auto status = files.status(data_dir + child);
      if (!status) return status.error();
      out += std::to_string(status->size_bytes) + " " + child + "\n";
    }
  }
  return {};
}

FileError write_inventory(FileSystem& files, const std::string& data_dir, std::string lines,
                          const Inventory::Sizes& journal) {
  // A name that a power cut could still take back would refuse the next start.
  if (FileError error =
          journal.empty() ? FileError{} : files.sync_directory(data_dir + kJournalDirectory))
    return error;
  for (const auto& [name, bytes] : journal)
    lines += std::to_string(bytes) + " " + kJournalDirectory + "/" + name + "\n";
  const std::string head =
      fmt::format("{} {} {:08x}\n", kInventoryWord, kInventoryVersion, text_checksum(lines));
  return replace_file(files, data_dir + kInventoryName, as_bytes(head + lines));
}

}  // namespace

FileError Inventory::write(FileSystem& files, const std::string& data_dir,
                           const std::string& definitions, const Sizes& journal) {
  std::string lines = "definitions " + (definitions.empty() ? "?" : definitions) + "\n";
  if (FileError error = list_sizes(files, data_dir, "/queues", lines)) return error;
  return write_inventory(files, data_dir, std::move(lines), journal);
}

FileError Inventory::write_held(FileSystem& files, const std::string& data_dir,
                                const std::map<SegmentKey, uint32_t>& held, const Sizes& journal) {
  std::ostringstream lines;
  lines << "definitions ?\n";
  for (const auto& [key, end] : held) {
    lines << end << ' ' << kHeldPrefix << key.queue_id << ' ' << unsigned{key.lane} << ' '
          << key.number << '\n';
  }
  return write_inventory(files, data_dir, lines.str(), journal);
}

FileError Inventory::write_running(FileSystem& files, const std::string& data_dir,
                                   const Sizes& journal) {
  if (journal.empty()) return remove(files, data_dir);
  std::string lines = "definitions ?\n";
  for (const auto& [name, end] : journal)
    lines += fmt::format("{} {}{}\n", end, kNeededPrefix, name);
  return write_inventory(files, data_dir, std::move(lines), {});
}

FileError Inventory::remove(FileSystem& files, const std::string& data_dir) {
  const FileError error = files.unlink(data_dir + kInventoryName);
  // An earlier call may have unlinked it and then failed to sync.
  if (error && !is_absent(error)) return error;
  return files.sync_directory(data_dir);
}

Result<Inventory> Inventory::read(FileSystem& files, const std::string& data_dir) {
  Inventory inventory;
  const std::string path = data_dir + kInventoryName;
  const auto bytes = read_whole_file(files, path);
  if (is_absent(bytes.error())) return inventory;
  if (!bytes) return bytes.error();
  const std::string text(as_text(*bytes));
  std::istringstream in(text);
  std::string word;
  int version = 0;
  uint32_t sum = 0;
  in >> word >> version >> std::hex >> sum >> std::dec;
  const size_t lines_at = std::min(text.find('\n'), text.size() - 1) + 1;
  if (text.empty() || word != kInventoryWord || version != kInventoryVersion ||
      sum != text_checksum(text.substr(lines_at))) {
    log_for("storage")->error(
        "{} is damaged, so files that disappeared since the last stop may not be detected", path);
    return inventory;
  }
  in >> word >> inventory.definitions_;
  if (inventory.definitions_ == "?") inventory.definitions_.clear();
  uint64_t size = 0;
  while (in >> size && in.get() && std::getline(in, word)) {
    if (word.starts_with(kHeldPrefix)) {
      SegmentKey key;
      unsigned lane = 0;
      std::istringstream(word.substr(kHeldPrefix.size())) >> key.queue_id >> lane >> key.number;
      key.lane = static_cast<uint8_t>(lane);
      inventory.held_[key] = static_cast<uint32_t>(size);
      continue;
    }
    const size_t slash = word.rfind('/');
    const std::string directory = word.substr(0, slash), name = word.substr(slash + 1);
    const bool running = word.starts_with(kNeededPrefix);
    if (running || (directory == kJournalDirectory && size > 0))
      inventory.needed_[name] = running ? size : 0;
    if (!running) inventory.sizes_[data_dir + directory][name] = size;
  }
  return inventory;
}

const Inventory::Sizes* Inventory::of(const std::string& directory) const {
  auto it = sizes_.find(directory);
  return it == sizes_.end() ? nullptr : &it->second;
}

}  // namespace tarry
