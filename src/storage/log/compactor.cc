#include "storage/log/compactor.h"

#include <algorithm>
#include <utility>

#include "storage/files/file_calls.h"
#include "storage/log/ack_rewrite.h"
#include "storage/log/parked.h"
#include "storage/segment/compaction.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr ptrdiff_t kRewritesAtOnce = 4;   // for each log
constexpr int64_t kRewritePauseMs = 5000;  // after a failure
constexpr uint32_t kRewriteDelaysMax = 10;  // ticks

uint64_t needed_ack_bytes(const Segment& segment) {
  return uint64_t{segment.records_with_events()} * segment.ack_bytes_per_record +
         segment.errors.text_bytes() + segment.attempts().text_bytes();
}

/// Call this once in a tick. A segment whose records end quickly is likely to be gone soon, so the
/// rewrite of its ack log can wait for a few ticks.
bool is_emptying(Segment& segment) {
  constexpr uint32_t kEndedMin = 256;
  return segment.gone_count >= std::exchange(segment.gone_at_tick, segment.gone_count) + kEndedMin;
}

/// Asks the barrier for the sync if it is needed, and reports whether that is over.
bool events_are_synced(StoreContext& store, const std::shared_ptr<Compaction>& work) {
  using EventSync = Compaction::EventSync;
  if (store.options.durability == Durability::fsync || !work->files->durable) return true;
  if (work->event_sync == EventSync::none) {
    work->event_sync = EventSync::asked;
    Barrier& barrier = *store.barrier;
    (void)barrier.run([work, &barrier] { work->sync_events(barrier.journal()); });  // or it stops
  }
  return work->event_sync == EventSync::done;
}

/// Reports whether the ack log may hold an error text or a history of a record in `work.gone`.
bool finds_gone_texts(const Compaction& work) {
  LogStream& acks = work.files->acks();
  const uint32_t replacements = acks.replacements();
  const uint64_t end = acks.durable_end();
  if (end <= kFileHeaderBytes) return false;
  bool found = false;
  AckScan scan;
  scan.on_event = [&](const AckEvent& event, uint64_t) {
    if (event.error_bytes == 0) return;
    const uint32_t ordinal = event.first & ~kAttemptsBit;
    const auto behind = std::ranges::upper_bound(work.gone, ordinal, {}, &OrdinalRun::first);
    found |= behind != work.gone.begin() && ordinal - (behind - 1)->first < (behind - 1)->count;
  };
  scan.is_cancelled = [&found] { return found; };
  StreamReader reader = acks.snapshot();
  return !scan.run(reader, end, work.files->seed()) || found || acks.replacements() != replacements;
}

/// The removal thread calls it. A backup is begun on that thread too, so none begins meanwhile.
Result<uint64_t> punch_unless_copied(StoreContext& store, Compaction& work) {
  Replicator* replicator = work.files->durable ? store.replicator : nullptr;
  work.was_being_copied =
      store.backup_running || (replicator != nullptr && !replicator->begin_punch(*work.files));
  if (work.was_being_copied) return uint64_t{0};
  if (work.wipes) {
    work.wipe_error = work.wipe();
    work.has_gone_texts = finds_gone_texts(work);
  }
  auto punched = work.wipes ? Result<uint64_t>(uint64_t{0}) : work.punch();
  if (replicator != nullptr)
    replicator->end_punch(*work.files,
                          punched && *punched > 0 ? work.gone : std::vector<OrdinalRun>());
  return punched;
}

}  // namespace

bool batch_needs_gone_records(const Segment& segment) {
  if (!segment.parked || !segment.parked->needs_heads) return false;
  const Bitmap& batch = segment.parked->ordinals;
  for (uint32_t i = 0; (i = batch.find(i, segment.count, true)) < segment.count; ++i) {
    if (segment.is_gone(i)) return true;
  }
  return false;
}

/// Each failure writes a whole history, so histories take several times their size until a rewrite.
/// The limit falls as the disk fills, so each log gets less when many share the disk.
uint64_t Compactor::history_bytes_max() const {
  const StoreContext& store = log_.store();
  const uint64_t free_bytes = store.barrier->alarm().free_bytes();
  return (free_bytes - std::min(free_bytes, store.options.disk_free_min_bytes)) / 8;
}

void Compactor::tick(bool idle) {
  quiet_ticks_ = idle ? quiet_ticks_ + 1 : 0;
  history_bytes_ = 0;
  for (const auto& segment : log_.segments) history_bytes_ += segment->attempts().text_bytes();
  if (history_bytes_ < kSmallHistoriesBytes) {
    warned_of_histories_ = false;
  } else if (history_bytes_ > history_bytes_max() / 2 &&
             !std::exchange(warned_of_histories_, true)) {
    log_for("storage")->warn(
        "{}: the histories of failed messages take {} bytes and disk space is short, so some "
        "messages will keep only their last error",
        log_.options.label(), history_bytes_);
  }
}

