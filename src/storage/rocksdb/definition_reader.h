#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "storage/rocksdb/rocks_stores.h"

namespace tarry {

struct RocksDb;

/// The keys of the definitions' database. FORMAT_ROCKSDB.md describes them.
namespace definition_keys {
inline constexpr char kPrefix = 'd';
inline constexpr std::string_view kFormat = "m/format", kWritten = "m/written",
                                  kQueueId = "m/queue-id";
}  // namespace definition_keys
/// Reports whether a key has the same value on all nodes. The others describe one database.
inline bool is_replicated_key(std::string_view key) {
  return key.starts_with(definition_keys::kPrefix) || key == definition_keys::kQueueId;
}
/// The version also stands for the data directory, which may have a journal from version 3 on.
inline constexpr std::string_view kDefinitionsFormat = "3", kFirstDefinitionsFormat = "1";

/// The whole content of the definitions' database.
struct StoredDefinitions {
  DefinitionList all;  // in key order, without the prefix
  bool has_format = false, has_current_format = false;
  bool ever_written = false;
  uint64_t next_queue_id = 1;
  uint64_t sequence = 0;  // RocksDB counts all changes with it.
  std::string fingerprint;
};

/// Reads every key, or fails. Without `keep_all`, the member `all` stays empty.
Result<StoredDefinitions, StoreFailure> read_definitions(RocksDb& open, bool keep_all);

/// Reads a database that nobody has open, changes no file, and compares it with
/// `options.fingerprint`. A database that does not exist is empty.
Result<StoredDefinitions, StoreFailure> read_definitions(const RocksOptions& options);

/// Visits the keys that all nodes of a cluster share, in order. `on_begun` runs as soon as later
/// writes no longer affect the result.
Result<void, StoreFailure> visit_replicated_definitions(
    RocksDb& open, const std::function<void(std::string_view key, std::string_view value)>& visit,
    const std::function<void()>& on_begun = [] {});

/// Copies the database to a directory that must not exist yet. Returns "" or an error line.
std::string checkpoint_definitions(RocksDb& open, const std::string& directory);

/// Rewrites the database, so that no file holds a value that was erased or replaced. It blocks, and
/// returns "" or an error line. `open` may be null.
std::string compact_definitions(RocksDb* open);

/// Words the refusal of something that this version does not know. `bytes` is its stored name.
StoreFailure definitions_of_another_version(const std::string& directory, const std::string& what,
                                            std::string_view bytes);

}  // namespace tarry
