#include "storage/rocksdb/rocks_check.h"

#include <algorithm>
#include <cstdlib>
#include <vector>

#include "storage/format/record_codec.h"
#include "storage/rocksdb/rocks_stores_db.h"
#include "tarrymq/storage/file_system.h"
#include "tarrymq/storage/store_error.h"

namespace tarry {
namespace {

// RocksDB's log format ("Write Ahead Log File Format" of its wiki): blocks, and in them fragments
// of a masked CRC-32C, a length and a type in front of the bytes; a fragment does not cross a
// block.
constexpr size_t kBlockBytes = 32768, kFragmentHeadBytes = 7, kRecyclableHeadBytes = 11;
constexpr uint8_t kTypeMax = 8, kFirstRecyclableType = 5;
constexpr std::byte kFullFragment{1}, kFirstFragment{2}, kLastFragment{4};
// A record is a write batch: a sequence number, a count, and tagged entries.
constexpr size_t kBatchHeadBytes = 12;
constexpr std::string_view kOneByteOfLogData = "\x03\x01";

uint32_t masked(uint32_t crc) { return ((crc >> 15) | (crc << 17)) + 0xa282ead8u; }

/// Bytes of the whole fragment at `at`; 0 if there is none.
size_t fragment_bytes(ByteSpan log, size_t at) {
  const size_t left = std::min(kBlockBytes - at % kBlockBytes, log.size() - at);
  if (left < kFragmentHeadBytes) return 0;
  const std::byte* p = log.data() + at;
  const auto type = static_cast<uint8_t>(p[6]);
  if (type == 0 || type > kTypeMax) return 0;
  const size_t head = type >= kFirstRecyclableType ? kRecyclableHeadBytes : kFragmentHeadBytes;
  const size_t bytes = head + load_le<uint16_t>(p + 4);
  if (bytes > left) return 0;
  // Over the type and all behind it.
  const uint32_t crc = ~checksum(p + 6, bytes - 6, 0xffff'ffffu);
  return load_le<uint32_t>(p) == masked(crc) ? bytes : 0;
}

/// True if the fragment begins a record that was written after the log before it had been synced.
bool follows_a_sync(ByteSpan fragment, Durability durability) {
  if (fragment[6] != kFullFragment && fragment[6] != kFirstFragment) return false;
  constexpr size_t kEntriesAt = kFragmentHeadBytes + kBatchHeadBytes;
  if (fragment.size() <= kEntriesAt + kOneByteOfLogData.size()) return false;
  const std::string_view entries = as_text(fragment.subspan(kEntriesAt));
  if (!entries.starts_with(kOneByteOfLogData)) return durability == Durability::fsync;
  return entries.substr(kOneByteOfLogData.size()).starts_with(kAfterSyncNote);
}

struct ScannedRocksLog {
  size_t end = 0;           // of the whole fragments at the front
  size_t records = 0;       // that end there or earlier
  bool continues = false;   // whole fragments follow further on
  bool was_synced = false;  // one of them shows that the bytes at `end` had been synced
};

ScannedRocksLog scan_rocks_log(ByteSpan log, Durability durability) {
  ScannedRocksLog scan;
  while (scan.end < log.size()) {
    const size_t block_left = kBlockBytes - scan.end % kBlockBytes;
    if (block_left < kFragmentHeadBytes) {
      scan.end += block_left;
      continue;
    }
    const size_t bytes = fragment_bytes(log, scan.end);
    if (bytes == 0) break;
    const std::byte type = log[scan.end + 6];
    if (type == kFullFragment || type == kLastFragment) ++scan.records;
    scan.end += bytes;
  }
  for (size_t at = scan.end + 1; at < log.size() && !scan.was_synced;) {
    const size_t bytes = fragment_bytes(log, at);
    if (bytes > kFragmentHeadBytes) {
      scan.continues = true;
      scan.was_synced = follows_a_sync(log.subspan(at, bytes), durability);
    }
    at += std::max<size_t>(bytes, 1);
  }
  return scan;
}

/// A crash while the database is created can leave the first manifest alone. It holds no data.
bool belongs_to_a_database(const std::string& name) {
  return name.ends_with(".log") || name.ends_with(".sst") || name == "CURRENT" ||
         (name.starts_with("MANIFEST-") && name != "MANIFEST-000001");
}

StoreFailure definitions_damaged(const std::string& what) {
  return {StoreError::damaged, "the definitions are damaged: " + what};
}

StoreFailure unreadable_path(const std::string& path, const std::string& cause) {
  return {make_error_code(boost::system::errc::io_error), path + " cannot be read: " + cause};
}

/// Lists a directory. One that does not exist is empty.
Result<std::vector<std::string>, StoreFailure> names_in_database(const std::string& directory) {
  std::vector<std::string> names;
  if (&current_rocks_env() != rocksdb::Env::Default()) {
    const auto status = current_rocks_env().GetChildren(directory, &names);
    if (status.ok() || status.IsPathNotFound()) return names;
    return unreadable_path(directory, status.ToString());
  }
  // RocksDB's own listing reports EACCES and ENOTDIR as "not found".
  const auto listed = list_if_present(posix_file_system(), directory);
  if (!listed) return unreadable_path(directory, listed.error().message());
  for (const DirectoryEntry& entry : *listed) names.push_back(entry.name);
  return names;
}

Result<std::string, StoreFailure> read_database_file(const std::string& path) {
  std::string bytes;
  const auto status = rocksdb::ReadFileToString(&current_rocks_env(), path, &bytes);
  if (!status.ok()) return definitions_read_failure(path, status);
  return bytes;
}

}  // namespace

std::string rocks_cause(const rocksdb::Status& status) {
  const std::string text = status.ToString();
  // RocksDB drops the cause and guesses this when one open of CURRENT fails and the next succeeds.
  if (text.find("Direct I/O is not supported") != std::string::npos)
    return "IO error: CURRENT could not be opened";
  const size_t at = text.find("IO error");
  return at == std::string::npos ? text : text.substr(at, text.find('\n', at) - at);
}

StoreFailure definitions_read_failure(const std::string& path, const rocksdb::Status& status) {
  const std::string text = rocks_cause(status);
  if (status.IsPathNotFound() || text.find("No such file") != std::string::npos)
    return definitions_damaged(path + ": " + text);
  return text.starts_with("Corruption") ? definitions_damaged(path + ": " + text)
                                        : unreadable_path(path, text);
}

Result<DefinitionFiles, StoreFailure> check_definition_files(const std::string& directory,
                                                             Durability durability) {
  const auto names = names_in_database(directory);
  if (!names) return names.error();
  DefinitionFiles found;
  found.exist = std::any_of(names->begin(), names->end(), belongs_to_a_database);
  if (!found.exist) return found;
  if (std::find(names->begin(), names->end(), "CURRENT") == names->end()) {
    return definitions_damaged(directory + "/CURRENT is missing, but other definition files exist");
  }
  const auto current = read_database_file(directory + "/CURRENT");
  if (!current) return current.error();
  for (const std::string& name : *names) {
    // Any other manifest is obsolete or was never finished.
    const bool is_manifest = name + "\n" == *current;
    if (!is_manifest && !name.ends_with(".log")) continue;
    const std::string path = directory + "/" + name;
    const auto bytes = read_database_file(path);
    if (!bytes) return bytes.error();
    const ScannedRocksLog scan = scan_rocks_log(as_bytes(*bytes), durability);
    if (!scan.continues) continue;
    if (is_manifest || scan.was_synced)
      return definitions_damaged(path + " is damaged at byte " + std::to_string(scan.end));
    found.holes[std::strtoull(name.c_str(), nullptr, 10)] = {path, scan.end, scan.records};
  }
  return found;
}

Result<void, StoreFailure> check_definitions_present(FileSystem& files,
                                                     const std::string& data_dir) {
  const std::string directory = data_dir + "/" + kRocksDirectoryName;
  const auto names = names_in_database(directory);
  if (!names) return names.error();
  if (std::any_of(names->begin(), names->end(), belongs_to_a_database)) return {};
  const auto queues = list_if_present(files, data_dir + "/queues");
  if (!queues) return unreadable_path(data_dir + "/queues", queues.error().message());
  const auto clock = files.open(data_dir + "/clock", FileSystem::Open::read);
  if (!clock && !is_absent(clock.error()))
    return unreadable_path(data_dir + "/clock", clock.error().message());
  if (!clock && queues->empty()) return {};
  return StoreFailure{StoreError::damaged,
                      directory +
                          " holds no definitions, but this data directory has been used before; "
                          "refusing to start an empty broker on existing data"};
}

}  // namespace tarry
