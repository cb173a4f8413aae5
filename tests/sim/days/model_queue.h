#pragma once

#include <deque>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "sim/days/plan.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/failures.h"
#include "tarrymq/broker/management/queues.h"

namespace tarry::sim::days {

/// What a trouble has done. Its times are 0 until they have come.
struct Planted {
  Trouble trouble;
  uint64_t began_ms = 0, first_harm_ms = 0, ended_ms = 0, healed_ms = 0;
  uint64_t deadline_ms = 0;  // by which it has to be announced
  uint64_t jobs_hit = 0, deaths = 0;
};

/// A queue with its publishers and workers, job by job. It keeps the figures and the counts of
/// causes that the broker would show for it.
class ModelQueue {
 public:
  ModelQueue(Plan plan, uint64_t seed);

  /// Plays the second that ends at `now_ms`.
  void pass_second(uint64_t now_ms);
  void show(QueueInfo& queue, ExchangeInfo& exchange, std::vector<CauseRow>& causes) const;

  const Plan& plan() const { return plan_; }
  const std::vector<Planted>& planted() const { return planted_; }

 private:
  enum class Input : uint8_t { good, bad, poison, looping };
  struct Job {
    uint64_t ready_ms = 0;
    uint32_t counter = 0;
    Input input = Input::good;
    bool is_hit = false;
    CauseRow* cause = nullptr;
    uint64_t delivered_ms = 0;
  };
  enum class Ending : uint8_t { success, failure, given_up, crash, hang };
  struct Worker {
    std::deque<Job> held{};  // It works on the first.
    uint64_t began_ms = 0, ends_ms = 0, back_ms = 0;
    Ending ending = Ending::success;
    std::string cause{};
    bool is_up = false;
  };

  Planted* present(Fault fault);
  bool has_healed(const Planted& planted) const;
  void follow_troubles();
  void hit(Planted& planted, Job& job);
  void publish(uint64_t count);
  void deploy();
  void run_worker(Worker& worker, size_t index);
  void fetch(Worker& worker, uint64_t at_ms);
  void begin_job(Worker& worker, size_t index, uint64_t at_ms);
  void end_job(Worker& worker);
  void leave(Worker& worker, uint64_t back_ms, bool hands_back);
  void retry(Job job, const std::string& cause, bool is_delayed);
  void die(const std::string& cause, DeathReason reason);
  CauseRow& row_of(const std::string& cause);
  void count(Figure figure, uint64_t more = 1) { numbers_.set(figure, numbers_[figure] + more); }
  double fraction() { return static_cast<double>(random_.below(1 << 30) + 1) / (1 << 30); }

  const Plan plan_;
  Random random_;
  uint64_t now_ms_ = kBegin, next_batch_ms_ = 0, routed_ = 0, unroutable_ = 0;
  uint64_t longest_job_ms_ = 0;
  double until_next_job_ = 0;
  std::vector<Planted> planted_;
  size_t next_trouble_ = 0;
  std::deque<Job> ready_, returned_;  // Those that have come back go first.
  std::multimap<uint64_t, Job> delayed_;
  std::vector<Worker> workers_;
  std::map<std::string, CauseRow> causes_;
  QueueNumbers numbers_;
  uint64_t streak_ = 0, breaker_since_ms_ = 0, next_probe_ms_ = 0, probes_ = 0;
};

}  // namespace tarry::sim::days
