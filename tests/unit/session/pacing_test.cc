// Long work is done in slices, and its answers come after its effects.
#include <algorithm>

#include "tarrymq/runtime/slices.h"
#include "unit/session/harness.h"

namespace tarry::testing {
namespace {

class Pacing : public SessionTest {
 protected:
  static constexpr size_t kMany = 1500;

  void SetUp() override {
    access.vhost->add("q");
    open_connection();
    open_channel(1);
  }

  /// Runs exactly one turn, which begins with `call`.
  void one_turn(std::function<void()> call) {
    shard.post(std::move(call));
    shard.run_turn_for_test();
  }
  void offer_in_one_turn() {
    one_turn([&] { input.erase(0, connection->on_bytes(as_bytes(input))); });
  }
  void finish_turns() {
    do {
      while (shard.run_turn_for_test()) {
      }
      pump();
    } while (!input.empty() && pipe.reading);
  }
  void consume_many(uint16_t channel, size_t count) {
    for (size_t i = 0; i < count; ++i) {
      const std::string tag = "t" + std::to_string(i);
      say(channel, method::BasicConsume{"q", tag, false, false, false, true, {}});
    }
    finish_turns();
  }
  /// No two of these deliveries form a run.
  void deliver_scattered(size_t count) {
    on_shard([&] {
      for (size_t i = 0; i < count; ++i, ++queue().next_ordinal) queue().deliver(0, {"m"});
    });
    take();
  }
  size_t settled_as(Outcome outcome) {
    size_t count = 0;
    for (const auto& one : queue().settled) count += one.outcome == outcome ? one.run.run.count : 0;
    return count;
  }
  bool nothing_was_sent() { return pipe.buffer.unsent_bytes() == 0; }
};

TEST_F(Pacing, PipelinedMethodsAreSpreadOverTurnsAndKeepTheirOrder) {
  for (size_t i = 0; i < kMany; ++i) {
    const std::string key = std::to_string(i);
    say(1, method::QueueBind{"q", "x", key, true, {}});
  }
  offer_in_one_turn();
  EXPECT_LE(access.vhost->bindings.size(), 128U);
  EXPECT_FALSE(input.empty());
  finish_turns();
  ASSERT_EQ(access.vhost->bindings.size(), kMany);
  for (size_t i = 0; i < kMany; ++i)
    ASSERT_EQ(access.vhost->bindings[i].routing_key, std::to_string(i));
}

TEST_F(Pacing, PublishesDoNotWaitForRoom) {
  for (size_t i = 0; i < kMany; ++i) publish(1, "", "q", "m");
  one_turn([&] {
    shard.spend(Slice::kSteps);
    EXPECT_EQ(connection->on_bytes(as_bytes(input)), input.size());
  });
  EXPECT_EQ(queue().published.size(), kMany);
}

TEST_F(Pacing, ChannelCloseOkComesAfterAllSlices) {
  consume_many(1, kMany);
  deliver_scattered(kMany);
  say(1, method::ChannelClose{200, "", 0, 0});
  offer_in_one_turn();
  while (nothing_was_sent()) {
    const size_t before = queue().cancelled.size();
    ASSERT_TRUE(shard.run_turn_for_test());
    ASSERT_LE(queue().cancelled.size() - before, 512U);
  }
  EXPECT_EQ(queue().cancelled.size(), kMany);
  EXPECT_EQ(settled_as(Outcome::stopped), kMany);
  expect(1, method_id::channel_close_ok);
}

TEST_F(Pacing, ConnectionCloseOkComesAfterAllChannelsHaveEnded) {
  for (uint16_t number = 2; number <= kMany; ++number) {
    say(number, method::ChannelOpen{});
    say(number, method::BasicConsume{"q", "t", false, false, false, true, {}});
  }
  finish_turns();
  take();
  EXPECT_EQ(list.channel_count_of_user("guest"), kMany);
  say(0, method::ConnectionClose{200, "", 0, 0});
  offer_in_one_turn();
  EXPECT_LT(queue().cancelled.size(), kMany / 2);
  while (nothing_was_sent()) ASSERT_TRUE(shard.run_turn_for_test());
  EXPECT_EQ(queue().cancelled.size(), kMany - 1);
  EXPECT_EQ(list.channel_count_of_user("guest"), 0U);
  EXPECT_EQ(access.vhost->closed.size(), 1U);
  expect(0, method_id::connection_close_ok);
  EXPECT_TRUE(pipe.closing);
}

TEST_F(Pacing, ALostPeerEndsInSlicesAndItsLastDeliveriesDoNotCount) {
  consume_many(1, kMany);
  one_turn([&] { EXPECT_FALSE(connection->ready_to_end()); });
  EXPECT_FALSE(pipe.aborted);
  size_t left = 0;
  while (!queue().may_deliver(left)) ++left;
  one_turn([&] { queue().deliver(left, {"late"}); });
  finish_turns();
  EXPECT_EQ(settled_as(Outcome::not_delivered), 1U);
  EXPECT_EQ(settled_as(Outcome::channel_closed), 0U);
  EXPECT_EQ(queue().cancelled.size(), kMany);
  EXPECT_TRUE(pipe.aborted);
  one_turn([&] { EXPECT_TRUE(connection->ready_to_end()); });
}

TEST_F(Pacing, ALostPeerWaitsInLineWhileTheShardHasNoRoom) {
  consume_many(1, 1);
  one_turn([&] {
    shard.spend(Slice::kSteps);
    EXPECT_FALSE(connection->ready_to_end());
    EXPECT_TRUE(queue().cancelled.empty());
  });
  finish_turns();
  EXPECT_EQ(queue().cancelled.size(), 1U);
  EXPECT_TRUE(pipe.aborted);
}

TEST_F(Pacing, AStopFinishesWhatIsLeftAtOnce) {
  consume_many(1, kMany);
  deliver_scattered(kMany);
  one_turn([&] {
    connection->close(320, "shutdown");
    connection->on_closed();
    EXPECT_EQ(queue().cancelled.size(), kMany);
    EXPECT_EQ(settled_as(Outcome::channel_closed), kMany);
  });
}

TEST_F(Pacing, AnAutoDeleteQueueHasItsDeliveriesBackBeforeItsConsumerGoes) {
  queue().profile.identity.auto_delete = true;
  consume_many(1, 1);
  deliver_scattered(4 * kMany);
  say(1, method::ChannelClose{200, "", 0, 0});
  finish_turns();
  EXPECT_EQ(settled_as(Outcome::stopped), 4 * kMany);
  EXPECT_EQ(queue().order.back(), "cancel");
}

TEST_F(Pacing, RecoverOkComesBeforeAnyRedelivery) {
  consume_many(1, 1);
  deliver_scattered(4 * kMany);
  say(1, method::BasicRecover{true});
  offer_in_one_turn();
  EXPECT_LT(settled_as(Outcome::recovered), 4 * kMany);
  EXPECT_FALSE(nothing_was_sent());
  finish_turns();
  EXPECT_EQ(settled_as(Outcome::recovered), 4 * kMany);
  expect(1, method_id::basic_recover_ok);
}

TEST_F(Pacing, ALargeTransactionOfSettlementsIsRolledBackAndCommittedWhole) {
  consume_many(1, 1);
  deliver_scattered(kMany);
  say(1, method::TxSelect{});
  say(1, method::BasicAck{kMany, true});
  say(1, method::TxRollback{});
  say(1, method::BasicAck{kMany, true});
  finish_turns();
  take();
  EXPECT_TRUE(queue().settled.empty());
  say(1, method::TxCommit{});
  offer_in_one_turn();
  while (nothing_was_sent()) ASSERT_TRUE(shard.run_turn_for_test());
  EXPECT_EQ(settled_as(Outcome::ack), kMany);
  EXPECT_EQ(queue().order.back(), "sync");
  expect(1, method_id::tx_commit_ok);
}

TEST_F(Pacing, FlowOkAndQosOkComeAfterAllConsumersWereTold) {
  consume_many(1, kMany);
  say(1, method::ChannelFlow{false});
  offer_in_one_turn();
  while (nothing_was_sent()) ASSERT_TRUE(shard.run_turn_for_test());
  EXPECT_EQ(queue().paused.size(), kMany);
  expect(1, method_id::channel_flow_ok);
  say(1, method::BasicQos{0, 10, true});
  offer_in_one_turn();
  while (nothing_was_sent()) ASSERT_TRUE(shard.run_turn_for_test());
  EXPECT_EQ(queue().limited.size(), kMany);
  expect(1, method_id::basic_qos_ok);
}

TEST_F(Pacing, AShortPauseTellsOnlySomeConsumersAndResumesThemAll) {
  consume_many(1, kMany);
  one_turn([&] { queue().deliver(0, {std::string(settings.outbound_high_bytes + 1, 'x')}); });
  one_turn([&] {
    pipe.buffer.consume(pipe.buffer.unsent().size());
    connection->on_sent();
  });
  finish_turns();
  const auto& told = queue().paused;
  const auto pauses = std::ranges::count_if(told, [](const auto& one) { return one.second; });
  EXPECT_GT(pauses, 0);
  EXPECT_LT(told.size(), kMany);
  EXPECT_EQ(told.size(), 2 * static_cast<size_t>(pauses));
}

TEST_F(Pacing, AWidePublishReachesAllQueuesInOrderEvenIfThePeerIsLost) {
  for (size_t i = 0; i < kMany; ++i) {
    access.vhost->add("w" + std::to_string(i));
    access.vhost->exchanges["wide"].push_back("w" + std::to_string(i));
  }
  const auto queues_with = [&](size_t count) {
    return static_cast<size_t>(std::ranges::count_if(
        home.queues(), [count](const auto& one) { return one->published.size() == count; }));
  };
  say(1, method::ConfirmSelect{true});
  publish(1, "wide", "", "first");
  publish(1, "wide", "", "second");
  offer_in_one_turn();
  EXPECT_LE(queues_with(1), 512U);
  while (nothing_was_sent()) ASSERT_TRUE(shard.run_turn_for_test());
  EXPECT_EQ(queues_with(1), kMany);
  offer_in_one_turn();
  one_turn([&] { EXPECT_FALSE(connection->ready_to_end()); });
  finish_turns();
  EXPECT_EQ(queues_with(2), kMany);
  EXPECT_EQ(queue("w0").published.at(1).body, "second");
  EXPECT_TRUE(pipe.aborted);
}

/// The fixture's own connection is the newest of a crowd, so the list reaches it last.
class Crowd : public SessionTest {
 protected:
  static constexpr size_t kOthers = 1000;

