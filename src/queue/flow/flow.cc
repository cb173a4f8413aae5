#include "queue/flow/flow.h"

#include <algorithm>
#include <utility>

#include "queue/flow/group_key.h"
#include "queue/shard/queue_shard_impl.h"
#include "tarrymq/runtime/error_text.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/private_log.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

constexpr Rate kTrialRate{1, 1000, 50};  // flow-spec 23

struct FlowFigures {
  GroupTurns::Counts counts{};
  uint64_t breaker_open = 0, paused = 0, unsorted = 0, suspects = 0, held_back = 0;
  uint64_t resting = 0, failing = 0;  // workers
  bool has_tenants = false;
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
  figures.set(Figure::workers_failing, flow.failing);
  figures.set(Figure::workers_resting, flow.resting);
  figures.set(Figure::tenants_down, flow.has_tenants ? flow.counts.breakers_open : 0);
}

bool has_ready_newcomer(const Lanes& lanes, const Breaker& breaker) {
  const auto message = breaker.newcomer();
  const Lane* lane = message ? lanes.find(lane_of_message(*message)) : nullptr;
  const auto ready = lane ? lane->came_back().find(position_of_message(*message)) : std::nullopt;
  return ready && ready->past == Past::delivered && ready->place != Place::paced;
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
    const CameBack& back = lane->came_back();
    for (const auto& one :
         {back.first(Place::due), back.first(Place::requeued), lane->next_paced()}) {
      if (one) kinds.emplace_back(lane, one->run.first);
    }
  }
  if (kinds.empty()) return Fetch::none;
  const auto [lane, position] = kinds[breaker.kind_to_probe(kinds.size())];
  return (pick.lane = lane)->head_at(position, pick.head);
}

/// Finds the message of the wanted kind while no group has a say, which needs no index.
Fetch next_ungrouped(Lanes& lanes, const Breaker& breaker, Want want, Pick& pick) {
  if (want == Want::usual)
    return (pick.lane = lanes.highest_ready()) ? pick.lane->head(pick.head) : Fetch::none;
  for (size_t i = lanes.all().size(); i-- > 0;) {
    Lane& lane = *(pick.lane = lanes.all()[i]);
    Fetch fetch = next_new(lane, want == Want::newest_new, pick.head);
    if (fetch == Fetch::none && !is_probe(want)) fetch = lane.head(pick.head);
    if (fetch != Fetch::none) return fetch;
  }
  if (!is_probe(want)) return Fetch::none;
  const Fetch fetch = next_old_probe(lanes, breaker, pick);
  return fetch != Fetch::none ? fetch : next_ungrouped(lanes, breaker, Want::usual, pick);
}

}  // namespace

Flow::Flow(QueueContext& queue, Lanes& lanes, WorkShare& work, Consumers& consumers)
    : queue_(queue),
      lanes_(lanes),
      work_(work),
      consumers_(consumers),
      pages_(queue.home.impl().scratch) {
  queue_.flow = this;
}

Flow::~Flow() {
  queue_.flow = nullptr;
  workers_.end_rests();
  for (Lane* lane : lanes_.all()) lane->report_changes(false);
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
    workers_.end_rests();
    has_succeeded_ = false;
  }
  if (!now.isolate_suspects) crashes_.clear();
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
  seeks_evidence_ = false;
  pages_.trim();
  queue_.schedule();
}

void Flow::lose_index(const std::string& why) {
  warn("cannot read its index of groups, and sorts its messages again: " + why);
  start_index();
}

void Flow::purge() {
  crashes_.follow_all(lanes_);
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
      for (uint32_t i = 0; i < run.count && !crashes_.empty(); ++i)
        crashes_.follow(lanes_, message_id(lane->number, run.first) + i);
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
  if (judges_workers()) workers_.prepare();
  loads_before_pass_ = pages_.loads();
}

/// Returns 0 if the queue as a whole may deliver, and otherwise the time at which it may.
uint64_t Flow::held_until_ms(bool by_get) const {
  // A subscriber is always quicker than a poller, and may be the one that is broken.
  const bool is_owed = by_get && is_pollers_turn_ && !breaker_.has_probe_out();
  uint64_t probe_ms = is_owed ? 0 : probe_wait_ms();
  if (probe_ms != 0 && groups_ && groups_->turns().has_untried())
    probe_ms = std::min(probe_ms, trials_.wait_until_ms(kTrialRate, queue_.time()));
  return std::max({paused() ? settings().paused_until_ms : 0, rate_wait_ms(), probe_ms});
}

