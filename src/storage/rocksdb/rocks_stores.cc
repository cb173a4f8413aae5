#include "storage/rocksdb/rocks_stores.h"

#include <fcntl.h>
#include <rocksdb/cache.h>
#include <rocksdb/env.h>
#include <rocksdb/listener.h>
#include <rocksdb/rate_limiter.h>
#include <rocksdb/table.h>
#include <rocksdb/utilities/table_properties_collectors.h>
#include <rocksdb/wal_filter.h>
#include <rocksdb/write_buffer_manager.h>
#include <unistd.h>

#include <algorithm>
#include <cstdarg>
#include <cstdio>
#include <filesystem>
#include <vector>

#include "storage/due/due_store.h"
#include "storage/files/file_calls.h"
#include "storage/rocksdb/definition_reader.h"
#include "storage/rocksdb/definition_store.h"
#include "storage/rocksdb/rocks_check.h"
#include "storage/rocksdb/rocks_stores_db.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/process_memory.h"
#include "tarrymq/runtime/start_thread.h"

namespace tarry {
namespace {

constexpr uint64_t kKiB = 1024, kMiB = 1024 * kKiB;
const std::string kDueDirectory = "/due";
rocksdb::Env* rocks_env = nullptr;  // set by tests
// Versions before 1.0 kept the due index as a family beside the definitions.
const std::string kFormerDueFamily = "due";

/// What RocksDB has to say at warning or above goes where the rest does. Not to its own file beside
/// the data: where it is built with its assertions, a line that cannot be written to a full disk
/// ends the process.
class RocksLogger final : public rocksdb::Logger {
 public:
  RocksLogger() : Logger(rocksdb::InfoLogLevel::WARN_LEVEL) {}
  using Logger::Logv;
  void Logv(const char* format, va_list arguments) override {
    char line[512];
    std::vsnprintf(line, sizeof line, format, arguments);
    log_for("storage")->debug("RocksDB: {}", line);
  }
  size_t GetLogFileSize() const override { return 0; }
};

/// Makes writes of definitions fail at once after a background error, so that their store reopens
/// the database. By default ENOSPC can stall a writer without limit.
class StopOnErrors final : public rocksdb::EventListener {
 public:
  void OnBackgroundError(rocksdb::BackgroundErrorReason, rocksdb::Status* error) override {
    *error = rocksdb::Status(*error, rocksdb::Status::Severity::kHardError);
  }
  void OnErrorRecoveryBegin(rocksdb::BackgroundErrorReason, rocksdb::Status,
                            bool* automatic) override {
    *automatic = false;
  }
};

/// Reports background errors of the due database and keeps them from stopping it. There is no safe
/// way back from a stop: reopening loses the entries in memory, and in RocksDB 7.8 Resume() can
/// wait for ever for a flush that is never scheduled.
class ContinueOnErrors final : public rocksdb::EventListener {
 public:
  explicit ContinueOnErrors(RocksDb& db) : db_(db) {}
  void OnBackgroundError(rocksdb::BackgroundErrorReason, rocksdb::Status* error) override {
    std::lock_guard lock(db_.on_failure_mutex);
    if (db_.on_failure) db_.on_failure(*error);
    *error = rocksdb::Status::OK();
  }

 private:
  RocksDb& db_;
};

/// Answers the question for the archive of write-ahead logs, which is never used, without asking
/// the disk. Each checkpoint asks it, and RocksDB 7.8 fails an assertion if that call fails.
class WithoutLogArchive final : public rocksdb::EnvWrapper {
 public:
  explicit WithoutLogArchive(rocksdb::Env* env) : EnvWrapper(env) {
    file_system_ = env->GetFileSystem();  // reads and writes bypass this wrapper
  }
  rocksdb::Status FileExists(const std::string& path) override {
    return path.ends_with("/archive") ? rocksdb::Status::NotFound() : EnvWrapper::FileExists(path);
  }
};

/// Ends the replay of a log at its hole. RocksDB mostly does so itself, but it skips zeros that
/// reach from the start of a record to a block that starts with another one.
class StopAtHoles final : public rocksdb::WalFilter {
 public:
  explicit StopAtHoles(std::map<uint64_t, LogHole> holes) : holes_(std::move(holes)) {}
  const char* Name() const override { return "StopAtHoles"; }
  WalProcessingOption LogRecordFound(unsigned long long log_number, const std::string&,
                                     const rocksdb::WriteBatch&, rocksdb::WriteBatch*,
                                     bool*) override {
    if (const auto hole = holes_.find(log_number); hole != holes_.end()) {
      if (hole->second.records_before == 0) return WalProcessingOption::kCorruptedRecord;
      --hole->second.records_before;
    }
    return WalProcessingOption::kContinueProcessing;
  }

