// A delivery that stays unacknowledged for too long closes its channel (retry-spec 12).
#include "unit/session/harness.h"

namespace tarry::testing {
namespace {

class Timeouts : public SessionTest {
 protected:
  void SetUp() override {
    access.vhost->add("q");
    open_connection();
    open_channel(1);
    consume();
  }
};

TEST_F(Timeouts, Rule12_AConsumerTimeoutClosesTheChannel) {
  access.vhost->add("untimed");
  consume("untimed", "u");
  queue().figures.consumer_timeout_ms = 60'000;
  deliver(0, {"acked", "late"});
  deliver(0, {"x"}, "untimed");
  take();
  advance_ms(30'000);
  deliver(0, {"young"});
  take();
  say(1, method::BasicAck{1, false});
  expect_nothing();
  advance_ms(30'000);
  expect_nothing();  // never early
  advance_ms(1'000);
  expect_channel_close(
      1, 406, "delivery acknowledgement on channel 1 timed out. Timeout value used: 60000 ms", 0);
  const auto& s = queue().settled;
  ASSERT_EQ(s.size(), 3U);
  EXPECT_EQ(s[0].outcome, Outcome::ack);
  EXPECT_EQ(s[1].outcome, Outcome::timed_out);
  EXPECT_EQ(s[1].run.run.first.ordinal, 1U);
  EXPECT_EQ(s[2].outcome, Outcome::channel_closed);
  EXPECT_EQ(queue("untimed").settled.at(0).outcome, Outcome::channel_closed);
}

TEST_F(Timeouts, Rule12_ADeliveryTimesOutAfterALateRollback) {
  say(1, method::TxSelect{});
  queue().figures.consumer_timeout_ms = 60'000;
  deliver(0, {"x"});
  take();
  say(1, method::BasicAck{1, false});
  expect_nothing();
  advance_ms(90'000);
  expect_nothing();
  say(1, method::TxRollback{});
  pump();
  advance_ms(1'000);
  expect_channel_close(1, 406, "delivery acknowledgement on channel 1 timed out", 0);
}

TEST_F(Timeouts, ATimeoutThatIsMetClosesNothing) {
  queue().figures.consumer_timeout_ms = 60'000;
  for (int i = 1; i <= 10; ++i) {
    deliver(0, {"x"});
    take();
    advance_ms(59'000);
    say(1, method::BasicAck{static_cast<uint64_t>(i), false});
    expect_nothing();
  }
}

}  // namespace
}  // namespace tarry::testing
