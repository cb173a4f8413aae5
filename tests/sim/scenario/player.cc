#include "sim/scenario/player.h"

#include <algorithm>
#include <stdexcept>

#include "queue/shard/queue_shard_impl.h"
#include "sim/scenario/client.h"
#include "sim/scenario/encoding.h"
#include "sim/scenario/operator.h"
#include "sim/sim_machine.h"
#include "sim/sim_random.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/queues.h"

namespace tarry::scenario {
namespace {

constexpr size_t kOverlappingMax = 5;  // requests; the model's work grows quickly with this
constexpr int kTurnsMax = 20'000, kPauseMsMax = 10'000;

int increase(uint64_t now, uint64_t before) { return static_cast<int>(now - before); }

Counters counted_between(const QueueNumbers& before, const QueueNumbers& now) {
  Counters counters{increase(now[Figure::retries_scheduled], before[Figure::retries_scheduled]),
                    increase(now[Figure::retries_redelivered], before[Figure::retries_redelivered]),
                    increase(now[Figure::retries_postponed], before[Figure::retries_postponed]),
                    increase(now[Figure::free_returns], before[Figure::free_returns])};
  for (int reason = 0; reason < kReasons; ++reason) {
    const DeathReason why = kDeathReasons.at(reason);
    counters.dead_lettered[reason] = increase(now.of_reason(Figure::dead_lettered, why),
                                              before.of_reason(Figure::dead_lettered, why));
    counters.dropped[reason] =
        increase(now.of_reason(Figure::dropped, why), before.of_reason(Figure::dropped, why));
  }
  return counters;
}

/// Ends a replay that has reached the round to look at.
struct Looked {};

class Player {
 public:
  Player(const Scenario& scenario, History& history) : scenario_(scenario), history_(history) {
    sim::seed_entropy(0);
  }

  void run() {
    start_broker();
    ExchangeDeclare later;
    later.name = exchange_name(kDelayedFanout);
    later.type = "x-delayed-message";
    later.durable = true;
    later.arguments.set("x-delayed-type", FieldValue::text("fanout"));
    machine_->management().exchanges->declare(machine_->login(), "/", later, [](const auto&) {});
    for (size_t i = 0; i < scenario_.steps.size(); ++i) {
      const Step& step = scenario_.steps[i];
      wait_for_start_of(i);
      if (step.action > Action::wait) restart(step);
      if (step.action < Action::wait) send(step);
    }
    end_round();
  }

  /// Plays up to a round of an earlier run, and writes the queues' contents into it.
  void look_after(size_t number, Round& earlier) {
    at_rest_ = [&] {
      if (history_.rounds.size() != number + 1 || now_ != earlier.now) return;
      Step look;
      look.action = Action::get;
      look.actor = kOperator;
      look.set(Option::verdict, static_cast<int>(Verdict::put_back));
      look.set(Option::count, 100);
      for (look.queue = 0; look.queue < kQueues; ++look.queue) {
        send(look);
        run_to_rest();
        earlier.contents[look.queue] = operation_->got;
      }
      throw Looked{};
    };
    try {
      run();
    } catch (const Looked&) {
      at_rest_ = nullptr;
    }
  }

 private:
  Round& round() { return history_.rounds.back(); }
  void begin_round() { history_.rounds.emplace_back().now = now_; }
  bool all_answered() {
    return std::all_of(round().requests.begin(), round().requests.end(),
                       [](const Request& request) { return request.answer; });
  }

  // -- Threads and time

  bool run_thread(size_t thread) {
    Store::Impl& store = machine_->store().impl();
    if (thread < scenario_.shards) return machine_->shard(thread).run_turn_for_test();
    return thread == scenario_.shards ? store.store_thread.run_queued()
                                      : store.barrier->run_round(false);
  }

  /// Gives a turn to one thread that has work. The slow thread runs only if no other one can.
  bool turn() {
    const size_t threads = scenario_.shards + 2, first = random_.below(threads);
    bool worked = false;
    for (size_t i = 0; i < threads && !worked; ++i) {
      const size_t thread = (first + i) % threads;
      worked = thread != slow_thread_ && run_thread(thread);
    }
    worked =
        worked || run_thread(slow_thread_) || machine_->store().impl().barrier->run_round(true);
    for (auto& client : clients_) {
      if (client) client->read();
    }
    return worked;
  }

  /// Returns false if the broker comes to rest first.
  bool run_until(const std::function<bool()>& done) {
    for (int turns = 0, idle = 0; !done(); ++turns) {
      idle = turn() ? 0 : idle + 1;
      if (idle == 2) return false;
      if (turns == kTurnsMax) throw std::runtime_error("the broker does not come to rest");
    }
    return true;
  }
  void run_to_rest() {
    run_until([] { return false; });
  }
  void await(const std::function<bool()>& answered) {
    if (run_until(answered)) return;
    // A timer wakes a publisher that has waited for the disk, but no time passes in a round.
    // Without a timer that is about to fire, the publisher would hang in a real broker too.
    for (size_t i = 0; i < scenario_.shards; ++i) {
      Shard& shard = machine_->shard(i);
      shard.post([&shard, &gate = machine_->broker().queue_shard(i).impl().gate] {
        const auto due = shard.timers().next_due();
        if (due && due->ns <= shard.steady_now().plus_ms(2).ns) gate.taken(0);
      });
    }
    if (!run_until(answered)) throw std::runtime_error("a request is never answered");
  }

