#include "storage/log/ack_rewrite.h"

#include "storage/log/parked.h"
#include "storage/log/store_shard_impl.h"

namespace tarry {

AckRewrite::AckRewrite(FileSystem& files, const std::string& data_dir, const Segment& segment,
                       Replicator* replicator)
    : staged(std::make_unique<StagedAcks>(files, data_dir, segment.files, replicator)),
      old_end(segment.events_offset),
      live_records(segment.records_with_events()),
      replicator_(replicator) {
  // The log does not name the records that were never written, or that a start has dropped.
  state_->count = segment.count;
  state_->gone = segment.gone;
  state_->gone_prefix = segment.gone_prefix;
  if (segment.parked) in_batch_ = segment.parked->ordinals;
}

bool AckRewrite::write() {
  SegmentFiles& files = *staged->segment();
  old_log_.emplace(files.acks().snapshot());
  AckScan scan;
  scan.on_event = [this](const AckEvent& event, uint64_t at) {
    replay_.apply(*state_, event, at);
    if (event.kind == AckKind::park && in_batch_.test(event.first))
      replay_.last_park.set(event.first, at);
  };
  scan.on_damage = [this](uint64_t, uint64_t) { found_damage = true; };
  scan.is_cancelled = [this] { return cancelled.load(); };
  if (scan.run(*old_log_, old_end, files.seed())) {
    found_damage |= scan.whole_end < old_end;
    for (const OrdinalRun& run : state_->gone_runs(0, state_->count)) {
      put_gone(events_, run);
      flush(StagedAcks::kPieceBytes);
    }
    for (uint32_t i = 0; i < state_->count && !error; ++i) {
      if (!state_->is_gone(i) || in_batch_.test(i)) put_record(i);
    }
    // The histories lie elsewhere in the old log, so a pass of their own needs fewer reads.
    for (uint32_t i = state_->gone_prefix; i < state_->count && !error; ++i) put_attempts(i);
    // The notes follow, because a park event or a raise cancels some of them.
    put_notes(state_->notes.undelivered, DeliveryNote::undelivered);
    put_notes(state_->notes.shown, DeliveryNote::shown);
    put_notes(state_->notes.admitted, DeliveryNote::admitted);
    put_notes(state_->notes.urgent, DeliveryNote::urgent);
    put_notes(state_->notes.lost, DeliveryNote::lost);
    if (const uint32_t kept = state_->notes.kept_below; kept > 0)
      put_delivery_note(events_, 0, DeliveryNote::kept, kept);
    for (uint32_t i = 0; (i = replay_.closed_moves.find(i, state_->count, true)) < state_->count;) {
      put_move_closed(events_, i++);
      flush(StagedAcks::kPieceBytes);
    }
    put_delivered(events_, state_->marked);
    flush(0);
    if (!error) error = staged->sync();
  } else {
    error = make_error_code(boost::system::errc::operation_canceled);
  }
  if (old_log_->error()) error = old_log_->error();
  new_end = staged->end();
  old_log_.reset();
  state_.reset();
  replay_ = {};
  events_ = std::vector<std::byte>();
  if (!error) return true;
  end(error);
  return false;
}

void AckRewrite::end(const FileError& failure) {
  error = failure;
  if (replicator_ != nullptr) replicator_->end_rewrite(*staged, !failure, found_damage);
  staged.reset();
  ended = true;
}

ByteSpan AckRewrite::read_old(uint64_t offset, size_t bytes) {
  read_.resize(bytes);
  if (bytes > 0 && !old_log_->read_buffered(read_, offset, old_end)) error = old_log_->error();
  return read_;
}

/// The last park event stays even when the wait is over, because a ParkedReading may look for it.
void AckRewrite::put_record(uint32_t ordinal) {
  const uint64_t park_at = replay_.last_park.get(ordinal);
  const bool is_dying = replay_.dying.test(ordinal);
  AckPark park = park_at != 0 ? load_park(read_old(park_at, kParkFixedBytes).data()) : AckPark{};
  const AckDying dying =
      is_dying ? load_dying(read_old(replay_.last_dying.get(ordinal), kDyingFixedBytes).data())
               : AckDying{};
  const ErrorPlace old_place = state_->errors.place(ordinal);
  const std::string_view text = as_text(read_old(old_place.offset, old_place.bytes));
  if (!is_dying) park.error = text;
  if (park_at != 0) put_park(events_, park);
  if (is_dying) put_dying(events_, ordinal, dying, text);
  if (park_at == 0 && !is_dying && !text.empty()) put_error(events_, ordinal, text);
  if (!text.empty())
    errors.set(ordinal, {staged->end() + events_.size() - text.size(), old_place.bytes});
  const uint32_t counter = state_->counters.get(ordinal);
  const bool has_returned = park_at != 0 && !is_dying && !replay_.parked.test(ordinal);
  if (!state_->is_gone(ordinal) && (counter > 0 || has_returned))
    put_raise(events_, {ordinal, 1}, counter);
  if (const uint32_t failures = state_->failures ? state_->failures->counts.get(ordinal) : 0)
    put_raise(events_, {ordinal | kFailuresBit, 1}, failures);
  flush(StagedAcks::kPieceBytes);
}

void AckRewrite::put_attempts(uint32_t ordinal) {
  const ErrorPlace old = state_->attempts().place(ordinal);
  if (old.bytes == 0) return;
  put_error(events_, ordinal | kAttemptsBit, as_text(read_old(old.offset, old.bytes)));
  attempts.set(ordinal, {staged->end() + events_.size() - old.bytes, old.bytes});
  flush(StagedAcks::kPieceBytes);
}

void AckRewrite::put_notes(const Bitmap& ordinals, DeliveryNote note) {
  bool follows_note = false;
  for (uint32_t i = 0; (i = ordinals.find(i, state_->count, true)) < state_->count; ++i) {
    if (state_->is_gone(i) && note != DeliveryNote::lost) continue;
    if (follows_note && extend_delivery_note(events_, i, note)) continue;
    flush(StagedAcks::kPieceBytes);
    put_delivery_note(events_, i, note);
    follows_note = true;
  }
}

void AckRewrite::flush(size_t bytes_min) {
  if (events_.size() < bytes_min) return;
  if (cancelled) error = make_error_code(boost::system::errc::operation_canceled);
  seal_events(events_, staged->segment()->seed());
  if (!error) error = staged->append(events_, true);
  events_.clear();
}

bool adopt_ack_log(Segment& segment, StoreShard::Impl& shard) {
  if (!segment.rewrite || segment.files->acks().replacements() == segment.ack_replacements)
    return false;
  ++segment.ack_replacements;
  AckRewrite& work = *segment.rewrite;
  const auto moved = [&work](uint64_t offset) { return offset - work.old_end + work.new_end; };
  const auto adopt = [&](ErrorPlaces& places, const ErrorPlaces& rewritten) {
    for (uint32_t i = 0; i < segment.count && places.text_bytes() > 0; ++i) {
      const ErrorPlace place = places.place(i);
      if (place.bytes == 0) continue;
      places.set(i, place.offset < work.old_end ? rewritten.place(i)
                                                : ErrorPlace{moved(place.offset), place.bytes});
    }
  };
  adopt(segment.errors, work.errors);
  if (segment.failures) adopt(segment.failures->attempts, work.attempts);
  segment.events_offset = moved(segment.events_offset);
  shard.move_events(*segment.files, work.old_end, work.new_end);
  if (segment.parked) segment.parked->ack_end = work.new_end;
  return true;
}

}  // namespace tarry
