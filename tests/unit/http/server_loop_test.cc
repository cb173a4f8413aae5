#include "http/server/server_loop.h"

#include <gtest/gtest.h>

#include <atomic>
#include <boost/asio/executor_work_guard.hpp>
#include <boost/asio/post.hpp>
#include <future>
#include <latch>
#include <optional>

namespace tarry::http {
namespace {

class ServerLoopTest : public ::testing::Test {
 protected:
  void TearDown() override { busy_.reset(); }

  /// Returns whether a thread of the server has run the task.
  std::future<bool> offer(std::function<void()> task = [] {}) {
    const auto done = std::make_shared<std::promise<bool>>();
    boost::asio::post(io_, [this, done, task] {
      ServerLoop::run([=] { task(), done->set_value(ServerLoop::is_here()); }, workers_);
    });
    return done->get_future();
  }
  /// The second thread may not have begun to wait yet.
  void wait_until_it_helps() {
    while (!offer().get()) std::this_thread::yield();
  }

  boost::asio::io_context io_{1};
  const std::shared_ptr<WorkerThread> workers_ =
      std::make_shared<WorkerThread>(WorkerThread::AtStop::finish);
  std::optional<boost::asio::executor_work_guard<boost::asio::io_context::executor_type>> busy_{
      io_.get_executor()};
  std::optional<ServerLoop> loop_{io_};
};

TEST_F(ServerLoopTest, ATaskThatBlocksHoldsUpNobody) {
  for (int round = 0; round < 4; ++round) {
    wait_until_it_helps();
    std::latch began(1), released(1);
    auto blocked = offer([&] { began.count_down(), released.wait(); });
    began.wait();
    std::promise<void> served;
    boost::asio::post(io_, [&] { served.set_value(); });
    served.get_future().wait();
    released.count_down();
    blocked.wait();
  }
}

TEST_F(ServerLoopTest, TheLastThreadLeavesTasksToTheWorkers) {
  std::latch released(1);
  std::future<bool> blocked;
  for (bool is_here = false; !is_here;) {
    const auto began = std::make_shared<std::promise<bool>>();
    blocked = offer([&released, began] {
      began->set_value(ServerLoop::is_here());
      if (ServerLoop::is_here()) released.wait();
    });
    is_here = began->get_future().get();
  }
  EXPECT_FALSE(offer().get());
  released.count_down();
  blocked.wait();
}

TEST_F(ServerLoopTest, EachTaskRunsOnceAndNoTwoHandlersOverlap) {
  constexpr int kTasks = 2'000;
  std::atomic<int> tasks = 0, in_handler = 0;
  for (int n = 0; n < kTasks; ++n) {
    auto done = offer([&, n] {
      if (n % 100 == 0) {
        const auto served = std::make_shared<std::promise<void>>();
        boost::asio::post(io_, [served] { served->set_value(); });
        served->get_future().wait();
      }
      ++tasks;
    });
    boost::asio::post(io_, [&] {
      EXPECT_EQ(++in_handler, 1);
      std::this_thread::yield();
      --in_handler;
    });
    if (n % 2 == 0) done.wait();
  }
  busy_.reset();
  loop_.reset();
  workers_->stop();
  EXPECT_EQ(tasks, kTasks);
}

}  // namespace
}  // namespace tarry::http