  void advance_clock(int ms) {
    machine_->clock().advance_ms(ms);
    now_ += ms;
  }

  /// Jumps from one timer of the broker to the next, and records each change as a round.
  void pass_time(int ms) {
    for (const int end = now_ + ms; now_ < end;) {
      int64_t jump_ms = end - now_;
      for (size_t i = 0; i < scenario_.shards; ++i) {
        if (const auto due = machine_->shard(i).timers().next_due())
          jump_ms = std::clamp<int64_t>((due->ns - machine_->clock().steady_now().ns) / 1'000'000,
                                        1, jump_ms);
      }
      advance_clock(static_cast<int>(jump_ms));
      const Round& before = round();
      begin_round();
      come_to_rest();
      if (round().deliveries.empty() && round().gauges == before.gauges &&
          round().counters == Round().counters)
        history_.rounds.pop_back();
      else if (at_rest_)
        at_rest_();
    }
  }

  void wait_for_start_of(size_t index) {
    const auto& steps = scenario_.steps;
    const Step& step = steps[index];
    const bool may_overlap = round().starts_broker ? index > 0 && step.action > Action::wait
                                                   : round().requests.size() < kOverlappingMax;
    if (step.overlaps() && may_overlap) {
      if (step.has(Option::after_answer)) await([this] { return all_answered(); });
      for (int i = 0; i < step[Option::after_turns]; ++i) turn();
      return;
    }
    end_round();
    random_ = sim::Random(step.seed);
    slow_thread_ = random_.below(scenario_.shards + 3);
    int pause_ms = std::array{0, 1, 7, 50, 400}[random_.below(5)];
    // A crash should find only a few steps unwritten, or it has too many possible outcomes.
    for (size_t i = index; i < steps.size() && (i == index || steps[i].overlaps()); ++i) {
      if (steps[i].crashes()) pause_ms = kLazyWriteMs;
    }
    if (step.action == Action::wait) pause_ms = step.get(Option::ms, 0);
    for (const Gauges& gauges : round().gauges) {
      if (step.has(Option::when_due) && gauges.next_due > now_ + pause_ms) {
        pause_ms = std::min(gauges.next_due - now_, kPauseMsMax);
        break;
      }
    }
    // What is due in the last millisecond races with the step.
    pass_time(pause_ms - 1);
    connect_clients();
    advance_clock(std::min(pause_ms, 1));
    begin_round();
  }

  // -- Requests

  void connect_clients() {
    for (int i = 0; i < kClients; ++i) {
      auto& client = clients_[i];
      if (!client || !client->connected())
        client = std::make_unique<Client>(i, history_, machine_->broker(), i % scenario_.shards);
      if (!client->has_channel()) client->open_channel();
      await([&] { return client->idle(); });
    }
  }

  void send(const Step& step) {
    if (step.actor == kOperator) {
      await([this] { return !operation_ || operation_->answer; });
      if (step.action == Action::cancel_redrive &&
          running_redrive(machine_->management(), step.queue) == 0)
        return;
      operation_ = &round().add(step);
      return operate(machine_->management(), *operation_, next_id(step), now_);
    }
    // If the step's client has nothing to settle or to cancel, the next one takes over.
    int actor = step.actor;
    for (int i = 0; i < kClients && !clients_[actor]->can_do(step); ++i)
      actor = (actor + 1) % kClients;
    const int times = step.action == Action::publish ? step.get(Option::count, 1) : 1;
    for (int i = 0; i < times; ++i) send_with(*clients_[actor], step);
    if ((step.action != Action::publish && step.action != Action::settle) ||
        step.has(Option::uncommitted))
      return;
    Step commit;
    commit.action = Action::commit;
    send_with(*clients_[actor], commit);
  }

  void send_with(Client& client, const Step& step) {
    await([&] { return !client.can_do(step) || !client.must_wait_before(step); });
    if (client.can_do(step)) client.send(step, next_id(step));
  }

  int next_id(const Step& step) {
    if (step.action == Action::publish) return ++messages_;
    return step.action == Action::consume ? ++consumers_ : 0;
  }

  void end_round() {
    come_to_rest();
    if (at_rest_) at_rest_();
  }

  void come_to_rest() {
    await([this] { return all_answered(); });
    run_to_rest();
    for (int queue = 0; queue <= kQueues; ++queue) read_figures(queue);
    for (const auto& client : clients_) {
      if (client) round().consumers.insert(client->consumers().begin(), client->consumers().end());
    }
  }

