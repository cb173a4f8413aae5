#pragma once

#include <memory>

#include "storage/files/directory_remover.h"
#include "storage/log/store_context.h"
#include "storage/rocksdb/rocks_stores.h"

namespace tarry {

class ChangeLog;

/// Only store.cc and the tests see all of a store.
struct Store::Impl : StoreContext {
  Impl(StoreOptions o, FileSystem& f, bool manual);
  ~Impl();

  std::unique_ptr<FileLock> lock;
  DirectoryRemover remover;
  std::unique_ptr<ChangeLog> changes;  // only on a leader
  RocksStores databases;               // empty in a manual store
  uint64_t journal_damage = 0;         // the number of findings at the start
  bool is_copy = false;
};

/// For tests: a store without threads of its own and without RocksDB (definitions() and due() must
/// not be asked for). The test runs the barrier's rounds (impl().barrier->run_round) and
/// store_thread.run_queued().
Result<std::unique_ptr<Store>> open_manual_store(StoreOptions options, FileSystem& files);

}  // namespace tarry
