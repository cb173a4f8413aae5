#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>

#include "storage/rocksdb/rocks_stores.h"

namespace tarry {

/// Each record of the definitions' write-ahead log begins with one of these notes. It says whether
/// the log before the record had been synced when the record was written.
inline constexpr std::string_view kAfterSyncNote = "S", kAfterNoSyncNote = "U";

/// A place in a write-ahead log that a power cut left unwritten, although later bytes were written.
struct LogHole {
  std::string path;
  size_t offset = 0;
  size_t records_before = 0;
};

struct DefinitionFiles {
  bool exist = false;
  std::map<uint64_t, LogHole> holes;  // the first of each log, by the log's number
};

/// Looks for damage that RocksDB would not report: a missing CURRENT file, and a log that has lost
/// synced bytes. It changes no file. `durability` stands in for the note in records that have none.
Result<DefinitionFiles, StoreFailure> check_definition_files(const std::string& directory,
                                                             Durability durability);

/// Fails if the data directory was in use but has no definitions, or if that cannot be told.
Result<void, StoreFailure> check_definitions_present(FileSystem& files,
                                                     const std::string& data_dir);

}  // namespace tarry
