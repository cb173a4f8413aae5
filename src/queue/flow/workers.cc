#include "queue/flow/workers.h"

#include <algorithm>
#include <ranges>

namespace tarry {
namespace {

/// A poller or a short-lived worker is away between its jobs, and a supervisor may wait minutes.
constexpr uint64_t kWorkerAwayMs = 10'000, kHostAwayMs = 360'000, kWorkerReviewMs = 1000;
constexpr uint64_t kWorkerStalledMs = 120'000;
constexpr size_t kWorkersComparedMax = 256, kHandedOnMax = 256;
constexpr uint32_t kProbesOfProof = 2;

/// 2 is for a worker whose latest job has succeeded, 1 for an unproven one, and 0 after a failure.
/// Against a worker from elsewhere, an unproven one answers for its host.
int record_of(const Workers::Worker& worker, const Workers::Worker& against) {
  if (worker.in_a_row > 0) return 0;
  return worker.has_succeeded ? 2 : worker.host == against.host || worker.host->in_a_row < 2;
}

/// The connection that is judged may be the same worker again, if it is later and from that `host`.
bool is_present(const Workers::Worker& worker, const Workers::Party* host = nullptr) {
  if (worker.is_subscribed || worker.is_stalled) return worker.is_subscribed;
  return worker.gets > 0 || ((worker.polls || record_of(worker, worker) == 2) &&
                             (worker.host.get() != host || worker.arrivals == host->arrivals));
}

}  // namespace

Workers::Worker* Workers::find(ConnectionId connection) {
  if (found_ && found_->connection == connection) return found_;
  const auto found = workers_.find(connection);
  return found_ = found == workers_.end() ? nullptr : &found->second;
}

Workers::Worker& Workers::enter(ConnectionId connection, const std::string& host,
                                std::string_view name) {
  Worker* worker = find(connection);
  if (!worker) {
    if (workers_.size() >= survey_at_) survey();
    auto& party = hosts_[host];
    if (!party) party = std::make_shared<Party>();
    ++party->arrivals;
    worker = &workers_[connection];
    worker->connection = connection;
    worker->host = party;
    worker->name = "'" + std::string(name) + "' on " + host;
    surveyed_ms_ = 0;
  }
  worker->seen_ms = worker->host->seen_ms = queue_.now_ms();
  worker->arrivals = worker->host->arrivals;
  return *worker;
}

/// Finds out who is subscribed, and forgets those who have left.
void Workers::survey() {
  const uint64_t now_ms = surveyed_ms_ = queue_.now_ms();
  surveyed_consumers_ = consumers_.count();
  const uint64_t stall_ms = kWorkerStalledMs + 4 * queue_.figures()[Figure::work_time_ms];
  for (auto& [connection, worker] : workers_) {
    worker.is_subscribed = false;
    worker.is_stalled = worker.seen_ms + stall_ms < now_ms && worker.gets > 0;
  }
  for (const Consumer& consumer : consumers_.all()) {
    if (Worker* worker = find(consumer.request.from.connection)) {
      worker->seen_ms = worker->host->seen_ms = now_ms;
      const bool works = consumer.active && !consumer.paused && !consumer.overdue.hung &&
                         (consumer.capacity() > 0 || worker->rests() ||
                          now_ms <= consumer.workload.changed_ms() + stall_ms);
      (works ? worker->is_subscribed : worker->is_stalled) = true;
    }
  }
  found_ = nullptr;
  std::erase_if(workers_, [&](const auto& one) {
    return one.second.gets == 0 && one.second.seen_ms + kWorkerAwayMs < now_ms;
  });
  std::erase_if(hosts_, [&](const auto& one) {
    const Party& host = *one.second;
    const bool is_of_interest = host.in_a_row > 0 && now_ms <= host.seen_ms + kHostAwayMs;
    return one.second.use_count() == 1 && !is_of_interest;
  });
  survey_at_ = 2 * workers_.size() + consumers_.count() + 16;
}

void Workers::survey_unless_current() {
  if (surveyed_ms_ != queue_.now_ms() || surveyed_consumers_ != consumers_.count()) survey();
}

bool Workers::is_anybody_working(const Party* host) const {
  return std::ranges::any_of(workers_ | std::views::values,
                             [&](auto& one) { return is_present(one, host) && !one.rests(); });
}

bool Workers::is_outranked(const Worker& worker) {
  if (record_of(worker, worker) == 2 || workers_.size() == 1) return false;
  survey_unless_current();
  size_t left = kWorkersComparedMax;
  for (const auto& [connection, other] : workers_) {
    // A worker that leaves after each job must not outrank its own successors.
    const int record = std::min(record_of(other, worker), other.is_subscribed ? 2 : 1);
    if (is_present(other, worker.host.get()) && record > record_of(worker, other)) return true;
    if (--left == 0) break;
  }
  return false;
}

// -- Streaks

void Workers::note_successes(Worker& worker, uint64_t count) {
  worker.seen_ms = worker.settled_ms = queue_.now_ms();
  worker.arrivals = worker.host->arrivals;
  uint32_t streak = worker.failures;
  if (!std::exchange(worker.has_succeeded, true) && worker.host->failures > streak) {
    survey_unless_current();  // The streak of its host is its own if it has replaced that worker.
    const Worker* failer = find(worker.host->connection);
    if (!failer || !is_present(*failer, worker.host.get())) streak = worker.host->failures;
  }
  usual_.note_successes(settings(), streak, count);
  for (Party* party : {static_cast<Party*>(&worker), worker.host.get()}) {
    if (party->breaker.is_open()) review_ms_ = 0;
    party->breaker.note_successes(settings(), std::exchange(party->failures, 0), count);
    party->in_a_row = party->jobs = 0;
    party->was_named = false;
  }
}

uint32_t Workers::threshold_of(const Party& party) const {
  return std::max(party.breaker.threshold(settings()), usual_.threshold(settings()));
}

void Workers::count_failure(Party& party, const Party& host) {
  if (++party.failures < threshold_of(party) || party.breaker.is_open()) return;
  survey_unless_current();
  party.breaker.open(queue_.now_ceil_ms());
  is_anybody_working(&host) ? void(review_ms_ = 0) : party.breaker.close();
}

bool Workers::note_failure(Worker& worker, uint64_t message, const Ending& ending) {
  const bool is_spared = worker.rests() || (ending.at_limit && is_outranked(worker));
  Party& host = *worker.host;
  host.name = worker.name;
  host.connection = worker.connection;
  // One connection alone cannot rest its host.
  const bool counts_for_host = worker.failures + 1 < std::max(settings().breaker_failures, 2U);
  for (Party* party : {&host, static_cast<Party*>(&worker)}) {
    const bool is_same = std::exchange(party->last_failed, message) == message;
    party->jobs += !is_same;
    const bool may_be_job = (++party->in_a_row > 1 && is_same) || ending.retried;
    if ((is_spared || !may_be_job) && (party != &host || counts_for_host || host.breaker.is_open()))
      count_failure(*party, host);
  }
  if (worker.rests()) handed_on_.insert(message);
  if (handed_on_.size() > kHandedOnMax) handed_on_.erase(handed_on_.begin());
  return is_spared || worker.rests();
}

void Workers::note_end(Worker& worker, uint64_t message, bool by_get, const Ending& ending) {
  worker.seen_ms = worker.host->seen_ms = queue_.now_ms();
  worker.gets -= by_get && worker.gets > 0;
  worker.polls &= !ending.lost;
  if (ending.by_consumer) worker.settled_ms = queue_.now_ms();
  if (ending.lost && !worker.rests()) lost_ms_ = queue_.now_ms();
  if (!worker.rests()) return;
  worker.breaker.note_settled(message, queue_.now_ceil_ms());
  worker.host->breaker.note_settled(message, queue_.now_ceil_ms());
  review_ms_ = std::min(review_ms_, probe_ms(worker));
}

void Workers::end_rests() {
  if (!is_any_resting()) return;
  for (auto& [connection, worker] : workers_) worker.breaker.close();
  for (auto& [name, host] : hosts_) host->breaker.close();
  for (Consumer& consumer : consumers_.all()) consumers_.allow(consumer, UINT32_MAX);
  failing_.clear();
  handed_on_.clear();
  review_ms_ = UINT64_MAX;
}

// -- Probes

uint64_t Workers::probe_ms(const Worker& worker) const {
  return std::max(worker.breaker.wait_until_ms(settings(), queue_.now_ms()),
                  worker.host->breaker.wait_until_ms(settings(), queue_.now_ms()));
}

bool Workers::note_get(ConnectionId connection, const std::string& host) {
  Worker& worker = enter(connection, host, "basic.get");
  worker.polls = true;
  return probe_ms(worker) == 0;
}

void Workers::note_delivery(ConnectionId connection, Consumer* consumer, uint64_t message) {
  Worker* worker = find(connection);
  if (!worker) return;
  consumer ? void(consumer->allowance = 0) : void(++worker->gets);
  for (Party* party : {static_cast<Party*>(worker), worker->host.get()})
    party->breaker.note_delivery(message, queue_.now_ceil_ms(), false, false);
}

void Workers::tell(Consumer& consumer, Worker& worker) {
  if (!worker.rests()) return consumers_.allow(consumer, UINT32_MAX);
  const uint64_t next_ms = probe_ms(worker);
  if (next_ms != 0) review_ms_ = std::min(review_ms_, next_ms);
  Party& party = worker.host->breaker.is_open() ? *worker.host : worker;
  const bool probes = next_ms == 0 && consumer.room_in_prefetch() > 0 &&
                      std::exchange(party.probed_in, reviews_) != reviews_;
  consumers_.allow(consumer, probes);
}

void Workers::review() {
  survey();
  const auto rests = [](const auto& one) { return one.second.breaker.is_open(); };
  const auto host_rests = [](const auto& one) { return one.second->breaker.is_open(); };
  const bool awaits_restart = queue_.now_ms() <= lost_ms_ + kWorkerAwayMs;
  if ((!awaits_restart && !is_anybody_working()) ||
      (std::ranges::none_of(workers_, rests) && std::ranges::none_of(hosts_, host_rests)))
    return end_rests();
  ++reviews_;
  review_ms_ = queue_.now_ms() + kWorkerReviewMs;
  for (Consumer& consumer : consumers_.all()) {
    if (Worker* worker = find(consumer.request.from.connection)) tell(consumer, *worker);
  }
  failing_.clear();
  const auto name = [this](Party& party) {
    party.was_named |= party.breaker.probes() >= kProbesOfProof &&
                       proven_ms_ >= party.breaker.opened_ms() &&
                       party.jobs >= settings().breaker_failures &&
                       party.failures >= party.breaker.threshold(settings()) + kProbesOfProof;
    if (party.was_named && party.breaker.is_open()) failing_.insert(party.name);
  };
  for (const auto& [address, host] : hosts_) name(*host);
  for (auto& [connection, worker] : workers_) {
    if (is_present(worker)) name(worker);
  }
}

void Workers::prepare() {
  auto& all = consumers_.all();
  for (auto it = all.rbegin(); it != all.rend() && it->serial > entered_; ++it) {
    const ConsumeRequest& request = it->request;
    Worker& worker = enter(request.from.connection, request.host, request.name);
    if (!worker.rests()) continue;
    consumers_.allow(*it, 0);
    // The consumer that could have taken the probe may have left.
    review_ms_ = std::min(review_ms_, std::max(probe_ms(worker), surveyed_ms_ + 1));
  }
  entered_ = consumers_.added_count();
  if (review_ms_ <= queue_.now_ms()) review();
}

}  // namespace tarry
