#include "sim/scenario/runner.h"

#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include <iostream>

#include "sim/scenario/checker.h"
#include "sim/scenario/generator.h"
#include "sim/scenario/player.h"
#include "sim/scenario/shrinker.h"

namespace tarry::scenario {
namespace {

constexpr uint64_t kSeedsPerProcess = 20;
constexpr size_t kQuickStates = 5'000;

/// Runs `work` in a child process, so that an abort or an endless loop is an ordinary failure.
Judgement::Kind in_child(const std::function<Judgement::Kind()>& work) {
  std::cout.flush();
  const pid_t child = fork();
  if (child == 0) {
    const rlimit cpu_seconds{300, 300};
    setrlimit(RLIMIT_CPU, &cpu_seconds);
    const Judgement::Kind kind = work();
    std::cout.flush();
    _exit(kind);
  }
  int status = 0;
  if (child < 0 || waitpid(child, &status, 0) != child || !WIFEXITED(status) ||
      WEXITSTATUS(status) > Judgement::undecided)
    return Judgement::failed;
  return static_cast<Judgement::Kind>(WEXITSTATUS(status));
}

Judgement judge(const Scenario& scenario, History& history) {
  history = play(scenario);
  if (const Judgement quick = check(history, kQuickStates); quick.kind != Judgement::undecided)
    return quick;
  add_contents(scenario, history);
  return check(history);
}

/// Returns the first judgement that is not a pass.
Judgement::Kind judge_seeds(uint64_t first, uint64_t end) {
  return in_child([&] {
    History history;
    Judgement::Kind kind = Judgement::passed;
    for (uint64_t seed = first; seed < end && kind == Judgement::passed; ++seed)
      kind = judge(generate(seed), history).kind;
    return kind;
  });
}

/// A search that gave up may hide a fault, which a smaller scenario then shows for certain.
/// Returns false if the seed has not failed and no smaller scenario fails either.
bool shrink_and_print(uint64_t seed, bool has_failed) {
  bool certain = false;
  Scenario small = shrink(generate(seed), [&](const Scenario& scenario) {
    const Judgement::Kind kind = in_child([&] {
      close(STDERR_FILENO);
      return check(play(scenario), kQuickStates).kind;
    });
    certain |= kind == Judgement::failed;
    return certain ? kind == Judgement::failed : kind == Judgement::undecided;
  });
  if (History history; !certain && judge(small, history).kind != Judgement::failed) {
    if (!has_failed) return false;
    small = generate(seed);
  }
  std::cout << "Seed " << seed << " fails. It shrinks to " << describe(small) << ":\n";
  const Judgement::Kind printing = in_child([&] {
    replay(small);
    return Judgement::passed;
  });
  if (printing != Judgement::passed) {
    for (const Step& step : small.steps) std::cout << "  " << describe(step) << '\n';
    std::cout << "The broker aborts or hangs.\n";
  }
  std::cout << "Replay it with: scenario_test --seed " << seed << "\n\n";
  return true;
}

}  // namespace

Tally replay(const Scenario& scenario) {
  History history;
  const Judgement judgement = judge(scenario, history);
  std::cout << explain(history, judgement);
  return {judgement.kind == Judgement::failed ? 1U : 0U,
          judgement.kind == Judgement::undecided ? 1U : 0U};
}

Tally run_seeds(uint64_t from, uint64_t count) {
  uint64_t failed = 0, undecided = 0;
  for (uint64_t first = from; first < from + count; first += kSeedsPerProcess) {
    const uint64_t end = std::min(first + kSeedsPerProcess, from + count);
    if (judge_seeds(first, end) == Judgement::passed) continue;
    for (uint64_t seed = first; seed < end; ++seed) {
      const Judgement::Kind kind = judge_seeds(seed, seed + 1);
      if (kind == Judgement::passed) continue;
      if (shrink_and_print(seed, kind == Judgement::failed)) {
        ++failed;
      } else {
        ++undecided;
        std::cout << "Seed " << seed << " is undecided: it has too many orders to try.\n\n";
      }
    }
  }
  std::cout << count - failed - undecided << " seeds passed, " << failed << " failed, " << undecided
            << " are undecided.\n";
  return {failed, undecided};
}

}  // namespace tarry::scenario
