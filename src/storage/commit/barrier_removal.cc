// Removes empty segments from the files and from the journal.
#include <utility>

#include "storage/commit/barrier.h"
#include "storage/files/file_calls.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr uint64_t kSyncedForPoolMax = uint64_t{4} << 20;
constexpr uint32_t kUnlinksPerRound = 2;

JournalRecord removal_of(const SegmentFiles& files) {
  return {.kind = JournalKind::remove_segment,
          .segment = files.key(),
          .incarnation = files.incarnation()};
}

/// Such a segment keeps its mark until the record of its removal is committed.
bool is_known_to(const Journal& journal, const SegmentFiles& files) {
  return files.journaled || (files.durable && journal.keeps_manifest());
}

}  // namespace

/// The ack log gets another name, so that a start knows that the segment did not vanish by itself.
/// Then the segment's file goes; the ack log, without which everything in it would be back, only
/// when that is durable (docs/internals/crash-safety.md, "segment empty").
///
/// Whoever settled its last record waits until the directory says so durably: by the ack log's name
/// or, where there is no ack log, by the removal alone, which is tried until it succeeds. A segment
/// without files needs only a record in the journal.
void Barrier::remove(BarrierLink& link, const std::shared_ptr<SegmentFiles>& files,
                     bool may_recycle) {
  // To make a file ready for its next life is to sync it: not what is gone before it was written.
  may_recycle = may_recycle && files->records().unsynced_bytes() <= kSyncedForPoolMax;
  files->drop();
  if (!files->records().on_disk() && !files->acks().on_disk()) {
    if (!files->journaled) return;
    journal_.append(removal_of(*files));
    return link.mark_unsynced();
  }
  if (!files->durable && unlinks_in_round_ >= kUnlinksPerRound)
    return files->records().unlink_later(*options_.pool);  // A transient segment has no ack log.
  const bool has_acks = files->acks().on_disk() || is_known_to(journal_, *files);
  FileError error = has_acks ? files->acks().retire() : FileError{};
  const bool marked = has_acks && !error;
  // A rename can need a new block. Without it, a crash at this point only causes a false report.
  if (means_out_of_room(error)) error = {};
  if (!error && may_recycle) files->in_pool = files->records().give_to_pool();
  if (!error) error = unlink(files->records());
  if (!marked && error) {
    failed(link, files->directory(), "unlink a segment in", error);
    link.removed.push_back(files);  // run_round() tries again; nothing is synced before
    return;
  }
  if (error) {
    log_for("storage")->warn(
        "could not unlink a segment in {}: {}; the broker will try again at the next start",
        files->directory(), error.message());
  } else {
    link.removed.push_back(files);
  }
  // A start removes all transient files, so their names matter only if the file is used again.
  if (files->durable || files->in_pool) link.directories.insert(files->directory());
  link.mark_unsynced();
}

/// Confirms wait for the round, so it leaves large files and mass removals to another thread.
FileError Barrier::unlink(LogStream& stream) {
  constexpr uint64_t kUnlinkedBytesMax = uint64_t{1} << 20;
  const bool is_slow = stream.end() > kUnlinkedBytesMax || ++unlinks_in_round_ > kUnlinksPerRound;
  return stream.unlink_all(is_slow ? options_.pool.get() : nullptr);
}

void Barrier::give_up(QueueId id) {
  given_up_.insert(id.value);
  if (journal_.forget_files_of(id.value) && !journal_link_.failing)
    check_journal(journal_.commit());
}

void Barrier::drop_given_up(const std::vector<BarrierLink*>& links) {
  if (given_up_.empty()) return;
  for (BarrierLink* link : links) {
    for (auto* list : {&link->unwritten, &link->unsynced}) {
      for (auto& files : *list) {
        if (given_up_.contains(files->key().queue_id)) files->drop();
      }
    }
  }
  given_up_.clear();
}

/// Requires that the link's directories are synced.
void Barrier::finish_removals(BarrierLink& link) {
  for (auto& files : std::exchange(link.removed, {})) {
    if (files->in_pool) options_.pool->prepare(*files->in_pool);
    files->in_pool.reset();
    // The record comes only now, because it also drops the events that keep the file's records
    // gone.
    if (files->journaled || (files->durable && journal_.enabled()))
      journal_.append(removal_of(*files));
    if (!is_known_to(journal_, *files)) {
      unlink_ack_log(*files);
      continue;
    }
    if (forgetting_.empty()) {
      journal_.when_committed([this] {
        for (const auto& forgotten : std::exchange(forgetting_, {})) unlink_ack_log(*forgotten);
      });
    }
    forgetting_.push_back(std::move(files));
  }
}

void Barrier::unlink_ack_log(SegmentFiles& files) {
  if (FileError error = unlink(files.acks())) {
    log_for("storage")->warn("could not unlink an ack log in {}: {}", files.directory(),
                             error.message());
  }
  // Another leader may use the number again. A mark that came back after a power cut would then
  // remove the new segment, so nothing more is acknowledged until the directory is synced.
  if (!options_.numbers_return) return;
  journal_link_.directories.insert(files.directory());
  journal_link_.mark_unsynced();
}

void Barrier::remove_queue(QueueId id, Task removed) {
  // If the barrier is stopping, the queue's tombstone makes the next start do it.
  Task forget = [this, id, removed = std::move(removed)]() mutable {
    if (!journal_.enabled() && journal_.index().files().empty()) return removed();
    journal_.append({.kind = JournalKind::remove_queue, .segment = {.queue_id = id.value}});
    journal_.when_committed(std::move(removed));
  };
  (void)run(std::move(forget), kRemovalPatience);
}

}  // namespace tarry
