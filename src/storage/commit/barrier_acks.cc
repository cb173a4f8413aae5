// Puts a rewritten ack log in the place of the old one (FORMAT.md "Compacting an ack log").
#include <utility>

#include "storage/commit/barrier.h"
#include "storage/segment/staged_acks.h"

namespace tarry {

void Barrier::when_all_synced(Task task) {
  // After finish(), the task is dropped.
  (void)run([this, task = std::move(task)]() mutable { after_sync_.push_back(std::move(task)); });
}

FileError Barrier::install_acks(StagedAcks& staged, uint64_t copied_from) {
  const std::shared_ptr<SegmentFiles>& files = staged.segment();
  if (files->dropped()) return make_error_code(boost::system::errc::operation_canceled);
  // The journal's bytes of the old log would overrule the new one.
  const FileError not_now = make_error_code(boost::system::errc::resource_unavailable_try_again);
  if (journal_.enabled()) {
    check_journal(journal_.commit());
    if (journal_link_.failing) return not_now;
    const bool written = cleaner_.write_back({files}, journal_link_.directories);
    journal_.note_end({files->key(), true}, 0);
    check_journal(journal_.commit_and_sync());
    if (!written || journal_link_.failing) return not_now;
  } else if (journal_.index().summary(files->key())) {
    return not_now;
  }
  if (FileError error = staged.install(copied_from)) return error;
  journal_.note_end({files->key(), true}, files->acks().end());
  replaced_ = files;
  sync_replacement();
  return {};
}

/// Events for the new log must not be written while a power cut could bring the old one back.
void Barrier::sync_replacement() {
  const FileError error = files_.sync_directory(replaced_->directory());
  if (error && error != boost::system::errc::no_such_file_or_directory)
    return failed(journal_link_, replaced_->directory(), "sync directory", error);
  std::exchange(replaced_, nullptr)->acks().drop_replaced(*options_.pool);
}

}  // namespace tarry