bool Compactor::worth_compacting(const Segment& segment, bool pressing) const {
  // Below three quarters gone it costs more than it gives; after a first time, when half of the
  // rest went too. At rest and during a disk alarm the space matters more than the cost. An owner
  // that follows the changes takes records in its own order, and may hold the cursor up for long.
  const uint32_t rest = segment.count - segment.compacted_gone;
  const uint32_t usual = segment.compacted_gone ? rest / 2 : rest / 4 * 3;
  return (log_.options.durable || pressing) && segment.has_files &&
         segment.end >= Compaction::kWorthBytes &&
         segment.gone_count > segment.compacted_gone + (pressing ? rest / 8 : usual) &&
         (pressing || reader_.delivered_in(segment) >= segment.count || log_.changes) &&
         segment.files->records().single_part() && !log_.is_young(segment) &&
         !batch_needs_gone_records(segment);
}

bool Compactor::may_compact(const Segment& segment) const {
  return segment.seal_handed && segment.open_moves == 0 && !segment.all_gone() &&
         std::ranges::none_of(segment.chunks, [&](const Chunk* chunk) {
           return chunk->published != chunk->used || chunk->barrier_refs > 0 ||
                  chunk->end_ordinal <= reader_.delivered_in(segment);
         });
}

bool Compactor::compact_records(Segment& segment) {
  StoreContext& store = log_.store();
  Barrier& barrier = *store.barrier;
  if (segment.compaction) {
    Compaction& begun = *segment.compaction;
    const bool may_begin =
        log_.shard.passed(begun.ticket) || (barrier.out_of_room() && !begun.wipes);
    if (begun.running || !may_begin || store.backup_running) return true;
    // A repair would take a hole that appears while it reads for damage.
    if (std::ranges::count(log_.readings.pending(), LogReading::Kind::repair, &LogReading::kind) >
        0)
      return true;
    // Bytes in the journal would overrule the holes, and the footer may be among them.
    if (segment.files->records().in_journal() ||
        barrier.journal().index().holds(segment.files->key(), false)) {
      barrier.request_write_back(segment.files->key());
      return true;
    }
    if (!events_are_synced(store, segment.compaction)) return true;
    begun.running = true;
    store.on_removal_thread([this, work = segment.compaction, &shard = log_.shard.shard(), &store] {
      shard.post([this, work, punched = punch_unless_copied(store, *work)] {
        if (!work->abandoned) finish_compaction(*work, punched);
      });
    });
    return true;
  }
  const bool alarm = barrier.alarm().on(), pressing = alarm || at_rest();
  const bool is_large = segment.end >= 2 * Compaction::kWorthBytes && !segment.all_gone();
  if (!worth_compacting(segment, alarm || (is_large && at_rest())))
    return is_large && !pressing && worth_compacting(segment, true);
  // Cleaning the journal may yet give it a file, and during an alarm nothing else would ask again.
  const bool has_file = segment.files->records().on_disk();
  if (!has_file && (alarm || !is_large)) return alarm;
  if (!may_compact(segment) || (!has_file && !pressing)) {
    if (pressing && !segment.seal_handed && (alarm || is_large)) {
      // Holes need the index in the footer. At rest or during an alarm no publisher comes to fill
      // the segment, so one waiting message would keep all of it.
      segment.sealed = true;
      log_.touch(segment, true);
      log_.shard.when_durable([] {});  // nothing else asks for a sync if the log is transient
    }
    return alarm || (is_large && quiet_ticks_ < 4 * kRestTicks);
  }
  make_compaction(segment, segment.gone_runs(0, segment.count));
  return true;
}

std::shared_ptr<Compaction> Compactor::make_compaction(Segment& segment,
                                                       std::vector<OrdinalRun> gone) {
  auto work = std::make_shared<Compaction>(log_.store().files);
  work->aim_at(segment.files, segment.end);
  work->ticket = log_.shard.ticket();
  work->passed = reader_.delivered_in(segment);
  work->gone_count = segment.gone_count;
  work->gone = std::move(gone);
  return segment.compaction = std::move(work);
}

std::shared_ptr<Compaction> Compactor::begin_wipe(Segment& segment, std::vector<OrdinalRun> gone) {
  auto work = make_compaction(segment, std::move(gone));
  work->wipes = true;
  return work;
}

void Compactor::finish_compaction(Compaction& work, const Result<uint64_t>& punched) {
  Segment* segment = log_.find(work.segment);
  if (!segment || segment->compaction.get() != &work) return;
  const bool needs_room = work.lacks_footer || means_out_of_room(punched.error());
  const bool again = work.was_being_copied || (needs_room && log_.store().barrier->alarm().on());
  if (!punched && !again) {
    log_for("storage")->warn("{}: could not reclaim space in {}: {}", log_.options.label(),
                             work.path, punched.error().message());
  } else if (punched && *punched > 0) {
    segment->hole_bytes = *punched;
  }
  // Also if it came to nothing: not tried again for the same.
  if (!again && !work.wipes) segment->compacted_gone = work.gone_count;
  // Its windows have records where there are holes now, and a walk may go from one into the other.
  reader_.forget(*segment);
  segment->compaction.reset();
  log_.wake();
}

