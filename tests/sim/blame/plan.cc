#include "sim/blame/plan.h"

#include <fmt/core.h>

#include <algorithm>
#include <array>

#include "sim/sim_random.h"

namespace tarry::sim::blame {
namespace {

constexpr uint64_t kJobsMin = 120, kJobsMax = 600, kDurationMsMin = 180'000, kSprintMsMin = 5000;

void draw_culprits(Plan& plan, Random& random) {
  for (const size_t count = random.weighted({15, 60, 25}); plan.culprits.count() < count;)
    plan.culprits.set(random.below(count == 1 ? kCulprits : partial));
  plan.killer_exits = random.one_in(4);
  plan.broken_crashes = random.one_in(4);
  if (plan.has(groups_down) || random.one_in(2))
    plan.grouping = random.one_in(2) ? "breaker_by" : "group_by";
  const bool has_tenants = plan.grouping == "group_by";
  if (!plan.grouping.empty()) plan.groups = has_tenants ? random.size(3, 60) : random.between(2, 6);
  if (!plan.has(groups_down)) return;
  plan.down_groups = has_tenants ? random.size(1, 30) : 1;
  plan.groups = std::max(plan.groups, 2 * plan.down_groups);
}

WorkerPlan draw_worker(const Plan& plan, Random& random, Style style) {
  WorkerPlan worker{style, fmt::format("10.0.0.{}", 11 + plan.workers.size())};
  if (random.one_in(3)) worker.name = fmt::format("worker-{}", plan.workers.size());
  worker.restart_ms = random.size(100, 5000);
  worker.closes_channel = random.one_in(2);
  // What one worker hoards must be a small part of the scene, or luck decides when that ends.
  worker.prefetch = random.size(1, std::min<uint64_t>(50, plan.duration_ms / plan.length_ms / 8));
  if (style == Style::concurrent) worker.slots = worker.prefetch = random.size(2, 10);
  if (style == Style::batching) {
    worker.prefetch = std::max<uint64_t>(worker.prefetch, 2);
    worker.batch = random.between(2, worker.prefetch);
    worker.batch_ms = random.size(100, 2000 + 2 * plan.length_ms);
  }
  if (style == Style::short_lived) worker.lifetime = random.size(1, 5);
  if (style == Style::polling || (style == Style::short_lived && random.one_in(3)))
    worker.poll_ms = random.size(500, 3000) + plan.length_ms / 10;
  return worker;
}

void draw_workers(Plan& plan, Random& random) {
  const auto any_style = [&] { return static_cast<Style>(random.below(std::size(kStyleNames))); };
  const Style usual = any_style();
  const bool is_mixed = random.one_in(2), shares_hosts = random.one_in(4);
  const uint64_t count = random.between(plan.has(broken_worker) ? 2 : 1, 6);
  for (uint64_t i = 0; i < count; ++i) {
    WorkerPlan worker = draw_worker(plan, random, is_mixed ? any_style() : usual);
    worker.is_broken = plan.has(broken_worker) && i + 1 == count;
    worker.start_ms =
        random.below(worker.is_broken && random.one_in(2) ? plan.duration_ms / 2 : 500);
    // Only its host tells a broken worker with ever new connections from the others.
    const bool needs_own_host =
        worker.is_broken && (plan.broken_crashes || worker.style == Style::short_lived);
    if (shares_hosts && i > 0 && !needs_own_host) worker.host = plan.workers[random.below(i)].host;
    plan.workers.push_back(worker);
  }
}

/// Returns how many jobs of this length the healthy workers do in a millisecond.
double capacity(const Plan& plan, uint64_t length_ms) {
  double sum = 0;
  for (const WorkerPlan& one : plan.workers) {
    const uint64_t each_ms = length_ms + one.restart_ms / one.lifetime;
    if (!one.is_broken) sum += static_cast<double>(one.slots) / static_cast<double>(each_ms);
  }
  return sum;
}

/// Draws the workers, the length of the jobs and that of the scene. Returns the jobs' arrivals.
std::vector<uint64_t> draw_load(Plan& plan, Random& random) {
  const bool is_backlog = random.percent(plan.has(partial) ? 75 : 50);
  // A partial outage is measured by the work done, so its scene may be short and its jobs quick.
  const bool is_sprint = is_backlog && plan.has(partial);
  uint64_t possible = 0;
  do {
    plan.length_ms = random.size(10, is_sprint ? 3000 : 30'000);
    // The ten or so kills that a killer is owed must not take a quarter of the scene.
    plan.duration_ms = random.between(kDurationMsMin, 2 * kDurationMsMin) + 60 * plan.length_ms;
    plan.workers.clear();
    draw_workers(plan, random);
    possible = static_cast<uint64_t>(capacity(plan, plan.length_ms) *
                                     static_cast<double>(plan.duration_ms));
  } while (is_sprint ? capacity(plan, plan.length_ms) * kSprintMsMin > 2 * kJobsMax
                     : is_backlog && possible > kJobsMax);
  const uint64_t load = is_backlog ? 100 : random.between(20, 70);
  const uint64_t fewest = std::max(kJobsMin, plan.has(groups_down) ? 12 * plan.groups : 0);
  uint64_t count =
      is_backlog ? possible : std::min(possible * load / 100, random.between(200, 400));
  count = is_sprint ? 2 * kJobsMax : std::max(count, fewest);
  const uint64_t at_full_load = count * 100 / load;
  const auto needed_ms = static_cast<uint64_t>(static_cast<double>(at_full_load) /
                                               capacity(plan, plan.length_ms));
  plan.duration_ms = is_sprint ? needed_ms : std::max(plan.duration_ms, needed_ms);
  plan.backlog = is_backlog ? count : random.one_in(3) ? random.below(count / 2) : 0;
  if (!is_backlog && random.one_in(2)) plan.burst = random.size(2, count / 8);
  const uint64_t arriving = count - plan.backlog;
  std::vector<uint64_t> arrivals(plan.backlog);
  for (uint64_t i = 0; i < arriving; ++i) {
    arrivals.push_back(plan.burst == 1 ? random.below(plan.duration_ms)
                                       : (i - i % plan.burst) * plan.duration_ms / arriving);
  }
  std::ranges::sort(arrivals);
  return arrivals;
}

void draw_jobs(Plan& plan, Random& random) {
  const std::vector<uint64_t> arrivals = draw_load(plan, random);
  const uint64_t count = arrivals.size();
  const uint64_t down_from = random.one_in(2) ? 0 : random.below(count / 4);
  for (const uint64_t arrival_ms : arrivals) {
    Job job{arrival_ms, random.between(plan.length_ms / 2, plan.length_ms * 3 / 2),
            random.below(plan.groups)};
    if (job.group < plan.down_groups && plan.jobs.size() >= down_from)
      job.fate = Job::Fate::is_down;
    plan.jobs.push_back(job);
  }
  const auto plant = [&](Job::Fate fate) {
    Job* job = nullptr;
    while (!job || job->is_guilty()) job = &plan.jobs[random.below(count / 2)];
    job->fate = fate;
    job->group = random.between(plan.down_groups, plan.groups - 1);
  };
  for (uint64_t n = plan.has(bad_job) ? random.size(1, 3) : 0; n > 0; --n) plant(Job::Fate::fails);
  if (plan.has(killer)) plant(Job::Fate::kills);
}

void draw_failures(Plan& plan, Random& random) {
  plan.job_fails_ms = random.size(1, plan.length_ms);
  plan.worker_fails_ms = random.size(1, std::min<uint64_t>(50, plan.length_ms));
  plan.call_fails_ms = random.size(1, plan.has(groups_down) ? plan.length_ms / 10 : plan.length_ms);
  if (!plan.has(outage) && !plan.has(partial)) return;
  plan.outage_from_ms = random.between(plan.duration_ms / 20, plan.duration_ms / 3);
  plan.outage_until_ms = plan.outage_from_ms + plan.duration_ms / 2;
  if (plan.has(outage))
    plan.outage_until_ms = plan.outage_from_ms + random.size(10'000, plan.duration_ms / 2);
  if (plan.has(partial)) plan.outage_percent = std::min<uint64_t>(70, 10 * random.between(3, 8));
}

/// Nobody can tell the first victims of an outage from bad jobs. Their retries must therefore last
/// until a dozen jobs, or those of one group, can have failed.
void draw_limit(Plan& plan, Random& random) {
  // The limits, each with the shortest sum of protect's delays.
  constexpr std::array<std::pair<uint64_t, uint64_t>, 5> kLimits{
      {{2, 4800}, {3, 16'800}, {5, 304'800}, {8, 5'344'800}, {0, UINT64_MAX}}};
  const uint64_t arriving = plan.jobs.size() - plan.backlog;
  const uint64_t gap_ms = plan.duration_ms / (arriving > 0 ? arriving : plan.jobs.size());
  uint64_t needed_ms = 0;
  if (plan.has(outage)) {
    needed_ms = 12 * ((arriving > 0 ? gap_ms : 0) + plan.call_fails_ms) +
                static_cast<uint64_t>(12 / capacity(plan, plan.call_fails_ms));
  }
  if (plan.has(groups_down)) {
    needed_ms += 16 * plan.groups * gap_ms + plan.outage_until_ms - plan.outage_from_ms;
  }
  if (needed_ms > 0) needed_ms += (plan.burst - 1) * gap_ms;
  size_t index = plan.has(partial) ? kLimits.size() - 1 : random.weighted({4, 2, 1, 1, 2});
  while (kLimits.at(index).second < needed_ms) ++index;
  plan.limit = kLimits.at(index).first;
}

void draw_incidents(Plan& plan, Random& random) {
  using Kind = Incident::Kind;
  const uint64_t odds = plan.culprits.none() ? 60 : 20;
  const auto any_time = [&] { return random.below(plan.duration_ms); };
  if (random.percent(odds)) {
    const uint64_t from_ms = any_time() / 2, gap_ms = random.size(100, 10'000);
    const uint64_t messages = random.size(1, 30);
    for (uint64_t n = random.size(1, 30); n > 0; --n)
      plan.incidents.push_back({Kind::look, from_ms + n * gap_ms, messages});
  }
  for (uint64_t n = random.percent(odds) ? random.between(1, 3) : 0; n > 0; --n) {
    const uint64_t from_ms = any_time(), gap_ms = random.one_in(2) ? 0 : random.size(100, 10'000);
    for (uint64_t i = 0; i < plan.workers.size(); ++i)
      plan.incidents.push_back({Kind::deployment, from_ms + i * gap_ms, i});
  }
  if (random.percent(odds))
    plan.incidents.push_back({Kind::kill, any_time(), random.below(plan.workers.size())});
}

}  // namespace

Plan::Plan(uint64_t scene_seed) : seed(scene_seed) {
  Random random(seed);
  draw_culprits(*this, random);
  draw_jobs(*this, random);
  draw_failures(*this, random);
  draw_limit(*this, random);
  draw_incidents(*this, random);
}

std::string Plan::text() const {
  std::string out = fmt::format(
      "{} jobs of about {} ms in about {} s, of which {} are a backlog; limit {}\n", jobs.size(),
      length_ms, duration_ms / 1000, backlog, limit > 0 ? std::to_string(limit) : "of protect");
  if (burst > 1) out += fmt::format("the others arrive in bursts of {}\n", burst);
  if (!grouping.empty()) out += fmt::format("{} with {} groups\n", grouping, groups);
  for (size_t i = 0; i < workers.size(); ++i) {
    const WorkerPlan& one = workers[i];
    out += fmt::format("w{} on {}: {}, {}, restarts in about {} ms", i, one.host,
                       kStyleNames[static_cast<size_t>(one.style)],
                       one.poll_ms > 0 ? fmt::format("polls every {} ms", one.poll_ms)
                                       : fmt::format("prefetch {}", one.prefetch),
                       one.restart_ms);
    if (one.batch > 1) out += fmt::format(", batches of {} or {} ms", one.batch, one.batch_ms);
    if (one.style == Style::short_lived) out += fmt::format(", does {} job(s)", one.lifetime);
    if (one.is_broken) out += broken_crashes ? ", crashes on everything" : ", rejects everything";
    out += '\n';
  }
  for (size_t i = 0; i < jobs.size(); ++i) {
    if (!jobs[i].is_guilty()) continue;
    const char* kills = killer_exits ? "makes a subscriber exit" : "crashes its worker";
    out += fmt::format("job {} {} after {} ms\n", i,
                       jobs[i].fate == Job::Fate::fails ? "fails" : kills, job_fails_ms);
  }
  if (down_groups > 0) out += fmt::format("the groups below {} are down\n", down_groups);
  if (outage_until_ms > 0) {
    out += fmt::format("{} % of the calls fail from {} s to {} s, each after {} ms\n",
                       outage_percent, outage_from_ms / 1000, outage_until_ms / 1000,
                       call_fails_ms);
  }
  return out;
}

}  // namespace tarry::sim::blame
