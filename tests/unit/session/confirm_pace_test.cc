// Confirms wait while a publisher is getting ahead of quick consumers.
#include "session/connection_impl.h"
#include "unit/session/harness.h"

namespace tarry::testing {
namespace {

class PacedConfirms : public SessionTest {
 protected:
  PacedConfirms() {
    access.vhost->add("q");
    open_connection();
    open_channel(1);
    say(1, method::ConfirmSelect{});
    expect(1, method_id::confirm_select_ok);
    queue().confirm_at_once = false;
  }
  /// After `work_ms`, the queue confirms `count` new publishes.
  void store(int64_t work_ms, uint64_t count, bool ahead = true) {
    for (uint64_t i = 0; i < count; ++i) publish(1, "", "q", "x");
    pump();
    advance_ms(work_ms);
    const ConfirmRange range{.channel = 1,
                             .channel_serial = queue().published[0].channel_serial,
                             .first = sent_ + 1,
                             .last = sent_ + count,
                             .ahead = ahead};
    sent_ += count;
    on_shard([&] { home.find_sink(connection->id())->on_confirm({&range, 1}); });
  }
  /// Returns the milliseconds until the client has those confirms.
  int delay_ms(int64_t work_ms, uint64_t count, bool ahead = true) {
    store(work_ms, count, ahead);
    int ms = 0;
    for (take(); got.empty() && ms < 100; take(), ++ms) advance_ms(1);
    EXPECT_EQ(as<method::BasicAck>(got.at(0)).delivery_tag, sent_);
    return ms;
  }

  uint64_t sent_ = 0;
};

TEST_F(PacedConfirms, WaitAsLongAsThePublisherHasRunFreely) {
  EXPECT_EQ(delay_ms(3, 10), 0);
  EXPECT_EQ(delay_ms(3, 10), 3);
  EXPECT_EQ(delay_ms(5, 10), 5);
}

TEST_F(PacedConfirms, WaitForWhatThePublisherHasSavedUp) {
  delay_ms(0, 10, false);
  EXPECT_EQ(delay_ms(50, 10, false), 0);
  EXPECT_EQ(delay_ms(1, 10), 20);
  EXPECT_EQ(delay_ms(1, 10), 20);
  EXPECT_EQ(delay_ms(1, 10), 13);
  EXPECT_EQ(delay_ms(1, 10), 1);
}

TEST_F(PacedConfirms, SaveUpOneSecondAtMostAndLoseItInAPause) {
  for (int i = 0; i < 30; ++i) delay_ms(90, 10, false);
  int total_ms = 0;
  for (int i = 0; i < 60; ++i) total_ms += delay_ms(0, 10);
  EXPECT_EQ(total_ms, 1000);
  delay_ms(90, 10, false);
  delay_ms(150, 10, false);
  EXPECT_EQ(delay_ms(1, 10), 1);
}

TEST_F(PacedConfirms, WaitTwoMillisecondsEachAndTwentyAtMost) {
  delay_ms(0, 2);
  EXPECT_EQ(delay_ms(30, 2), 4);
  EXPECT_EQ(delay_ms(30, 100), 20);
}

TEST_F(PacedConfirms, LoneOnesAndOccasionalBatchesDoNotWait) {
  for (int i = 0; i < 3; ++i) EXPECT_EQ(delay_ms(5, 1), 0);
  for (int i = 0; i < 3; ++i) EXPECT_EQ(delay_ms(150, 100), 0);
}

TEST_F(PacedConfirms, AConnectionThatConsumesDoesNotWait) {
  consume();
  for (int i = 0; i < 3; ++i) EXPECT_EQ(delay_ms(5, 10), 0);
}

TEST_F(PacedConfirms, AreSentBeforeTheBrokerCloses) {
  delay_ms(0, 10);
  store(5, 10);
  expect_nothing();
  on_shard([&] { connection->close(320, "stopping"); });
  take();
  ASSERT_EQ(got.size(), 2U);
  EXPECT_EQ(as<method::BasicAck>(got[0]).delivery_tag, 20U);
  EXPECT_EQ(got[1].id(), method_id::connection_close);
}

}  // namespace
}  // namespace tarry::testing
