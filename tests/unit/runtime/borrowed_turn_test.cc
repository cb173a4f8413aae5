#include <gtest/gtest.h>
#include <sys/epoll.h>

#include <atomic>
#include <future>
#include <latch>

#include "tarrymq/runtime/shard.h"
#include "tarrymq/runtime/shard_socket.h"
#include "unit/runtime/running_shard.h"

namespace tarry::shard_tests {
namespace {

/// Two running shards, of which the first posts to the second. Their clock stands still unless a
/// test moves it, so no borrowed turn counts as long.
class BorrowedTurn : public testing::Test {
 protected:
  BorrowedTurn() {
    from.start();
    to.start();
  }
  /// Either thread may be in the other shard's turn, so both end before a shard does.
  void TearDown() override {
    from.stop();
    to.stop();
  }

  /// Posts from one shard to the other until the sender's thread runs the task, which needs the
  /// recipient to be waiting. Then it calls `work` in that turn, and returns after the call.
  bool in_borrowed_turn(const std::function<void()>& work) {
    const auto deadline = std::chrono::steady_clock::now() + kPatience;
    while (std::chrono::steady_clock::now() < deadline) {
      if (post_once(work)) return true;
      std::this_thread::yield();
    }
    return false;
  }
  bool post_once(const std::function<void()>& work) {
    auto borrowed = std::make_shared<std::promise<bool>>();
    auto answer = borrowed->get_future();
    from.shard.post([this, &work, borrowed] {
      to.shard.post([this, &work, borrowed, sender = std::this_thread::get_id()] {
        EXPECT_EQ(Shard::current(), &to.shard);
        const bool same_thread = std::this_thread::get_id() == sender;
        if (same_thread) work();
        borrowed->set_value(same_thread);
      });
    });
    return answer.get();
  }
  /// Calls `work` in a turn that a SpareThread of the calling thread has borrowed.
  bool in_turn_of_spare_thread(const std::function<void()>& work) {
    const auto deadline = std::chrono::steady_clock::now() + kPatience;
    while (std::chrono::steady_clock::now() < deadline) {
      const auto borrowed = std::make_shared<std::promise<bool>>();
      auto answer = borrowed->get_future();
      {
        const SpareThread spare;
        to.shard.post([&work, borrowed, visitor = std::this_thread::get_id()] {
          if (std::this_thread::get_id() == visitor) work();
          borrowed->set_value(std::this_thread::get_id() == visitor);
        });
      }
      if (answer.get()) return true;
      std::this_thread::yield();
    }
    return false;
  }
  /// Lets the second shard take further turns, and tells on which thread the last one ran.
  void take_turns(int count) {
    if (count == 0) return last_thread.set_value(std::this_thread::get_id());
    to.shard.post([this, count] { take_turns(count - 1); });
  }
  void answer_borrower() {
    from.shard.post([this] {
      EXPECT_EQ(Shard::current()->id().value, 0);
      done.set_value();
    });
  }
  void post_from_outside() {
    const auto task = [this, borrower = std::this_thread::get_id()] {
      EXPECT_NE(std::this_thread::get_id(), borrower);
      done.set_value();
    };
    std::thread([&] { to.shard.post(task); }).join();
  }
  bool comes_true() { return done.get_future().wait_for(kPatience) == std::future_status::ready; }