Breaker::Candidate Flow::best_probe() const {
  if (!breaker_.is_open() || has_new_probe()) return Breaker::Candidate::fresh;
  const bool has_newcomer = groups_ ? groups_have_newcomer_ : has_ready_newcomer(lanes_, breaker_);
  return has_newcomer ? Breaker::Candidate::newcomer : Breaker::Candidate::old;
}

bool Flow::has_new_probe() const {
  return breaker_.is_open() && (groups_ ? groups_->turns().has_new() : lanes_.new_count() > 0);
}

bool Flow::may_deliver() const {
  if (held_until_ms() != 0) return false;
  const Groups* groups = deciding_groups();
  return groups ? groups->may_deliver() : lanes_.highest_ready() != nullptr;
}

Deliverable Flow::deliverable() const {
  const uint64_t ready = lanes_.ready();
  Deliverable now{ready, ready == 0};
  const Groups* groups = deciding_groups();
  if (groups)
    now = {std::min(ready, groups->turns().counts().deliverable), !groups->turns().has_turn()};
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

Fetch Flow::next(Pick& pick, bool by_get) {
  follow_changes();
  if (held_until_ms(by_get) != 0) return Fetch::none;
  Want want = seeks_evidence_ ? Want::new_first : Want::usual;
  if (breaker_.is_open())
    want = breaker_.probes_newest() || probe_wait_ms() != 0 ? Want::newest_new : Want::oldest_new;
  if (!deciding_groups()) return next_ungrouped(lanes_, breaker_, want, pick);
  Fetch fetch = Fetch::pending;
  has_read_enough() ? queue_.schedule()
                    : void(with_groups([&](Groups& groups) { fetch = groups.next(want, pick); }));
  return fetch;
}

void Flow::note_handed_out(const Pick& pick) {
  const uint64_t message = pick.message();
  is_pollers_turn_ = breaker_.is_open();
  if (settings().rate) bucket_.spend(*settings().rate, queue_.time());
  if (probe_wait_ms() != 0 && groups_ && groups_->turns().has_untried()) {
    trials_.spend(kTrialRate, queue_.time());
  } else {
    const bool is_new = !pick.head.redelivered;
    breaker_.note_delivery(message, queue_.now_ceil_ms(), is_new, !is_new && !has_new_probe());
  }
  with_groups([&](Groups& groups) { groups.note_handed_out(message); });
  groups_have_newcomer_ = false;
}

void Flow::note_got(const Pick& pick, ConnectionId connection) {
  note_handed_out(pick);
  is_pollers_turn_ = false;
  workers_.note_delivery(connection, nullptr, pick.message());
}

void Flow::note_probe_of(Consumer& consumer) {
  const Delivery& probe = consumer.batch.back();
  workers_.note_delivery(consumer.request.from.connection, &consumer,
                         message_id(probe.lane, probe.position));
}

void Flow::note_calm_deliveries(std::span<const Delivery> deliveries) {
  for (const Delivery& one : deliveries) {
    if (one.redelivered)
      breaker_.note_delivery(message_id(one.lane, one.position), queue_.now_ceil_ms(), false, true);
  }
  if (deliveries.empty() || goes_by_groups()) return;
  with_groups([&](Groups& groups) {
    for (const Delivery& one : deliveries)
      groups.note_handed_out(message_id(one.lane, one.position));
  });
}

/// Otherwise a program that gets messages until none is left would stop too early.
bool Flow::delivers_soon(Ticket& ticket, uint8_t& syncs) const {
  constexpr uint8_t kSyncsMax = 4;  // Another settlement may come in during each.
  if (!deciding_groups() || held_until_ms() != 0 || groups_->may_deliver()) return false;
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
      std::min(paused() ? settings().paused_until_ms : UINT64_MAX, workers_.wake_ms());
  if (const uint64_t held_ms = messages > 0 ? held_until_ms() : 0)
    next_ms = std::min(next_ms, held_ms);
  if (groups_) next_ms = std::min(next_ms, groups_->turns().end_turn());
  next_ms == UINT64_MAX ? timer_.cancel() : queue_.schedule_at(timer_, next_ms);

  deliverable_ = deliverable().messages;
  const uint64_t sorted = !groups_ || groups_->all_sorted() ? messages : groups_->member_count();
  publish(queue_.figures(), {groups_ ? groups_->turns().counts() : GroupTurns::Counts{},
                             breaker_.is_open(), paused(), messages - std::min(messages, sorted),
                             crashes_.suspect_count(), lanes_.ready() - deliverable_,
                             workers_.is_any_resting(), workers_.failing().size(),
                             settings().takes_turns});
}

// -- Settlements, and whose fault a failure is

Workers::Worker* Flow::holder_of(ConsumerId consumer, uint8_t lane, const Position& position) {
  if (const Consumer* one = consumers_.find(consumer))
    return workers_.find(one->request.from.connection);
  const Workload* workload = consumers_.other_workload(consumer);
  const auto* delivery = workload ? workload->find(lane, position) : nullptr;
  return delivery ? workers_.find(delivery->connection) : nullptr;
}

void Flow::begin_loss(std::span<const SettleRun> runs, bool is_orderly) {
  if (!settings().isolate_suspects) return;
  Crashes::Loss loss{{}, queue_.now_ms(), queue_.now_ms(), is_orderly};
  const Workload* workload = consumers_.workload_of(runs[0].consumer);
  if (const auto* oldest = workload ? workload->find(runs[0].lane, runs[0].run.first) : nullptr) {
    loss = {oldest->connection, oldest->since_ms,
            std::min(workload->busy_since_ms(), queue_.now_ms()), is_orderly};
  }
  if (const Workers::Worker* worker = workers_.find(loss.connection))
    loss.settled_ms = worker->settled_ms;
  crashes_.begin_loss(loss, runs);
}

Return Flow::note_settled(uint8_t lane, const Position& position, ConsumerId consumer,
                          Ending ending, std::string_view error) {
  const uint64_t message = message_id(lane, position);
  Workers::Worker* worker = holder_of(consumer, lane, position);
  const bool by_get = consumer == ConsumerId{};
  if (worker) workers_.note_end(*worker, message, by_get, ending);
  if (worker && ending.success) workers_.note_successes(*worker, 1);
  if (ending.success) workers_.note_finished(message, 1);
  const bool rested = worker && worker->rests();
  Return how{.delayed = ending.failure};
  Ending of_worker = ending;
  if (ending.lost && settings().isolate_suspects) {
    bool is_down = breaker_.is_open();
    with_groups([&](Groups& groups) { is_down |= groups.turns().is_down(message, true); });
    const auto verdict =
        rested ? Crashes::Verdict{!ending.orderly} : crashes_.note_lost(message, by_get, is_down);
    how = {!verdict.counts, verdict.counts || (ending.failure && !ending.orderly), false,
           verdict.wait_ms};
    of_worker.failure = verdict.counts || verdict.stands_for_crash;
    ending.lost = !verdict.counts;  // A blamed crash is a failure like any other.
    // In a streak, each worker that exits may have different messages.
    ending.failure = (of_worker.failure || verdict.stands_for_stop) &&
                     (how.delayed || verdict.wait_ms > 0 || !failed_.empty());
    ending.at_limit = of_worker.at_limit = ending.at_limit && verdict.counts;
  } else if (ending.by_consumer && !rested) {
    crashes_.forget(message, true);
  }
  if (settings().breaker_failures > 0) {
    if (worker && of_worker.failure && blames(*worker, message, of_worker)) {
      how = {.free = true, .least_delay_ms = worker->rests() ? 0 : how.least_delay_ms};
      ending.failure = false;
    }
    if (weigh(message, ending, error) && ending.comes_back) how.free = true;
  }
  queue_.counts.add(Figure::free_returns, how.free);
  return how;
}

/// Returns true if the failure is taken for the worker's fault (flow-spec 48 and 50).
bool Flow::blames(Workers::Worker& worker, uint64_t message, const Ending& ending) {
  const bool had_rested = worker.rests();
  const bool is_successor =
      worker.host == only_host_.lock() && !worker.has_succeeded && worker.in_a_row == 0;
  if ((failed_.empty() && !breaker_.is_open()) || is_successor) {
    only_failer_ = worker.connection;
    only_host_ = worker.host;
  }
  const bool is_alone = !only_host_.expired() && only_failer_ == worker.connection;
  if (!is_alone && !had_rested) only_host_.reset();
  bool is_explained = breaker_.is_open() && !is_alone;
  with_groups([&](Groups& groups) {
    is_explained |= groups.turns().is_down(message, ending.at_limit || is_alone);
  });
  if (is_explained) return had_rested;
  const bool is_spared = workers_.note_failure(worker, message, ending);
  if (worker.rests() && is_alone && breaker_.is_open()) close_breaker();
  // It would rest if it were not the last one.
  if (!is_spared && !breaker_.is_open() && worker.is_known_to_fail()) open_breaker();
  return is_spared;
}

void Flow::note_successes(std::span<const SettleRun> runs) {
  if (!judges_workers() || runs.empty()) return;
  const bool has_breaker = settings().breaker_failures > 0;
  uint64_t count = 0, of_worker = 0;
  for (const SettleRun& one : runs) {
    const uint64_t first = message_id(one.lane, one.run.first);
    for (uint32_t i = 0; !crashes_.empty() && i < one.run.count; ++i)
      crashes_.forget(first + i, true);
    if (has_breaker && groups_ && groups_->deliveries_counted())
      with_groups([&](Groups& groups) { groups.turns().note_successes(first, one.run.count); });
    workers_.note_finished(first, one.run.count);
    count += one.run.count;
    of_worker += one.run.count;
    const bool by_get = one.consumer == ConsumerId{};
    if (!by_get && &one != &runs.back() && (&one + 1)->consumer == one.consumer) continue;
    if (Workers::Worker* worker = holder_of(one.consumer, one.lane, one.run.first)) {
      if (by_get) worker->gets -= std::min(worker->gets, one.run.count);
      workers_.note_successes(*worker, of_worker);
    }
    of_worker = 0;
  }
  if (!has_breaker) return;
  close_breaker(count);
  has_succeeded_ = true;
}

void Flow::note_late_success(uint64_t message) {
  if (settings().breaker_failures == 0) return;
  if (groups_ && groups_->deliveries_counted())
    with_groups([&](Groups& groups) { groups.turns().note_late_success(message); });
  close_breaker(1);
}

/// Returns true if an open breaker spares the message.
bool Flow::weigh(uint64_t message, const Ending& ending, std::string_view error) {
  GroupTurns::Standing group{message};
  // While their groups are unknown, the failures of one key would pass for those of many.
  const bool sorted = !groups_ || groups_->deliveries_counted();
  with_groups([&](Groups& groups) {
    if (sorted) group = groups.turns().note_settled(message, ending, breaker_.is_open());
  });
  if (ending.success) close_breaker(1);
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
  // Suspects that go back at once have to run before those that wait return.
  seeks_evidence_ |= !(ending.lost && settings().isolate_suspects);
  const auto counts = groups_ ? groups_->turns().counts() : GroupTurns::Counts{};
  if (failed_.empty()) down_before_ = counts.breakers_open;
  in_a_row_ = failed_.empty() ? 1 : in_a_row_ + 1;
  const bool saves = failed_.size() >= settings().breaker_failures && ending.at_limit && !spared;
  const uint32_t enough = breaker_.threshold(settings());
  if (failed_.size() < enough && std::ranges::count(failed_, message) == 0)
    failed_.push_back(message);
  // A message or a tenant that has failed while others succeeded is no sign of an outage.
  if (!(has_succeeded_ && (ending.retried || (group.had_failed && settings().takes_turns))) &&
      std::ranges::count(streak_, group.identity) == 0)
    streak_.push_back(group.identity);
  const bool all_fail = streak_.size() + down_before_ >= counts.groups + counts.without_key &&
                        counts.groups > 1 && failed_.size() >= enough &&
                        streak_.size() > size_t{settings().takes_turns};
  if ((saves && in_a_row_ >= enough) || all_fail || streak_.size() >= enough) open_breaker();
  return spared || saves;
}

void Flow::open_breaker() {
  breaker_.open(queue_.now_ceil_ms());
  has_succeeded_ = false;
  trials_ = {};
  is_pollers_turn_ = false;
  workers_.end_rests();
  if (groups_) groups_->turns().review_all();
  for (const uint64_t message : failed_)
    with_groups([&](Groups& groups) { groups.turns().acquit(message); });
}

void Flow::close_breaker(uint64_t successes) {
  if (groups_ && breaker_.is_open()) groups_->turns().review_all();
  if (successes == 0) breaker_ = {};
  breaker_.note_successes(settings(), successes == 0 ? 0 : streak_.size(), successes);
  streak_.clear();
  failed_.clear();
  seeks_evidence_ = false;
  last_error_.clear();
}

void Flow::close_breakers() {
  close_breaker();
  workers_.end_rests();
  if (groups_) groups_->turns().close_breakers();
  queue_.figures().set(Figure::breaker_open, 0);
  queue_.figures().set(Figure::groups_breaker_open, 0);
}

void Flow::note_halt(std::string_view key) {
  const std::string until =
      " until an operator redelivers, dead-letters or erases its oldest message";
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
  for (const std::string& name : workers_.failing()) {
    if (look.failing_workers.size() < 300) add_listed(look.failing_workers, name);
  }
  if (groups_) look.without_key = groups_->turns().counts().without_key;
  if (!breaker_.is_open()) return look;
  look.breaker = {true, breaker_.opened_ms(), breaker_.next_probe_ms(settings(), best_probe()),
                  breaker_.spares(settings(), queue_.now_ms()), last_error_};
  return look;
}

}  // namespace tarry