  void read_figures(int queue) {
    const auto info = machine_->management().queues->find("/", queue_name(queue));
    if (!info) return;
    const QueueNumbers& n = info->numbers;
    Gauges& gauges = round().gauges[queue];
    gauges = {
        1,
        static_cast<int>(n[Figure::ready]),
        static_cast<int>(n[Figure::unacked]),
        static_cast<int>(n[Figure::delayed]),
        static_cast<int>(n[Figure::dead_lettering]),
        static_cast<int>(n[Figure::consumers]),
        n[Figure::next_due_ms] == 0 ? 0 : scenario_time(n[Figure::next_due_ms]),
        running_redrive(machine_->management(), queue) != 0,
        info->retry_enabled,
        machine_->management().queues->find("/", "amq.retry-" + queue_name(queue)).has_value()};
    for (int rule = 0; rule < kRules; ++rule) {
      if (info->retry_rule == rule_name(rule)) gauges.rule = rule;
    }
    const auto figure = [&n](Figure which) { return static_cast<int>(n[which]); };
    gauges.flow = {figure(Figure::groups),
                   figure(Figure::groups_halted),
                   figure(Figure::groups_breaker_open),
                   figure(Figure::breaker_open),
                   figure(Figure::paused),
                   figure(Figure::suspects),
                   figure(Figure::unsorted),
                   figure(Figure::workers_resting)};
    // The API lists the waiting messages of an internal queue as ready.
    if (queue == kHolding) gauges.delayed += std::exchange(gauges.ready, 0);
    round().counters[queue] = counted_between(std::exchange(numbers_[info->id], n), n);
  }

  // -- Restarts

  void start_broker() {
    begin_round();
    round().starts_broker = true;
    numbers_.clear();
    operation_ = nullptr;
    machine_.emplace(disk_, sim::Machine::Shards{scenario_.shards});
    machine_->clock().advance_ms(now_);
    disk_.files->set_cold(scenario_.little_memory);
    // The model follows one redrive of a queue, and expects that a second one is refused.
    if (!machine_->start({.small_segments = scenario_.small_segments,
                          .little_memory = scenario_.little_memory,
                          .redrives_per_queue_max = 1}))
      throw std::runtime_error("the broker does not start");
  }

  void stop_cleanly() {
    await([this] { return all_answered(); });
    for (auto& client : clients_) {
      if (client) client->expect_shutdown();
    }
    machine_->broker().connections().close_all(320, "shutdown");
    await([this] { return all_answered(); });
    auto flushed = std::make_shared<bool>(false);
    machine_->broker().flush([flushed] { *flushed = true; });
    await([&] { return *flushed; });
  }

  void restart(const Step& step) {
    round().ending = step;
    if (!step.crashes()) stop_cleanly();
    if (step.has(Option::disk_calls)) {
      disk_.files->crash_at(step[Option::disk_calls]);
      run_until([this] { return disk_.files->crashed(); });
    }
    // The copy is taken first, because destructors still write and answer.
    auto files = disk_.files->clone();
    const Round seen = round();
    clients_ = {};
    machine_.reset();
    round() = seen;
    const auto& ways = FaultyFileSystem::kAllWays;
    files->reboot(step.action == Action::kill ? FaultyFileSystem::Survives::everything
                                              : ways[step.seed % std::size(ways)],
                  static_cast<uint32_t>(step.seed >> 32));
    disk_.files = std::move(files);
    now_ += step.get(Option::ms, 1);
    start_broker();
  }

  const Scenario& scenario_;
  History& history_;
  std::function<void()> at_rest_;
  sim::Random random_{0};
  size_t slow_thread_ = 0;
  int now_ = 1, messages_ = 0, consumers_ = 0;
  Request* operation_ = nullptr;              // the operator's latest request
  std::map<uint64_t, QueueNumbers> numbers_;  // as last read, by queue id
  sim::MachineDisk disk_{std::make_unique<FaultyFileSystem>(), {}};
  std::optional<sim::Machine> machine_;
  std::array<std::unique_ptr<Client>, kClients> clients_;
};

}  // namespace

History play(const Scenario& scenario) {
  History history;
  try {
    Player(scenario, history).run();
  } catch (const std::exception& error) {
    history.fault = error.what();
  }
  return history;
}

void add_contents(const Scenario& scenario, History& history) {
  for (size_t number = 1; number < history.rounds.size(); ++number) {
    Round& round = history.rounds[number];
    bool changed = !round.requests.empty();
    for (int queue = 0; queue < kQueues; ++queue) {
      const Gauges &now = round.gauges[queue], &before = history.rounds[number - 1].gauges[queue];
      Counters counters = round.counters[queue];
      counters.postponed = 0;
      changed |= now.ready != before.ready || counters != Counters{};
    }
    if (round.ending || !(changed || round.starts_broker)) continue;
    History again;
    Player(scenario, again).look_after(number, round);
  }
}

}  // namespace tarry::scenario
