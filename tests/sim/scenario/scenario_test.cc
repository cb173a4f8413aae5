// Plays random scenarios and checks them against a model. docs/internals/simulation.md describes
// its use.
#include <gtest/gtest.h>

#include <csignal>

#include "sim/scenario/checker.h"
#include "sim/scenario/generator.h"
#include "sim/scenario/make_step.h"
#include "sim/scenario/player.h"
#include "sim/scenario/runner.h"
#include "sim/scenario/shrinker.h"

namespace tarry::scenario {
namespace {

constexpr uint64_t kSeeds = 200, kSeedsPerTest = 50;

class Scenarios : public testing::TestWithParam<uint64_t> {};

TEST_P(Scenarios, AgreeWithTheModel) {
  EXPECT_EQ(sim::play_seeds(seed_player(), GetParam(), kSeedsPerTest), Judgement::passed);
}
INSTANTIATE_TEST_SUITE_P(Seeds, Scenarios, testing::Range<uint64_t>(1, kSeeds, kSeedsPerTest));

/// Counts the situations in which the retries of q0 were turned on or off.
void count_switches(const History& history, std::map<std::string, int>& counts) {
  Gauges before;
  bool was_turned_off = false;
  for (const Round& round : history.rounds) {
    const Gauges& now = round.gauges[0];
    for (const Request& request : round.requests) {
      const Action action = request.step.action;
      if (request.step.changes_rule() && round.crashes())
        ++counts[request.answer ? "crash after the answer" : "crash before the answer"];
      if (action == Action::declare && request.step.queue == 0 && !before.exists && now.exists)
        counts["declared under a rule"] += now.rule != kUnset;
      if (action == Action::commit && !now.retries)
        counts["commit of a delay as retries go off"] += round.counters[0].scheduled > 0;
    }
    if (round.ending) continue;
    const bool lives_on = before.exists && now.exists;
    if (lives_on && before.retries && !now.retries) {
      was_turned_off = true;
      counts["off while messages wait"] += now.delayed > 0;
    } else if (lives_on && !before.retries && now.retries) {
      counts["on with unacknowledged messages"] += before.unacked > 0;
      counts["on again"] += was_turned_off;
    }
    if (round.starts_broker && !now.retries)
      counts["start while messages wait without retries"] += now.delayed > 0;
    before = now;
  }
}

/// Counts the rounds in which flow settings had an effect on q0.
void count_flow(const History& history, std::map<std::string, int>& counts) {
  for (const Round& round : history.rounds) {
    const Gauges& now = round.gauges[0];
    counts["several groups"] += now.flow.groups > 1;
    counts["groups at a start"] += now.flow.groups > 0 && round.starts_broker;
    counts["halt"] += now.flow.halted;
    counts["open breaker of a group"] += now.flow.group_breakers;
    counts["open breaker of a queue"] += now.flow.breaker;
    counts["suspect"] += now.flow.suspects;
    counts["resting worker"] += now.flow.resting;
    counts["free return"] += round.counters[0].free_returns;
    counts["pause with ready messages"] += now.flow.paused && now.ready > 0;
  }
}

TEST(ScenarioGenerator, ReachesEveryActionOptionReasonAndSwitchOfRetries) {
  std::map<std::string, int> switches, flows;
  std::set<Action> actions{Action::wait};
  std::set<size_t> options, reasons;
  const auto note = [&](const Step& step) {
    actions.insert(step.action);
    for (size_t i = 0; i < kOptionCount; ++i) {
      if (step.options[i] != kUnset) options.insert(i);
    }
  };
  for (uint64_t seed = 1; seed <= kSeeds; ++seed) {
    const History history = play(generate(seed));
    count_switches(history, switches);
    count_flow(history, flows);
    for (const Round& round : history.rounds) {
      if (round.ending) note(*round.ending);
      for (const Request& request : round.requests) {
        if (request.answer.value_or("").starts_with("ok")) note(request.step);
      }
      for (size_t reason = 0; reason < kReasons; ++reason) {
        if (round.counters[0].dead_lettered[reason] > 0) reasons.insert(reason);
      }
    }
  }
  EXPECT_EQ(actions.size(), static_cast<size_t>(Action::power_cut) + 1);
  EXPECT_EQ(options.size(), kOptionCount);
  EXPECT_EQ(reasons.size(), size_t{kReasons});
  EXPECT_EQ(switches.size(), 8u);
  for (const auto& [situation, count] : switches) EXPECT_GE(count, 3) << situation;
  for (const auto& [situation, count] : flows) EXPECT_GE(count, 3) << situation;
}

TEST(ScenarioPlayer, RepeatsASeedExactly) {
  for (uint64_t seed = 1; seed <= 20; ++seed)
    EXPECT_EQ(describe(play(generate(seed)), SIZE_MAX), describe(play(generate(seed)), SIZE_MAX));
}

TEST(ScenarioChecker, RejectsAFalsifiedRetry) {
  Scenario scenario;
  scenario.steps = {step(Action::declare, 0, {{Option::min, 1000}}), step(Action::publish),
                    step(Action::consume), step(Action::settle),
                    step(Action::wait, 0, {{Option::ms, 2000}})};
  const History history = play(scenario);
  ASSERT_EQ(check(history).kind, Judgement::passed);
  const std::map<std::string, void (*)(Round&)> lies{
      {"early", [](Round& r) { --r.now; }},
      {"late", [](Round& r) { ++r.now; }},
      {"lost", [](Round& r) { r.deliveries.clear(); }},
      {"doubled", [](Round& r) { r.deliveries.at(1).push_back(r.deliveries.at(1)[0]); }},
      {"flag", [](Round& r) { r.deliveries.at(1)[0].redelivered = false; }},
      {"count", [](Round& r) { ++r.deliveries.at(1)[0].message.delivery_count; }},
      {"gauge", [](Round& r) { ++r.gauges[0].delayed; }},
      {"metric", [](Round& r) { r.counters[0].redelivered = 0; }}};
  for (const auto& [name, lie] : lies) {
    History changed = history;
    lie(changed.rounds.end()[-2]);
    EXPECT_EQ(check(changed).kind, Judgement::failed) << name;
  }
}

TEST(ScenarioChecker, LetsACrashLoseOnlyWhatWasNotConfirmed) {
  for (int actor : {0, kPlainClient}) {
    Scenario scenario;
    scenario.steps = {step(Action::declare), step(Action::publish),
                      step(Action::kill, 0, {{Option::after_answer, 1}})};
    scenario.steps[1].actor = actor;
    History history = play(scenario);
    history.rounds.back().gauges[0].ready = 0;
    EXPECT_EQ(check(history).kind, actor == kPlainClient ? Judgement::passed : Judgement::failed);
  }
}

TEST(ScenarioChecker, F14_LetsACrashUndoAnAcknowledgementOnlyInAGroupWithoutOrder) {
  for (int order : {kNoOrder, kKeep}) {
    Scenario scenario;
    scenario.steps = {
        step(Action::declare, 0, {{Option::group_by, kByQueue}, {Option::group_order, order}}),
        step(Action::publish, 0, {{Option::count, 2}}),
        step(Action::get),
        step(Action::settle, 0, {Verdict::ack}),
        step(Action::get, 0, {Option::after_answer}),
        step(Action::kill, 0, {Option::after_answer})};
    History history = play(scenario);
    ASSERT_EQ(check(history).kind, Judgement::passed);
    history.rounds.back().gauges[0].ready = 2;
    EXPECT_EQ(check(history).kind, order == kKeep ? Judgement::failed : Judgement::passed);
  }
}

/// q1 and q2 pass each message on to all queues, and q0 keeps what arrives.
History play_cascade(int messages) {
  Scenario scenario;
  scenario.shards = 3;
  scenario.steps = {step(Action::declare)};
  for (int queue : {1, 2}) {
    scenario.steps.push_back(
        step(Action::declare, queue, {{Option::max_length, 0}, {Option::dead_letter, kFanout}}));
  }
  for (int queue = 0; queue < kQueues; ++queue) scenario.steps.push_back(step(Action::bind, queue));
  scenario.steps.push_back(
      step(Action::publish, 0, {{Option::exchange, kFanout}, {Option::count, messages}}));
  History history = play(scenario);
  add_contents(scenario, history);
  return history;
}

TEST(ScenarioChecker, FollowsALongCascadeByWhatTheQueuesHoldAfterIt) {
  const History history = play_cascade(16);
  ASSERT_EQ(history.rounds.back().gauges[0].ready, 80);
  EXPECT_EQ(check(history, 5'000, {.guided = true}).kind, Judgement::passed);
}

TEST(ScenarioChecker, RejectsAFalsifiedCascadeAndLeavesThatVerdictToACompleteSearch) {
  const History history = play_cascade(1);
  ASSERT_EQ(history.rounds.back().contents[0].size(), 5u);
  const std::map<std::string, void (*)(Round&)> lies{
      {"deaths", [](Round& r) { ++r.contents[0].back().message.deaths.at(0).count; }},
      {"doubled", [](Round& r) { r.contents[0][3].message = r.contents[0][4].message; }},
      {"gauge", [](Round& r) { --r.gauges[0].ready; }},
      {"metric", [](Round& r) { --r.counters[1].dead_lettered[kMaxLength]; }}};
  ASSERT_EQ(check(history, kStatesMax, {.guided = true}).kind, Judgement::passed);
  for (const auto& [name, lie] : lies) {
    History changed = history;
    lie(changed.rounds.back());
    EXPECT_EQ(check(changed, kStatesMax, {.guided = true}).kind, Judgement::undecided) << name;
    EXPECT_EQ(check(changed).kind, Judgement::failed) << name;
  }
}

TEST(ScenarioShrinker, KeepsOnlyTheStepsThatMatter) {
  const auto retries = [](const Scenario& scenario) {
    const History history = play(scenario);
    return std::any_of(history.rounds.begin(), history.rounds.end(),
                       [](const Round& round) { return round.counters[0].scheduled > 0; });
  };
  uint64_t seed = 1;
  while (!retries(generate(seed))) ++seed;
  const Scenario small = shrink(generate(seed), retries);
  EXPECT_TRUE(retries(small));
  EXPECT_LE(small.steps.size(), 6u);
  EXPECT_EQ(small.shards, 1u);
}

TEST(SeedDriver, GoesOnAfterASeedThatFailsOrEndsItsProcess) {
  using enum sim::SeedResult;
  std::map<uint64_t, sim::SeedResult> found;
  sim::SeedPlayer player;
  player.play = [](uint64_t seed) {
    if (seed == 4) (void)std::raise(SIGKILL);
    if (seed == 6) return undecided;
    return seed == 2 ? failed : passed;
  };
  player.explain = [&](uint64_t seed, sim::SeedResult result) { found[seed] = result; };
  EXPECT_EQ(sim::play_seeds(player, 1, 7), failed);
  EXPECT_EQ(found, (decltype(found){{2, failed}, {4, failed}, {6, undecided}}));
  EXPECT_EQ(sim::play_seeds(player, 5, 2), undecided);
  EXPECT_EQ(sim::play_seeds(player, 5, 1), passed);
}

}  // namespace
}  // namespace tarry::scenario

int main(int argc, char** argv) {
  return tarry::sim::seeds_main(tarry::scenario::seed_player(), argc, argv);
}