  class Time final : public Clock {
   public:
    SteadyTime steady_now() const override { return {ns.load()}; }
    WallTime wall_now() const override { return {ns.load()}; }
    WallTime system_now() const override { return {ns.load()}; }
    std::atomic<int64_t> ns{1'000'000'000};
  } clock;
  std::promise<void> done;
  std::promise<std::thread::id> last_thread;
  Timer timer{[this] { done.set_value(); }};
  Hook hook{[this] { done.set_value(); }};
  RunningShard from{0, clock}, to{1, clock};
};

TEST_F(BorrowedTurn, RunsItsHooks) {
  ASSERT_TRUE(in_borrowed_turn([&] { to.shard.at_turn_end(TurnStage::storage, hook); }));
  EXPECT_TRUE(comes_true());
}

TEST_F(BorrowedTurn, CanAnswerTheBorrower) {
  ASSERT_TRUE(in_borrowed_turn([&] { answer_borrower(); }));
  EXPECT_TRUE(comes_true());
}

TEST_F(BorrowedTurn, SetsTimersThatWakeTheShard) {
  ASSERT_TRUE(in_borrowed_turn(
      [&] { to.shard.timers().schedule(timer, to.shard.steady_now().plus_ms(5)); }));
  clock.ns += 5'000'000;
  EXPECT_TRUE(comes_true());
}

TEST_F(BorrowedTurn, LeavesLongerWorkToTheShardsOwnThread) {
  ASSERT_TRUE(in_borrowed_turn([&] { take_turns(100); }));
  EXPECT_EQ(last_thread.get_future().wait_for(kPatience), std::future_status::ready);
}

TEST_F(BorrowedTurn, DoesNotRunMailFromOutside) {
  ASSERT_TRUE(in_borrowed_turn([&] { post_from_outside(); }));
  EXPECT_TRUE(comes_true());
}

TEST_F(BorrowedTurn, MayCloseASocketThatHasEndedTheWait) {
  ShardSocket socket(readable(), [](uint32_t) { ADD_FAILURE() << "reported after its close"; });
  ASSERT_TRUE(in_borrowed_turn([&] {
    const int64_t cpu_before_ns = to.shard.cpu_ns();
    ASSERT_TRUE(socket.watch(to.shard, EPOLLIN));
    // The thread may be blocked by this turn already, so the wait for it to run has a bound.
    for (int i = 0; i < 10'000 && to.shard.cpu_ns() == cpu_before_ns; ++i)
      std::this_thread::yield();
    socket.close();
  }));
  to.shard.post([this] { done.set_value(); });
  EXPECT_TRUE(comes_true());
}

/// The clock stands still, so all reads are close enough to make a trickle.
TEST_F(BorrowedTurn, ASocketWithATrickleIsReadToItsEndAndWatchedAfterwards) {
  constexpr int kReads = 100;
  int reads = 0;
  std::promise<void> emptied;
  ShardSocket socket(Descriptor(::eventfd(kReads, EFD_SEMAPHORE | EFD_NONBLOCK)), [&](uint32_t) {
    if (eventfd_t one = 0; ::eventfd_read(socket.get(), &one) != 0) return emptied.set_value();
    socket.note_read(1);
    if (++reads > kReads) done.set_value();
    if (reads > kReads) socket.unwatch();
  });
  to.shard.post([&] { EXPECT_TRUE(socket.watch(to.shard, EPOLLIN)); });
  // Only the read at the end of a pause can find nothing.
  EXPECT_EQ(emptied.get_future().wait_for(kPatience), std::future_status::ready);
  EXPECT_EQ(::eventfd_write(socket.get(), 1), 0);
  EXPECT_TRUE(comes_true());
  to.stop();
}

TEST_F(BorrowedTurn, IsNotRepeatedSoonIfItTookLong) {
  ASSERT_TRUE(in_borrowed_turn([&] { clock.ns += 10'000'000; }));
  for (int i = 0; i < 20; ++i) EXPECT_FALSE(post_once([] {}));
  clock.ns += 1'000'000'000;
  EXPECT_TRUE(in_borrowed_turn([] {}));
}

TEST_F(BorrowedTurn, ASpareThreadRunsItsOwnMailInOrderWhenItEnds) {
  const auto deadline = std::chrono::steady_clock::now() + kPatience;
  for (bool borrowed = false; !borrowed; std::this_thread::yield()) {
    ASSERT_LT(std::chrono::steady_clock::now(), deadline);
    bool first_has_run = false;
    const auto where = std::make_shared<std::promise<std::thread::id>>();
    auto answer = where->get_future();
    {
      const SpareThread spare;
      to.shard.post([&] { first_has_run = true; });
      to.shard.post([&, where] {
        EXPECT_TRUE(first_has_run);
        EXPECT_EQ(Shard::current(), &to.shard);
        where->set_value(std::this_thread::get_id());
      });
    }
    EXPECT_EQ(Shard::current(), nullptr);
    borrowed = answer.get() == std::this_thread::get_id();
  }
}

TEST_F(BorrowedTurn, ASpareThreadTakesTheFurtherTurnsOfAQuietShard) {
  ASSERT_TRUE(in_turn_of_spare_thread([&] { take_turns(10); }));
  EXPECT_EQ(last_thread.get_future().get(), std::this_thread::get_id());
}

TEST_F(BorrowedTurn, ASpareThreadGivesUpAShardThatNeverRests) {
  ASSERT_TRUE(in_turn_of_spare_thread([&] { take_turns(1000); }));
  EXPECT_NE(last_thread.get_future().get(), std::this_thread::get_id());
}

TEST_F(BorrowedTurn, ASpareThreadGivesUpAShardThatHasOtherMail) {
  ASSERT_TRUE(in_turn_of_spare_thread([&] {
    post_from_outside();
    take_turns(10);
  }));
  EXPECT_NE(last_thread.get_future().get(), std::this_thread::get_id());
  EXPECT_TRUE(comes_true());
}

/// In its second turn, the spare thread also borrows the other shard, which answers slowly.
TEST_F(BorrowedTurn, MailThatASpareThreadLeavesBehindIsNeitherOvertakenNorForgotten) {
  for (int round = 0; round < 200; ++round) {
    std::latch sent(1), arrived(1), ended(1);
    const auto answer = [&] {
      to.shard.post([&] { arrived.count_down(); });
      clock.ns += 10'000'000;
      sent.count_down();
    };
    const auto later_mail = [&] {
      EXPECT_TRUE(arrived.try_wait());
      ended.count_down();
    };
    // The pause after a long turn belongs to the thread, and must not outlast this test's clock.
    std::thread([&] {
      ASSERT_TRUE(
          in_turn_of_spare_thread([&] { to.shard.post([&] { from.shard.post(answer); }); }));
      sent.wait();
      if (round % 2 == 0) arrived.wait();
      from.shard.post([&] { to.shard.post(later_mail); });
      ended.wait();
    }).join();
    ASSERT_FALSE(HasFatalFailure());
    arrived.wait();
  }
}

TEST_F(BorrowedTurn, ATaskForTheRestRunsWhenASpareThreadEnds) {
  int runs = 0;
  {
    const SpareThread spare;
    when_shard_rests([&] { ++runs; });
    EXPECT_EQ(runs, 0);
  }
  EXPECT_EQ(runs, 1);
  when_shard_rests([&] { ++runs; });
  EXPECT_EQ(runs, 2);
}

TEST_F(BorrowedTurn, ASpareThreadNeitherRunsNorDelaysTheMailOfOthers) {
  const SpareThread spare;
  to.shard.post([] {});
  post_from_outside();
  EXPECT_TRUE(comes_true());
}

TEST_F(BorrowedTurn, TheMailOfASpareThreadReachesEveryShard) {
  // The clock stands still, so nothing but mail ends a wait.
  for (int i = 0; i < 100; ++i) {
    std::latch both(2);
    {
      const SpareThread spare;
      for (Shard* shard : {&from.shard, &to.shard}) shard->post([&] { both.count_down(); });
    }
    both.wait();
    for (Shard* shard : {&from.shard, &to.shard}) {
      const auto passed = std::make_shared<std::promise<void>>();
      auto answer = passed->get_future();
      shard->post([passed] { passed->set_value(); });
      answer.wait();
    }
  }
}

TEST_F(BorrowedTurn, ATaskForTheRestRunsAfterTheTurn) {
  to.shard.post([this, ended = std::make_shared<bool>(false)] {
    when_shard_rests([this, ended] {
      EXPECT_TRUE(*ended);
      done.set_value();
    });
    to.shard.post([ended] { *ended = true; });
  });
  EXPECT_TRUE(comes_true());
}

TEST_F(BorrowedTurn, ATaskForTheRestAlsoRunsOnAShardThatNeverRests) {
  const std::function<void()> go_on = [&] { to.shard.post([&] { go_on(); }); };
  to.shard.post([&] {
    when_shard_rests([this] { done.set_value(); });
    go_on();
  });
  EXPECT_TRUE(comes_true());
  to.stop();
}

}  // namespace
}  // namespace tarry::shard_tests
