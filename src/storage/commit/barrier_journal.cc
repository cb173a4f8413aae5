// Decides what the barrier writes to the journal, and when the journal is cleaned.
#include <utility>

#include "storage/commit/barrier.h"

namespace tarry {

Result<LoadedJournal, StoreFailure> Barrier::load_journal(const Inventory& inventory,
                                                          bool accept_loss) {
  // The mutex keeps the barrier's thread out of a new round, in which it would look at the journal.
  std::unique_lock lock(mutex_);
  round_over_.wait(lock, [this] { return !in_round_; });
  return journal_.load(inventory, accept_loss);
}

std::string Barrier::begin_inventory() {
  std::unique_lock lock(mutex_);
  round_over_.wait(lock, [this] { return !in_round_; });
  const FileError error = journal_.begin_inventory();
  return error ? "cannot remove " + journal_.failed_path() + ": " + error.message() : "";
}

void Barrier::enable_journal() {
  (void)run([this] { journal_.enable(); });
}

void Barrier::begin_cleaning() {
  (void)run([this] { cleans_ = true; });
}

void Barrier::repair_in_journal(std::vector<Repairs::JournalStep> steps) {
  (void)run([this, steps = std::move(steps)] {  // or else the next start makes them
    for (const Repairs::JournalStep& step : steps) step(journal_);
  });
}

void Barrier::request_write_back(const SegmentKey& segment) {
  (void)run([this, segment] { cleaner_.request_write_back(segment); });
}

void Barrier::retire_journal(Task done) {
  when_all_synced([this, done = std::move(done)]() mutable {
    check_journal(journal_.commit());  // The ack logs of removed segments go with this.
    cleaner_.retire_all(std::move(done));
  });
}

bool Barrier::write_to_journal(BarrierLink& link, const std::shared_ptr<SegmentFiles>& files,
                               LogStream& stream) {
  if (!journal_.enabled() || !files->durable || !stream.suits_journal(journal_.sizes().write_bytes))
    return false;
  if (!std::exchange(files->journaled, true)) journal_.index().adopt(files);
  stream.write_to(journal_, files->records().has_durable_file());
  if (options_.durability == Durability::fsync) link.mark_unsynced();
  return true;
}

void Barrier::check_journal(const FileError& error) {
  if (error) failed(journal_link_, journal_.failed_path(), journal_.failed_action(), error);
}

bool Barrier::cleaning_due() const { return cleans_ && !any_failing_ && cleaner_.has_work(); }

void Barrier::clean_journal() {
  check_journal(journal_.commit());
  if (!journal_link_.failing) {
    if (cleaner_.step(journal_link_.directories, !options_.pool->closed.load()))
      bytes_since_check_ = DiskAlarm::kBytesPerSpaceCheck;
    check_journal(journal_.write());
  }
  if (journal_.pending() || !journal_link_.directories.empty()) journal_link_.mark_unsynced();
}

}  // namespace tarry
