// What the barrier does differently in a cluster (REPLICATION.md).
#include <algorithm>
#include <future>
#include <utility>

#include "storage/commit/barrier.h"

namespace tarry {

void BarrierLink::publish_when_passed(Replicator& replicator,
                                      std::vector<std::unique_ptr<Submission>> ready) {
  for (auto first = ready.begin(); first != ready.end();) {
    const uint64_t awaited = (*first)->position;
    const auto last = std::find_if(
        first, ready.end(), [awaited](const auto& one) { return one->position != awaited; });
    std::vector<std::unique_ptr<Submission>> group(std::make_move_iterator(first),
                                                   std::make_move_iterator(last));
    first = last;
    replicator.when_passed(awaited, this,
                           [this, group = std::move(group)]() mutable { done(std::move(group)); });
  }
}

/// Two nodes that have the same footer do not compare the records, so a footer must not reach the
/// disk before them. Nobody waits for a footer, because a start can make it again.
void BarrierLink::release_footers() {
  if (failing || anything_unsynced || !unwritten.empty()) return;
  for (Footer& footer : std::exchange(footers, {})) {
    if (footer.files->dropped()) continue;
    footer.files->add_footer(footer.offset, std::move(footer.bytes));
    if (!std::exchange(footer.files->listed_unwritten, true))
      unwritten.push_back(std::move(footer.files));
  }
}

void Barrier::replicate(Replicator* replicator) {
  std::unique_lock lock(mutex_);
  round_over_.wait(lock, [this] { return !in_round_; });
  replicator_ = replicator;
  footers_wait_ = true;
}

void Barrier::begin_manifest(const Manifest::Progress& progress, Manifest::Ends ends) {
  std::unique_lock lock(mutex_);
  round_over_.wait(lock, [this] { return !in_round_; });
  reached_ = progress.stamp;
  definitions_sequence_ = progress.definitions;
  journal_.begin_manifest(progress, std::move(ends));
}

/// A stamp stands for the changes of all links, so a round that syncs one of them syncs them all.
/// Returns whether this round does.
bool Barrier::stamp_if_syncing(const std::vector<BarrierLink*>& links, bool everything,
                               bool lazily_too) {
  const bool syncs = everything || std::ranges::any_of(links, [&](const BarrierLink* link) {
                       return sync_due(*link, lazily_too);
                     });
  if (replicator_ != nullptr) reached_.position = replicator_->position();
  if ((syncs || options_.durability != Durability::fsync) &&
      std::ranges::none_of(links, &BarrierLink::failing))
    journal_.stamp({reached_, definitions_sequence_});
  return syncs;
}

int64_t Barrier::round_age_ms() const {
  using std::chrono::steady_clock;
  const steady_clock::time_point began = round_began_.load(std::memory_order_relaxed);
  if (began == steady_clock::time_point{}) return 0;
  return std::chrono::duration_cast<std::chrono::milliseconds>(steady_clock::now() - began).count();
}

void Barrier::apply_and_ship(BarrierLink& link, BarrierCall& call) {
  SegmentFiles& files = *call.files;
  link.has_shipped = true;
  if (call.kind == BarrierCall::Kind::remove) replicator_->segment_removed(call.files);
  const uint64_t records_end = files.records().end(), acks_end = files.acks().end();
  const size_t footers = link.footers.size();
  apply(link, call);
  if (files.dropped()) return;
  replicator_->stream_written(call.files, false, records_end);
  replicator_->stream_written(call.files, true, acks_end);
  if (link.footers.size() > footers)
    replicator_->footer_written(call.files, call.offset, link.footers.back().bytes);
}

/// The changes leave before the local write begins, so that the syncs of all nodes overlap.
void Barrier::ship_round(const std::vector<Incoming>& batch) {
  uint64_t awaited = 0;
  bool urgent = false;
  for (const Incoming& item : batch) {
    if (item.applied == nullptr || !item.applied->sync) continue;
    urgent |= item.link->has_shipped;
    awaited = std::max(awaited, item.link->position);
  }
  const uint64_t position = replicator_->end_round(awaited, urgent);
  for (const Incoming& item : batch) {
    if (item.applied == nullptr) continue;
    if (std::exchange(item.link->has_shipped, false))
      item.link->position = std::max(item.link->position, position);
    item.applied->position = item.link->position;
  }
}

void Barrier::add_footer(BarrierLink& link, const BarrierCall& call,
                         std::vector<std::byte> footer) {
  if (call.files->dropped()) return;
  if (footers_wait_ && call.files->durable) {
    link.footers.push_back({call.files, call.offset, std::move(footer)});
  } else {
    call.files->add_footer(call.offset, std::move(footer));
  }
}

void Barrier::when_readable(Task task) {
  (void)run([this, task = std::move(task)]() mutable { flushes_[0].push_back(std::move(task)); });
}

void Barrier::write_waiting_footers(std::chrono::milliseconds patience) {
  if (options_.manual) {
    run_round(true);
  } else if (!alarm_.refuses_appends()) {
    const auto written = std::make_shared<std::promise<void>>();
    when_readable([written] { written->set_value(); });
    (void)written->get_future().wait_for(patience);
  }
}

}  // namespace tarry
