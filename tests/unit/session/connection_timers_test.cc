// After a move, each timer fires on the new shard at its time. The old shard no longer runs, and
// move_away() checks that no timer is left there. spill_test.cc has the timers of large bodies.
#include <deque>

#include "session/connection_impl.h"
#include "unit/session/harness.h"

namespace tarry::testing {
namespace {

class MovedTimers : public SessionTest {
 public:
  ~MovedTimers() override { connection_memory.set_limit(SIZE_MAX); }

 protected:
  void open(uint16_t heartbeat_s = 0) {
    access.vhost->add("q");
    open_connection(0, heartbeat_s);
    open_channel();
  }
  void expect_heartbeat_in(int64_t ms) {
    advance_ms(ms - 1);
    expect_nothing();
    advance_ms(1);
    ASSERT_EQ(take().size(), 1U);
    EXPECT_EQ(got[0].type, FrameType::heartbeat);
  }
  /// Makes a timer that the connection's code knows nothing of, and that notes when it fires.
  ConnectionTimer& add_timer(int64_t in_ms) {
    auto& impl = static_cast<ConnectionImpl&>(*connection);
    ConnectionTimer& timer = timers_.emplace_back(impl, [this] {
      fired.emplace_back(Shard::current()->id().value,
                         (clock.steady_now().ns - start_.ns) / 1'000'000);
    });
    on_shard([&] { timer.schedule_in(in_ms); });
    return timer;
  }

  using Firings = std::vector<std::pair<int64_t, int64_t>>;  // the shard, and the time in ms
  Firings fired;

 private:
  const SteadyTime start_ = clock.steady_now();
  std::deque<ConnectionTimer> timers_;
};

TEST_F(MovedTimers, AnyArmedTimerFiresOnceOnTheNewShardAndNoOtherDoes) {
  open();
  for (const int64_t ms : {5, 11, 70, 300}) add_timer(ms);
  ConnectionTimer& cancelled = add_timer(20);
  ConnectionTimer& put_off = add_timer(30);
  on_shard([&] {
    cancelled.cancel();
    put_off.schedule_in(200);
  });
  for (int ms = 0; ms < 400; ++ms) {
    if (ms == 10) move_away();
    advance_ms(1);
  }
  EXPECT_EQ(fired, (Firings{{0, 5}, {1, 11}, {1, 70}, {1, 200}, {1, 300}}));
}

TEST_F(MovedTimers, OneThatComesDueOnTheWayFiresOnArrival) {
  open();
  add_timer(5);
  move_away([&] { clock.advance_ms(8); });
  EXPECT_EQ(fired, (Firings{{1, 8}}));
}

TEST_F(MovedTimers, AHeartbeatIsSent) {
  open(10);
  advance_ms(5'000);  // The first beat finds that channel.open-ok was sent.
  advance_ms(2'000);
  move_away();
  expect_heartbeat_in(3'000);
  expect_heartbeat_in(5'000);
}

TEST_F(MovedTimers, ABlockedPublisherIsProbed) {
  open();
  publish(1, "", "q", "x");
  pump();
  on_shard([&] { connection->set_blocked(true, "memory"); });
  expect(0, method_id::connection_blocked);
  advance_ms(400);
  move_away();
  expect_heartbeat_in(600);
}

TEST_F(MovedTimers, ADeliveryTimesOut) {
  open();
  consume();
  queue().figures.consumer_timeout_ms = 60'000;
  deliver(0, {"x"});
  take();
  advance_ms(20'000);
  move_away();
  advance_ms(39'999 + Unacked::kSameTimeNs / 1'000'000);
  expect_nothing();
  advance_ms(1);
  expect_channel_close(1, 406, "timed out", 0);
}

TEST_F(MovedTimers, AClientThatDoesNotReadIsClosed) {
  connection_memory.set_limit(0);
  open();
  advance_ms(1'000);  // The check that the handshake's output began finds nothing unsent.
  stuck = true;
  say(1, method::BasicGet{"q", true});  // It also arms the timer of its reservation.
  pump();
  const MemoryClaim others(connection_memory.output, connection_memory.output.size());
  advance_ms(400);
  move_away();
  advance_ms(600);
  for (int check = 2; check < 60; ++check) advance_ms(1'000);
  advance_ms(999);
  EXPECT_FALSE(pipe.aborted);
  advance_ms(1);
  EXPECT_TRUE(pipe.aborted);
}

}  // namespace
}  // namespace tarry::testing
