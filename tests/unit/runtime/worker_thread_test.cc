#include "tarrymq/runtime/worker_thread.h"

#include <gtest/gtest.h>

#include <atomic>
#include <future>
#include <latch>
#include <memory>
#include <string>

namespace tarry {
namespace {

using AtStop = WorkerThread::AtStop;

TEST(WorkerThread, RunsTasksInOrderAndAPausedOneNotEarly) {
  WorkerThread thread(AtStop::finish);
  std::string order;
  for (const char letter : {'a', 'b', 'c'}) thread.run([&order, letter] { order += letter; });
  thread.wait();
  EXPECT_EQ(order, "abc");
  const auto began = std::chrono::steady_clock::now();
  std::promise<void> ran;
  thread.run_after(std::chrono::hours(1), [] { FAIL(); });
  thread.run_after(std::chrono::milliseconds(20), [&ran] { ran.set_value(); });
  ran.get_future().wait();
  EXPECT_GE(std::chrono::steady_clock::now() - began, std::chrono::milliseconds(20));
  thread.stop();
}

TEST(WorkerThread, AStopFinishesOrDropsWhatWaitsAndTakesNoMore) {
  for (const AtStop at_stop : {AtStop::finish, AtStop::drop}) {
    WorkerThread thread(at_stop, 0);
    const auto runs = std::make_shared<int>(0);
    thread.run([runs] { ++*runs; });
    thread.run_after(std::chrono::hours(1), [runs] { ++*runs; });
    thread.stop();
    thread.run([runs] { ++*runs; });
    EXPECT_FALSE(thread.run_queued());
    EXPECT_EQ(*runs, at_stop == AtStop::finish ? 1 : 0);
    EXPECT_EQ(runs.use_count(), 1);
  }
}

TEST(WorkerThread, ATaskMayQueueAnotherWhenItIsDestroyed) {
  WorkerThread thread(AtStop::drop, 0);
  bool destroyed = false;
  std::shared_ptr<void> guard(nullptr, [&](void*) {
    thread.run([] { FAIL(); });
    destroyed = true;
  });
  thread.run([guard = std::move(guard)] {});
  thread.stop();
  EXPECT_TRUE(destroyed);
}

TEST(WorkerThread, SeveralThreadsRunTasksAtOnce) {
  std::latch both(2);
  std::atomic<int> met = 0;
  WorkerThread threads(AtStop::finish, 2);
  for (int i = 0; i < 2; ++i) {
    threads.run([&] {
      both.arrive_and_wait();
      ++met;
    });
  }
  threads.stop();
  EXPECT_EQ(met, 2);
}

}  // namespace
}  // namespace tarry
