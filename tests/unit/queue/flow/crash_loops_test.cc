// Seeded workers run jobs of any length, and one of the jobs ends its worker (flow-spec 26 to 29).
#include <gtest/gtest.h>

#include <cmath>
#include <deque>
#include <random>

#include "support/flow_world.h"

namespace tarry::test {
namespace {

class CrashLoop : public FlowWorld, public ::testing::WithParamInterface<int> {
 protected:
  static constexpr int kJobs = 40;
  static constexpr int64_t kHourMs = 3'600'000;
  /// Two make suspects, five halve the 32 of a full prefetch, and eleven take a wait to an hour
  /// (flow-spec 28 and 29).
  static constexpr uint32_t kFreeCrashesMax = 2 + 5 + 11;

  struct Worker {
    uint64_t id = 0;
    std::deque<std::string> fetched{};
    std::multimap<uint64_t, std::string> running{};  // by their ends
  };

  CrashLoop() {
    limit_ = draw(1, 3);
    retry_queue(1000, 1, limit_);
    flow_.isolate_suspects = true;
    flow_.breaker_failures = 5;
    if (const int grouping = draw(0, 2); grouping > 0) {
      use_groups();
      flow_.takes_turns = grouping == 2;
    }
    apply();
    slots_ = draw(1, 8);
    prefetch_ = slots_ * draw(1, 4);
    workers_.resize(draw(1, 3));
    const bool all_alike = draw(0, 1) == 1;
    const int64_t usual_ms = draw_length();
    for (int n = 0; n < kJobs; ++n) {
      const std::string name = std::string(1, char('a' + n % 3)) + std::to_string(n);
      lengths_[name] = all_alike ? usual_ms : draw_length();
      append(names_, name);
    }
  }

  int draw(int least, int most) { return std::uniform_int_distribution(least, most)(random_); }
  /// From 10 ms to an hour, with each order of magnitude as likely.
  int64_t draw_length() {
    return std::llround(10 * std::pow(kHourMs / 10.0, draw(0, 100) / 100.0));
  }

  void start(Worker& worker) {
    worker = {++last_id_};
    work(worker.id, prefetch_);
    deal(seen());
  }
  void deal(Names deliveries) {
    for (const std::string& delivery : split(deliveries)) {
      const std::string name = delivery.substr(0, delivery.find('/'));
      if (name != killer_) {
        EXPECT_TRUE(delivery == name || delivery == name + "/0") << delivery;
      }
      std::ranges::find(workers_, holder(name), &Worker::id)->fetched.push_back(name);
    }
  }
  void restart(Worker& worker, Outcome outcome) {
    deal(lose(worker.id, outcome));
    start(worker);
  }

  /// Runs until a job ends, or for a little while. Returns the worker that the killer has ended.
  Worker* step(uint64_t until_ms = UINT64_MAX) {
    uint64_t next_ms = std::min(until_ms, now() + (is_quiet_ ? 300'000 : 5000));
    for (Worker& worker : workers_) {
      for (; !worker.fetched.empty() && worker.running.size() < slots_; worker.fetched.pop_front())
        worker.running.emplace(now() + lengths_.at(worker.fetched[0]), worker.fetched[0]);
      if (!worker.running.empty()) next_ms = std::min(next_ms, worker.running.begin()->first);
    }
    const std::string deliveries = after(int64_t(next_ms - now()));
    is_quiet_ = deliveries.empty();
    deal(deliveries);
    for (Worker& worker : workers_) {
      while (!worker.running.empty() && worker.running.begin()->first <= now()) {
        const std::string name = worker.running.extract(worker.running.begin()).mapped();
        is_quiet_ = false;
        if (name == killer_) return &worker;
        ++done_;
        deal(ack(name));
      }
    }
    return nullptr;
  }

  std::mt19937_64 random_{uint64_t(GetParam())};
  std::map<std::string, int64_t> lengths_;
  std::vector<Worker> workers_;
  std::string names_, killer_;
  uint32_t limit_ = 0, slots_ = 0, prefetch_ = 0;
  uint64_t last_id_ = 0;
  int done_ = 0;
  bool is_quiet_ = false;
};

/// TARRY_CRASH_LOOP_SEEDS plays more of them.
int seed_count() {
  const char* asked = std::getenv("TARRY_CRASH_LOOP_SEEDS");
  return asked ? std::stoi(asked) : 20;
}
INSTANTIATE_TEST_SUITE_P(Seeds, CrashLoop, ::testing::Range(0, seed_count()));

TEST_P(CrashLoop, F29_OnlyTheKillerSpendsAttemptsAndItReachesTheLimit) {
  killer_ = split(names_).at(draw(0, kJobs - 1));
  lengths_[killer_] = draw_length();
  send(names_);
  for (Worker& worker : workers_) start(worker);
  uint32_t crashes = 0;
  std::string letters;
  for (const uint64_t end_ms = now() + 200 * kHourMs; done_ < kJobs - 1 || letters.empty();) {
    ASSERT_LT(now(), end_ms) << done_ << " are done after " << crashes << " crashes";
    Worker* crashed = step();
    if (!crashed) continue;
    // The last attempt is free for as long as only a worse worker has room (flow-spec 50).
    const bool may_be_outranked = workers_.size() > 1 && out_.at(killer_).counter == limit_;
    restart(*crashed, Outcome::channel_closed);
    crashes += !may_be_outranked || !letters_->letters.empty();
    ASSERT_LE(crashes, limit_ + 1 + kFreeCrashesMax);
    append(letters, dead());
  }
  RecordProperty("free_crashes", int(crashes - limit_ - 1));
  EXPECT_EQ(letters, killer_ + ":delivery_limit");
}

TEST_P(CrashLoop, F26_TenDeploymentsCostNoAttempt) {
  send(names_);
  for (Worker& worker : workers_) start(worker);
  for (int deployment = 0; deployment < 10; ++deployment) {
    const uint64_t next_ms = now() + 6000 + draw_length();
    while (now() < next_ms) step(next_ms);
    for (Worker& worker : workers_) restart(worker, Outcome::stopped);
  }
  for (const uint64_t end_ms = now() + 200 * kHourMs; done_ < kJobs; step())
    ASSERT_LT(now(), end_ms) << done_ << " are done";
  EXPECT_EQ(dead(), "");
}

}  // namespace
}  // namespace tarry::test
