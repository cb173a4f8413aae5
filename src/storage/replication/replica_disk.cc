#include "storage/replication/replica_disk.h"

#include <utility>

#include "storage/files/data_directory.h"

namespace tarry {

ReplicaDisk::ReplicaDisk(const StoreOptions& options, FileSystem& files, bool manual,
                         std::function<void()> on_durable)
    : options_(options),
      files_(files),
      manual_(manual),
      on_durable_(std::move(on_durable)),
      removal_thread_(WorkerThread::AtStop::finish, manual ? 0 : 1),
      remover_(files, std::bind_front(&WorkerThread::run, &removal_thread_)),
      pool_(std::make_shared<SegmentPool>(files, options.data_dir + kSpareDirectory,
                                          options.segment_bytes_max,
                                          std::bind_front(&WorkerThread::run, &removal_thread_))),
      barrier_(files, {.data_dir = options.data_dir,
                       .durability = options.durability,
                       .disk_free_min_bytes = options.disk_free_min_bytes,
                       .pool = pool_,
                       .files_max = options.segment_files_max,
                       .journal = options.journal,
                       .each_second = [this] { remover_.retry(); },
                       .manual = true,
                       .cleaner_pauses = !manual,
                       .numbers_return = true}) {
  link_.done = std::bind_front(&ReplicaDisk::take_back, this);
  barrier_.replicate(nullptr);
  barrier_.attach(link_);
}

bool ReplicaDisk::finish() {
  barrier_.detach(link_);
  const bool written = barrier_.finish();
  removal_thread_.stop();
  return written;
}

uint64_t ReplicaDisk::add(BarrierCall call) {
  unsynced_bytes_ += call.bytes.size();
  calls_.push_back(std::move(call));
  return mark();
}

uint64_t ReplicaDisk::mark() {
  batch_is_open_ = true;
  return next_batch_;
}

void ReplicaDisk::take_back(const std::vector<std::unique_ptr<Submission>>& done) {
  for (const auto& submission : done) {
    for (const BarrierCall& call : submission->calls) unsynced_bytes_ -= call.bytes.size();
    if (submission->epoch != 0) durable_batch_ = submission->epoch;
  }
  on_durable_();
}

std::string ReplicaDisk::commit_journal() {
  Journal& journal = barrier_.journal();
  const FileError error = journal.commit();
  journal_changed_ = error.failed();
  journal_failure_ = error ? std::string("could not ") + journal.failed_action() + " " +
                                 journal.failed_path() + ": " + error.message()
                           : "";
  return journal_failure_;
}

bool ReplicaDisk::run_round(bool sync, bool lazily_too) {
  if (journal_changed_) (void)commit_journal();
  const bool submits = batch_is_open_ || (sync && has_unsynced());
  if (submits) {
    auto submission = std::make_unique<Submission>();
    submission->sync = sync;
    submission->durable = true;
    submission->calls.swap(calls_);
    // The batch stays open while the records in the journal are not committed.
    if (!journal_changed_) submission->epoch = next_batch_++;
    batch_is_open_ = journal_changed_;
    barrier_.submit(link_, std::move(submission));
  }
  const bool did_something = barrier_.run_round(lazily_too);
  if (manual_) removal_thread_.run_queued();
  return did_something && !submits;
}

bool ReplicaDisk::round(bool sync) {
  return run_round(sync, std::exchange(second_has_passed_, false));
}

std::string ReplicaDisk::flush() {
  constexpr int kRoundsMax = 6;  // It takes three, and more if a sync fails once.
  const auto readable = std::make_shared<bool>(false);
  for (int n = 0; n < kRoundsMax; ++n) {
    (void)run_round(true, true);
    if (n == 0) barrier_.when_readable([readable] { *readable = true; });
    if (*readable && !has_unsynced() && !journal_changed_ && !barrier_.has_unfinished_removals())
      return {};
  }
  const std::string reason = journal_changed_ ? journal_failure_ : barrier_.alarm().reason();
  return reason.empty() ? "could not write to " + options_.data_dir : reason;
}

void ReplicaDisk::each_second() {
  barrier_.each_second();
  second_has_passed_ = true;
}

}  // namespace tarry