/// A busy log may double, so that each byte which is appended causes at most one to be copied.
bool Compactor::worth_rewriting(const Segment& segment, bool at_rest) const {
  const uint64_t slack = log_.store().ack_slack_bytes, needed = needed_ack_bytes(segment);
  return !segment.done_with() && !segment.removal_deferred &&
         segment.events_offset > segment.rewritten_ack_bytes + (at_rest ? 0 : slack / 2) &&
         segment.events_offset > (at_rest ? needed + needed / 4 + slack / 16 : 2 * needed + slack);
}

void Compactor::events_handed_over(const Segment& segment) {
  quiet_ticks_ = 0;
  if (!log_.listed_lazy && worth_rewriting(segment, true)) log_.list_lazy();
}

void Compactor::begin_rewrite(Segment& segment) {
  StoreContext& store = log_.store();
  segment.rewrite =
      std::make_shared<AckRewrite>(store.files, store.options.data_dir, segment, store.replicator);
  segment.rewrite->ticket = log_.shard.ticket();
  continue_rewrite(segment);
}

void Compactor::continue_rewrite(Segment& segment) {
  StoreContext& store = log_.store();
  if (segment.rewrite->running) {
    const bool ended = segment.rewrite->ended;
    adopt_ack_log(segment, log_.shard);
    if (ended) finish_rewrite(segment);
    return;
  }
    AckRewrite& work = *segment.rewrite;
    if (!log_.shard.passed(work.ticket) ||
        log_.shard.first_awaited_event(*segment.files) < work.old_end)
      return;
    if (store.replicator && !store.replicator->begin_punch(*segment.files))
      return segment.rewrite.reset();
    work.running = true;
    store.on_removal_thread([work = segment.rewrite, &store, needed = needed_ack_bytes(segment)] {
      const auto free_bytes = store.files.free_bytes(store.options.data_dir);
      if (free_bytes && *free_bytes < 2 * needed)
        return work->end(make_error_code(boost::system::errc::no_space_on_device));
      if (!work->write()) return;
      store.barrier->when_all_synced([work, &barrier = *store.barrier] {
        work->end(work->cancelled ? make_error_code(boost::system::errc::operation_canceled)
                                  : barrier.install_acks(*work->staged, work->old_end));
      });
    });
}

bool Compactor::compact_acks(Segment& segment) {
  StoreContext& store = log_.store();
  const bool emptying = is_emptying(segment);
  if (segment.rewrite) {
    continue_rewrite(segment);
    return true;
  }
  if (!worth_rewriting(segment, true)) return false;
  const auto is_rewritten = [](const auto& one) { return one->rewrite != nullptr; };
  if (!worth_rewriting(segment, at_rest() || store.barrier->alarm().on()) || !store.writing ||
      log_.shard.shard().steady_now() < next_rewrite_ ||
      std::ranges::count_if(log_.segments, is_rewritten) >= kRewritesAtOnce)
    return true;
  if (emptying && !store.barrier->alarm().on() && ++segment.rewrite_delays <= kRewriteDelaysMax)
    return true;
  segment.rewrite_delays = 0;
  begin_rewrite(segment);
  return true;
}

void Compactor::finish_rewrite(Segment& segment) {
  const std::shared_ptr<AckRewrite> work = std::exchange(segment.rewrite, nullptr);
  if (work->error) {
    if (std::exchange(next_rewrite_, log_.shard.shard().steady_now().plus_ms(kRewritePauseMs)) ==
        SteadyTime{}) {
      log_for("storage")->warn("{}: could not compact {}: {}; the broker will try again",
                               log_.options.label(), segment.files->acks().path(),
                               work->error.message());
    }
    return;
  }
  next_rewrite_ = {};
  segment.rewritten_ack_bytes = work->new_end;
  // Closed moves stay for records that are gone, so a record's share is not known beforehand.
  const uint64_t fixed_bytes =
      work->new_end - work->errors.text_bytes() - work->attempts.text_bytes();
  segment.ack_bytes_per_record = static_cast<uint32_t>(std::max<uint64_t>(
      Segment::kAckBytesPerRecord, fixed_bytes / std::max(work->live_records, 1u)));
  if (work->found_damage) {
    log_for("storage")->error(
        "{}: {} was damaged; after a restart, messages that were delayed there may be delivered "
        "early",
        log_.options.label(), segment.files->acks().path());
  }
}

}  // namespace tarry
