#include "queue/flow/flow.h"

#include <algorithm>
#include <utility>

#include "queue/flow/group_key.h"
#include "queue/shard/queue_shard_impl.h"
#include "tarrymq/runtime/error_text.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/private_log.h"

namespace tarry {
namespace {

struct FlowFigures {
  GroupTurns::Counts counts{};
  uint64_t breaker_open = 0, paused = 0, unsorted = 0, suspects = 0, held_back = 0;
};

void publish(QueueFigures& figures, const FlowFigures& flow) {
  figures.set(Figure::groups, flow.counts.groups);
  figures.set(Figure::groups_halted, flow.counts.halted);
  figures.set(Figure::groups_planned, flow.counts.behind_plans);
  figures.set(Figure::groups_breaker_open, flow.counts.breakers_open);
  figures.set(Figure::breaker_open, flow.breaker_open);
  figures.set(Figure::paused, flow.paused);
  figures.set(Figure::unsorted, flow.unsorted);
  figures.set(Figure::suspects, flow.suspects);
  figures.set(Figure::held_back, flow.held_back);
}

bool has_ready_newcomer(const Lanes& lanes, const Breaker& breaker) {
  const auto message = breaker.newcomer();
  const Lane* lane = message ? lanes.find(lane_of_message(*message)) : nullptr;
  const auto ready = lane ? lane->came_back().find(position_of_message(*message)) : std::nullopt;
  return ready && ready->past == Past::delivered && ready->place != Place::paced;
}

/// Suspects take turns by lane and position, beginning behind the one that has failed last.
Fetch next_suspect(Lanes& lanes, uint64_t last_failed, Pick& pick) {
  const auto last = std::pair(lane_of_message(last_failed), position_of_message(last_failed));
  std::optional<std::tuple<bool, uint8_t, Position>> best;
  const auto offer = [&](const Lane& lane, Place place, CameBack::Key from) {
    const auto suspect = lane.came_back().first(place, kSuspects, from);
    if (!suspect) return;
    const std::tuple one(std::pair(lane.number, suspect->run.first) <= last, lane.number,
                         suspect->run.first);
    if (!best || one < *best) best = one;
  };
  for (const Lane* lane : lanes.all()) {
    for (const Place place : {Place::due, Place::requeued, Place::paced}) {
      offer(*lane, place, {ReadyRun::kByPosition, 0});
      offer(*lane, place, {ReadyRun::kByPosition, position_key(last.second) + 1});
    }
  }
  if (!best) return Fetch::none;
  pick.lane = &lanes.at(std::get<uint8_t>(*best));
  return pick.lane->head_at(std::get<Position>(*best), pick.head);
}

Fetch next_new(Lane& lane, bool newest, Head& head) {
  const bool has_fresh = lane.log->fresh_count() > 0;
  if (const auto last = newest && has_fresh ? lane.log->last_fresh() : std::nullopt)
    return lane.head_at(*last, head);
  const CameBack& back = lane.came_back();
  for (const Place place : {Place::due, Place::requeued}) {
    if (const auto one = newest ? back.last(place, Past::none) : back.first(place, kNew))
      return lane.head_at(one->run.first, head);
  }
  return has_fresh ? lane.fresh_head(head) : Fetch::none;
}

/// In the usual order, one bad message whose retry is always due would be every probe.
Fetch next_old_probe(Lanes& lanes, const Breaker& breaker, Pick& pick) {
  if (has_ready_newcomer(lanes, breaker)) {
    pick.lane = &lanes.at(lane_of_message(*breaker.newcomer()));
    return pick.lane->head_at(position_of_message(*breaker.newcomer()), pick.head);
  }
  std::vector<std::pair<Lane*, Position>> kinds;
  for (size_t i = lanes.all().size(); i-- > 0;) {
    Lane* lane = lanes.all()[i];
    for (const auto& one :
         {lane->came_back().first(Place::due, kNoSuspects),
          lane->came_back().first(Place::requeued, kNoSuspects), lane->next_paced(kNoSuspects)}) {
      if (one) kinds.emplace_back(lane, one->run.first);
    }
  }
  if (kinds.empty()) return Fetch::none;
  const auto [lane, position] = kinds[breaker.kind_to_probe(kinds.size())];
  return (pick.lane = lane)->head_at(position, pick.head);
}

/// Finds the message of the wanted kind while no group has a say, which needs no index.
/// Only Want::suspect gives a suspect.
Fetch next_ungrouped(Lanes& lanes, const Suspects& suspects, const Breaker& breaker, Want want,
                     Pick& pick) {
  if (want == Want::suspect) return next_suspect(lanes, suspects.last_failed(), pick);
  for (size_t i = lanes.all().size(); i-- > 0;) {
    Lane& lane = *(pick.lane = lanes.all()[i]);
    Fetch fetch = Fetch::none;
    if (want != Want::usual) fetch = next_new(lane, want == Want::newest_new, pick.head);
    if (fetch == Fetch::none && !is_probe(want)) fetch = lane.head(pick.head, kNoSuspects);
    if (fetch != Fetch::none) return fetch;
  }
  if (!is_probe(want)) return Fetch::none;
  const Fetch fetch = next_old_probe(lanes, breaker, pick);
  return fetch != Fetch::none ? fetch : next_ungrouped(lanes, suspects, breaker, Want::usual, pick);
}

}  // namespace

Flow::Flow(QueueContext& queue, Lanes& lanes, WorkShare& work, const Consumers& consumers)
    : queue_(queue),
      lanes_(lanes),
      work_(work),
      pages_(queue.home.impl().scratch),
      suspects_(queue, consumers) {
  queue_.flow = this;
  queue_.suspects = &suspects_.all();
}

Flow::~Flow() {
  queue_.flow = nullptr;
  queue_.suspects = nullptr;
  for (Lane* lane : lanes_.all()) {
    lane->report_changes(false);
    lane->forget_suspects();
  }
  publish(queue_.figures(), {});
  if (groups_) {
    groups_.reset();
    pages_.trim();
  }
}

void Flow::configure() {
  const auto previous = std::exchange(configured_, queue_.settings().flow);
  const FlowSettings before = previous ? *previous : FlowSettings{};
  const FlowSettings& now = settings();
  if (now.breaker_failures == 0) {
    close_breaker();
    has_succeeded_ = false;
  }
  if (now.isolate_suspects != before.isolate_suspects) {
    for (Lane* lane : lanes_.all()) lane->forget_suspects();
    suspects_.reset(now.isolate_suspects);
  }
  const auto ordered = [](const FlowSettings& one) { return one.group_order != GroupOrder::none; };
  if (now.group_by != before.group_by || ordered(now) != ordered(before)) {
    start_index();
  } else if (now != before) {
    with_groups([](Groups& groups) { groups.turns().configure(); });
  }
  configure_lanes();
  queue_.figures().set(Figure::paused, paused());
}

void Flow::configure_lanes() {
  for (Lane* lane : lanes_.all()) {
    lane->report_changes(has_groups() || settings().isolate_suspects);
    if (goes_by_groups() && lane->came_back().unpacked_due_count() > 0) lane->pack();
  }
}

void Flow::start_index() {
  groups_.reset();
  if (has_groups()) groups_ = std::make_unique<Groups>(queue_, lanes_, work_, breaker_);
  ++index_number_;
  streak_.clear();  // The new index has other hashes, so a group would count twice.
  failed_.clear();
  pages_.trim();
  queue_.schedule();
}

void Flow::lose_index(const std::string& why) {
  warn("cannot read its index of groups, and sorts its messages again: " + why);
  start_index();
}

void Flow::purge() {
  suspects_.forget_purged(lanes_);
  if (groups_) start_index();
}

void Flow::warn(const std::string& text, const std::string& brief) {
  if (queue_.now_ms() < next_warning_ms_) return;
  next_warning_ms_ = queue_.now_ms() + 1000;
  log_private("queue", LogLevel::warn, queue_.label() + " " + text,
              {{LogReaders::Kind::of_queue, queue_.identity.vhost, queue_.identity.name},
               queue_.label() + " " + (brief.empty() ? text : brief)});
}

// -- The turn

bool Flow::follow_changes() {
  bool changed = false;
  for (Lane* lane : lanes_.all()) {
    if (!lane->has_changes()) continue;
    changed = true;
    for (const Run& run : lane->changes()) {
      for (uint32_t i = 0; i < run.count && suspects_.has_losses(); ++i)
        suspects_.follow(*lane, nth_of(run, i));
    }
    with_groups([&](Groups& groups) { groups.follow(*lane, lane->changes()); });
    lane->clear_changes();
  }
  find_newcomer();
  return changed;
}

/// The answer is kept, because reading the index may fail and most of those who ask are const.
void Flow::find_newcomer() {
  groups_have_newcomer_ = false;
  if (!breaker_.newcomer()) return;
  with_groups([this](Groups& groups) { groups_have_newcomer_ = groups.turns().has_newcomer(); });
}

void Flow::prepare() {
  configured_ ? configure_lanes() : configure();  // A lane may be new.
  follow_changes();
  with_groups([](Groups& groups) {
    groups.turns().wake();
    groups.sort();
  });
  find_newcomer();
  suspects_.begin_pass();
  loads_before_pass_ = pages_.loads();
}

/// Returns 0 if the queue as a whole may deliver, and otherwise the time at which it may.
uint64_t Flow::held_until_ms() const {
  return std::max({paused() ? settings().paused_until_ms : 0, rate_wait_ms(),
                   breaker_.wait_until_ms(settings(), queue_.now_ms(), best_probe())});
}

Breaker::Candidate Flow::best_probe() const {
  if (!breaker_.is_open() || has_new_probe()) return Breaker::Candidate::fresh;
  const bool has_newcomer = groups_ ? groups_have_newcomer_ : has_ready_newcomer(lanes_, breaker_);
  return has_newcomer ? Breaker::Candidate::newcomer : Breaker::Candidate::old;
}

bool Flow::has_new_probe() const {
  return breaker_.is_open() && (groups_ ? groups_->turns().has_new() : lanes_.new_count() > 0);
}

bool Flow::has_failed(uint64_t message) const { return std::ranges::count(failed_, message) > 0; }

bool Flow::may_deliver() const {
  if (held_until_ms() != 0) return false;
  const Groups* groups = deciding_groups();
  return groups ? groups->may_deliver() : lanes_.highest_ready() || lanes_.suspect_count() > 0;
}

Deliverable Flow::deliverable() const {
  const uint64_t ready = lanes_.ready();
  Deliverable now;
  const Groups* groups = deciding_groups();
  if (groups) {
    now.messages = std::min(ready, groups_->turns().counts().deliverable);
    now.starved = !groups_->turns().has_turn_besides_suspects();
  } else {
    const uint64_t others = ready - lanes_.suspect_count();
    now.messages = std::min(ready, others + 1);
    now.starved = others == 0;
  }
  if (breaker_.is_open()) {
    now.messages = std::min<uint64_t>(now.messages, 1);
    now.starved = !has_new_probe();
  }
  if (settings().rate) now.messages = std::min<uint64_t>(now.messages, settings().rate->burst);
  if (!may_deliver()) now.messages = 0;
  const auto is_queue = [](const KeySource& one) { return one.kind == KeySource::Kind::queue; };
  // Nothing overtakes in a single group with order.
  if (has_groups() && settings().group_order != GroupOrder::none &&
      std::ranges::all_of(*settings().group_by, is_queue))
    return {now.messages};
  if (paused() || (groups && !groups->all_sorted())) now.starved = false;
  now.chooses = goes_by_groups() || breaker_.is_open();
  return now;
}

uint64_t Flow::deliverable_with(uint64_t outside) const {
  const FlowSettings& flow = settings();
  const uint64_t ready = lanes_.ready();
  if (paused() || probes()) return deliverable_;
  if (deliverable_ == ready) return ready + (flow.rate ? 0 : outside);
  if (deliverable_ == 0 || (!flow.rate && !flow.group_rate)) return deliverable_;
  const auto in_a_second = [](const Rate& rate) {
    return std::max<uint64_t>(rate.burst, uint64_t{1000} * rate.count / rate.period_ms);
  };
  uint64_t count = deciding_groups() ? groups_->turns().counts().deliverable : ready;
  if (flow.group_rate && !flow.group_limit && flow.group_order == GroupOrder::none &&
      breakers_since_ms() == 0)
    count *= in_a_second(*flow.group_rate) / flow.group_rate->burst;
  return std::min({count, ready, flow.rate ? in_a_second(*flow.rate) : ready});
}

/// While the breaker is open, suspects take turns with the other old messages (flow-spec 23).
bool Flow::suspect_waits() const {
  const bool yields =
      breaker_.is_open() && (!breaker_.probes_suspect() || best_probe() != Breaker::Candidate::old);
  if (deciding_groups()) {
    const GroupTurns& turns = groups_->turns();
    return turns.has_suspect() && !(yields && turns.has_turn_besides_suspects());
  }
  const uint64_t ready = lanes_.suspect_count();
  return ready > 0 && !(yields && lanes_.unpaced() > ready);
}

Fetch Flow::next(ConnectionId connection, Pick& pick) {
  follow_changes();
  if (held_until_ms() != 0) return Fetch::none;
  if (deciding_groups() && has_read_enough()) {
    queue_.schedule();
    return Fetch::pending;
  }
  using Access = Suspects::Access;
  const bool suspect = suspect_waits();
  const Access access =
      settings().isolate_suspects ? suspects_.access_of(connection, suspect) : Access::all;
  if (access == Access::none) return Fetch::none;
  if (access == Access::suspects) return find(Want::suspect, pick);
  Want want = failed_.empty() ? Want::usual : Want::new_first;
  if (breaker_.is_open()) want = breaker_.probes_newest() ? Want::newest_new : Want::oldest_new;
  if (access != Access::all || (!suspect && (deciding_groups() || lanes_.suspect_count() == 0)))
    return find(want, pick);
  // A full disk cannot count a loss, so a message that kills the worker would block all others.
  Fetch fetch = !suspect || queue_.disk_refuses() ? Fetch::none : find(Want::suspect, pick);
  // Only other messages can show whether one that has just failed met an outage.
  if (fetch == Fetch::pending ||
      (fetch == Fetch::ok && (breaker_.is_open() || !has_failed(pick.message()))))
    return fetch;
  fetch = find(want, pick = {});
  return fetch == Fetch::none ? find(Want::suspect, pick) : fetch;
}

Fetch Flow::find(Want want, Pick& pick) {
  if (!deciding_groups()) return next_ungrouped(lanes_, suspects_, breaker_, want, pick);
  Fetch fetch = Fetch::pending;
  with_groups([&](Groups& groups) { fetch = groups.next(want, pick); });
  return fetch;
}

void Flow::note_handed_out(const Pick& pick, ConnectionId connection, ConsumerId consumer) {
  const uint64_t message = pick.message();
  if (settings().rate) bucket_.spend(*settings().rate, queue_.time());
  const bool is_old = pick.head.redelivered && !has_new_probe();
  breaker_.note_delivery(message, queue_.now_ceil_ms(),
                         past_of(!pick.head.redelivered, suspects_.contains(message)), is_old);
  if (settings().isolate_suspects) suspects_.note_handed_out(message, connection, consumer);
  with_groups([&](Groups& groups) { groups.note_handed_out(message); });
  groups_have_newcomer_ = false;
}

void Flow::note_calm_deliveries(std::span<const Delivery> deliveries, const Consumer& consumer) {
  if (deliveries.empty()) return;
  for (const Delivery& one : deliveries) {
    if (one.redelivered)
      breaker_.note_delivery(message_id(one.lane, one.position), queue_.now_ceil_ms(),
                             Past::delivered, true);
  }
  if (!goes_by_groups()) {
    with_groups([&](Groups& groups) {
      for (const Delivery& one : deliveries)
        groups.note_handed_out(message_id(one.lane, one.position));
    });
  }
  if (settings().isolate_suspects) suspects_.count_handed_out(consumer, deliveries.size());
}

/// Otherwise a program that gets messages until none is left would stop too early.
bool Flow::delivers_soon(Ticket& ticket, uint8_t& syncs) const {
  constexpr uint8_t kSyncsMax = 4;  // Another settlement may come in during each.
  if (!deciding_groups() || held_until_ms() != 0) return false;
  // A suspect does not count, because the one who waits may not be allowed to take it.
  if (groups_->may_deliver() && groups_->turns().has_turn_besides_suspects()) return false;
  if (!groups_->all_sorted() && !groups_->stalled()) return true;
  const Ticket awaited = groups_->turns().awaited_ticket();
  if (awaited != 0 && queue_.store.passed(ticket) && syncs < kSyncsMax) {
    ticket = awaited;
    ++syncs;
    return true;  // Even if that one has just passed, its groups move only in the next turn.
  }
  return awaited != 0 && !queue_.store.passed(ticket);
}

void Flow::end_turn(uint64_t messages, uint64_t planned) {
  if (follow_changes() && may_deliver()) queue_.schedule();
  if (messages == planned && breaker_.is_open()) close_breaker();
  for (Lane* lane : lanes_.all()) {
    if (!with_groups([&](Groups& groups) { groups.advance_cursor(*lane); }))
      lane->log->advance_cursor();
    if (deciding_groups()) lane->pack();
  }
  uint64_t next_ms =
      std::min(paused() ? settings().paused_until_ms : UINT64_MAX, suspects_.wake_ms());
  if (const uint64_t held_ms = messages > 0 ? held_until_ms() : 0)
    next_ms = std::min(next_ms, held_ms);
  if (groups_) next_ms = std::min(next_ms, groups_->turns().end_turn());
  next_ms == UINT64_MAX ? timer_.cancel() : queue_.schedule_at(timer_, next_ms);

  deliverable_ = deliverable().messages;
  const uint64_t sorted = !groups_ || groups_->all_sorted() ? messages : groups_->member_count();
  publish(queue_.figures(), {groups_ ? groups_->turns().counts() : GroupTurns::Counts{},
                             breaker_.is_open(), paused(), messages - std::min(messages, sorted),
                             suspects_.count(), lanes_.ready() - deliverable_});
}

// -- Settlements and the queue's breaker

Return Flow::note_settled(uint8_t lane, const Position& position, ConsumerId consumer,
                          Ending ending, std::string_view error) {
  const uint64_t message = message_id(lane, position);
  const bool has_breaker = settings().breaker_failures > 0;
  bool free = false, delayed = ending.failure;
  if (settings().isolate_suspects) {
    using Blame = Suspects::Blame;
    const bool crashes_again = ending.lost && !ending.orderly && suspects_.contains(message);
    const Blame blame = suspects_.note_settled(message, consumer, ending);
    free = ending.lost && blame != Blame::certain;
    if (free) ending.at_limit = false;
    if (free && ending.orderly) delayed = false;
    if (blame == Blame::certain && has_breaker) {
      delayed = true;
      suspects_.note_failure(message);
    }
    // In a streak, new messages go first, so each worker that exits has different ones.
    ending.failure = delayed || blame >= (failed_.empty() ? Blame::likely : Blame::possible);
    // It waits like a failure, so that operators see it before anybody knows whom to blame.
    if (crashes_again && has_breaker) delayed = true;
  }
  if (has_breaker && weigh(message, ending, error) && ending.comes_back) free = true;
  queue_.counts.add(Figure::free_returns, free);
  return {free, delayed};
}

void Flow::note_successes(std::span<const SettleRun> runs) {
  const bool has_breaker = settings().breaker_failures > 0, isolates = settings().isolate_suspects;
  uint64_t uncounted = 0;
  for (size_t n = 0; n < runs.size(); ++n) {
    const SettleRun& one = runs[n];
    const uint64_t first = message_id(one.lane, one.run.first);
    if (isolates && (suspects_.has_losses() || one.consumer == ConsumerId{})) {
      for (uint32_t i = 0; i < one.run.count; ++i)
        suspects_.note_settled(first + i, one.consumer, {.success = true, .by_consumer = true});
    } else if (isolates) {
      uncounted += one.run.count;
      if (n + 1 == runs.size() || runs[n + 1].consumer != one.consumer)
        suspects_.count_settled(one.consumer, std::exchange(uncounted, 0));
    }
    if (has_breaker && groups_ && groups_->deliveries_counted())
      with_groups([&](Groups& groups) { groups.turns().note_successes(first, one.run.count); });
  }
  if (!has_breaker || runs.empty()) return;
  close_breaker();
  has_succeeded_ = true;
}

void Flow::note_late_success(uint64_t message) {
  if (settings().breaker_failures == 0) return;
  if (groups_ && groups_->deliveries_counted())
    with_groups([&](Groups& groups) { groups.turns().note_late_success(message); });
  close_breaker();
}

/// Returns true if an open breaker spares the message.
bool Flow::weigh(uint64_t message, const Ending& ending, std::string_view error) {
  GroupTurns::Standing group{message};
  // While their groups are unknown, the failures of one key would pass for those of many.
  const bool sorted = !groups_ || groups_->deliveries_counted();
  with_groups([&](Groups& groups) {
    if (sorted) group = groups.turns().note_settled(message, ending, breaker_.is_open());
  });
  if (ending.success) close_breaker();
  has_succeeded_ |= ending.success;
  if (ending.failure && !error.empty()) last_error_ = error;
  const bool first_probe = breaker_.note_settled(message, queue_.now_ceil_ms());
  if ((first_probe && ending.failure) || group.failed_first_probe) {
    const std::string whose =
        first_probe
            ? "its breaker"
            : "the breaker of " + group_in_log(*settings().group_by, *group.failed_first_probe);
    const auto text_for = [](const std::string& breaker) {
      return "holds messages back, because " + breaker + " is open and the first probe failed";
    };
    warn(printable(
             text_for(whose) + std::string(error.empty() ? "" : ": ").append(error_line(error)),
             1024),
         text_for(first_probe ? whose : "the breaker of a group"));
  }
  const bool spared = group.spared || breaker_.spares(settings(), queue_.now_ms());
  if (!ending.failure || !sorted || group.under_breaker || breaker_.is_open()) return spared;
  if (failed_.size() < settings().breaker_failures) {
    if (!has_failed(message)) failed_.push_back(message);
  } else if (ending.at_limit && !spared) {
    open_breaker();
    return true;
  }
  // A message that has failed while others succeeded is no sign of an outage.
  if (ending.retried && has_succeeded_) return spared;
  if (std::ranges::count(streak_, group.identity) == 0) streak_.push_back(group.identity);
  if (streak_.size() >= settings().breaker_failures) open_breaker();
  return spared;
}

void Flow::open_breaker() {
  breaker_.open(queue_.now_ceil_ms());
  has_succeeded_ = false;
  if (groups_) groups_->turns().review_all();
}

void Flow::close_breaker() {
  if (groups_ && breaker_.is_open()) groups_->turns().review_all();
  breaker_ = {};
  streak_.clear();
  failed_.clear();
  last_error_.clear();
}

void Flow::close_breakers() {
  close_breaker();
  if (groups_) groups_->turns().close_breakers();
  queue_.figures().set(Figure::breaker_open, 0);
  queue_.figures().set(Figure::groups_breaker_open, 0);
}

void Flow::note_halt(std::string_view key) {
  const std::string until =
      " until an operator redelivers, dead-letters or drops its oldest message";
  warn("has halted " + group_in_log(*settings().group_by, printable(key)) + until,
       "has halted a group" + until);
}

void Flow::note_stopped_feed() {
  constexpr uint64_t kHourMs = 3'600'000;
  QueueFigures& figures = queue_.figures();
  if (figures[Figure::feed_stalled_ms] == 0 && figures[Figure::feed_backlog] > 0)
    figures.set(Figure::feed_stalled_ms, queue_.now_ms());
  if (queue_.now_ms() < next_feed_warning_ms_) return;
  next_feed_warning_ms_ = queue_.now_ms() + kHourMs;
  queue_.home.impl().log->warn(
      "{} is full with {} messages ({} bytes) that it holds back, so all others wait in its "
      "stream; release those keys, or raise the length limit (a policy cannot raise a declared "
      "one)",
      queue_.label(), lanes_.ready(), lanes_.ready_bytes());
}

uint64_t Flow::breakers_since_ms() const {
  if (breaker_.is_open() || !groups_) return breaker_.opened_ms();
  const GroupTurns::Counts& counts = groups_->turns().counts();
  return counts.breakers_open > 0 ? counts.breakers_since_ms : 0;
}

std::string Flow::key_of(uint64_t message, const RecordView& record) {
  std::optional<std::string> key;
  if (record.body.in_file()) with_groups([&](Groups& groups) { key = groups.key_of(message); });
  return key ? std::move(*key) : std::string(GroupKey(settings(), record).text());
}

FlowLook Flow::look() const {
  FlowLook look{.rate_reached = rate_wait_ms() != 0 && lanes_.ready() > 0};
  if (groups_) look.without_key = groups_->turns().counts().without_key;
  if (!breaker_.is_open()) return look;
  look.breaker = {true, breaker_.opened_ms(), breaker_.next_probe_ms(settings(), best_probe()),
                  breaker_.spares(settings(), queue_.now_ms()), last_error_};
  return look;
}

}  // namespace tarry
