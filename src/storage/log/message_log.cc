#include "tarrymq/storage/message_log.h"

#include "storage/log/log_state.h"
#include "storage/log/parked.h"
#include "storage/log/log_readings.h"

namespace tarry {

LogState::~LogState() {
  for (auto& request : reading_) request->log = nullptr;
  for (auto& reading : parked_readings_) reading->log = nullptr;
  for (auto& reading : error_readings_) reading->log = nullptr;
  for (auto& mending : mendings_) mending->log = nullptr;
  if (failed_) end_read_failure();
  release_all_chunks();
  shard_.forget(*this);
}

/// Unlinks the files that were made and forgets the rest.
void LogState::destroy() {
  destroyed = true;
  for (auto& segment : segments) remove_files(*segment);
  shard_.send_calls();
  if (bodies_) bodies_->release_all();
  release_all_chunks();
  shard_.forget(*this);
  dirty_segments_.clear();
  segments.clear();
  open_moves_.clear();
  cursor_ = {};
  peeked_bytes_ = 0;
  fresh_count_ = fresh_bytes_ = unhanded_bytes = 0;
  auto& floor = shard_.context().segment_floor;
  uint32_t seen = floor.load();
  // A log that has used up its numbers must leave some to the next one.
  const auto next = static_cast<uint32_t>(std::min<uint64_t>(next_number_, UINT32_MAX / 2));
  while (seen < next && !floor.compare_exchange_weak(seen, next)) {
  }
}

MessageLog::MessageLog() = default;
MessageLog::~MessageLog() = default;

Result<std::unique_ptr<MessageLog>> MessageLog::open(StoreShard& shard, Options options) {
  std::unique_ptr<MessageLog> log(new MessageLog);
  log->state_ = std::make_unique<State>(shard.impl(), std::move(options), log->fresh_count_,
                                        log->fresh_bytes_);
  std::string why;
  if (FileError error = log->state_->recover(why)) {
    if (log->state_->options.durable) {
      StoreContext& store = context_of(shard.store());
      std::lock_guard lock(store.start_mutex);
      if (store.unopened_log.empty()) store.unopened_log = log->state_->options.label + ": " + why;
    }
    return error;
  }
  for (const auto& segment : log->state_->segments) {
    if (!segment->found_undelivered.empty()) log->last_noted_segment_ = segment->number;
    log->may_have_urgent_ |= !segment->notes.urgent.empty();
  }
  return log;
}

Result<Position> MessageLog::append(const RecordParts& parts) { return state_->append(parts); }
Fetch MessageLog::peek(Fetched& out) { return state_->peek(out); }
void MessageLog::take() { state_->take(); }
Fetch MessageLog::read(const Position& position, Fetched& out) {
  return state_->read(position, out);
}
void MessageLog::set_size_watcher(std::function<void()> watcher) {
  state_->size_watcher = std::move(watcher);
}
void MessageLog::set_waker(std::function<void()> waker) { state_->waker = std::move(waker); }
const std::string& MessageLog::read_failure() const { return state_->read_failure; }
void MessageLog::take_back(const Position& position) { state_->take_back(position); }
void MessageLog::settle(const Run& run) { state_->settle(run); }
void MessageLog::requeue(const Run& run, uint32_t counter, bool counter_raised) {
  state_->requeue(run, counter, counter_raised);
}
void MessageLog::park(const Position& position, const ParkEvent& event) {
  state_->park(position, event);
}
void MessageLog::mark_dying(const Position& position, const DyingEvent& event) {
  state_->mark_dying(position, event);
}
void MessageLog::note_error(const Position& position, std::string_view error) {
  state_->note_error(position, error);
}
std::string MessageLog::park_error(const Position& position) {
  return state_->park_error(position);
}
bool MessageLog::live(const Position& position) const { return state_->live(position); }
void MessageLog::purge() { state_->purge(); }
void MessageLog::close_move(const Origin& origin) { state_->close_move(origin); }
bool MessageLog::has_open_moves() const { return state_->has_open_moves(); }
bool MessageLog::holds_move(const Origin& origin) const { return state_->holds_move(origin); }
const std::vector<RecoveredPark>& MessageLog::recovered_parked() const {
  return state_->recovered_parked;
}
const std::vector<ParkedBatch>& MessageLog::recovered_batches() const {
  return state_->recovered_batches;
}
const std::vector<RecoveredOrigin>& MessageLog::recovered_origins() const {
  return state_->recovered_origins;
}
void MessageLog::forget_recovered() {
  std::vector<RecoveredPark>().swap(state_->recovered_parked);
  std::vector<ParkedBatch>().swap(state_->recovered_batches);
  std::vector<RecoveredOrigin>().swap(state_->recovered_origins);
}
uint64_t MessageLog::damaged_count() const { return state_->damaged; }
uint64_t MessageLog::segment_count() const { return state_->segments.size(); }
uint64_t MessageLog::disk_bytes() const { return state_->disk_bytes(); }
uint64_t MessageLog::memory_bytes() const { return state_->memory_bytes(); }
void MessageLog::destroy() { state_->destroy(); }
void MessageLog::hand_over_all() { state_->hand_over_all(); }

}  // namespace tarry
