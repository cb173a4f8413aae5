#include "sim/days/model_queue.h"

#include <cmath>
#include <numbers>

namespace tarry::sim::days {
namespace {

/// So few jobs cannot be told from chance, so on a quiet queue the time counts from the last.
constexpr uint64_t kJobsThatShowAShare = 20;
constexpr uint64_t kFailureMsMax = 2 * kSecond, kBreakerFailures = 5;

}  // namespace

ModelQueue::ModelQueue(Plan plan, uint64_t seed)
    : plan_(std::move(plan)), random_(seed), workers_(plan_.workers) {
  for (const Trouble& trouble : plan_.troubles) planted_.push_back({trouble});
  if (plan_.batch_jobs > 0) next_batch_ms_ = kBegin + random_.below(plan_.batch_every_ms);
}

Planted* ModelQueue::present(Fault fault) {
  if (next_trouble_ == planted_.size()) return nullptr;
  Planted& one = planted_[next_trouble_];
  return one.began_ms != 0 && one.trouble.fault == fault ? &one : nullptr;
}

bool ModelQueue::has_healed(const Planted& planted) const {
  const auto is_old = [this](const std::deque<Job>& jobs) {
    return !jobs.empty() && jobs.front().ready_ms + kMinute + plan_.cron_ms < now_ms_;
  };
  const auto is_affected = [&](const Worker& worker) {
    return !worker.held.empty() && worker.held.front().delivered_ms <= planted.ended_ms;
  };
  const auto row = causes_.find(planted.trouble.cause);
  return !is_old(ready_) && !is_old(returned_) && std::ranges::none_of(workers_, is_affected) &&
         breaker_since_ms_ == 0 && (row == causes_.end() || row->second.waiting == 0);
}

/// A trouble lasts at least until its deadline.
void ModelQueue::follow_troubles() {
  for (Planted& one : planted_) {
    if (one.ended_ms != 0 && one.healed_ms == 0 && has_healed(one)) one.healed_ms = now_ms_;
  }
  if (next_trouble_ == planted_.size()) return;
  Planted& one = planted_[next_trouble_];
  if (one.began_ms == 0) {
    const Planted* before = next_trouble_ > 0 ? &one - 1 : nullptr;
    // A second outage needs a queue that has worked in between.
    const bool is_time =
        one.trouble.after_ms != 0
            ? now_ms_ >= before->ended_ms + one.trouble.after_ms && streak_ == 0
            : now_ms_ >= one.trouble.from_ms &&
                  (!before || (before->healed_ms != 0 && before->healed_ms + kHour < now_ms_));
    if (is_time) one.began_ms = now_ms_;
  } else if (one.deadline_ms != 0 &&
             now_ms_ >= std::max(one.deadline_ms, one.first_harm_ms + one.trouble.length_ms)) {
    one.ended_ms = now_ms_;
    ++next_trouble_;
  }
}

void ModelQueue::hit(Planted& planted, Job& job) {
  if (planted.first_harm_ms == 0) planted.first_harm_ms = now_ms_;
  if (std::exchange(job.is_hit, true) && planted.jobs_hit > 0) return;
  const Fault fault = planted.trouble.fault;
  const bool is_share = fault == Fault::outage || fault == Fault::discard ||
                        fault == Fault::unroutable || fault == Fault::behind;
  if (++planted.jobs_hit != (is_share ? kJobsThatShowAShare : 1)) return;
  planted.deadline_ms = now_ms_ + (fault == Fault::outage ? kMinute : 15 * kMinute);
}

void ModelQueue::publish(uint64_t jobs) {
  for (uint64_t i = 0; i < jobs; ++i) {
    Job job{now_ms_};
    if (Planted* one = present(Fault::unroutable)) {
      hit(*one, job);
      ++unroutable_;
      continue;
    }
    const uint64_t drawn = random_.below(10'000);
    if (drawn < plan_.bad_inputs + plan_.poison)
      job.input = drawn < plan_.poison ? Input::poison : Input::bad;
    // Once the workers are in trouble, new jobs are held up even if they are never tried.
    for (const Fault fault : {Fault::outage, Fault::behind}) {
      if (Planted* one = present(fault);
          one && one->jobs_hit > 0 && numbers_[Figure::consumers] > 0)
        hit(*one, job);
    }
    ++routed_;
    count(Figure::published);
    ready_.push_back(job);
  }
}

void ModelQueue::deploy() {
  const bool is_rolling = random_.one_in(2), hands_back = random_.one_in(2);
  const uint64_t pause_ms = random_.between(5 * kSecond, is_rolling ? 20 * kSecond : 2 * kMinute);
  for (size_t i = 0; i < workers_.size(); ++i) {
    Worker& worker = workers_[i];
    if (!worker.is_up || (!worker.held.empty() && worker.ending == Ending::hang)) continue;
    leave(worker, now_ms_ + pause_ms * (is_rolling ? i : 1), hands_back);
  }
}

void ModelQueue::pass_second(uint64_t now_ms) {
  now_ms_ = now_ms;
  follow_troubles();
  const double phase = 2 * std::numbers::pi * static_cast<double>(now_ms % kDay) / kDay;
  for (until_next_job_ -= plan_.jobs_per_s * (1 + std::sin(phase) / 2); until_next_job_ <= 0;
       until_next_job_ -= std::log(fraction()))
    publish(1);
  if (next_batch_ms_ != 0 && now_ms >= next_batch_ms_) {
    publish(plan_.batch_jobs * random_.between(70, 130) / 100);
    next_batch_ms_ += plan_.batch_every_ms;
  }
  if (random_.below(kDay / kSecond) < plan_.deploys_a_day && !present(Fault::hang)) deploy();
  for (; !delayed_.empty() && delayed_.begin()->first <= now_ms; delayed_.erase(delayed_.begin())) {
    Job& job = returned_.emplace_back(delayed_.begin()->second);
    job.ready_ms = delayed_.begin()->first;
    --job.cause->waiting;
  }
  for (size_t i = 0; i < workers_.size(); ++i) run_worker(workers_[i], i);
}

void ModelQueue::run_worker(Worker& worker, size_t index) {
  const bool is_due =
      now_ms_ >= worker.back_ms && (plan_.cron_ms == 0 || now_ms_ % plan_.cron_ms == 0);
  if (Planted* one = present(Fault::away)) {
    if (worker.is_up) leave(worker, 0, false);
    std::deque<Job>& jobs = returned_.empty() ? ready_ : returned_;
    if (is_due && !jobs.empty() && one->jobs_hit == 0) hit(*one, jobs.front());
    return;
  }
  if (!worker.is_up) {
    if (!is_due) return;
    worker.is_up = true;
    count(Figure::consumers);
    numbers_.set(Figure::consumer_left_ms, 0);
  }
  if (!worker.held.empty() && worker.ending == Ending::hang) {
    if (present(Fault::hang)) return;
    worker.ends_ms = now_ms_;  // It gets on by itself, or somebody restarts it.
    worker.ending = random_.one_in(2) ? Ending::success : Ending::crash;
  }
  for (uint64_t at_ms = now_ms_ - kSecond; worker.is_up;) {
    if (!worker.held.empty()) {
      if (worker.ending == Ending::hang || worker.ends_ms > now_ms_) return fetch(worker, now_ms_);
      at_ms = worker.ends_ms;
      end_job(worker);
      if (!worker.is_up) return;
    }
    fetch(worker, at_ms);
    if (worker.held.empty()) break;
    begin_job(worker, index, at_ms);
  }
  if (plan_.cron_ms != 0) leave(worker, 0, false);
}

void ModelQueue::fetch(Worker& worker, uint64_t at_ms) {
  while (worker.held.size() < plan_.prefetch && !(ready_.empty() && returned_.empty())) {
    std::deque<Job>* from = returned_.empty() ? &ready_ : &returned_;
    if (breaker_since_ms_ != 0) {
      if (at_ms < next_probe_ms_) return;
      next_probe_ms_ =
          at_ms + std::min<uint64_t>(100U << std::min<uint64_t>(++probes_, 10), 10 * kSecond);
      if (!ready_.empty()) from = &ready_;
    }
    // The broker hands new jobs out in turn, so a busy worker gets none that an idle one can take.
    const auto is_idle = [](const Worker& one) { return one.is_up && one.held.empty(); };
    if (!worker.held.empty() && std::ranges::any_of(workers_, is_idle)) return;
    worker.held.emplace_back(from->front()).delivered_ms = at_ms;
    from->pop_front();
    count(Figure::delivered);
    count(Figure::redelivered, worker.held.back().counter > 0);
  }
}

void ModelQueue::begin_job(Worker& worker, size_t index, uint64_t at_ms) {
  Job& job = worker.held.front();
  // The time is lognormal, and one job in a hundred takes more than twice the usual time.
  const double normal =
      std::sqrt(-2 * std::log(fraction())) * std::cos(2 * std::numbers::pi * fraction());
  auto ms = static_cast<uint64_t>(static_cast<double>(plan_.job_ms) * std::exp(0.3 * normal));
  const auto end_as = [&](Ending ending, const std::string& cause) {
    worker.ending = ending;
    worker.cause = cause;
    ms = std::min(ms, kFailureMsMax);
  };
  worker.ending = Ending::success;
  if (Planted* loop = present(Fault::requeue_loop); loop && loop->jobs_hit == 0) {
    job.input = Input::looping;
    hit(*loop, job);
  }
  if (Planted* outage = present(Fault::outage); outage && job.input != Input::bad) {
    hit(*outage, job);
    end_as(Ending::failure, outage->trouble.cause);
  } else if (Planted* crash = present(Fault::crash_loop)) {
    hit(*crash, job);
    end_as(Ending::crash, "");
  } else if (Planted* discard = present(Fault::discard);
             discard && random_.percent(discard->trouble.percent)) {
    hit(*discard, job);
    end_as(Ending::given_up, discard->trouble.cause);
  } else if (Planted* hang = present(Fault::hang);
             hang && (index == 0 || hang->trouble.percent == 100)) {
    worker.ending = Ending::hang;
    hit(*hang, job);
    // Until it has taken as long as the longest one so far, it may be an ordinary job.
    if (hang->jobs_hit == 1) hang->deadline_ms = now_ms_ + longest_job_ms_ + 15 * kMinute;
  } else if (job.input == Input::bad) {
    end_as(Ending::given_up, "not an address");
  } else if (job.input == Input::poison ||
             (job.input == Input::looping && present(Fault::requeue_loop))) {
    end_as(Ending::failure, "no such customer");
  } else if (random_.below(10'000) < plan_.flaky) {
    end_as(Ending::failure, "timeout");
  } else if (Planted* behind = present(Fault::behind)) {
    hit(*behind, job);
    const double rate = plan_.jobs_per_s * static_cast<double>(behind->trouble.percent) / 200;
    ms = static_cast<uint64_t>(static_cast<double>(plan_.workers * kSecond) / rate *
                               std::exp(0.3 * normal));
  }
  if (worker.ending == Ending::success && !present(Fault::behind))
    longest_job_ms_ = std::max(longest_job_ms_, ms);
  worker.began_ms = at_ms;
  worker.ends_ms = at_ms + std::max<uint64_t>(ms, 1);
}

void ModelQueue::end_job(Worker& worker) {
  if (worker.ending == Ending::crash)
    return leave(worker, now_ms_ + random_.between(2 * kSecond, kMinute), false);
  const Job job = worker.held.front();
  worker.held.pop_front();
  if (worker.ending == Ending::success) {
    const uint64_t ms = worker.ends_ms - worker.began_ms;
    count(Figure::acked);
    numbers_.set(Figure::work_time_ms, ms);
    numbers_.set(Figure::longest_work_ms, std::max(numbers_[Figure::longest_work_ms], ms));
    streak_ = breaker_since_ms_ = probes_ = 0;
    return;
  }
  count(Figure::rejected);
  if (worker.ending == Ending::given_up) return die(worker.cause, DeathReason::rejected);
  count(Figure::failed);
  count(Figure::first_failed, job.counter == 0);
  retry(job, worker.cause, true);
  streak_ += job.counter == 0;
  if (plan_.has_breaker && breaker_since_ms_ == 0 && streak_ >= kBreakerFailures)
    breaker_since_ms_ = now_ms_;
}

/// `hands_back` says that it cancels and rejects what it holds, and does not merely close.
void ModelQueue::leave(Worker& worker, uint64_t back_ms, bool hands_back) {
  for (; !worker.held.empty(); worker.held.pop_back()) {
    if (hands_back) count(Figure::rejected);
    if (!hands_back && worker.held.back().counter >= 2) count(Figure::repeated);
    retry(worker.held.back(), "The consumer crashed or closed its channel", false);
  }
  worker.is_up = false;
  worker.back_ms = back_ms;
  numbers_.set(Figure::consumers, numbers_[Figure::consumers] - 1);
  if (numbers_[Figure::consumers] == 0) numbers_.set(Figure::consumer_left_ms, now_ms_);
}

void ModelQueue::retry(Job job, const std::string& cause, bool is_delayed) {
  const std::vector<uint64_t>& delays = plan_.delays_ms;
  if (breaker_since_ms_ == 0) ++job.counter;
  if (!delays.empty() && job.counter > delays.size())
    return die(cause, DeathReason::delivery_limit);
  if (delays.empty() || !is_delayed) {
    count(Figure::repeated, job.counter > 10);
    return returned_.push_front(job);
  }
  count(Figure::retries_scheduled);
  job.cause = &row_of(cause);
  ++job.cause->waiting;
  delayed_.emplace(now_ms_ + delays[std::max(job.counter, 1U) - 1], job);
}

void ModelQueue::die(const std::string& cause, DeathReason reason) {
  const Figure end = plan_.has_dead_letter_queue ? Figure::dead_lettered : Figure::dropped;
  numbers_.set(end, reason, numbers_.of_reason(end, reason) + 1);
  for (Planted& one : planted_) one.deaths += one.trouble.cause == cause;
  if (!plan_.has_dead_letter_queue) return;
  CauseRow& row = row_of(cause);
  ++row.dead;
  ++row.reasons[death_reason_name(reason)];
  row.last_dead_ms = now_ms_;
}

CauseRow& ModelQueue::row_of(const std::string& cause) {
  CauseRow& row = causes_[cause];
  if (row.first_ms == 0) {
    row.cause = row.example = row.id = cause;
    row.first_ms = now_ms_;
  }
  row.last_ms = now_ms_;
  return row;
}

void ModelQueue::show(QueueInfo& queue, ExchangeInfo& exchange,
                      std::vector<CauseRow>& causes) const {
  exchange.published_in = routed_ + unroutable_;
  exchange.unroutable_dropped = unroutable_;
  QueueNumbers& numbers = queue.numbers = numbers_;
  uint64_t unacked = 0, busy_since_ms = UINT64_MAX, ready_since_ms = UINT64_MAX;
  uint64_t buffered_ms = UINT64_MAX;
  for (const Worker& worker : workers_) {
    if (worker.held.size() > 1)
      buffered_ms = std::min(buffered_ms, worker.held.front().delivered_ms);
    unacked += worker.held.size();
    if (!worker.held.empty()) busy_since_ms = std::min(busy_since_ms, worker.began_ms);
  }
  for (const std::deque<Job>* jobs : {&ready_, &returned_}) {
    if (!jobs->empty()) ready_since_ms = std::min(ready_since_ms, jobs->front().ready_ms);
  }
  numbers.set(Figure::ready, ready_.size() + returned_.size());
  numbers.set(Figure::deliverable, breaker_since_ms_ != 0 ? 0 : numbers[Figure::ready]);
  numbers.set(Figure::unacked, unacked);
  numbers.set(Figure::buffered_since_ms, buffered_ms == UINT64_MAX ? 0 : buffered_ms);
  numbers.set(Figure::delayed, delayed_.size());
  numbers.set(Figure::busy_since_ms, unacked > 0 ? busy_since_ms : 0);
  numbers.set(Figure::ready_since_ms, numbers[Figure::ready] > 0 ? ready_since_ms : 0);
  numbers.set(Figure::breaker_open, breaker_since_ms_ != 0);
  // While a breaker is open, the broker also counts the failed messages that are due.
  std::map<const CauseRow*, uint64_t> due;
  for (const Job& job : returned_) {
    if (breaker_since_ms_ == 0) break;
    ++due[job.cause];
  }
  CauseRow* of_breaker = nullptr;
  causes.reserve(causes.size() + causes_.size());
  for (const auto& [name, row] : causes_) {
    const uint64_t are_due = due.contains(&row) ? due[&row] : 0;
    if (row.waiting + are_due + row.dead == 0) continue;
    CauseRow& shown = causes.emplace_back(row);
    shown.vhost = queue.vhost;
    shown.queue = queue.name;
    shown.failed_waiting = shown.waiting;
    shown.waiting += shown.due = are_due;
    const auto rank = [this](const CauseRow& one) {
      return std::tuple(one.waiting > 0, one.last_ms + kSecond >= breaker_since_ms_, one.waiting);
    };
    if (!of_breaker || rank(shown) > rank(*of_breaker)) of_breaker = &shown;
  }
  if (of_breaker) of_breaker->breaker_since_ms = breaker_since_ms_;
}

}  // namespace tarry::sim::days
