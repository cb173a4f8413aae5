#include "storage/commit/barrier.h"

#include <algorithm>
#include <utility>

#include "storage/files/file_calls.h"
#include "storage/files/read_alarm.h"
#include "tarrymq/runtime/invariant.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shard.h"

namespace tarry {
namespace {

using std::chrono::milliseconds;
using std::chrono::steady_clock;

constexpr milliseconds kLazySync{120};  // with the shard's 20 ms and a round: within 200 ms
constexpr milliseconds kRetryPauseMax{1000};  // short, because publishers are blocked meanwhile
constexpr milliseconds kSpaceCheck{1000};
constexpr uint64_t kChecksATrim = 10;
constexpr milliseconds kDetachPatience{5000};
constexpr size_t kSyncFilesMax = 32;  // above: one syncfs

bool no_descriptor(const FileError& error) {
  return error.value() == EMFILE || error.value() == ENFILE;
}
bool no_room(const FileError& error) { return means_out_of_room(error) || no_descriptor(error); }

}  // namespace

bool BarrierLink::has_changes() const {
  return anything_unsynced || !unwritten.empty() ||
         std::ranges::any_of(outstanding, [](const auto& one) { return !one->calls.empty(); });
}

void BarrierLink::mark_unsynced() {
  if (!std::exchange(anything_unsynced, true)) unsynced_since = steady_clock::now();
}

void BarrierLink::list_unsynced(const std::shared_ptr<SegmentFiles>& files, uint64_t& last_rank) {
  if (!first_written) {
    first_written =
        (files->records().unsynced() ? files->records() : files->acks()).unsynced_file();
    first_written_rank = ++last_rank;
  }
  if (!std::exchange(files->listed_unsynced, true)) unsynced.push_back(files);
  mark_unsynced();
}

void BarrierLink::publish(bool all_durable, Replicator* replicator) {
  std::vector<std::unique_ptr<Submission>> ready;
  while (!failing && !outstanding.empty()) {
    if (outstanding.front()->durable && !all_durable) break;
    ready.push_back(std::move(outstanding.front()));
    outstanding.pop_front();
  }
  if (ready.empty()) return;
  if (replicator != nullptr) return publish_when_passed(*replicator, std::move(ready));
  done(std::move(ready));
}

Barrier::Barrier(FileSystem& files, Options options)
    : files_(files),
      options_(std::move(options)),
      trusts_syncfs_(files.syncfs_is_reliable(options_.data_dir)),
      open_files_(std::make_shared<OpenFiles>(options_.files_max / 2)),
      journal_(files, open_files_, options_.data_dir, options_.durability, options_.journal),
      cleaner_(files, journal_,
               {.data_dir = options_.data_dir,
                .durability = options_.durability,
                .pauses = options_.cleaner_pauses}) {
  links_.push_back(&journal_link_);
  if (!options_.manual) thread_ = std::thread([this] { thread_main(); });
}

Barrier::~Barrier() {
  if (!stopping_) (void)finish();
}

bool Barrier::finish() {
  {
    std::lock_guard lock(mutex_);
    stopping_ = true;
  }
  wake_.notify_one();
  if (thread_.joinable()) {
    thread_.join();
  } else {
    run_last_rounds();
  }
  return !lost_ && !journal_.owes_commit();
}

void Barrier::attach(BarrierLink& link) {
  std::lock_guard lock(mutex_);
  links_.push_back(&link);
}

void Barrier::submit(BarrierLink& link, std::unique_ptr<Submission> submission) {
  {
    std::lock_guard lock(mutex_);
    inbox_.push_back({&link, std::move(submission), {}});
  }
  wake_.notify_one();
}

bool Barrier::run(Task task, milliseconds patience) {
  {
    std::lock_guard lock(mutex_);
    if (stopping_) return false;
    inbox_.push_back({nullptr, nullptr, std::move(task)});
    if (patience.count() > 0 && wakes_at_ <= steady_clock::now() + patience) return true;
  }
  wake_.notify_one();
  return true;
}

void Barrier::detach(BarrierLink& link) {
  if (footers_wait_) write_waiting_footers(kDetachPatience);
  if (options_.manual) {
    run_round(true);
  } else {
    auto flush = std::make_unique<Submission>();
    flush->sync = flush->durable = true;
    submit(link, std::move(flush));
  }
  std::unique_lock lock(mutex_);
  auto idle = [&] {
    if (in_round_) return false;
    for (auto& item : inbox_) {
      if (item.link == &link) return false;
    }
    return link.outstanding.empty() || link.failing;  // the broker has waited for the disk already
  };
  if (!options_.manual && (!round_over_.wait_for(lock, kDetachPatience, idle) || link.failing)) {
    log_for("storage")->error(
        "stopping while the disk is failing ({}); unconfirmed messages may be lost", failure_);
  }
  round_over_.wait(lock, [&] { return !in_round_; });
  std::erase_if(inbox_, [&](const Incoming& item) { return item.link == &link; });
  std::erase(links_, &link);
  lost_ |= !link.outstanding.empty() || link.failing;
  for (auto* list : {&link.unwritten, &link.unsynced}) {
    for (auto& files : *list) files->drop();
  }
  link.outstanding.clear();
  if (replicator_ != nullptr) replicator_->cancel(&link);
}

bool Barrier::wait_for_work() {
  std::unique_lock lock(mutex_);
  const bool lazy = std::ranges::any_of(links_, [](const BarrierLink* link) {
    return link->anything_unsynced || link->failing || !link->unwritten.empty();
  });
  milliseconds wait = lazy ? milliseconds(50) : kSpaceCheck;
  if (cleaning_due() || install_due() || (flush_wanted() && !any_failing_)) return !stopping_;
  wakes_at_ = steady_clock::now() + wait;
  wake_.wait_until(lock, wakes_at_,
                   [&] { return stopping_ || space_check_wanted_ || !inbox_.empty(); });
  return !stopping_;
}

void Barrier::thread_main() {
  while (wait_for_work()) {
    auto now = steady_clock::now();
    if (now >= next_space_check_) {
      next_space_check_ = now + kSpaceCheck;
      round_began_.store(now, std::memory_order_relaxed);  // Commits wait for this work too.
      each_second();
    }
    run_round(false);
  }
  run_last_rounds();
}

void Barrier::run_last_rounds() {
  cleans_ = false;
  after_sync_.clear();
  run_round(true);
  if (journal_.pending()) run_round(true);  // the first one may have finished removals
}

void Barrier::each_second() {
  causes_.repairs_failure = repairs_.apply(files_);
  check_free_space();
  open_files_->sweep();
  options_.each_second();
  options_.pool->each_second();
  if (cleans_) cleaner_.each_second();
  if (++space_checks_ % kChecksATrim == 0 || alarm_.on()) options_.pool->trim_idle();
  if (!alarm_.on()) return;
  std::lock_guard lock(mutex_);
  for (const BarrierLink* link : links_) link->wants_room();
}

void Barrier::apply(BarrierLink& link, BarrierCall& call) {
  SegmentFiles& files = *call.files;
  bytes_since_check_ += call.bytes.size();
  switch (call.kind) {
    case BarrierCall::Kind::records:
      call.final_end = files.add_records(call.offset, call.bytes, call.elided);
      break;
    case BarrierCall::Kind::dead:
      files.add_dead(call.offset, call.dead_bytes, call.ordinals);
      break;
    case BarrierCall::Kind::events:
      files.add_events(*call.events);
      bytes_since_check_ += call.events->size();
      break;
    case BarrierCall::Kind::seal:
      add_footer(link, call, files.end_records(call.offset));
      break;
    case BarrierCall::Kind::remove:
      remove(link, call.files, call.recycle);
      break;
    case BarrierCall::Kind::copied_records:
      files.records().add(call.offset, call.bytes);
      break;
    case BarrierCall::Kind::copied_events:
      files.acks().add(call.offset, call.bytes);
      break;
    case BarrierCall::Kind::copied_footer:
      add_footer(link, call, std::move(*call.events));
      break;
  }
  const bool unwritten = files.records().unwritten() || files.acks().unwritten();
  if (unwritten && !std::exchange(files.listed_unwritten, true))
    link.unwritten.push_back(call.files);
}

FileError Barrier::write_stream(BarrierLink& link, SegmentFiles& files, LogStream& stream) {
  // A start removes all transient files, so their names need no sync.
  std::set<std::string> never_synced;
  std::set<std::string>& directories = files.durable ? link.directories : never_synced;
  bool created = false;
  FileError error = stream.write(created);
  if (is_absent(error)) {
    error = make_directories(files_, options_.data_dir, files.directory(), directories);
    if (error) return error;
    error = stream.write(created);
  }
  if (created) directories.insert(files.directory());
  const bool ack_log = &stream == &files.acks();
  if (!error && files.durable)
    journal_.note_end({files.key(), ack_log}, ack_log ? stream.end() : files.records_end);
  return error;
}

void Barrier::prepare_retry(BarrierLink& link) {
  // Those that could not be removed are among them; of the others nothing is there any more.
  for (auto& files : std::exchange(link.removed, {})) remove(link, files, false);
  if (link.failing || !link.out_of_room) return;
  // Removed segments keep descriptors and ack logs until the next sync, and the writes need that
  // space.
  sync_streams({&link});
  sync_names(link);
}

void Barrier::write_link(BarrierLink& link, const std::vector<BarrierLink*>& all) {
  for (auto& files : std::exchange(link.unwritten, {})) {
    bool good = true, needs_descriptors = false;
    for (LogStream* stream : {&files->records(), &files->acks()}) {
      if (!stream->unwritten() || write_to_journal(link, files, *stream)) continue;
      // After kill -9, a file must not be ahead of the records that precede it in the journal.
      if (journal_.owes_write() && !journal_link_.failing) check_journal(journal_.write());
      good = good && !journal_link_.failing;
      if (journal_link_.failing) break;
      FileError error = write_stream(link, *files, *stream);
      if (!error) continue;
      good = false;
      needs_descriptors |= no_descriptor(error);
      failed(link, stream->path(), "write to", error);
      if (!no_room(error)) stream->leave_failed_file();
      if (!files->records().on_disk()) break;  // an ack log alone would look like a lost segment
    }
    if (!files->durable || options_.durability != Durability::fsync) {
      files->records().clear_durable();
      files->acks().clear_durable();
    } else if (files->records().unsynced() || files->acks().unsynced()) {
      link.list_unsynced(files, last_rank_);
    }
    files->listed_unwritten = !good;
    if (!good) link.unwritten.push_back(files);

    // A segment holds up to two descriptors until it is synced, and there is a limit to them.
    size_t held = 0;
    for (const BarrierLink* other : all) held += 2 * other->unsynced.size();
    const bool at_limit = held + 2 > options_.files_max / 2;
    if (needs_descriptors || (at_limit && !trusts_syncfs_)) {
      sync_streams(all);
    } else if (at_limit && files->listed_unsynced) {
      files->records().release_file();
      files->acks().release_file();
      link.needs_syncfs = true;
    }
  }
}

void Barrier::failed(BarrierLink& link, const std::string& path, const char* what,
                     const FileError& error) {
  constexpr uint64_t kSayAgain = 10;  // attempts: about ten seconds
  if (std::exchange(link.failing, true)) return;
  link.out_of_room = means_out_of_room(error);
  std::string failure = std::string("could not ") + what + " " + path + ": " + error.message();
  if (link.failures++ % kSayAgain == 0)
    log_for("storage")->error("{}; the data stays in memory and the broker will try again",
                              failure);
  std::lock_guard lock(mutex_);  // detach() reads it
  failure_ = std::move(failure);
}

bool Barrier::sync_due(const BarrierLink& link, bool lazily_too) const {
  if (link.failing) return false;
  if (link.sync_wanted) return true;
  if (!link.anything_unsynced) return false;
  if (options_.manual) return lazily_too;  // a test says when; real time would make its runs differ
  return lazily_too || steady_clock::now() - link.unsynced_since >= kLazySync;
}

/// Syncs the whole file system if many segments wait. Returns true if that has made all of their
/// bytes and names durable, and false if each file still needs its own sync.
Result<bool> Barrier::sync_at_once(const std::vector<BarrierLink*>& links) {
  const BarrierLink* first = nullptr;
  size_t count = 0;
  bool needed = false;
  for (const BarrierLink* link : links) {
    if (link->unsynced.empty()) continue;
    count += link->unsynced.size();
    needed |= link->needs_syncfs;
    if (!first || link->first_written_rank < first->first_written_rank) first = link;
  }
  if (!first || (!needed && count <= kSyncFilesMax)) return false;
  if (FileError error = first->first_written->sync_file_system()) return {kAsError, error};
  return trusts_syncfs_;
}

void Barrier::sync_streams(const std::vector<BarrierLink*>& links) {
  const Result<bool> at_once = sync_at_once(links);
  // Files whose writes overlap take less time than one after the other.
  for (const BarrierLink* link : links) {
    if (!at_once || *at_once || link->unsynced.size() < 2) continue;
    for (const auto& files : link->unsynced) files->start_sync();
  }
  for (BarrierLink* link : links) {
    for (auto& files : link->unsynced) {
      files->listed_unsynced = false;
      for (LogStream* stream : {&files->records(), &files->acks()}) {
        if (!stream->unsynced()) continue;
        // Where syncfs failed, nothing is known about any file: each goes on in a new one.
        const FileError error =
            at_once && !*at_once ? stream->unsynced_file()->sync_data() : at_once.error();
        if (!error) {
          stream->clear_durable();
          journal_.mark_synced({files->key(), stream == &files->acks()}, stream->durable_end());
          continue;
        }
        failed(*link, stream->path(), "sync", error);
        stream->leave_failed_file();
        if (!std::exchange(files->listed_unwritten, true)) link->unwritten.push_back(files);
      }
    }
    link->unsynced.clear();
    // If its segment was removed meanwhile, closing the file may free its blocks, which takes long.
    if (link->first_written.use_count() == 1 && !link->removed.empty() && !alarm_.on())
      options_.pool->close_later(std::move(link->first_written));
    link->first_written.reset();
    link->needs_syncfs = false;
    if (at_once && *at_once) link->directories.clear();
  }
}

void Barrier::sync_names(BarrierLink& link) {
  for (auto it = link.directories.begin(); it != link.directories.end();) {
    FileError error = files_.sync_directory(*it);
    if (error && !is_absent(error)) {
      failed(link, *it, "sync directory", error);
      return;
    }
    it = link.directories.erase(it);
  }
  finish_removals(link);
}

void Barrier::write_links(const std::vector<BarrierLink*>& links, bool may_retry) {
  const bool journal_is_retried = may_retry && journal_link_.failing;
  if (may_retry) {
    for (BarrierLink* link : links) {
      if (std::exchange(link->failing, false)) prepare_retry(*link);
    }
  }
  if (replaced_ && !journal_link_.failing) sync_replacement();
  if (journal_is_retried && !journal_link_.failing) {
    sync_streams(links);  // the journal may need one of their descriptors
    if (journal_link_.out_of_room) {
      for (const auto& files : forgetting_) files->acks().empty_retired();
      journal_.make_room();
    }
    check_journal(journal_.write());
  }
  for (BarrierLink* link : links) {
    if (!journal_link_.failing && (may_retry || !link->failing)) write_link(*link, links);
  }
}

/// Returns the links for which everything that was written is durable now.
std::vector<BarrierLink*> Barrier::sync_links(const std::vector<BarrierLink*>& links,
                                              bool everything, bool lazily_too) {
  if (journal_.pending() && !journal_link_.failing) journal_link_.mark_unsynced();
  std::vector<BarrierLink*> syncing;
  for (BarrierLink* link : links) {
    if (everything ? !link->failing : sync_due(*link, lazily_too)) syncing.push_back(link);
  }
  if (journal_link_.failing) {
    // A link without changes does not wait. That lets the broker stop cleanly on a full disk when
    // only the repairs of its start are unwritten.
    std::erase_if(syncing, [](const BarrierLink* link) { return link->has_changes(); });
    for (BarrierLink* link : syncing) link->sync_wanted = false;
    return syncing;
  }
  if (syncing.empty()) return {};
  const bool journal_is_due = syncing.front() == &journal_link_;
  if (journal_is_due || journal_.owes_commit() || !journal_link_.directories.empty()) {
    // The files' writes overlap with the journal's sync.
    for (const BarrierLink* link : syncing) {
      if (!journal_.pending() || link->unsynced.size() > kSyncFilesMax) continue;
      for (const auto& files : link->unsynced) files->start_sync();
    }
    check_journal(journal_.commit());
    // Whoever has written only to the journal is served by the same sync.
    const auto is_served = [&](const BarrierLink* link) {
      return link == &journal_link_ || (!link->failing && link->unsynced.empty() &&
                                        link->directories.empty() && link->removed.empty());
    };
    for (BarrierLink* link : links) {
      if (is_served(link) && std::ranges::find(syncing, link) == syncing.end())
        syncing.push_back(link);
    }
  }
  sync_streams(syncing);
  if (!journal_link_.failing) check_journal(journal_.write());  // the marks of these syncs
  for (BarrierLink* link : syncing) sync_names(*link);
  std::erase_if(syncing, [this](auto* link) { return link->failing || journal_link_.failing; });
  for (BarrierLink* link : syncing) link->sync_wanted = link->anything_unsynced = false;
  if (journal_.pending() || !journal_link_.directories.empty()) journal_link_.mark_unsynced();
  return syncing;
}

void Barrier::publish(const std::vector<BarrierLink*>& links,
                      const std::vector<BarrierLink*>& synced) {
  std::optional<SpareThread> sends_the_confirms;
  if (const std::lock_guard lock(mutex_); inbox_.empty())
    sends_the_confirms.emplace(SpareThread::Urgency::high);
  for (BarrierLink* link : links)
    link->publish(options_.durability != Durability::fsync || std::ranges::count(synced, link) > 0,
                  replicator_);
}

bool Barrier::run_round(bool lazily_too) {
  std::vector<Incoming> batch;
  std::vector<BarrierLink*> links;
  {
    std::lock_guard lock(mutex_);
    batch.swap(inbox_);
    links = links_;
    in_round_ = true;
    if (std::exchange(space_check_wanted_, false))
      bytes_since_check_ = DiskAlarm::kBytesPerSpaceCheck;
  }
  unlinks_in_round_ = 0;
  if (replicator_ != nullptr) round_began_.store(steady_clock::now(), std::memory_order_relaxed);
  for (Incoming& item : batch) {
    if (item.link) {
      for (BarrierCall& call : item.submission->calls) {
        const bool ships = replicator_ != nullptr && call.files->durable;
        ships ? apply_and_ship(*item.link, call) : apply(*item.link, call);
      }
      item.link->sync_wanted |= item.submission->sync;
      item.applied = item.link->outstanding.emplace_back(std::move(item.submission)).get();
    } else {
      item.task();
    }
  }
  if (replicator_ != nullptr) ship_round(batch);
  drop_given_up(links);
  bool may_retry = options_.manual || lazily_too || steady_clock::now() >= next_retry_;
  write_links(links, may_retry);
  bool everything = cleaning_due() || install_due() || flush_wanted();
  if (journal_.keeps_manifest()) everything = stamp_if_syncing(links, everything, lazily_too);
  if (!journal_link_.failing) check_journal(journal_.write());
  const bool cleans = cleaning_due(), installs = install_due();
  const std::vector<BarrierLink*> synced =
      sync_links(links, everything || cleans || installs, lazily_too);
  update_failures(links, may_retry);
  publish(links, synced);
  if ((cleans || installs) && synced.size() == links.size()) {
    if (installs) {
      after_sync_.front()();
      after_sync_.pop_front();
    }
    if (cleans && !journal_link_.failing) clean_journal();
    update_failures(links, true);
  }
  if (footers_wait_) {
    // A flush takes two rounds in which everything is synced. The second one writes the footers.
    if (synced.size() == links.size()) {
      for (Task& task : std::exchange(flushes_[1], std::exchange(flushes_[0], {}))) task();
    }
    for (BarrierLink* link : links) {
      if (!journal_link_.failing) link->release_footers();
    }
  }
  round_began_.store({}, std::memory_order_relaxed);
  {
    std::lock_guard lock(mutex_);
    in_round_ = false;
  }
  round_over_.notify_all();
  return !batch.empty() || !synced.empty();
}

void Barrier::update_failures(const std::vector<BarrierLink*>& links, bool was_attempt) {
  for (BarrierLink* link : links) {
    if (journal_link_.failing && link->has_changes() && !std::exchange(link->failing, true))
      link->out_of_room = journal_link_.out_of_room;
    if (!link->failing) link->failures = 0;
  }
  any_failing_ = std::ranges::any_of(links, &BarrierLink::failing);
  out_of_room_ = std::ranges::any_of(links, [](auto* l) { return l->failing && l->out_of_room; });
  causes_.write_failure = any_failing_ ? std::string_view(failure_) : "";
  if (bytes_since_check_ >= DiskAlarm::kBytesPerSpaceCheck) check_free_space();
  if (!any_failing_) {
    failed_rounds_ = 0;
  } else if (was_attempt) {
    next_retry_ = steady_clock::now() +
                  std::min(milliseconds(retry_pause_ms(++failed_rounds_)), kRetryPauseMax);
  }
  // Before anybody hears that his message is stored: his next one is not to be refused.
  if (alarm_.on() || any_failing_) alarm_.update(causes_);
}

}  // namespace tarry
