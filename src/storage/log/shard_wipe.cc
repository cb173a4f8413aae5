#include "storage/log/shard_wipe.h"

#include <algorithm>
#include <utility>

#include "storage/log/log_state.h"
#include "storage/segment/compaction.h"
#include "storage/wipe/wiper.h"

namespace tarry {
namespace {

constexpr size_t kWipedLogsPerTick = 1024, kWipeJobsAtOnce = 64;
constexpr int64_t kWipePatienceMs = 10'000, kFailedWipePauseMs = 60'000;
constexpr uint32_t kWholeSegment = UINT32_MAX;  // as a number of obstacles
constexpr char kKeptByWindow[] = "keeps settled messages until their job_window has passed";
constexpr char kKeptByConsumer[] = "has removed messages that a consumer has not settled";

/// Counts the records whose end is stored, but which a consumer still has.
uint32_t count_ended_but_out(const Segment& segment) {
  if (!segment.wipe) return 0;
  uint32_t count = 0;
  for (uint32_t i = 0; (i = segment.wipe->ended.find(i, segment.count, true)) < segment.count; ++i)
    count += segment.is_gone(i) ? 0 : 1;
  return count;
}

bool is_only_in_window(const LogState& log, uint32_t number) {
  const Segment* kept = log.window ? log.window->first_from(number) : nullptr;
  return kept != nullptr && kept->number == number;
}

uint32_t obstacles_in(const LogState& log, uint32_t number) {
  const Segment* segment = log.find(number);
  if (segment == nullptr) return is_only_in_window(log, number) ? kWholeSegment : 0;
  if (log.is_young(*segment) || batch_needs_gone_records(*segment)) return kWholeSegment;
  return count_ended_but_out(*segment) + segment->open_moves;
}

template <class Map>
bool erase_entries_of(Map& map, const LogContext& log) {
  const size_t before = map.size();
  map.erase(map.lower_bound(log.place.key(0)), map.upper_bound(log.place.key(UINT32_MAX)));
  return map.size() < before;
}

void send_wiped_records(const LogState& log, const Segment& segment,
                        const std::vector<OrdinalRun>& gone) {
  if (log.store().replicator != nullptr && log.options.durable)
    log.store().replicator->segment_wiped(*segment.files, gone);
}

}  // namespace

ShardWipe::ShardWipe(StoreShard::Impl& shard) : shard_(shard), logs_(&LogContext::listed_open) {
  shard.context().wiper->attach(this, [&home = shard.shard(), alive = alive_] {
    home.post([&home, alive] {
      if (*alive != nullptr) home.timers().schedule((*alive)->timer_, home.steady_now());
    });
  });
}

ShardWipe::~ShardWipe() {
  shard_.context().wiper->detach(this);
  *alive_ = nullptr;
}

void ShardWipe::forget(LogContext& log) {
  logs_.remove(log);
  erase_entries_of(jobs_, log);
  erase_entries_of(earlier_deferrals_, log);
  lost_deferral_ |= erase_entries_of(deferrals_, log);
}

void ShardWipe::tick() {
  Wiper& wiper = *shard_.context().wiper;
  const Wiper::Order order = wiper.advance(now());
  if (order.run > run_) {
    run_ = order.run;
    run_is_new_ = order.is_new;
    earlier_deferrals_ = std::exchange(deferrals_, {});
    wiped_segments_ = 0;
    lost_deferral_ = false;
    stage_ = Stage::finding;
  }
  if (stage_ != Stage::idle) {
    work();
  } else if (!order.is_running && now() >= next_look_) {
    // The pause grows with the cost of a look.
    next_look_ = now().plus_ms(static_cast<int64_t>(deferrals_.size() / 10));
    if (lost_deferral_ || has_ripe_deferral()) wiper.follow_up();
  }
  if (order.pause_ms) shard_.shard().timers().schedule(timer_, now().plus_ms(*order.pause_ms));
}

void ShardWipe::work() {
  if (stage_ == Stage::finding) {
    const std::vector<LogContext*> some = logs_.take(kWipedLogsPerTick);
    if (!logs_.in_pass()) stage_ = Stage::wiping;
    for (LogContext* log : some) {
      logs_.add(*log);
      find_jobs(static_cast<LogState&>(*log));
    }
  }
  auto job = jobs_.begin();
  for (size_t n = 0; n < kWipeJobsAtOnce && job != jobs_.end(); ++n)
    job = advance(job->first, job->second) ? jobs_.erase(job) : std::next(job);
  if (stage_ == Stage::wiping && jobs_.empty()) {
    // The removals of segments and body files follow this commit.
    earlier_deferrals_.clear();
    shard_.owe_durability();
    ticket_ = shard_.ticket();
    stage_ = Stage::syncing;
    shard_.when_durable([] {});
  } else if (stage_ == Stage::syncing && shard_.passed(ticket_)) {
    stage_ = Stage::idle;
    shard_.context().wiper->logs_wiped(wiped_segments_, describe_deferrals());
  }
}

void ShardWipe::find_jobs(LogState& log) {
  if (log.stream_segment_bytes != 0) return;  // Only whole segments leave a stream.
  for (Segment* segment = log.first_stored_from(0); segment != nullptr;
       segment = segment->number < UINT32_MAX ? log.first_stored_from(segment->number + 1)
                                              : nullptr) {
    const SegmentKey key = log.place.key(segment->number);
    const uint32_t wiped = segment->wipe ? segment->wipe->gone_count : 0;
    if (segment->gone_count > wiped || count_ended_but_out(*segment) > 0) {
      jobs_[key] = {.log = &log, .may_wait = run_is_new_ || earlier_deferrals_.contains(key)};
    } else if (wiped > 0 && log.store().replicator != nullptr) {
      // A follower may have missed the run that wiped them here.
      send_wiped_records(log, *segment, segment->gone_runs(0, segment->count));
    }
  }
}

bool ShardWipe::advance(const SegmentKey& key, Job& job) {
  LogState& log = *job.log;
  Segment* segment = log.find(key.number);
  if (segment == nullptr)
    return !is_only_in_window(log, key.number) || defer(key, job, kKeptByWindow);
  if (now() < job.next_attempt) return false;
  if (!job.work && obstacles_in(log, key.number) == kWholeSegment) {
    // Without further records, the segment's window has an end.
    if (job.may_wait && !segment->sealed) log.writer.seal_last();
    return defer(key, job,
                 log.is_young(*segment) ? kKeptByWindow
                                        : "needs removed messages until their retries are due");
  }
  if (segment->done_with() || segment->removal_deferred) {
    log.list_sweep();
    log.list_lazy();
    return false;
  }
  if (segment->compaction) {
    (void)log.compactor.compact_records(*segment);
    return false;
  }
  return job.work ? take_result(key, job, *segment) : begin_records(key, job, *segment);
}

bool ShardWipe::begin_records(const SegmentKey& key, Job& job, Segment& segment) {
  LogState& log = *job.log;
  // What is gone is left out when the segment gets its file.
  if (!log.options.durable && !segment.has_files)
    return count_ended_but_out(segment) == 0 || defer(key, job, kKeptByConsumer);
  if (!job.sealed) {
    if (!segment.sealed) log.writer.seal_last();
    log.touch(segment, true);
    job.sealed = shard_.ticket();
    shard_.when_durable([] {});
  }
  if (!shard_.passed(*job.sealed)) return false;
  if (!segment.has_files) return true;
  // A start needs the origin of a record whose move is open.
  const std::vector<uint32_t> spared = segment.open_moves > 0
                                           ? log.open_moves.view().ordinals_in(segment.number)
                                           : std::vector<uint32_t>();
  job.work = log.compactor.begin_wipe(segment, segment.gone_runs(0, segment.count, spared));
  job.work->ended_count = count_ended_but_out(segment);
  shard_.when_durable([] {});
  return false;
}

bool ShardWipe::take_result(const SegmentKey& key, Job& job, Segment& segment) {
  constexpr int64_t kSoonMs = 50, kAfterErrorMs = 1000;
  const std::shared_ptr<Compaction> work = job.work;
  if (work->was_being_copied || work->wipe_error || work->lacks_footer) job.work.reset();
  if (work->wipe_error)
    return fail(key, job, "cannot wipe " + work->path + ": " + work->wipe_error.message(),
                kAfterErrorMs);
  if (work->lacks_footer) return fail(key, job, "has no footer in " + work->path, kSoonMs);
  if (!job.work) return false;
  if (work->has_gone_texts) return rewrite_acks(key, job, segment);
  ++wiped_segments_;
  send_wiped_records(*job.log, segment, work->gone);
  segment.make_wipe().gone_count = work->count_of_gone();
  if (work->count_of_gone() < work->gone_count)
    return defer(key, job, "has messages whose moves are not finished");
  // A consumer may have settled some meanwhile, so the earlier count applies.
  if (job.may_wait && work->ended_count > 0)
    deferrals_[key] = {job.log, work->ended_count + segment.open_moves, kKeptByConsumer, {}};
  return true;
}

/// A rewrite that was under way may have kept the texts, so it takes one that begins later.
bool ShardWipe::rewrite_acks(const SegmentKey& key, Job& job, Segment& segment) {
  constexpr int64_t kAfterErrorMs = 1000;
  Compactor& compactor = job.log->compactor;
  if (segment.rewrite) {
    compactor.continue_rewrite(segment);
  } else if (!job.ack_replacements) {
    job.ack_replacements = segment.ack_replacements;
    compactor.begin_rewrite(segment);
    shard_.when_durable([] {});
  } else if (*std::exchange(job.ack_replacements, {}) == segment.ack_replacements) {
    return fail(key, job, "cannot replace " + segment.files->acks().path(), kAfterErrorMs);
  } else {
    job.work->has_gone_texts = false;
  }
  return false;
}

/// One bad file must hold up neither the other files nor a backup.
bool ShardWipe::fail(const SegmentKey& key, Job& job, const std::string& failure,
                     int64_t pause_ms) {
  job.next_attempt = now().plus_ms(pause_ms);
  if (!job.failing_since) job.failing_since = now();
  if (now() < job.failing_since->plus_ms(kWipePatienceMs)) return false;
  deferrals_[key] = {job.log, 0, failure, now().plus_ms(kFailedWipePauseMs)};
  return true;
}

bool ShardWipe::defer(const SegmentKey& key, const Job& job, std::string why) {
  if (job.may_wait)
    deferrals_[key] = {job.log, obstacles_in(*job.log, key.number), std::move(why), {}};
  return true;
}

bool ShardWipe::has_ripe_deferral() const {
  for (auto one = deferrals_.begin(); one != deferrals_.end(); ++one) {
    const auto& [key, deferral] = *one;
    const auto next = std::next(one);
    // A window's segments end one after the other, and only the last one is worth a run.
    if (deferral.obstacles == kWholeSegment && next != deferrals_.end() &&
        next->second.log == deferral.log && next->second.obstacles == kWholeSegment)
      continue;
    if (deferral.next_attempt
            ? now() >= *deferral.next_attempt
            : obstacles_in(*deferral.log, key.number) < std::max(deferral.obstacles, 1U))
      return true;
  }
  return false;
}

std::string ShardWipe::describe_deferrals() const {
  constexpr size_t kNamedLogsMax = 4;
  std::string text;
  size_t logs = 0;
  const LogState* last = nullptr;
  for (const auto& [key, deferral] : deferrals_) {
    if (std::exchange(last, deferral.log) == deferral.log || ++logs > kNamedLogsMax) continue;
    text += (text.empty() ? "" : "; ") + deferral.log->options.label() + " " + deferral.why;
  }
  if (logs > kNamedLogsMax)
    text += "; " + std::to_string(logs - kNamedLogsMax) + " more queues wait";
  return text;
}

}  // namespace tarry
