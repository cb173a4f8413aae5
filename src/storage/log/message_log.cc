#include "tarrymq/storage/message_log.h"

#include <algorithm>
#include <utility>

#include "storage/log/log_state.h"

namespace tarry {

void LogState::sweep() {
  const size_t before = segments.size();
  reader.sweep();
  writer.sweep();
  if (size_watcher && segments.size() != before) size_watcher();
}

bool LogState::lazy_tick() {
  const bool idle = !std::exchange(active, false);
  reader.tick(idle);
  compactor.tick(idle);
  bool more = !idle || (bodies && bodies->releasing());
  more |= writer.release_removals();
  if (window) {
    more |= window->tick();
    writer.seal_by_age();
  }
  for (auto& segment : segments) {
    const uint32_t delivered = reader.delivered_in(*segment);
    if (writes_events() && segment->has_files && segment->marked < delivered &&
        segment->gone_prefix < delivered) {
      touch(*segment, false);
      list_dirty(false);
    }
    more |= compactor.compact_records(*segment);
    more |= compactor.compact_acks(*segment);
  }
  if (idle) more |= writer.rest();
  list_sweep();
  if (size_watcher) size_watcher();
  return more;
}

MessageLog::MessageLog() = default;
MessageLog::~MessageLog() = default;

Result<std::unique_ptr<MessageLog>> MessageLog::open(StoreShard& shard, const Options& options) {
  std::unique_ptr<MessageLog> log(new MessageLog);
  log->state_ =
      std::make_unique<LogState>(shard.impl(), options, log->fresh_count_, log->fresh_bytes_);
  std::string why;
  if (FileError error = log->state_->recover(options, why)) {
    if (log->state_->options.durable) {
      StoreContext& store = context_of(shard.store());
      std::lock_guard lock(store.start_mutex);
      if (store.unopened_log.empty())
        store.unopened_log = log->state_->options.label() + ": " + why;
    }
    return error;
  }
  shard.impl().list_open(*log->state_);
  for (const auto& segment : log->state_->segments) {
    if (!segment->found_undelivered.empty()) log->last_noted_segment_ = segment->number;
    log->may_have_urgent_ |= !segment->notes.urgent.empty();
  }
  return log;
}

Result<Position> MessageLog::append(const RecordParts& parts) {
  return state_->writer.append(parts);
}
Fetch MessageLog::peek(Fetched& out) { return state_->reader.peek(out); }
void MessageLog::take() { state_->reader.take(); }
Fetch MessageLog::read(const Position& position, Fetched& out) {
  return state_->reader.read(position, out);
}
void MessageLog::read_ahead(std::span<const Position> positions) {
  state_->reader.read_ahead(positions);
}
bool MessageLog::take_fresh(const Position& position, uint32_t body_bytes) {
  return state_->reader.take_fresh(position, body_bytes);
}
bool MessageLog::restore_fresh(const Position& position, uint32_t body_bytes) {
  may_have_urgent_ |= is_urgent(position);
  return state_->reader.restore_fresh(position, body_bytes);
}
Fetch MessageLog::next_fresh(const Position& from, Fetched& out) {
  for (auto& segment : state_->segments) {
    if (const Fetch result = state_->reader.next_fresh_in(*segment, from, out);
        result != Fetch::none)
      return result;
  }
  return Fetch::none;
}
Fetch MessageLog::next_recovered(TtlSearch& search, Fetched& out) {
  return state_->reader.next_recovered(search, out);
}
bool MessageLog::has_recovered_ttl() const {
  return std::ranges::any_of(state_->segments, &Segment::found_ttl);
}
Fetch MessageLog::peek_urgent(Fetched& out) {
  const Fetch fetch = state_->reader.peek_urgent(out);
  may_have_urgent_ = fetch != Fetch::none;
  return fetch;
}
Position MessageLog::end_position() const { return state_->end_position(); }
bool MessageLog::cursor_has_passed(const Position& position) const {
  return state_->reader.has_passed(position);
}
bool MessageLog::is_fresh(const Position& position) const {
  return state_->reader.is_fresh(position);
}
std::string MessageLog::park_error(const Position& position) {
  return state_->reader.texts().text_of(position);
}

void MessageLog::set_size_watcher(std::function<void()> watcher) {
  state_->size_watcher = std::move(watcher);
}
void MessageLog::set_waker(std::function<void()> waker) { state_->waker = std::move(waker); }
const std::string& MessageLog::read_failure() const { return state_->readings.failure(); }
const std::vector<RecoveredPark>& MessageLog::recovered_parked() const {
  return state_->recovered.view().parked;
}
const std::vector<ParkedBatch>& MessageLog::recovered_batches() const {
  return state_->recovered.view().batches;
}
const std::vector<RecoveredOrigin>& MessageLog::recovered_origins() const {
  return state_->recovered.view().origins;
}
void MessageLog::forget_recovered() { state_->recovered.clear(); }
uint64_t MessageLog::damaged_count() const { return state_->damaged; }
uint64_t MessageLog::segment_count() const {
  return state_->segments.size() + (state_->window ? state_->window->segment_count() : 0);
}
uint64_t MessageLog::disk_bytes() const { return state_->disk_bytes(); }

uint64_t MessageLog::memory_bytes() const {
  const LogState& log = *state_;
  uint64_t bytes =
      sizeof log + log.reader.memory_bytes() + (log.bodies ? log.bodies->memory_bytes() : 0);
  for (const auto& segment : log.segments) bytes += segment->memory_bytes();
  if (log.window) bytes += log.window->segment_count() * sizeof(Segment);
  return bytes;
}

void MessageLog::destroy() {
  LogState& log = *state_;
  if (log.window) log.window->remove_all();
  log.writer.destroy();
  if (log.bodies) log.bodies->release_all();
  log.reader.skip_all();
  log.open_moves.clear();
  log.shard.forget(log);
}

void MessageLog::hand_over_all() {
  LogState& log = *state_;
  if (!log.options.durable) return;
  log.sweep();
  // Delivered marks usually wait for the next sync, but none follows a stop.
  for (auto& segment : log.segments) {
    if (segment->marked < log.reader.delivered_in(*segment)) log.touch(*segment, false);
  }
  log.shard.owe_durability();
  if (!log.dirty_segments.empty()) log.shard.submit_some(log);
  log.shard.send_removals();
}

uint32_t BacklogLog::next_segment() const { return log_.writer.next_number(); }
void BacklogLog::continue_from(uint32_t segment) const { log_.writer.continue_from(segment); }
KeepProgress BacklogLog::keep_transient() const { return log_.writer.keep_transient(); }

}  // namespace tarry
