#include "queue/ids/known_ids.h"

#include <algorithm>
#include <functional>
#include <utility>

#include "queue/flow/group_key.h"
#include "queue/shard/queue_shard_impl.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/storage/job_log.h"

namespace tarry {
namespace {

// A sweep begins when the index has grown by a quarter, and ends before it has grown by another.
constexpr uint64_t kSweepFactor = 4;

}  // namespace

KnownIds::KnownIds(QueueContext& queue, Lanes& lanes, WorkShare& work)
    : queue_(queue),
      lanes_(lanes),
      work_(work),
      pages_(queue.home.impl().scratch),
      source_(queue.settings().jobs->job_id_by) {
  configure();
}

bool KnownIds::configure() {
  window_ms_ = queue_.window_ms();
  for (Lane* lane : lanes_.all()) JobLog(*lane->log).set_window(window_ms_);
  const auto source = queue_.has_ids() ? queue_.settings().jobs->job_id_by : std::nullopt;
  if (std::exchange(source_, source) == source) return false;
  start_over();
  return true;
}

void KnownIds::start_over() {
  clear();
  unread_.clear();
  expect_unread();
  queue_.schedule();
}

void KnownIds::clear() {
  index_.clear();
  unswept_ = {};
  swept_size_ = 0;
  timer_.cancel();
}

/// A queue that wakes reads its logs again, so it sleeps only without records.
bool KnownIds::idle() const {
  const auto is_empty = [](const Lane* lane) { return lane->log->segment_count() == 0; };
  return !source_ || (index_.size() == 0 && std::ranges::all_of(lanes_.all(), is_empty));
}

void KnownIds::warn(const std::string& text) {
  if (queue_.now_ms() < next_warning_ms_) return;
  next_warning_ms_ = queue_.now_ms() + 10'000;
  queue_.home.impl().log->warn("{} {}", queue_.label(), text);
}

std::optional<IdHash> KnownIds::id_in(ByteSpan header) const {
  if (!source_) return std::nullopt;
  if (const auto& deduplication = queue_.identity.deduplication) {
    const auto view = PropertiesView::parse(header);
    const auto key = view ? deduplication->key_in(view->headers) : std::nullopt;
    return key ? std::optional(index_.hash_of(*key)) : std::nullopt;
  }
  const GroupKey id(*source_, header);
  return id.text().empty() ? std::nullopt : std::optional(index_.hash_of(id.text()));
}

bool KnownIds::is_live(const IdIndex::Entry& entry) const {
  const Lane& lane = lanes_.at(lane_of_message(entry.message));
  const Position position = position_of_message(entry.message);
  return lane.log->state_of(position) != RecordState::ended && !lane.is_withdrawn(position);
}

bool KnownIds::is_dying(const IdIndex::Entry& entry) const {
  const MessageLog& log = *lanes_.at(lane_of_message(entry.message)).log;
  const Position position = position_of_message(entry.message);
  return log.live(position) && log.state_of(position) == RecordState::ended;
}

bool KnownIds::add(const IdHash& id, const IdIndex::Entry& entry) {
  newest_ms_ = std::max(newest_ms_, entry.arrived_ms);
  owed_cells_ += kSweepFactor;
  unread_[lane_of_message(entry.message)] = position_of_message(entry.message + 1);
  return with_index([&](IdIndex& index) { index.add(id, entry); });
}

// -- Reading

bool KnownIds::read() {
  if (complete_) return true;
  unread_.resize(size_t{lanes_.last_number()} + 1);
  with_index([this](IdIndex&) {
    complete_ = std::ranges::all_of(lanes_.all(), [this](Lane* lane) { return read_lane(*lane); });
  });
  if (complete_) return true;
  queue_.watch_disk();
  if (pages_.trim() && lanes_.read_failure().empty()) return true;
  warn(
      "cannot read its job ids, because the disk is full or fails, so it refuses cancels and "
      "publishes with an id");
  return false;
}

/// Returns true at the end of the log. An empty one needs no budget.
bool KnownIds::read_lane(Lane& lane) {
  for (bool at_end = false; pages_.trim();) {
    const uint64_t loads = pages_.loads();
    Fetched fetched;
    const RecordView& record = fetched.record;
    if (!index_.link_next(at_end)) {
      if (at_end) return true;
      const Fetch fetch = JobLog(*lane.log).next_remembered(unread_[lane.number], fetched);
      if (fetch == Fetch::pending) break;
      at_end = fetch == Fetch::none;
      if (at_end) continue;
      newest_ms_ = std::max(newest_ms_, record.published_ms);
      if (const auto id = id_in(record.header))
        index_.add_later(*id, id_entry_of(lane, fetched.position, record));
    }
    work_.count_steps(1 + (pages_.loads() - loads) * kStepsPerScratchLoad,
                      record.header.size() + record.body.bytes().size());
    if (!work_.may_step()) break;
  }
  return false;
}

// -- Sweeping

void KnownIds::sweep(uint64_t messages) {
  if (!complete_) return;
  if (unswept_.empty()) begin_sweep(messages);
  while (!unswept_.empty() && (owed_cells_ > 0 || work_.may_step())) {
    const uint64_t start = unswept_.back();
    unswept_.pop_back();
    if (!young_lanes_[lane_of_message(start)]) sweep_page(start);
    if (!unswept_.empty()) continue;
    constexpr uint64_t kPauseMs = 10'000, kEntriesPerMs = 10;
    swept_size_ = index_.size();
    next_sweep_ms_ = queue_.now_ms() + kPauseMs + swept_size_ / kEntriesPerMs;
    queue_.schedule();
  }
  owed_cells_ = 0;
}

void KnownIds::begin_sweep(uint64_t messages) {
  constexpr uint64_t kGrowthMin = 1024;
  const uint64_t size = index_.size();
  if (size <= messages + messages / kSweepFactor) return;
  const bool has_grown = size >= swept_size_ + swept_size_ / kSweepFactor + kGrowthMin;
  if (!has_grown && queue_.now_ms() < next_sweep_ms_) {
    if (!timer_.scheduled()) queue_.schedule_at(timer_, next_sweep_ms_);
    return;
  }
  if (messages == 0 && size >= kGrowthMin && !is_in_window({.arrived_ms = newest_ms_}))
    return clear();
  unswept_ = index_.page_starts();
  std::ranges::sort(unswept_, std::greater());
  young_lanes_.reset();
}

void KnownIds::sweep_page(uint64_t start) {
  using Verdict = IdIndex::Verdict;
  const uint64_t loads = pages_.loads();
  uint64_t cells = 1;
  with_index([&](IdIndex& index) {
    young_lanes_[lane_of_message(start)] = index.walk_page(start, [&](const IdIndex::Entry& entry) {
      ++cells;
      if (is_in_window(entry)) return Verdict::stop;
      return is_live(entry) || is_dying(entry) ? Verdict::keep : Verdict::remove;
    });
  });
  owed_cells_ -= std::min(owed_cells_, cells);
  work_.count_steps(cells + (pages_.loads() - loads) * kStepsPerScratchLoad);
}

}  // namespace tarry
