#include "queue/ready/lanes.h"

#include <algorithm>
#include <utility>

#include "queue/shard/queue_shard_impl.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/queue/dead_letter_sink.h"
#include "tarrymq/queue/flow.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

struct LogSizes {
  uint64_t disk_bytes = 0, memory_bytes = 0, segments = 0;

  LogSizes& add(const MessageLog& log) {
    disk_bytes += log.disk_bytes();
    memory_bytes += log.memory_bytes();
    segments += log.segment_count();
    return *this;
  }
  void publish(QueueFigures& figures) const {
    figures.set(Figure::disk_bytes, disk_bytes);
    figures.set(Figure::memory_bytes, memory_bytes);
    figures.set(Figure::segments, segments);
  }
};

}  // namespace

uint8_t Lanes::last_number() const {
  return queue_.identity.has_quorum_priorities()
             ? kQuorumPriorityMax
             : static_cast<uint8_t>(queue_.identity.max_priority);
}

uint8_t Lanes::number_for(std::optional<uint8_t> priority) const {
  if (!queue_.identity.has_quorum_priorities())
    return std::min(priority.value_or(0), last_number());
  // Groups are sorted from the highest lane down, so only the lowest keeps them in order.
  if (const auto& flow = queue_.settings().flow; flow && flow->group_order != GroupOrder::none)
    return existing_.empty() ? 0 : existing_.front()->number;
  uint8_t number = std::min(priority.value_or(kQuorumPriorityDefault), kQuorumPriorityMax);
  if (number == kQuorumPriorityDefault) return 0;
  if (number < kQuorumPriorityDefault) ++number;
  DeadLetterSink* broker = queue_.letter_sink();
  return find(number) || !broker || broker->admit_priority_lane() ? number : 0;
}

/// In a quorum queue, what has come back goes before the new messages of every priority.
Lane* Lanes::overtaking_lane() const {
  if (!queue_.identity.has_quorum_priorities()) return nullptr;
  for (size_t i = existing_.size(); i-- > 0;) {
    if (existing_[i]->unpaced_back() > 0) return existing_[i];
  }
  Lane* first = find(0);
  return first && first->log->may_have_urgent() && first->log->fresh_count() > 0 ? first : nullptr;
}

Lane* Lanes::create(uint8_t number) {
  constexpr uint64_t kOpenErrorLogMs = 1000;
  auto log = MessageLog::open(queue_.store, queue_.log_options(number));
  if (log) {
    Lane& lane = adopt(number, std::move(*log));
    lane.report_changes(queue_.has_groups());  // Its first message may end before the next turn.
    return &lane;
  }
  if (queue_.now_ms() < last_open_error_ms_ + kOpenErrorLogMs) return nullptr;
  last_open_error_ms_ = queue_.now_ms();
  queue_.home.impl().log->error("{}: cannot open its log, so publishes are refused: {}",
                                queue_.label(), log.error().message());
  return nullptr;
}

Lane& Lanes::adopt(uint8_t number, std::unique_ptr<MessageLog> log) {
  if (by_number_.size() <= number) by_number_.resize(size_t{number} + 1);
  Lane& lane = *(by_number_[number] = std::make_unique<Lane>(queue_, number, std::move(log)));
  if (queue_.identity.has_quorum_priorities() && number <= kQuorumPriorityDefault)
    lane.priority = number == 0 ? kQuorumPriorityDefault : static_cast<uint8_t>(number - 1);
  lane.log->set_waker([this] { queue_.schedule(); });
  lane.log->set_size_watcher([this] { publish_sizes(); });
  existing_.insert(std::ranges::lower_bound(existing_, lane.priority, {}, &Lane::priority), &lane);
  return lane;
}

/// This happens while a cluster has an older format. It is not inlined, because it would cost every
/// other publish a few instructions.
[[gnu::noinline]] void Lanes::note_high_priority(Lane& lane) const {
  const auto& flow = queue_.settings().flow;
  if (!queue_.identity.has_quorum_priorities() || (flow && flow->group_order != GroupOrder::none))
    return;
  const Position end = lane.log->end_position();
  lane.log->mark_urgent({end.segment, end.ordinal - 1, 0});
}

Result<std::unique_ptr<MessageLog>> Lanes::recover_log(uint8_t number, SeeParked in_batch,
                                                       SeeDying see_dying) {
  MessageLog::Options options = queue_.log_options(number);
  options.queue_ttl_ms = [this](uint32_t segment) { return queue_.ttls.ttl_ms_in(segment); };
  options.in_batch = std::move(in_batch);
  options.see_dying = std::move(see_dying);
  options.is_letter = [](ByteSpan header) {
    const auto view = PropertiesView::parse(header);
    return view && view->has_fault;
  };
  return MessageLog::open(queue_.store, options);
}

