#include <algorithm>
#include <bit>
#include <utility>

#include "storage/log/log_state.h"
#include "storage/log/shard_wipe.h"
#include "storage/log/store_shard_impl.h"
#include "tarrymq/runtime/invariant.h"

namespace tarry {
namespace {

constexpr int64_t kHandOverMs = 20;
constexpr int64_t kLazyMs = 200;
constexpr size_t kTicksPerTurn = 512;
constexpr size_t kSpillsAtOnce = 128;
// Confirms wait while the barrier makes a directory and a file, which takes about 0.2 ms.
constexpr size_t kNewSpillFilesMax = 8;
constexpr uint64_t kRestingBytesMin = 32u << 10;
// Consumers still count as keeping up while an eighth of the tail memory waits for them.
constexpr uint64_t kKeptUpBytesMin = 1u << 20, kKeptUpBytesMax = 8u << 20;

/// The parts of a log list their context, and the shard calls the whole.
LogState& state_of(LogContext& log) { return static_cast<LogState&>(log); }

}  // namespace

bool LogList::add(LogContext& log) {
  if (log.*place_) return false;
  (log.*place_).index = static_cast<uint32_t>(waiting_.size());
  waiting_.push_back(&log);
  return true;
}

void LogList::remove(LogContext& log) {
  if (!(log.*place_)) return;
  const uint32_t index = (log.*place_).index;
  std::vector<LogContext*>& logs = index < due_.size() && due_[index] == &log ? due_ : waiting_;
  logs[index] = logs.back();
  (logs[index]->*place_).index = index;
  logs.pop_back();
  log.*place_ = {};
}

std::vector<LogContext*> LogList::take(size_t count) {
  if (due_.empty()) due_.swap(waiting_);
  std::vector<LogContext*> taken;
  if (count >= due_.size()) {
    taken.swap(due_);
  } else {
    taken.assign(due_.end() - static_cast<ptrdiff_t>(count), due_.end());
    due_.resize(due_.size() - count);
  }
  for (LogContext* log : taken) log->*place_ = {};
  return taken;
}

StoreShard::Impl::Impl(Store& store, Shard& shard)
    : store_(store),
      context_(context_of(store)),
      shard_(shard),
      alive_(std::make_shared<Impl*>(this)),
      dirty_(&LogContext::listed_dirty),
      spillable_(&LogContext::listed_spillable),
      sweep_(&LogContext::listed_sweep),
      lazy_(&LogContext::listed_lazy),
      age_timer_([this] {
        age_due_ = true;  // done at this turn's end, when nothing is lent out
        wake();
      }),
      lazy_timer_([this] { on_lazy_timer(); }),
      wipe_(std::make_unique<ShardWipe>(*this)) {
  link_.done = [&shard, alive = alive_](std::vector<std::unique_ptr<Submission>> done) {
    shard.post([alive, done = std::move(done)]() mutable {
      if (*alive) (*alive)->take_back(std::move(done));
    });
  };
  link_.wants_room = [&shard, alive = alive_] {
    shard.post([alive] {
      if (!*alive) return;
      for (LogContext* log : std::exchange((*alive)->resting_, {})) log->list_lazy();
    });
  };
  context_.barrier->attach(link_);
  // A new leader may be the only node that has what it finds, so the first ticket covers that.
  if (context_.replicator) submit(true);
}

StoreShard::Impl::~Impl() {
  *alive_ = nullptr;
  note_behind_with_spills(false);
  if (has_unhanded()) submit(true);
  context_.barrier->detach(link_);
  // Reads and compactions on their way post to the shard, which may end right after this.
  context_.store_thread.wait();
  context_.body_thread.wait();
  context_.removal_thread.wait();
  for (Chunk* chunk : orphans_) {
    chunk->barrier_refs = 0;
    free_chunk_data(*chunk);
    delete chunk;
  }
}

void StoreShard::Impl::when_durable(Task task) {
  waiters_.push_back({ticket(), std::move(task)});
  wake();
}

void StoreShard::Impl::list_open(LogContext& log) { wipe_->add(log); }

void StoreShard::Impl::list_dirty(LogContext& log, bool owes) {
  owes_ |= owes;
  if (dirty_.add(log) || log.urgent) wake();
}

void StoreShard::Impl::list_spillable(LogContext& log) {
  if (spillable_.add(log)) list_lazy(log);
}

void StoreShard::Impl::list_sweep(LogContext& log) {
  if (sweep_.add(log)) wake();
}

void StoreShard::Impl::list_lazy(LogContext& log) {
  if (lazy_.add(log)) arm_lazy_timer();
}

void StoreShard::Impl::arm_lazy_timer() {
  if (!lazy_timer_.scheduled())
    shard_.timers().schedule(lazy_timer_, shard_.steady_now().plus_ms(kLazyMs));
}

void StoreShard::Impl::list_resting(LogContext& log) {
  if (log.disk_bytes() >= kRestingBytesMin) resting_.insert(&log);
}

void StoreShard::Impl::forget(LogContext& log) {
  resting_.erase(&log);
  long_reads_.forget(log);
  wipe_->forget(log);
  for (LogList* list : {&dirty_, &spillable_, &sweep_, &lazy_}) list->remove(log);
}

void StoreShard::Impl::remove_files(const Segment& segment) {
  if (!segment.has_files) return;
  // The removal thread may still punch holes into a file whose space is being given back.
  removals_.add(BarrierCall::Kind::remove, segment.files).recycle =
      !segment.compaction && segment.compacted_gone == 0;
  removals_.durable |= segment.files->durable;
  wake();
}

void StoreShard::Impl::send_removals() {
  if (!removals_.calls.empty()) send(std::make_unique<Submission>(std::exchange(removals_, {})));
}

Chunk* StoreShard::Impl::new_chunk(uint32_t bytes) {
  auto* chunk = new Chunk;
  chunk->capacity = bytes;
  chunk->data = pool_.take(bytes);
  TARRY_INVARIANT(chunk->data != nullptr);  // out of memory
  context_.tail_bytes.fetch_add(bytes, std::memory_order_relaxed);
  if (memory_short()) wake();
  return chunk;
}

void StoreShard::Impl::free_chunk_data(Chunk& chunk) {
  if (!chunk.data) return;
  TARRY_INVARIANT(chunk.barrier_refs == 0);
  pool_.give_back(chunk.data, chunk.capacity);
  context_.tail_bytes.fetch_sub(chunk.capacity, std::memory_order_relaxed);
  chunk.data = nullptr;
}

void StoreShard::Impl::drop_chunk(Chunk* chunk) {
  if (chunk->barrier_refs > 0) {
    chunk->segment = nullptr;
    orphans_.insert(chunk);
    return;
  }
  free_chunk_data(*chunk);
  delete chunk;
}

uint32_t StoreShard::Impl::chunk_bytes_max() const {
  const uint64_t each = process_memory.sizes.open_chunk_bytes / (lazy_.size() + 1);
  return static_cast<uint32_t>(
      std::bit_floor(std::clamp<uint64_t>(each, ChunkPool::kSmallest, ChunkPool::kLargest)));
}

void StoreShard::Impl::shed_memory() {
  pool_.trim();
  wake();
}

bool StoreShard::Impl::memory_short() const {
  if (process_memory.reached(MemoryLevel::shedding)) return true;
  return context_.tail_bytes.load(std::memory_order_relaxed) >
         std::min(context_.options.tail_memory_bytes / 4 * 3,
                  context_.barrier->alarm().backlog_bytes_max());
}

bool StoreShard::Impl::disk_is_behind() const {
  const bool spills_wait = context_.shards_behind_with_spills.load(std::memory_order_relaxed) > 0;
  return (spills_wait ? context_.tail_bytes : context_.unsynced_bytes)
             .load(std::memory_order_relaxed) >
         std::min(context_.options.tail_memory_bytes,
                  context_.barrier->alarm().backlog_bytes_max());
}

std::optional<std::string_view> StoreShard::Impl::event_text(const SegmentFiles& files,
                                                             uint64_t ack_offset) const {
  for (const HandedEvents& handed : handed_events_) {
    if (handed.files != &files || ack_offset < handed.offset) continue;
    size_t at = ack_offset - handed.offset;
    if (at >= handed.events->size()) continue;
    return as_text(*handed.events).substr(at);
  }
  return {};
}

uint64_t StoreShard::Impl::first_awaited_event(const SegmentFiles& files) const {
  const auto first = std::ranges::find(handed_events_, &files, &HandedEvents::files);
  return first == handed_events_.end() ? UINT64_MAX : first->offset;
}

void StoreShard::Impl::move_events(const SegmentFiles& files, uint64_t from, uint64_t to) {
  for (HandedEvents& handed : handed_events_) {
    if (handed.files == &files) handed.offset = handed.offset - from + to;
  }
}

void StoreShard::Impl::send(std::unique_ptr<Submission> submission) {
  for (BarrierCall& call : submission->calls) {
    if (call.kind == BarrierCall::Kind::events) {
      handed_events_.push_back({call.files.get(), call.events_offset, call.events});
    }
  }
  // Publishers stop at twice this amount, and should not wait for the lazy sync then.
  submission->sync |=
      submission->durable && context_.unsynced_bytes.load(std::memory_order_relaxed) >
                                 context_.options.tail_memory_bytes / 2;
  context_.barrier->submit(link_, std::move(submission));
}

/// Hands over everything that is dirty on this shard; closes the epoch.
void StoreShard::Impl::submit(bool sync) {
  auto submission = std::make_unique<Submission>();
  submission->epoch = epoch_;
  submission->sync = sync;
  submission->durable = removals_.durable || owes_ || sync;
  for (LogContext* log : dirty_.take())
    submission->durable |= state_of(*log).writer.hand_over(*submission);
  std::ranges::move(removals_.calls, std::back_inserter(submission->calls));
  removals_ = {};
  ++epoch_;
  owes_ = false;
  if (sync) {
    sync_outstanding_ = true;
    submitted_sync_ = submission->epoch;
  }
  send(std::move(submission));
}

void StoreShard::Impl::submit_some(LogContext& log, bool new_spill_file) {
  auto submission = std::make_unique<Submission>();
  submission->durable = state_of(log).writer.hand_over(*submission);
  if (submission->calls.empty()) return;
  if (new_spill_file) {
    submission->new_spill_file = true;
    // Submissions come back in order, and the next spills must not wait for a lazy sync.
    submission->sync = ++new_spill_files_ == kNewSpillFilesMax;
  }
  send(std::move(submission));
}

void StoreShard::Impl::take_back(std::vector<std::unique_ptr<Submission>> done) {
  for (auto& submission : done) {
    for (BarrierCall& call : submission->calls) {
      if (call.kind == BarrierCall::Kind::events) handed_events_.pop_front();
      Chunk* chunk = call.chunk;
      if (!chunk) continue;
      --chunk->barrier_refs;
      context_.unsynced_bytes.fetch_sub(call.bytes.size(), std::memory_order_relaxed);
      if (chunk->segment) {
        uint32_t end = call.offset + static_cast<uint32_t>(call.bytes.size());
        chunk->published = end - chunk->start;
        uint32_t& published = chunk->segment->published_offset;
        published = std::max(published, call.final_end);
        list_sweep(*chunk->segment->log);
      } else if (chunk->barrier_refs == 0) {
        orphans_.erase(chunk);
        drop_chunk(chunk);
      }
    }
    passed_ = std::max(passed_, submission->epoch);
    if (submission->new_spill_file) --new_spill_files_;
  }
  if (sync_outstanding_ && passed_ >= submitted_sync_) sync_outstanding_ = false;
  run_waiters();
  if (!waiters_.empty() || behind_with_spills_) wake();
}

void StoreShard::Impl::run_waiters() {
  while (!waiters_.empty() && passed(waiters_.front().ticket)) {
    Task task = std::move(waiters_.front().task);
    waiters_.pop_front();
    task();
  }
}

/// Writes out what may stay in memory only while there is plenty of it.
void StoreShard::Impl::relieve_memory() {
  const size_t count = std::min(spillable_.size(), kSpillsAtOnce);
  for (size_t n = 0; n < count && new_spill_files_ < kNewSpillFilesMax; ++n) {
    LogContext& log = *spillable_.take(1).front();
    submit_some(log,
                !log.options.durable && !log.segments.empty() && !log.segments.back()->has_files);
    list_sweep(log);
  }
}

void StoreShard::Impl::note_behind_with_spills(bool behind) {
  if (std::exchange(behind_with_spills_, behind) == behind) return;
  behind ? ++context_.shards_behind_with_spills : --context_.shards_behind_with_spills;
}

void StoreShard::Impl::on_turn_end() {
  run_waiters();
  // First, since the removal of a segment stands for the events about it that are not written any
  // more.
  for (LogContext* log : sweep_.take()) state_of(*log).sweep();
  const uint64_t kept_up_bytes =
      std::clamp(context_.options.tail_memory_bytes / 8, kKeptUpBytesMin, kKeptUpBytesMax);
  for (LogContext* log : std::vector<LogContext*>(dirty_.waiting())) {
    // During a sync, the records would only wait at the barrier. If consumers keep up, they settle
    // most of them meanwhile, and the next commit does not have to write those.
    const bool may_be_settled_first = sync_outstanding_ && log->fresh_bytes < kept_up_bytes;
    if (log->urgent && !may_be_settled_first) submit_some(*log);
  }
  // The sweeps that follow each slice bring this function back for the next one.
  const bool spills = !spillable_.empty() && memory_short();
  if (spills) relieve_memory();
  note_behind_with_spills(spills && !spillable_.empty() && new_spill_files_ >= kNewSpillFilesMax);
  age_due_ |= memory_short();  // disk_is_behind() counts only what was handed over
  bool waited_for = !waiters_.empty() && !sync_outstanding_;
  if (waited_for || (age_due_ && has_unhanded())) submit(waited_for);
  age_due_ = false;
  if (has_unhanded() && !age_timer_.scheduled())
    shard_.timers().schedule(age_timer_, shard_.steady_now().plus_ms(kHandOverMs));
}

void StoreShard::Impl::on_lazy_timer() {
  for (LogContext* log : lazy_.take(kTicksPerTurn)) {
    const bool alarm = store_.disk_alarm();  // if so, the tick gives back all that it can
    if (state_of(*log).lazy_tick()) {
      list_lazy(*log);
    } else if (!alarm) {
      list_resting(*log);
    }
  }
  if (lazy_.empty()) {
    pool_.trim();
  } else if (lazy_.in_pass()) {
    shard_.timers().schedule(lazy_timer_, shard_.steady_now());
  } else {
    arm_lazy_timer();
  }
}

StoreShard::StoreShard(Store& store, Shard& shard) : impl_(std::make_unique<Impl>(store, shard)) {}
StoreShard::~StoreShard() = default;
Store& StoreShard::store() { return impl_->store(); }
Ticket StoreShard::ticket() const { return impl_->ticket(); }
bool StoreShard::passed(Ticket ticket) const { return impl_->passed(ticket); }
void StoreShard::when_durable(Task task) { impl_->when_durable(std::move(task)); }
void StoreShard::shed_memory() { impl_->shed_memory(); }
bool StoreShard::disk_is_behind() const { return impl_->disk_is_behind(); }

}  // namespace tarry
