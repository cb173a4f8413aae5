// A channel that closes gives its messages back.
#include "unit/session/harness.h"

namespace tarry::testing {
namespace {

class Closing : public SessionTest {
 protected:
  void SetUp() override {
    access.vhost->add("q");
    open_connection();
    open_channel(1);
  }
};

TEST_F(Closing, ANoAckGetThatIsAnsweredAfterTheCloseReturnsItsMessage) {
  queue().ready = {"one"};
  queue().hold_gets = true;
  say(1, method::BasicGet{"q", true});
  pump();
  on_shard([&] { connection->close(320, "closed by the operator"); });
  queue().hold_gets = false;
  on_shard([&] { queue().release_held(); });
  ASSERT_EQ(queue().settled.size(), 1U);
  EXPECT_EQ(queue().settled[0].outcome, Outcome::not_delivered);
}

TEST_F(Closing, CloseOkWaitsUntilAQueueOnAnotherShardHasItsMessagesBack) {
  Shard far_shard(ShardId(1), clock);
  FakeHome far(far_shard);
  access.vhost->queues["q"] = far.make_queue("q");
  queue().ready = {"one"};
  say(1, method::BasicGet{"q", false});
  take();
  queue().hold_replies = true;
  say(1, method::ChannelClose{200, "", 0, 0});
  expect_nothing();
  on_shard([&] { queue().release_held(); });
  pump();
  expect(1, method_id::channel_close_ok);
}

}  // namespace
}  // namespace tarry::testing
