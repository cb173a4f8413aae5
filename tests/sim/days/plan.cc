#include "sim/days/plan.h"

#include <fmt/core.h>

namespace tarry::sim::days {
namespace {

void draw_work(Random& random, Plan& plan) {
  plan.style = static_cast<Style>(random.weighted({4, 2, 2, 2, 1}));
  plan.workers = random.between(1, 8);
  plan.prefetch = random.size(1, 100);
  plan.job_ms = random.size(50, 4 * kSecond);
  plan.jobs_per_s = static_cast<double>(random.size(5, 200)) / 100;
  const auto keep_load_below = [&plan](uint64_t percent) {
    const auto most =
        static_cast<double>(plan.workers * percent * 10) / static_cast<double>(plan.job_ms);
    plan.jobs_per_s = std::min(plan.jobs_per_s, most);
  };
  switch (plan.style) {
    case Style::steady:
      return keep_load_below(55);
    case Style::batches:
      plan.batch_every_ms = random.one_in(2) ? kDay : random.between(2, 12) * kHour;
      plan.batch_jobs = std::min<uint64_t>(
          random.size(2 * kMinute, plan.batch_every_ms / 8) * plan.workers / plan.job_ms, 20'000);
      return keep_load_below(20);
    case Style::long_jobs:
      plan.job_ms = random.size(30 * kSecond, 8 * kMinute);
      plan.workers = random.between(2, 12);
      plan.prefetch = 1;
      return keep_load_below(random.between(20, 45));
    case Style::cron:
      plan.cron_ms =
          std::vector<uint64_t>{1, 2, 4, 5, 10, 15, 30, 60}.at(random.below(8)) * kMinute;
      return keep_load_below(15);
    case Style::quiet:
      plan.jobs_per_s = 1.0 / static_cast<double>(random.size(30, 1200));
  }
}

void draw_failures(Random& random, Plan& plan) {
  plan.flaky = random.percent(70) ? 200 : 0;
  plan.bad_inputs = random.percent(60) ? random.size(5, 300) : 0;
  plan.has_dead_letter_queue = random.one_in(2);
  if (random.one_in(4)) return;
  plan.has_dead_letter_queue = true;
  plan.has_breaker = random.one_in(2);
  plan.poison = random.one_in(2) ? random.size(1, 20) : 0;
  if (random.one_in(2)) {
    plan.delays_ms.assign(random.between(3, 20), random.size(kSecond, 5 * kMinute));
    return;
  }
  for (const uint64_t seconds : {1, 5, 15, 60, 300, 900, 1800, 3600, 7200})
    plan.delays_ms.push_back(seconds * kSecond);
}

bool is_possible(Fault fault, const Plan& plan) {
  if (fault == Fault::requeue_loop) return plan.delays_ms.empty();
  return fault != Fault::behind || plan.style != Style::quiet;
}

void draw_trouble(Random& random, uint64_t day, Plan& plan) {
  Trouble trouble{.from_ms = kBegin + day * kDay + random.below(12 * kHour),
                  .length_ms = random.between(20, 60) * kMinute};
  do {
    trouble.fault = static_cast<Fault>(random.weighted({3, 1, 1, 2, 1, 1, 1, 1}));
  } while (!is_possible(trouble.fault, plan));
  if (trouble.fault == Fault::outage) trouble.length_ms = random.size(90 * kSecond, kHour);
  if (trouble.fault == Fault::behind) trouble.percent = random.between(3, 60);
  if (trouble.fault == Fault::hang && random.one_in(2)) trouble.percent = 1;
  if (trouble.fault == Fault::discard && random.one_in(2)) trouble.percent = random.between(50, 99);
  trouble.cause = fmt::format("trouble of day {}", day);
  plan.troubles.push_back(trouble);
  if (trouble.fault != Fault::outage || plan.delays_ms.empty() || !random.one_in(3)) return;
  trouble.cause = "second " + trouble.cause;
  trouble.after_ms = random.between(3 * kMinute, 5 * kMinute);
  plan.troubles.push_back(trouble);
}

}  // namespace

Plan draw_plan(Random& random, uint64_t days) {
  Plan plan;
  draw_work(random, plan);
  draw_failures(random, plan);
  plan.deploys_a_day = plan.cron_ms == 0 ? random.below(6) : 0;
  for (uint64_t day = 1; day < days; ++day) {
    if (random.one_in(2)) draw_trouble(random, day, plan);
  }
  return plan;
}

std::string plan_text(const Plan& plan) {
  return fmt::format(
      "{}: {:.3f} jobs/s of {} ms, {} workers, prefetch {}, cron {} s, batches of {}, flaky {}, "
      "bad "
      "{}, poison {}, {} delays from {} ms{}",
      kStyleNames[static_cast<size_t>(plan.style)], plan.jobs_per_s, plan.job_ms, plan.workers,
      plan.prefetch, plan.cron_ms / kSecond, plan.batch_jobs, plan.flaky, plan.bad_inputs,
      plan.poison, plan.delays_ms.size(), plan.delays_ms.empty() ? 0 : plan.delays_ms[0],
      plan.has_breaker ? ", breaker" : "");
}

}  // namespace tarry::sim::days
