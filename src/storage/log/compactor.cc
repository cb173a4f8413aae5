// Decides when a segment's ack log is rewritten, and moves the shard over to the new one.
#include <algorithm>

#include "storage/log/ack_rewrite.h"
#include "storage/log/log_state.h"
#include "storage/log/parked.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr ptrdiff_t kRewritesAtOnce = 4;   // for each log
constexpr int64_t kRewritePauseMs = 5000;  // after a failure

uint64_t needed_ack_bytes(const Segment& segment) {
  return uint64_t{segment.count - segment.gone_count} * segment.ack_bytes_per_record +
         segment.errors.text_bytes();
}

}  // namespace

/// A busy log may double, so that each byte which is appended causes at most one to be copied.
bool LogState::worth_rewriting(const Segment& segment, bool at_rest) const {
  const uint64_t slack = shard_.context().ack_slack_bytes, needed = needed_ack_bytes(segment);
  return !segment.done_with() && !segment.removal_deferred &&
         segment.events_offset > segment.rewritten_ack_bytes + (at_rest ? 0 : slack / 2) &&
         segment.events_offset > (at_rest ? needed + needed / 4 + slack / 16 : 2 * needed + slack);
}

bool LogState::compact_acks(Segment& segment) {
  StoreContext& store = shard_.context();
  if (segment.rewrite && segment.rewrite->running) {
    const bool ended = segment.rewrite->ended;
    adopt_ack_log(segment);
    if (ended) finish_rewrite(segment);
    return true;
  }
  if (segment.rewrite) {
    AckRewrite& work = *segment.rewrite;
    if (!shard_.passed(work.ticket) || shard_.awaits_events(*segment.files, work.old_end))
      return true;
    if (store.replicator && !store.replicator->begin_rewrite(*segment.files)) {
      segment.rewrite.reset();
      return true;
    }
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
    return true;
  }
  if (!worth_rewriting(segment, true)) return false;
  const auto is_rewritten = [](const auto& one) { return one->rewrite != nullptr; };
  if (!worth_rewriting(segment, at_rest() || shard_.store().disk_alarm()) || !store.writing ||
      shard_.shard().steady_now() < next_rewrite_ ||
      std::ranges::count_if(segments, is_rewritten) >= kRewritesAtOnce)
    return true;
  segment.rewrite =
      std::make_shared<AckRewrite>(store.files, store.options.data_dir, segment, store.replicator);
  segment.rewrite->ticket = shard_.ticket();
  return compact_acks(segment);
}

bool LogState::adopt_ack_log(Segment& segment) {
  if (!segment.rewrite || segment.files->acks().replacements() == segment.ack_replacements)
    return false;
  ++segment.ack_replacements;
  AckRewrite& work = *segment.rewrite;
  const auto moved = [&work](uint64_t offset) { return offset - work.old_end + work.new_end; };
  for (uint32_t i = 0; i < segment.count && segment.errors.text_bytes() > 0; ++i) {
    const ErrorPlace place = segment.errors.place(i);
    if (place.bytes == 0) continue;
    segment.errors.set(i, place.offset < work.old_end
                              ? work.errors.place(i)
                              : ErrorPlace{moved(place.offset), place.bytes});
  }
  segment.events_offset = moved(segment.events_offset);
  shard_.move_events(*segment.files, work.old_end, work.new_end);
  if (segment.parked) segment.parked->ack_end = work.new_end;
  std::erase_if(read_errors_, [&](const auto& one) { return one.first.first == segment.number; });
  return true;
}

void LogState::finish_rewrite(Segment& segment) {
  const std::shared_ptr<AckRewrite> work = std::exchange(segment.rewrite, nullptr);
  if (work->error) {
    if (std::exchange(next_rewrite_, shard_.shard().steady_now().plus_ms(kRewritePauseMs)) ==
        SteadyTime{}) {
      log_for("storage")->warn("{}: could not compact {}: {}; the broker will try again",
                               options.label, segment.files->acks().path(), work->error.message());
    }
    return;
  }
  next_rewrite_ = {};
  segment.rewritten_ack_bytes = work->new_end;
  // Closed moves stay for records that are gone, so a record's share is not known beforehand.
  const uint64_t fixed_bytes = work->new_end - work->errors.text_bytes();
  segment.ack_bytes_per_record = static_cast<uint32_t>(std::max<uint64_t>(
      Segment::kAckBytesPerRecord, fixed_bytes / std::max(work->live_records, 1u)));
  if (work->found_damage) {
    log_for("storage")->error(
        "{}: {} was damaged; after a restart, messages that were delayed there may be delivered "
        "early",
        options.label, segment.files->acks().path());
  }
}

}  // namespace tarry
