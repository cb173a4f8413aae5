#include "storage/replication/replica_wipe.h"

#include <utility>

#include "storage/segment/compaction.h"
#include "tarrymq/runtime/log.h"

namespace tarry {

ReplicaWipe::ReplicaWipe(ReplicaDisk& disk, ReplicaSegments& segments)
    : disk_(disk),
      segments_(segments),
      files_({disk.files(), disk.options().data_dir, disk.barrier(), *disk.pool(), disk.remover(),
              std::bind_front(&WorkerThread::run, &disk.removal_thread())}) {}

void ReplicaWipe::begin_comparison(ChangeFrameWriter& holdings) {
  wanted_.clear();
  end_.reset();
  files_.reset();
  holdings.add(Change::about_wipe(ChangeKind::holds_wipe, files_.completed_note(), true));
}

Applied ReplicaWipe::apply(const Change& change, ByteSpan payload) {
  if (change.kind == ChangeKind::wipe_records) return take_records(change, payload);
  // The events that say which records are gone have to be durable first.
  if (Applied problem = disk_problem(disk_.flush())) return problem;
  if (change.kind == ChangeKind::end_wipe) {
    end_ = change;
    return {};
  }
  // This wipe includes an earlier one that has not ended.
  wanted_.clear();
  end_.reset();
  files_.reset();
  has_warned_ = false;
  return disk_problem(FileWipe::close_pool(*disk_.pool()));
}

Applied ReplicaWipe::take_records(const Change& change, ByteSpan payload) {
  auto gone = decode_ordinal_runs(payload);
  if (!gone || end_) return malformed_change("bad records to wipe");
  ReplicaSegments::Segment* segment = segments_.find(change);
  if (segment == nullptr) return {};
  wanted_[change.segment] = {change.incarnation, std::move(*gone)};
  return disk_problem(segments_.keep_original(*segment, change));
}

bool ReplicaWipe::wipe_segment(const SegmentKey& key, Wanted& wanted, SteadyTime now) {
  constexpr int64_t kAfterErrorMs = 1000;
  ReplicaSegments::Segment* segment =
      segments_.find({ChangeKind::wipe_records, 0, key, wanted.incarnation});
  if (segment == nullptr) return true;
  if (wanted.work) {
    if (!wanted.work->ended) return false;
    const std::shared_ptr<Compaction> work = std::exchange(wanted.work, nullptr);
    if (!work->wipe_error && !work->lacks_footer) {
      segment->wiped_count = work->count_of_gone();
      return true;
    }
    next_attempt_ = now.plus_ms(kAfterErrorMs);
    if (!std::exchange(has_warned_, true))
      log_for("storage")->warn("cannot wipe {}: {}; this node will try again", work->path,
                               work->wipe_error ? work->wipe_error.message() : "it has no footer");
    return false;
  }
  auto work = std::make_shared<Compaction>(disk_.files());
  work->gone = wanted.gone;
  work->wipes = true;
  if (work->count_of_gone() == segment->wiped_count) return true;
  if (segments_.begin_compaction(*segment, work)) wanted.work = std::move(work);
  return false;
}

std::optional<Change> ReplicaWipe::step(SteadyTime now, ReplicaDefinitions* definitions) {
  constexpr size_t kSegmentsAtOnce = 32;
  if (!end_ || now < next_attempt_) return {};
  auto one = wanted_.begin();
  for (size_t n = 0; n < kSegmentsAtOnce && one != wanted_.end(); ++n)
    one = wipe_segment(one->first, one->second, now) ? wanted_.erase(one) : std::next(one);
  if (!wanted_.empty()) return {};
  const bool is_complete = !end_->has(Change::kPartial);
  const FileWipe::Work rest =
      definitions != nullptr ? definitions->compaction() : [] { return std::string(); };
  if (!files_.finish(now, rest, is_complete ? end_->wipe_note() : 0)) return {};
  log_for("storage")->info("{}", is_complete
                                     ? "the wipe is done: this node's files hold no erased messages"
                                     : "the wipe has done what it can, and waits for the leader");
  return Change::about_wipe(ChangeKind::holds_wipe, std::exchange(end_, {})->wipe_note(),
                            is_complete);
}

}  // namespace tarry
