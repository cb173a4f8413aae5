#pragma once

#include <functional>
#include <memory>
#include <string>

#include "storage/replication/definition_changes.h"
#include "storage/replication/replica_segments.h"
#include "storage/rocksdb/rocks_stores.h"

namespace rocksdb {
class WriteBatch;
}

namespace tarry {

struct RocksDb;
struct StoredDefinitions;

/// The definitions of a follower. Functions that return a string return "" or an error line.
class ReplicaDefinitions {
 public:
  /// `options` must describe a database that a start has checked, or one that does not exist yet.
  ReplicaDefinitions(RocksOptions options, const StoredDefinitions& found);
  ~ReplicaDefinitions();

  /// Opens the database unless it is open. It is closed after each failure.
  std::string open();
  /// Drops the changes that were not written. The next ones wait until end_comparison().
  std::string begin_comparison(ChangeFrameWriter& holdings);
  std::string end_comparison();
  Applied apply(const Change& change, ByteSpan payload);
  /// Makes the changes durable, all at once.
  std::string write();
  /// Copies what is durable to `set-aside/originals`.
  std::string set_aside(FileSystem& files, const std::string& data_dir);
  /// Returns a call of compact_definitions() that another thread may make.
  std::function<std::string()> compaction();
  /// Returns the database's last sequence number that is durable.
  uint64_t sequence() const { return sequence_; }

 private:
  std::string commit();
  void begin_batch();

  const RocksOptions options_;
  bool exists_;
  uint64_t sequence_;
  std::shared_ptr<RocksDb> db_;
  const std::unique_ptr<rocksdb::WriteBatch> batch_;
  bool comparing_ = false;
};

}  // namespace tarry