 private:
  std::map<uint64_t, LogHole> holes_;
};

/// Whether the file system takes O_DIRECT; some in memory do not.
bool takes_direct_io(const std::string& directory) {
  const std::string probe = directory + "/direct-io-probe";
  const int fd = ::open(probe.c_str(), O_CREAT | O_WRONLY | O_DIRECT | O_CLOEXEC, 0600);
  if (fd >= 0) ::close(fd);
  ::unlink(probe.c_str());
  return fd >= 0;
}

// Memory is bounded whatever is stored. Compactions keep the normal CPU priority: writes wait for
// them on the store thread, so starving them on a busy machine would stop every read from disk.
rocksdb::DBOptions database_options(const std::string& directory) {
  rocksdb::DBOptions options;
  if (rocks_env) options.env = rocks_env;
  options.create_if_missing = true;
  options.max_background_jobs = 2;
  options.rate_limiter.reset(rocksdb::NewGenericRateLimiter(64 * kMiB));
  options.max_total_wal_size = 16 * kMiB;
  options.max_manifest_file_size = kMiB;  // It gains a record with each flush and compaction.
  options.bytes_per_sync = kMiB;
  // Preallocation takes megabytes for logs that stay small, and on a full disk it takes the room
  // that consumers have just made.
  options.allow_fallocate = false;
  options.use_direct_io_for_flush_and_compaction = !rocks_env && takes_direct_io(directory);
  options.info_log = std::make_shared<RocksLogger>();
  options.stats_dump_period_sec = 0;
  options.stats_persist_period_sec = 0;
  // What is due is derived; the definitions are flushed by their store.
  options.avoid_flush_during_shutdown = true;
  options.wal_recovery_mode = rocksdb::WALRecoveryMode::kPointInTimeRecovery;
  return options;
}

rocksdb::ColumnFamilyOptions family_options(const std::shared_ptr<rocksdb::Cache>& cache) {
  rocksdb::BlockBasedTableOptions table;
  // These are the defaults of RocksDB 7.8, which cannot read what later versions would choose.
  table.format_version = 5;
  table.checksum = rocksdb::kXXH3;
  table.block_cache = cache;
  table.cache_index_and_filter_blocks = true;
  table.block_size = 16 * kKiB;
  rocksdb::ColumnFamilyOptions options;
  options.table_factory.reset(rocksdb::NewBlockBasedTableFactory(table));
  options.level_compaction_dynamic_level_bytes = true;
  options.compression = rocksdb::kLZ4Compression;
  return options;
}

rocksdb::ColumnFamilyOptions definition_options(const std::shared_ptr<rocksdb::Cache>& cache) {
  auto options = family_options(cache);
  options.write_buffer_size = process_memory.sizes.definition_memtable_bytes;
  options.max_write_buffer_number = 2;
  return options;
}

rocksdb::ColumnFamilyOptions due_options(const std::shared_ptr<rocksdb::Cache>& cache) {
  auto options = family_options(cache);
  options.write_buffer_size = process_memory.sizes.due_memtable_bytes;
  // The table keeps to four memtables itself. At this limit RocksDB would refuse the call that
  // repeats a failed flush.
  options.max_write_buffer_number = 64;
  options.level0_file_num_compaction_trigger = 4;
  options.level0_slowdown_writes_trigger = 40;
  options.level0_stop_writes_trigger = 60;
  options.target_file_size_base = 32 * kMiB;
  // No memtable_insert_with_hint_prefix_extractor: RocksDB 7.8 keeps one hint for the entries and
  // the range deletions of a prefix, which lie in two skip lists, and corrupts both.
  // RangeDeletionsAmidPutsKeepTheTableWhole shows it.
  options.table_properties_collector_factories = {
      rocksdb::NewCompactOnDeletionCollectorFactory(16384, 8192)};
  return options;
}

/// Gives an instance half of `files_max`. RocksDB sets ten descriptors aside for its logs,
/// directories and the tables that it is writing. A read opens every table of level 0 and one of
/// each other level whatever the limit says, so level 0 has to stay small enough.
void limit_descriptors(rocksdb::Options& options, size_t files_max) {
  constexpr int kSetAside = 10;
  options.max_open_files = static_cast<int>(std::clamp<size_t>(files_max / 2, 24, 4096));
  options.table_cache_numshardbits = 0;  // each shard would round its share up
  options.max_file_opening_threads = 1;
  const int level0_max = options.max_open_files - kSetAside - (options.num_levels - 1);
  options.level0_stop_writes_trigger = std::min(options.level0_stop_writes_trigger, level0_max);
  options.level0_slowdown_writes_trigger =
      std::min(options.level0_slowdown_writes_trigger, level0_max * 3 / 4);
}

StoreFailure cannot_open_for_writing(const std::string& directory, const std::string& cause) {
  return {make_error_code(boost::system::errc::io_error),
          "cannot open the database in " + directory + " for writing: " + cause};
}

/// RocksDB 10 began to return a database in a unique_ptr, and 11 takes nothing else.
using DbPointer =
    std::conditional_t<(ROCKSDB_MAJOR >= 10), std::unique_ptr<rocksdb::DB>, rocksdb::DB*>;
std::unique_ptr<rocksdb::DB> owned(DbPointer& db) {
  return std::unique_ptr<rocksdb::DB>(std::move(db));
}

/// RocksDB starts its timer thread while it opens. If the system refuses, it throws and cannot
/// unwind safely, so this first checks that a thread is available.
template <class... Arguments>
rocksdb::Status open_for_writing(const Arguments&... arguments) noexcept {
  auto probe = start_thread([] {});
  if (!probe) return rocksdb::Status::IOError(probe.error());
  probe->join();
  return rocksdb::DB::Open(arguments...);
}

/// An open that finds the disk full leaves a log, a manifest and perhaps a table behind, so
/// repeated attempts would use up the inodes. Nothing refers to these files unless CURRENT has
/// changed.
rocksdb::Status open_without_leftovers(const rocksdb::Options& options,
                                       const std::string& directory, DbPointer* opened) {
  struct Files {
    std::string current;
    std::vector<std::string> names;
  };
  const auto read = [&](Files& files) {
    return rocksdb::ReadFileToString(options.env, directory + "/CURRENT", &files.current).ok() &&
           options.env->GetChildren(directory, &files.names).ok();
  };
  Files before, after;
  const bool known = read(before);
  auto status = open_for_writing(options, directory, opened);
  if (!known || !means_out_of_room(status.ToString())) return status;
  if (!read(after) || after.current != before.current) return status;
  for (const std::string& name : after.names) {
    if (std::ranges::find(before.names, name) != before.names.end()) continue;
    (void)options.env->DeleteFile(directory + "/" + name);  // or else a successful open removes it
  }
  return status;
}

rocksdb::Status drop_former_due_family(const rocksdb::DBOptions& options,
                                       const std::string& directory) {
  std::vector<std::string> names;
  auto listed = rocksdb::DB::ListColumnFamilies(options, directory, &names);
  if (!listed.ok() || std::find(names.begin(), names.end(), kFormerDueFamily) == names.end())
    return listed;
  std::vector<rocksdb::ColumnFamilyHandle*> handles;
  DbPointer opened = nullptr;
  const std::vector<rocksdb::ColumnFamilyDescriptor> families{
      {rocksdb::kDefaultColumnFamilyName, {}}, {kFormerDueFamily, {}}};
  auto status = open_for_writing(options, directory, families, &handles, &opened);
  if (!status.ok()) return status;
  std::unique_ptr<rocksdb::DB> db = owned(opened);
  status = db->DropColumnFamily(handles[1]);
  for (auto* handle : handles)
    (void)db->DestroyColumnFamilyHandle(handle);  // only frees the handle
  return status;
}

/// Returns an instance that is not open yet, and makes `options` end each log at its hole.
std::shared_ptr<RocksDb> prepare_replay(const DefinitionFiles& files, rocksdb::Options& options) {
  auto result = std::make_shared<RocksDb>();
  if (!files.holes.empty()) result->log_filter = std::make_shared<StopAtHoles>(files.holes);
  options.wal_filter = result->log_filter.get();
  return result;
}

}  // namespace

void set_rocks_env(rocksdb::Env* env) { rocks_env = env; }
rocksdb::Env& current_rocks_env() { return rocks_env ? *rocks_env : *rocksdb::Env::Default(); }

RocksDb::~RocksDb() {
  if (!db) return;
  const auto status = db->Close();
  if (!status.ok()) log_for("storage")->debug("closing {}: {}", db->GetName(), status.ToString());
}

OpenedDb read_definitions_db(const RocksOptions& options) {
  const std::string& directory = options.directory;
  const auto files = check_definition_files(directory, options.durability);
  if (!files) return files.error();
  if (!files->exist) return std::shared_ptr<RocksDb>();
  rocksdb::Options database;
  database.env = &current_rocks_env();
  database.info_log = std::make_shared<RocksLogger>();
  limit_descriptors(database, 0);  // one pass needs no cache of open tables
  std::vector<std::string> families;
  auto status = rocksdb::DB::ListColumnFamilies(database, directory, &families);
  if (!status.ok()) return definitions_read_failure(directory, status);
  for (const std::string& name : families) {
    if (name != rocksdb::kDefaultColumnFamilyName && name != kFormerDueFamily)
      return definitions_of_another_version(directory, "the unknown column family", name);
  }
  auto result = prepare_replay(*files, database);
  DbPointer opened = nullptr;
  status = rocksdb::DB::OpenForReadOnly(database, directory, &opened);
  if (!status.ok()) return definitions_read_failure(directory, status);
  result->db = owned(opened);
  return result;
}

OpenedDb open_definitions_db(const RocksOptions& options, bool create) {
  const std::string& directory = options.directory;
  std::error_code ec;
  if (create && !rocks_env) std::filesystem::create_directories(directory, ec);
  if (ec) return cannot_open_for_writing(directory, ec.message());
  const auto files = check_definition_files(directory, options.durability);
  if (!files) return files.error();
  rocksdb::Options database(
      database_options(directory),
      definition_options(rocksdb::NewLRUCache(process_memory.sizes.definition_cache_bytes)));
  database.create_if_missing = create;
  database.listeners = {std::make_shared<StopOnErrors>()};
  limit_descriptors(database, options.files_max);
  auto result = prepare_replay(*files, database);
  result->env = std::make_unique<WithoutLogArchive>(database.env);
  database.env = result->env.get();
  auto status = files->exist ? drop_former_due_family(database, directory) : rocksdb::Status();
  DbPointer opened = nullptr;
  if (status.ok()) status = open_without_leftovers(database, directory, &opened);
  result->db = owned(opened);
  // RocksDB makes its files' names durable, but not its directory's.
  std::unique_ptr<rocksdb::Directory> above;
  if (status.ok())
    status = database.env->NewDirectory(directory.substr(0, directory.rfind('/')), &above);
  if (status.ok()) status = above->Fsync();
  if (!status.ok()) return cannot_open_for_writing(directory, rocks_cause(status));
  for (const auto& [number, hole] : files->holes) {
    log_for("storage")->warn(
        "{} has a gap at byte {}, which a power failure can leave in unsynced data; changes to "
        "definitions after that point were discarded",
        hole.path, hole.offset);
  }
  return result;
}

OpenedDb open_due_db(const RocksOptions& options) {
  const std::string directory = options.directory + kDueDirectory;
  // What a former run left is of no use: the owners add everything anew.
  std::error_code ec;
  if (rocks_env) {
    std::vector<std::string> names;
    (void)rocks_env->GetChildren(directory, &names);  // error_if_exists notices what is left
    for (const std::string& name : names) (void)rocks_env->DeleteFile(directory + "/" + name);
  } else {
    std::filesystem::remove_all(directory, ec);
    if (!ec) std::filesystem::create_directories(directory, ec);
  }
  if (ec) return cannot_open_for_writing(directory, ec.message());
  rocksdb::Options database(
      database_options(directory),
      due_options(rocksdb::NewLRUCache(process_memory.sizes.due_cache_bytes)));
  auto result = std::make_shared<RocksDb>();
  database.listeners = {std::make_shared<ContinueOnErrors>(*result)};
  database.error_if_exists = true;
  database.write_buffer_manager =
      std::make_shared<rocksdb::WriteBufferManager>(database.write_buffer_size * 9 / 2);
  limit_descriptors(database, options.files_max);
  DbPointer opened = nullptr;
  const auto status = open_for_writing(database, directory, &opened);
  if (!status.ok()) return cannot_open_for_writing(directory, rocks_cause(status));
  result->db = owned(opened);
  return result;
}

DefinitionList inspect_definitions(const std::string& data_dir, std::string& error) {
  DefinitionList all;
  const std::string directory = data_dir + "/" + kRocksDirectoryName;
  rocksdb::Options options;
  options.info_log = std::make_shared<RocksLogger>();
  DbPointer opened = nullptr;
  auto status = rocksdb::DB::OpenForReadOnly(options, directory, &opened);
  if (!status.ok()) {
    error = directory + ": " + status.ToString();
    return all;
  }
  const std::unique_ptr<rocksdb::DB> db = owned(opened);
  const std::unique_ptr<rocksdb::Iterator> it(db->NewIterator({}));
  for (it->Seek("d"); it->Valid() && it->key().starts_with("d"); it->Next()) {  // FORMAT_ROCKSDB.md
    all.emplace_back(it->key().ToString().substr(1), it->value().ToString());
  }
  if (!it->status().ok()) error = directory + ": " + it->status().ToString();
  return all;
}

Result<RocksStores, StoreFailure> open_rocks_stores(const RocksOptions& options) {
  auto stores = open_definition_store(options);
  if (!stores) return stores;
  auto table = make_rocks_due_table(options);
  stores->begin_writing = [definitions = std::move(stores->begin_writing),
                           due = table.get()]() -> std::string {
    if (std::string failure = definitions(); !failure.empty()) return failure;
    return due->open();
  };
  stores->due = std::make_shared<DueStoreCore>(std::move(table), options.run, options.read_alarm);
  return stores;
}

}  // namespace tarry
