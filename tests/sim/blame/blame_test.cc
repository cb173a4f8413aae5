// Scores whom the broker blames for failures (docs/internals/simulation.md, "Scenes of blame").
#include <fmt/core.h>
#include <gtest/gtest.h>
#include <sys/mman.h>

#include <algorithm>
#include <map>
#include <span>

#include "sim/blame/scene.h"
#include "sim/seeds.h"

namespace tarry::sim::blame {
namespace {

constexpr double kSlowdownMax = 1.25;

struct Verdict {
  uint64_t seed = 0;
  bool is_complete = false;  // It is false if the broker has aborted.
  uint64_t deaths = 0, survivors = 0, lost_attempts = 0;
  Parties missed{}, wrong{};
  bool has_glimpse = false;  // A wrong party was named, but never twice in a row.
  double slowdown = 0, extra_wait_s = 0;

  bool names_right() const { return missed.none() && wrong.none(); }
  std::vector<std::string> misses() const {
    if (!is_complete) return {"the scene does not end"};
    std::vector<std::string> all;
    if (deaths > 0) all.emplace_back("healthy jobs die");
    if (survivors > 0) all.emplace_back("a guilty job does not reach its limit");
    if (lost_attempts > 0) all.emplace_back("attempts are lost without a culprit");
    for (size_t i = 0; i < kParties; ++i) {
      if (missed[i]) all.push_back(fmt::format("the {} is not named", kPartyNames[i]));
      if (wrong[i]) all.push_back(fmt::format("a {} is wrongly named", kPartyNames[i]));
    }
    if (slowdown > kSlowdownMax) all.emplace_back("healthy work is slow");
    return all;
  }
};

Verdict judge(uint64_t seed, bool verbose) {
  const Plan plan(seed);
  const Outcome real = play(plan, Take::real, verbose), control = play(plan, Take::control, false);
  Verdict verdict{seed, true, real.healthy_deaths, real.survivors};
  if (plan.culprits.none()) verdict.lost_attempts = real.lost_attempts;
  // Any culprit makes jobs fail and wait, so the overview may always say that.
  Parties allowed;
  allowed[job] = plan.culprits.any();
  allowed[group] = plan.has(groups_down);
  allowed[worker] = plan.has(broken_worker);
  allowed[service] = plan.has(outage) || plan.has(partial);
  verdict.missed = real.visible & ~real.named;
  if (allowed.count() > 1) verdict.missed.reset(job);
  verdict.wrong = (plan.culprits.any() ? real.named_twice : real.named) & ~allowed;
  verdict.has_glimpse = verdict.wrong.none() && (real.named & ~allowed).any();
  const auto ratio = [](uint64_t a, uint64_t b) {
    return static_cast<double>(a) / static_cast<double>(std::max<uint64_t>(b, 1));
  };
  verdict.slowdown = plan.has(partial) ? ratio(control.done_in_outage, real.done_in_outage)
                                       : ratio(real.done_ms, control.done_ms);
  verdict.extra_wait_s = ratio(real.longest_wait_ms, 1000) - ratio(control.longest_wait_ms, 1000);
  if (verbose) {
    fmt::print("\n{}The work ends at {} ms, and in the control at {} ms.\n", plan.text(),
               real.done_ms, control.done_ms);
    if (plan.has(partial))
      fmt::print("The outage sees {} jobs done, and in the control {}.\n", real.done_in_outage,
                 control.done_in_outage);
  }
  return verdict;
}

/// Returns the rows of the score in which a scene counts.
std::vector<std::string> rows_of(const Plan& plan) {
  if (plan.culprits.none()) return {"nobody", "total"};
  if (plan.culprits.count() == 2) return {"two culprits", "total"};
  const std::string name = kCulpritNames[std::countr_zero(plan.culprits.to_ulong())];
  std::string detail = plan.grouping.empty() ? "no groups" : plan.grouping;
  if (plan.has(killer)) detail = plan.killer_exits ? "exits" : "crashes";
  if (plan.has(broken_worker)) {
    detail = plan.broken_crashes ? "crashes"
                                 : kStyleNames[static_cast<size_t>(plan.workers.back().style)];
  }
  if (plan.has(bad_job)) return {name, "total"};
  return {name, name + ", " + detail, "total"};
}

void print_row(const std::string& name, const std::vector<Verdict>& all) {
  const auto sum = [&](auto of) {
    uint64_t total = 0;
    for (const Verdict& one : all) total += std::invoke(of, one);
    return total;
  };
  const auto share = [&](auto of) {
    return 100.0 * static_cast<double>(sum(of)) / static_cast<double>(all.size());
  };
  const auto percentile = [&](double Verdict::*of, size_t percent) {
    std::vector<Verdict> sorted = all;
    std::ranges::sort(sorted, {}, of);
    return sorted[std::min(all.size() - 1, all.size() * percent / 100)].*of;
  };
  fmt::print("{:<28}{:>6}{:>6}{:>6}{:>6}{:>8.1f}{:>8}{:>8.1f}{:>7.2f}{:>7.2f}{:>7.2f}{:>8.0f}\n",
             name, all.size(), sum(&Verdict::deaths), sum(&Verdict::survivors),
             sum(&Verdict::lost_attempts), share(&Verdict::names_right), sum(&Verdict::has_glimpse),
             share([](const Verdict& one) { return one.slowdown <= kSlowdownMax; }),
             percentile(&Verdict::slowdown, 50), percentile(&Verdict::slowdown, 99),
             percentile(&Verdict::slowdown, 100), percentile(&Verdict::extra_wait_s, 90));
}

/// Prints the score, and returns true if it meets every goal.
bool score(std::span<const Verdict> verdicts) {
  constexpr size_t kSeedsShown = 8;
  std::map<std::string, std::vector<Verdict>> rows;
  std::map<std::string, std::vector<uint64_t>> misses;
  for (const Verdict& one : verdicts) {
    const std::vector<std::string> names = rows_of(Plan(one.seed));
    for (const std::string& name : names) rows[name].push_back(one);
    for (const std::string& miss : one.misses()) misses[names[0] + ": " + miss].push_back(one.seed);
  }
  for (const auto& [miss, seeds] : misses) {
    fmt::print("{} in {} scene(s):", miss, seeds.size());
    for (size_t i = 0; i < std::min(seeds.size(), kSeedsShown); ++i) fmt::print(" {}", seeds[i]);
    fmt::print("\n");
  }
  fmt::print("\n{:<28}{:>6}{:>6}{:>6}{:>6}{:>8}{:>8}{:>8}{:>7}{:>7}{:>7}{:>8}\n", "culprit",
             "scenes", "died", "alive", "lost", "named %", "glimpse", "fast %", "median", "p99",
             "worst", "wait s");
  const auto total = rows.extract("total");
  for (const auto& [name, all] : rows) print_row(name, all);
  print_row(total.key(), total.mapped());
  const auto is_good = [](const Verdict& one) {
    return one.is_complete && one.deaths + one.survivors + one.lost_attempts == 0 &&
           one.slowdown <= kSlowdownMax;
  };
  return std::ranges::all_of(verdicts, is_good) &&
         100 * std::ranges::count_if(verdicts, &Verdict::names_right) >= 99 * std::ssize(verdicts);
}

TEST(Blame, TheRightPartyIsNamedAndHealthyWorkGoesOn) {
  std::vector<Verdict> verdicts;
  for (uint64_t seed = 1; seed <= 100; ++seed) verdicts.push_back(judge(seed, false));
  EXPECT_TRUE(score(verdicts));
}

SeedResult tell(const Verdict& verdict) {
  const std::vector<std::string> misses = verdict.misses();
  for (const std::string& miss : misses) fmt::print("In seed {}, {}.\n", verdict.seed, miss);
  return misses.empty() ? SeedResult::passed : SeedResult::failed;
}

/// The seeds are played in child processes, which leave their verdicts here.
struct SharedVerdicts {
  size_t count;
  std::array<Verdict, 1'000'000> all;
};

}  // namespace
}  // namespace tarry::sim::blame

int main(int argc, char** argv) {
  using namespace tarry::sim::blame;
  void* memory = mmap(nullptr, sizeof(SharedVerdicts), PROT_READ | PROT_WRITE,
                      MAP_SHARED | MAP_ANONYMOUS, -1, 0);
  if (memory == MAP_FAILED) return 1;
  SharedVerdicts& shared = *static_cast<SharedVerdicts*>(memory);
  const auto play_one = [&shared](uint64_t seed) {
    Verdict& verdict = shared.all.at(shared.count) = {seed};
    ++shared.count;
    return tell(verdict = judge(seed, false));
  };
  const auto replay = [](uint64_t seed) { return tell(judge(seed, true)); };
  const int status = tarry::sim::seeds_main({"blame_test", play_one, replay}, argc, argv);
  if (shared.count == 0) return status;
  return score({shared.all.data(), shared.count}) ? 0 : 1;
}
