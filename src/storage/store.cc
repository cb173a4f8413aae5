#include "tarrymq/storage/store.h"

#include <algorithm>
#include <cstdlib>
#include <future>

#include "storage/files/data_directory.h"
#include "storage/files/file_calls.h"
#include "storage/replication/change_log.h"
#include "storage/replication/loss_mark.h"
#include "storage/rocksdb/rocks_check.h"
#include "storage/rocksdb/rocks_stores.h"
#include "storage/segment/stream_reader.h"
#include "storage/store_impl.h"
#include "storage/wipe/wiper.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/storage/copy_mark.h"
#include "tarrymq/storage/store_error.h"
#include "tarrymq/storage/trash_id.h"

namespace tarry {

Store::Impl::Impl(StoreOptions o, FileSystem& f, bool is_manual)
    : StoreContext(std::move(o), f, is_manual),
      remover(f, std::bind_front(&Impl::on_removal_thread, this)) {
  pool = std::make_shared<SegmentPool>(files, options.data_dir + kSpareDirectory,
                                       options.segment_bytes_max,
                                       std::bind_front(&Impl::on_removal_thread, this));
  bodies = std::make_shared<BodyStore>(
      files,
      BodyStore::Options{
          .data_dir = options.data_dir,
          .syncs = options.durability == Durability::fsync,
          .disk_free_min_bytes = options.disk_free_min_bytes,
          .on_writer = std::bind_front(&WorkerThread::run, manual ? &store_thread : &body_thread),
          .on_reader = std::bind_front(&WorkerThread::run, &store_thread),
          .on_remover = std::bind_front(&Impl::on_removal_thread, this),
          .on_space_changed = [this] { barrier->check_free_space_soon(); },
          .disk_alarm = [this] { return barrier->alarm().on(); },
      });
  const auto each_second = [this] {
    remover.retry();
    bodies->retry_unlinks();
    if (writing && changes) changes->probe_followers();
  };
  barrier = std::make_unique<Barrier>(
      files, Barrier::Options{.data_dir = options.data_dir,
                              .durability = options.durability,
                              .disk_free_min_bytes = options.disk_free_min_bytes,
                              .pool = pool,
                              .files_max = options.segment_files_max,
                              .journal = options.journal,
                              .each_second = each_second,
                              .manual = manual,
                              .cleaner_pauses = !manual});
  const auto wipe_rest = [this]() -> std::string {
    if (bodies->has_failed_unlinks()) return "cannot unlink a body file";
    return databases.compact ? databases.compact() : "";
  };
  wiper = std::make_shared<Wiper>(Wiper::Parts{{files, options.data_dir, *barrier, *pool, remover,
                                                std::bind_front(&Impl::on_removal_thread, this)},
                                               wipe_rest,
                                               backup_running,
                                               replicator});
}

Store::Impl::~Impl() = default;

Store::Store() = default;

Result<std::unique_ptr<Store>> open_manual_store(StoreOptions options, FileSystem& files) {
  return Store::open_parts(std::move(options), files, true, nullptr);
}

Result<std::unique_ptr<Store>> Store::open(StoreOptions options, FileSystem& files,
                                           std::string* why) {
  return open_parts(std::move(options), files, false, why);
}

namespace {

FileError read_databases(Store::Impl& impl, std::string* why) {
  const auto refuse = [why](const StoreFailure& failure) {
    if (why)
      *why = failure.text;
    else
      log_for("storage")->error("{}", failure.text);
    return failure.code;
  };
  if (auto present = check_definitions_present(impl.files, impl.options.data_dir); !present)
    return refuse(present.error());
  auto rocks = open_rocks_stores({
      .directory = impl.options.data_dir + "/" + kRocksDirectoryName,
      .durability = impl.options.durability,
      .files_max = impl.options.database_files_max,
      .fingerprint = impl.inventory.definitions(),
      .run = std::bind_front(&WorkerThread::run, &impl.store_thread),
      .run_after = std::bind_front(&WorkerThread::run_after, &impl.store_thread),
      .read_alarm = &impl.read_alarm,
      .on_write_failure = std::bind_front(&Barrier::set_definitions_failure, impl.barrier.get()),
      .on_current_format = std::bind_front(&Barrier::enable_journal, impl.barrier.get()),
      .on_written =
          [&impl](const std::string& batch, uint64_t sequence) {
            if (!impl.changes) return;
            impl.barrier->set_definitions_sequence(sequence);
            impl.changes->definitions_written(batch);
            impl.barrier->stamp_soon();
          },
      .when_passed =
          [&impl](Task waiters) {
            if (!impl.changes) return waiters();
            impl.changes->when_definitions_passed([&impl, waiters = std::move(waiters)]() mutable {
              impl.store_thread.run(std::move(waiters));
            });
          },
  });
  if (!rocks) return refuse(rocks.error());
  impl.databases = std::move(*rocks);
  return {};
}

}  // namespace

Result<std::unique_ptr<Store>> Store::open_parts(StoreOptions options, FileSystem& files,
                                                 bool manual, std::string* why) {
  auto lock = take_data_directory(options.data_dir, files, why);
  if (!lock) return lock.error();
  std::unique_ptr<Store> store(new Store);
  store->impl_ = std::make_unique<Impl>(std::move(options), files, manual);
  Impl& impl = *store->impl_;
  impl.lock = std::move(*lock);
  auto inventory = Inventory::read(files, impl.options.data_dir);
  if (!inventory) {
    if (why) *why = read_failure_text(impl.options.data_dir + "/inventory", inventory.error());
    return inventory.error();
  }
  impl.inventory = std::move(*inventory);
  const std::string mark = impl.options.data_dir + "/" + kCopyMarkName;
  const FileError unmarked = files.status(mark).error();
  if (unmarked && !is_absent(unmarked)) {
    if (why) *why = read_failure_text(mark, unmarked);
    return unmarked;
  }
  impl.is_copy = !unmarked;
  // With many queues, both take long. Without a free thread, one follows the other.
  auto journal = std::async(
      manual ? std::launch::deferred : std::launch::async | std::launch::deferred, [&impl] {
        return impl.barrier->load_journal(impl.inventory, impl.options.accept_journal_loss);
      });
  if (FileError error = manual ? FileError{} : read_databases(impl, why)) return error;
  const auto loaded = journal.get();
  if (!loaded) {
    if (why) *why = loaded.error().text;
    return loaded.error().code;
  }
  for (const std::string& finding : loaded->damage) log_for("storage")->error("{}", finding);
  impl.synced_ends = loaded->synced_ends;
  impl.journal_damage = loaded->damage.size();
  impl.has_lost_unknown_records = impl.journal_damage > 0;
  if (impl.journal_damage > 0) impl.bodies->doubt_references();
  if (impl.options.defer_writing) return store;
  std::string failure = store->begin_writing();
  if (failure.empty()) return store;
  if (why) *why = std::move(failure);
  return make_error_code(StoreError::disk_full);
}

std::string Store::begin_writing() {
  Impl& impl = *impl_;
  if (impl.writing) return {};
  if (std::string why = impl.changes ? impl.changes->yield_if_damaged() : ""; !why.empty())
    return why;
  const std::string& data_dir = impl.options.data_dir;
  remove_leftovers(impl.files, data_dir);  // The rest may need their space.
  if (std::string failure = impl.databases.begin_writing ? impl.databases.begin_writing() : "";
      !failure.empty())
    return failure;
  if (impl.changes) impl.changes->begin_manifest(impl.databases.found_sequence);
  if (std::string failure = impl.barrier->begin_inventory(); !failure.empty()) return failure;
  impl.writing = true;
  impl.repair(std::exchange(impl.repairs, {}));
  if (!impl.databases.begin_writing) impl.barrier->enable_journal();
  impl.barrier->begin_cleaning();
  impl.barrier->check_free_space_now();  // so that the alarm is on before the first client comes
  return {};
}

Store::~Store() {
  if (!impl_) return;
  bool clean = impl_->barrier->finish() && impl_->writing;
  impl_->bodies->close();
  impl_->body_thread.stop();
  impl_->removal_thread.stop();
  impl_->store_thread.stop();
  impl_->pool->set_off(true);
  // The inventory says where each file ends; else a start looks for it.
  if (FileError error = clean ? impl_->pool->trim_all() : FileError{}) {
    log_for("storage")->warn("could not truncate a segment to its used size: {}", error.message());
    clean = false;
  }
  impl_->databases.definitions.reset();  // writes what is left
  const std::string definitions =
      impl_->databases.fingerprint ? impl_->databases.fingerprint() : "";
  impl_->databases.due.reset();
  if (!clean) return;
  if (FileError error = Inventory::write(impl_->files, impl_->options.data_dir, definitions,
                                         impl_->barrier->journal().written_ends())) {
    log_for("storage")->warn(
        "could not write the inventory: {}; the next start cannot check for missing files",
        error.message());
  }
}

ChangeSource& replicate(Store& store, const ChangeSourceOptions& options) {
  Store::Impl& impl = store.impl();
  impl.changes =
      std::make_unique<ChangeLog>(ChangeLog::Parts{impl.files, impl.options.data_dir, *impl.barrier,
                                                   impl, impl.databases.snapshot, impl.manual},
                                  options);
  impl.has_lost_unknown_records |= has_loss_mark(impl.files, impl.options.data_dir);
  if (impl.has_lost_unknown_records) impl.changes->found_damage_anywhere();
  impl.replicator = impl.bodies->replicator = impl.changes.get();
  impl.barrier->replicate(impl.replicator);
  // A node that an operator has made the leader may have a queue's files without the reservation of
  // its id. If they cannot be listed, the broker refuses to start.
  const auto ids = store.queue_directories();
  if (ids && !ids->empty() && impl.databases.skip_queue_ids) {
    uint64_t last = 0;
    for (const QueueId id : *ids) last = std::max(last, owner_id(id).value);
    impl.databases.skip_queue_ids(last + 1);
  }
  return *impl.changes;
}

StoreContext& context_of(Store& store) { return store.impl(); }
const RocksStores& databases_of(Store& store) { return store.impl().databases; }
bool is_replicated(Store& store) { return store.impl().changes != nullptr; }
LeadCheck* lead_check_of(Store& store) { return store.impl().changes.get(); }

void request_wipe(Store& store, uint64_t note) { store.impl().wiper->request(note); }
void restore_wipe_note(Store& store, uint64_t note) { store.impl().wiper->restore(note); }
void resume_wipe(Store& store) { store.impl().wiper->resume(); }
std::shared_ptr<void> hold_wipe(Store& store, QueueId id) { return store.impl().wiper->hold(id); }
WipeStatus wipe_status(Store& store) { return store.impl().wiper->status(); }

bool is_copy(Store& store) { return store.impl().is_copy; }

void clear_copy_mark(Store& store) {
  store.impl().store_thread.run(
      [&impl = store.impl()] { remove_copy_mark(impl.files, impl.options.data_dir); });
}

const StoreOptions& Store::options() const { return impl_->options; }
FileSystem& Store::files() { return impl_->files; }
DefinitionStore& Store::definitions() { return *impl_->databases.definitions; }
DueStore& Store::due() { return *impl_->databases.due; }
BodyFiles& Store::bodies() { return *impl_->bodies; }

void Store::remove_unused_bodies(bool unknown_queues) {
  if (unknown_queues) impl_->bodies->doubt_references();
  impl_->bodies->remove_unused();
}

std::string Store::queue_directory(QueueId id) const {
  return impl_->options.data_dir + "/queues/" + queue_directory_name(id.value);
}

std::string Store::transient_directory(QueueId id) const {
  return impl_->options.data_dir + kTransientDirectory + "/" + queue_directory_name(id.value);
}

std::string Store::unopened_log() {
  std::lock_guard lock(impl_->start_mutex);
  return impl_->unopened_log;
}

Result<std::vector<QueueId>> Store::queue_directories() {
  std::vector<QueueId> ids;
  auto entries = impl_->files.list(impl_->options.data_dir + "/queues");
  if (!entries) return entries.error();
  std::vector<uint64_t> named;  // A link or a file of that name counts too.
  for (const DirectoryEntry& entry : *entries) {
    char* end = nullptr;
    uint64_t id = std::strtoull(entry.name.c_str(), &end, 16);
    if (entry.name.size() != 16 || *end != '\0') continue;
    named.push_back(id);
    if (entry.directory) ids.push_back(QueueId{id});
  }
  std::ranges::sort(named);
  if (!impl_->writing) impl_->found_directories = std::move(named);
  for (const SegmentKey& segment : impl_->barrier->journal().index().segments())
    ids.emplace_back(segment.queue_id);
  std::ranges::sort(ids, {}, &QueueId::value);
  ids.erase(std::unique(ids.begin(), ids.end()), ids.end());
  return ids;
}

std::vector<uint8_t> Store::further_lanes(QueueId id, uint8_t last) const {
  std::vector<uint8_t> lanes;
  if (last == 0) return lanes;
  const std::string directory = queue_directory(id);
  const auto entries = list_if_present(impl_->files, directory);
  const auto& held = impl_->inventory.held();
  for (unsigned number = 1; number <= last; ++number) {
    const auto lane = static_cast<uint8_t>(number);
    const std::string name = std::to_string(number);
    // Opening the log reports a directory that cannot be read, and files that have vanished.
    if (!entries || std::ranges::count(*entries, name, &DirectoryEntry::name) > 0 ||
        impl_->inventory.of(directory + "/" + name) ||
        held.lower_bound({id.value, lane, 0}) != held.upper_bound({id.value, lane, UINT32_MAX}) ||
        !impl_->barrier->journal().index().segments_of(id.value, lane).empty())
      lanes.push_back(lane);
  }
  return lanes;
}

void Store::remove_queue_directory(QueueId id, Task removed) {
  impl_->bodies->unpin_queue(id);
  // First through the barrier: what was handed over before may still be on its way to these files,
  // and a write that finds its directory gone would pass for a disk that fails. Refused at the end
  // of the process: the tombstone makes the next start do it.
  // A transient queue has removed its segments already, so its directory can wait longer.
  const auto patience = removed ? Barrier::kRemovalPatience : std::chrono::seconds(1);
  Task remove = [impl = impl_.get(), id, path = queue_directory(id),
                 transient = transient_directory(id), removed = std::move(removed)]() mutable {
    impl->barrier->give_up(id);
    impl->pool->forget_below(path);
    impl->pool->forget_below(transient);
    impl->remover.remove(transient, {});
    if (!removed) return impl->remover.remove(path, {});
    // The directory goes first, because the journal may need its space.
    impl->remover.remove(path, [impl, id, removed = std::move(removed)]() mutable {
      if (impl->changes) impl->changes->queue_removed(id.value);
      impl->barrier->remove_queue(id, [impl, removed = std::move(removed)]() mutable {
        impl->store_thread.run(std::move(removed));
      });
    });
  };
  (void)impl_->barrier->run(std::move(remove), patience);
}

std::string Store::read_alarm() const { return impl_->read_alarm.text(); }
std::string Store::disk_alarm_reason() const { return impl_->barrier->alarm().reason(); }
bool Store::disk_alarm() const { return impl_->barrier->alarm().on(); }
bool Store::refuses_appends() const { return impl_->barrier->alarm().refuses_appends(); }
uint64_t Store::poll_free_bytes() {
  impl_->barrier->check_free_space_soon();
  return impl_->barrier->alarm().free_bytes();
}
void Store::on_disk_alarm(std::function<void(bool, const std::string&)> listener) {
  impl_->barrier->alarm().listen(std::move(listener));
}

}  // namespace tarry