  void SetUp() override {
    access.vhost->add("q");
    for (size_t i = 0; i < kOthers; ++i) {
      ConnectionInfo info;
      info.id = ConnectionId{UINT64_MAX - i};
      info.name = "other " + std::to_string(i);
      info.user = i % 2 == 0 ? "guest" : "app";
      info.vhost = "/";
      list.add(std::make_shared<ConnectionFigures>(info), home);
    }
    open_connection();
    open_channel(1);
  }
};

TEST_F(Crowd, TheListFindsConnectionsByUserVhostAndName) {
  EXPECT_EQ(list.count_of_user("guest"), kOthers / 2 + 1);
  EXPECT_EQ(list.count_of_vhost("/"), kOthers + 1);
  for (size_t i = 0; i < kOthers; i += 2) list.remove(ConnectionId{UINT64_MAX - i});
  ASSERT_EQ(list.of_user("guest").size(), 1U);
  EXPECT_EQ(list.of_user("guest")[0]->info.id, connection->id());
  EXPECT_EQ(list.of_vhost("/").size(), kOthers / 2 + 1);
  EXPECT_EQ(list.named("other 1").size(), 1U);
  EXPECT_TRUE(list.named("other 0").empty());
  EXPECT_EQ(list.channel_count_of_user("guest"), 1U);
  EXPECT_EQ(list.channel_count_of_user("app"), 0U);
}

TEST_F(Crowd, AConnectionThatIsToBeClosedTakesNoCommandsOrDeliveries) {
  consume();
  bool done = false;
  publish(1, "", "q", "too late");
  on_shard([&] {
    list.close_of_user("guest", 320, "user 'guest' was deleted");
    list.when_closes_are_done([&] { done = true; });
    EXPECT_FALSE(done);
    queue().deliver(0, {"m"});
    input.erase(0, connection->on_bytes(as_bytes(input)));
  });
  expect_connection_close(320, "was deleted", 0);
  EXPECT_TRUE(done);
  EXPECT_TRUE(queue().published.empty());
  ASSERT_EQ(queue().settled.size(), 1U);
  EXPECT_EQ(queue().settled[0].outcome, Outcome::not_delivered);
}

TEST_F(Crowd, APublisherLearnsOfAnAlarmWithItsNextInput) {
  publish(1, "", "q", "one");
  publish(1, "", "q", "two");
  on_shard([&] {
    list.set_blocked(true, "memory");
    input.erase(0, connection->on_bytes(as_bytes(input)));
  });
  expect(0, method_id::connection_blocked);
  EXPECT_TRUE(queue().published.empty());
  list.set_blocked(false, "memory");
  expect(0, method_id::connection_unblocked);
  EXPECT_EQ(queue().published.size(), 2U);
}

}  // namespace
}  // namespace tarry::testing
