#pragma once

#include <rocksdb/db.h>
#include <rocksdb/env.h>

#include <functional>
#include <memory>
#include <mutex>
#include <string>

#include "storage/due/due_store.h"
#include "storage/rocksdb/rocks_stores.h"
#include "tarrymq/runtime/result.h"

namespace tarry {

/// A RocksDB instance with one column family. Any thread, as RocksDB itself. Held by its store and
/// by the tasks that this has under way; closed with the last holder.
struct RocksDb {
  RocksDb() = default;
  ~RocksDb();
  RocksDb(const RocksDb&) = delete;
  RocksDb& operator=(const RocksDb&) = delete;

  rocksdb::ColumnFamilyHandle* family() const { return db->DefaultColumnFamily(); }

  /// The due database calls this on a background thread when a flush or a compaction fails.
  std::function<void(const rocksdb::Status&)> on_failure;
  std::mutex on_failure_mutex;                     // held while it is set or called
  std::shared_ptr<rocksdb::WalFilter> log_filter;  // the database points to it
  std::unique_ptr<rocksdb::Env> env;               // and to this, if it is set
  std::unique_ptr<rocksdb::DB> db;
};

using OpenedDb = Result<std::shared_ptr<RocksDb>, StoreFailure>;

/// Opens the definitions without changing a file. The value is null if there is no database yet.
OpenedDb read_definitions_db(const RocksOptions& options);
/// Opens the definitions for writing. A missing database is an error unless `create` is set.
OpenedDb open_definitions_db(const RocksOptions& options, bool create);
/// Removes the due index of the last run and opens an empty one.
OpenedDb open_due_db(const RocksOptions& options);

/// A due table that is empty and refuses entries until it is given its database.
class RocksDueTable : public DueTable {
 public:
  /// Opens and attaches an empty database, and returns "" or an error line. A full disk is not an
  /// error: the table tries again on the store thread.
  virtual std::string open() = 0;
  virtual void attach(std::shared_ptr<RocksDb> db) = 0;
};
std::unique_ptr<RocksDueTable> make_rocks_due_table(const RocksOptions& options);

/// For tests: where RocksDB's files are from now on; null: on the machine's file system. Not while
/// a database is open.
void set_rocks_env(rocksdb::Env* env);
rocksdb::Env& current_rocks_env();

/// Returns the text of a status. An I/O error that RocksDB wrapped in "Corruption" is unwrapped.
std::string rocks_cause(const rocksdb::Status& status);

/// Describes a failed read of `path`, which holds definitions, as damage or as an I/O error.
StoreFailure definitions_read_failure(const std::string& path, const rocksdb::Status& status);

}  // namespace tarry