Lane& Lanes::adopt_recovered(uint8_t number, std::unique_ptr<MessageLog> log) {
  Lane& lane = adopt(number, std::move(log));
  // If any message may have an expiration, all of them are checked until the queue is empty.
  lane.own_ttl_seen = lane.log->has_recovered_ttl();
  lane.greatest_own_expiry = UINT64_MAX;
  if (lane.own_ttl_seen) lane.ttl_search.emplace();
  persistent_seen_ = 1;
  if (FailureLog(*lane.log).may_hold_letters()) note_letter();
  return lane;
}

Lanes::List Lanes::release() {
  for (Lane* lane : std::exchange(existing_, {})) {
    // The log may outlive the queue, and its label refers to the profile.
    lane->log->set_waker([profile = queue_.profile()] {});
    lane->log->set_size_watcher({});
  }
  return std::exchange(by_number_, {});
}

bool Lanes::idle() const {
  if (existing_.size() != 1) return existing_.empty() && last_open_error_ms_ == 0;
  const Lane& lane = *existing_.front();
  return lane.idle() && (lane.arrivals_ticket == 0 || queue_.store.passed(lane.arrivals_ticket));
}

SleepingLanes Lanes::fall_asleep(std::function<void()> ask_for_turn) {
  if (existing_.empty()) return {};
  Lane& lane = *existing_.front();
  lane.log->set_waker(std::move(ask_for_turn));
  lane.log->set_size_watcher(
      [&log = *lane.log, &figures = queue_.figures()] { LogSizes().add(log).publish(figures); });
  return {std::move(lane.log), transient_seen_, persistent_seen_, lane.number};
}

void Lanes::wake(SleepingLanes lanes) {
  if (lanes.log) adopt(lanes.number, std::move(lanes.log)).greatest_own_expiry = UINT64_MAX;
  transient_seen_ = lanes.transient_seen;
  persistent_seen_ = lanes.persistent_seen;
}

Lane* Lanes::find_live(uint8_t number, const Position& position) const {
  Lane* lane = find(number);
  return lane && lane->log->live(position) && !lane->is_withdrawn(position) ? lane : nullptr;
}

size_t Lanes::unpacked_returns() const {
  size_t count = 0;
  for (const Lane* lane : existing_) count += lane->came_back().unpacked_due_count();
  return count;
}

void Lanes::publish_sizes() {
  LogSizes sizes;
  for (const Lane* lane : existing_) sizes.add(*lane->log);
  sizes.publish(queue_.figures());
}

uint64_t Lanes::persistent_share(uint64_t count) const {
  if (transient_seen_ == 0) return count;
  return count * persistent_seen_ / (persistent_seen_ + transient_seen_);
}

void Lanes::note_empty() {
  transient_seen_ = persistent_seen_ = 0;
  queue_.figures().may_hold_letters.store(false, std::memory_order_relaxed);
  for (Lane* lane : existing_) lane->own_ttl_seen = false;
}

bool Lanes::holds_move(const Origin& origin) const {
  return std::ranges::any_of(existing_, [&](Lane* lane) { return lane->log->holds_move(origin); });
}

/// A persistent message that was moved here must be on the disk before it moves on. Otherwise a
/// power cut could keep the copy in the next queue and lose this one, and the first source would
/// send the message again. A transient queue stores nothing, so it waits until the source has
/// durably dropped its copy.
void Lanes::note_arrival(Lane& lane, const Position& position, const Origin& origin) const {
  if (!queue_.identity.durable) return lane.open_arrivals.add(origin, position_key(position));
  if (lane.arrivals_ticket == 0 || queue_.store.passed(lane.arrivals_ticket))
    lane.arrivals_from = position_key(position);
  lane.arrivals_ticket = queue_.store.ticket();
}

Ticket Lanes::arrival_ticket(Lane& lane, const Run& run) const {
  if (lane.arrivals_ticket == 0) [[likely]]
    return 0;
  if (queue_.store.passed(lane.arrivals_ticket)) return lane.arrivals_ticket = 0;
  return position_key(run.first) + run.count > lane.arrivals_from ? lane.arrivals_ticket : 0;
}

void Lanes::close_move(const Origin& origin) {
  for (Lane* lane : existing_) {
    lane->log->close_move(origin);
    if (lane->open_arrivals.close(origin) || queue_.ending()) queue_.schedule();
  }
}

bool Lanes::has_open_moves() const {
  return std::ranges::any_of(existing_, [](Lane* lane) { return lane->log->has_open_moves(); });
}

std::string_view Lanes::read_failure() const {
  for (const Lane* lane : existing_) {
    if (!lane->log->read_failure().empty()) return lane->log->read_failure();
  }
  return {};
}

std::optional<PeerError> Lanes::disk_error() const {
  if (const std::string_view failure = read_failure(); !failure.empty()) {
    return PeerError::soft(506, queue_.label(": ").append(failure));
  }
  if (!queue_.store.store().refuses_appends()) return std::nullopt;
  return PeerError::soft(506, queue_.label(": the disk is full or writes to it fail"));
}

}  // namespace tarry
