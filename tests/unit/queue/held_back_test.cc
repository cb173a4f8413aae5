// Flow settings with the rest of the broker (flow-spec 38 to 42).
#include <gtest/gtest.h>

#include "support/flow_world.h"

namespace tarry::test {
namespace {

class HeldBack : public FlowWorld {
 protected:
  HeldBack() { retry_queue(1000); }
  /// Leaves a1 unacknowledged, b1 waiting, c1 due and d1 requeued, each with a successor.
  void send_all_states() {
    send("a1 b1 c1 d1 a2 b2 c2 d2");
    EXPECT_EQ(gets(4), "a1 b1 c1 d1");
    nack("b1");
    tell("c1", word("", 0));
    recover("d1");
  }
  static std::string sorted(Names names) {
    std::vector<std::string> all = split(names);
    std::ranges::sort(all);
    std::string list;
    for (const std::string& name : all) append(list, name);
    return list;
  }
};

TEST_F(HeldBack, F38_APausedQueueDeliversNothingWhileAllElseGoesOn) {
  apply();
  work(1);
  send("1 2");
  seen();
  pause();
  EXPECT_EQ(figure(Figure::paused), 1u);
  send("3", {.expiration = "500", .publish_number = 1});
  send("4");
  EXPECT_EQ(sink_.confirms.size(), 1u);
  ack("1");
  EXPECT_EQ(nack("2"), "");
  EXPECT_EQ(gets(), "");
  EXPECT_TRUE(rests());
  EXPECT_EQ(after(1000), "");
  EXPECT_EQ(dead(), "3:expired");
  EXPECT_EQ(ready(), 2u);
  restart();
  work(1);
  EXPECT_EQ(seen(), "");
  EXPECT_EQ(figure(Figure::paused), 1u);
  pause(false);
  EXPECT_EQ(seen(), "2/1 4");
  EXPECT_EQ(figure(Figure::paused), 0u);
}

TEST_F(HeldBack, F38_APauseWithAnEndEndsByItself) {
  flow_.paused_until_ms = now() + 5000;
  apply();
  work(1);
  send("1");
  EXPECT_EQ(after(4999), "");
  EXPECT_EQ(after(1), "1");
  EXPECT_EQ(figure(Figure::paused), 0u);
}

TEST_F(HeldBack, F38_APausedGroupKeepsItsMessagesInEveryState) {
  use_groups();
  apply();
  send("a1 a2 a3 a4");
  gets(3);
  pause_group("a");
  work(1);
  send("b1");
  EXPECT_EQ(ack("a1"), "b1");
  EXPECT_EQ(nack("a2"), "");
  EXPECT_EQ(recover("a3"), "");
  EXPECT_EQ(after(1000), "");
  EXPECT_EQ(counts("a"), "3 0 0");
  EXPECT_TRUE(rests());
  pause_group("a", false);
  EXPECT_EQ(seen(), "a2/1 a3/1 a4");
}

TEST_F(HeldBack, F38_APausedQueueKeepsNoCreditOfAChannel) {
  apply();
  ConsumeRequest request = worker(1);
  request.channel_limited = true;
  consume(request);
  send("1");
  pause();
  on_shard([&] { queue_->grant(ConsumerId(1), 5); });
  ASSERT_EQ(sink_.returned.size(), 1u);
  EXPECT_EQ(sink_.returned[0].count, 5u);
  EXPECT_EQ(sink_.wanted.size(), 1u);
  pause(false);
  EXPECT_EQ(sink_.wanted.size(), 2u);
}

/// Each case runs with each way to hold the messages of "a" back from a consumer that has room.
enum class HeldBy : uint8_t { pause, group_pause, order, limit, rate, breaker, rest };

class HeldByEach : public HeldBack, public ::testing::WithParamInterface<HeldBy> {
 protected:
  void hold_back() {
    const HeldBy by = GetParam();
    if (by == HeldBy::group_pause || by == HeldBy::limit) use_groups();
    if (by == HeldBy::order) use_groups(GroupOrder::keep);
    if (by == HeldBy::limit) flow_.group_limit = 1;
    if (by == HeldBy::rate) flow_.rate = Rate{1, 60'000};
    flow_.breaker_failures = by == HeldBy::breaker || by == HeldBy::rest;
    apply();
    if (by == HeldBy::rest) {  // The last worker never rests, so a busy one is needed.
      work(2, 1);
      send("b0");
    }
    work(1);
    send("a0");
    seen();
    if (by == HeldBy::pause) pause();
    if (by == HeldBy::group_pause) pause_group("a");
    if (by == HeldBy::breaker) nack("a0");
    if (by == HeldBy::rest) tell("a0", word("", 1000));
  }
};
INSTANTIATE_TEST_SUITE_P(ByEachRule, HeldByEach,
                         ::testing::Values(HeldBy::pause, HeldBy::group_pause, HeldBy::order,
                                           HeldBy::limit, HeldBy::rate, HeldBy::breaker,
                                           HeldBy::rest));

TEST_P(HeldByEach, F39_TheyAreReadyAndExpireOnTime) {
  hold_back();
  send("a1", {.expiration = "0"});
  EXPECT_EQ(dead(), "a1:expired");
  send("a2", {.expiration = "80"});
  EXPECT_EQ(stat().messages, 1u);
  EXPECT_TRUE(rests());
  advance(29);
  EXPECT_EQ(dead(), "");
  EXPECT_EQ(after(1), "");
  EXPECT_EQ(dead(), "a2:expired");
}

TEST_P(HeldByEach, F39_TheyCountAgainstLengthLimits) {
  settings_.max_length = 2;
  hold_back();
  send("a1 a2 a3");
  EXPECT_EQ(dead(), "a1:maxlen");
  settings_.max_length = 3;
  settings_.overflow = Overflow::reject_publish_dlx;
  apply();
  send("a4 a5 a6");
  EXPECT_EQ(dead(), "a5:maxlen a6:maxlen");
  EXPECT_EQ(ready(), 3u);
  EXPECT_EQ(seen(), "");
}

TEST_F(HeldBack, F39_AMessageThatMayGoAtOnceMeetsNeitherLimitNorTtl) {
  use_groups();
  settings_.max_length = 0;
  settings_.message_ttl_ms = 0;
  apply();
  work(1);
  send("a1 b1 a2");
  EXPECT_EQ(seen(), "a1 b1 a2");
  EXPECT_EQ(dead(), "");
}

TEST_F(HeldBack, F39_DropHeadTakesTheOldestReadyMessageOfAnyGroup) {
  use_groups(GroupOrder::keep);
  settings_.max_length = 3;
  apply();
  send("a1 a2 b1");
  gets(1);
  send("b2 c1 c2");
  EXPECT_EQ(dead(), "a2:maxlen b1:maxlen");
  EXPECT_EQ(sorted(gets()), "b2 c1");
}

TEST_F(HeldBack, F39_AQueueWithGroupsNeverPostponesADueRetry) {
  use_groups(GroupOrder::keep);
  settings_.max_length = 2;
  settings_.overflow = Overflow::reject_publish;
  apply();
  work(1);
  send("a1");
  send("a2 a3");
  nack(seen());
  EXPECT_EQ(after(1000), "a1/1");
  EXPECT_EQ(figure(Figure::retries_postponed), 0u);
}

TEST_F(HeldBack, F39_AMessageExpiresBehindOneThatIsHeldBack) {
  use_groups();
  except("a", {.paused = true});
  apply();
  send("a1");
  send("b1", {.expiration = "10"});
  send("b2");
  advance(10);
  EXPECT_EQ(gets(), "b2");
  EXPECT_EQ(dead(), "b1:expired");
}

TEST_F(HeldBack, F40_AGetWaitsForTheSyncInsteadOfFindingNothing) {
  use_groups(GroupOrder::keep);
  apply();
  send("a1 a2");
  EXPECT_EQ(gets(), "a1");
  on_shard([&] {
    end_here(Outcome::ack, "a1");
    queue_->get(false, here(), ++token_);
  });
  ASSERT_TRUE(last_reply().got);
  EXPECT_EQ(last_reply().got->body, "a2");
}

TEST_F(HeldBack, F40_TheDeliveriesOfACancelledConsumerHoldTheirGroups) {
  use_groups(GroupOrder::keep);
  apply();
  send("a1 a2");
  work(1);
  cancel(1);
  work(2);
  EXPECT_EQ(seen(), "a1");
  EXPECT_EQ(ack("a1"), "a2");
}

TEST_F(HeldBack, F40_ConsumerPrioritiesChooseWhoGetsTheMessage) {
  use_groups();
  apply();
  work(1);
  ConsumeRequest first = worker(2, 2);
  first.priority = 5;
  consume(first);
  send("a1 a2 b1");
  EXPECT_EQ(seen(), "a1 b1 a2");
  EXPECT_EQ(holder("b1"), 2u);
  EXPECT_EQ(holder("a2"), 1u);
}

TEST_F(HeldBack, F40_TheSingleActiveConsumerGetsAllGroups) {
  use_groups(GroupOrder::keep);
  identity_.single_active_consumer = true;
  apply();
  work(1);
  work(2);
  send("a1 a2 b1");
  EXPECT_EQ(seen(), "a1 b1");
  EXPECT_EQ(holder("b1"), 1u);
  EXPECT_EQ(lose(1), "a1/1 b1/1");
}

TEST_F(HeldBack, F41_InspectionIgnoresTheSettingsAndChangesNothing) {
  use_groups(GroupOrder::keep);
  apply();
  send_all_states();
  send("f1 e1");
  pause();
  EXPECT_EQ(inspect(), "c1/1 d1/1 a2 b2 c2 d2 f1 e1");
  EXPECT_EQ(counts("c"), "2 0 0");
  pause(false);
  EXPECT_EQ(gets(), "c1/1 f1 d1/1 e1");
}

TEST_F(HeldBack, F41_NoMessageOvertakesOneThatIsBeingInspected) {
  use_groups(GroupOrder::keep);
  apply();
  send("a1 a2 b1");
  on_shard([&] { queue_->peek(here(), ++token_); });
  const Got peeked = last_reply().got.value();
  work(1);
  EXPECT_EQ(seen(), "b1");
  EXPECT_TRUE(rests());
  settle(Outcome::put_back, {peeked});
  EXPECT_EQ(seen(), "a1");
}

TEST_F(HeldBack, F41_ARedriveIgnoresTheSettingsOfItsSource) {
  use_groups(GroupOrder::keep);
  flow_.rate = Rate{1, 60'000, 4};
  apply();
  send_all_states();
  pause();
  EXPECT_EQ(redrive(), 6u);
  EXPECT_EQ(counts("a") + ", " + counts("b") + ", " + counts("c"), "0 1 0, 0 0 1, 0 0 0");
  EXPECT_EQ(figure(Figure::groups), 2u);
}

TEST_F(HeldBack, F41_ARedrivenMessageJoinsTheEndOfItsGroup) {
  use_groups(GroupOrder::keep);
  apply();
  send("a2");
  send("a1", {.hops = 1});
  EXPECT_EQ(drain(), "a2 a1");
}

TEST_F(HeldBack, F41_ThePurgeOfAGroupTakesItsReadyAndWaitingMessagesForGood) {
  use_groups();
  identity_.max_priority = 1;
  apply();
  send("a1 a2 a3 a4 b1 b2");
  gets();
  nack("a2 b1");
  tell("a3", word("", 0));
  recover("a4 b2");
  send("a5 b3 a6", {.priority = 1});
  pause_group("a");
  EXPECT_EQ(purge_group("a"), 5u);
  EXPECT_EQ(purge_group("a") + purge_group("unknown"), 0u);
  EXPECT_EQ(counts("a") + ", " + counts("b"), "0 1 0, 2 0 1");
  EXPECT_EQ(state("a"), GroupState::paused);
  EXPECT_EQ(figure(Figure::ready_bytes) + figure(Figure::delayed_bytes), 6u);
  ack("a1");
  crash();
  advance(1000);
  EXPECT_EQ(ready(), 3u);
  EXPECT_EQ(gets(), "b3 b1/1 b2/1");
  EXPECT_EQ(dead(), "");
}

TEST_F(HeldBack, ARemovalTakesNoMoreThanWasConfirmed) {
  use_groups();
  apply();
  send("a1 a2 a3 b1");
  gets(1);
  const auto code = [](const std::optional<PeerError>& error) { return error ? error->code : 0; };
  EXPECT_EQ(code(await<GroupAnswer>([&](auto done) { queue_->purge_group("a", done, 1); }).error),
            412);
  on_shard([&] { queue_->purge(here(), ++token_, {}, false, 2); });
  EXPECT_EQ(code(last_reply().error), 412);
  on_shard([&] { queue_->remove(false, false, here(), ++token_, false, 3); });
  EXPECT_EQ(code(last_reply().error), 412);
  EXPECT_EQ(ready(), 3u);
  on_shard([&] { queue_->purge(here(), ++token_, {}, false, 3); });
  EXPECT_EQ(last_reply().messages, 3u);
}

TEST_F(HeldBack, F41_ThePurgeOfAHaltedGroupLetsNoSuccessorGo) {
  use_groups(GroupOrder::strict);
  apply();
  work(1);
  send(many("a", 2000));
  drop(seen());
  EXPECT_EQ(purge_group("a"), 2000u);
  EXPECT_EQ(figure(Figure::groups_halted), 0u);
  send("a1");
  EXPECT_EQ(seen(), "a1");
}

TEST_F(HeldBack, F41_AGroupCanBePurgedOnAFullDisk) {
  use_groups(GroupOrder::keep);
  apply();
  send("a1 a2 b1");
  nack(gets(1));
  fill_disk();
  EXPECT_EQ(purge_group("a"), 2u);
  EXPECT_EQ(drain(), "b1");
}

TEST_F(HeldBack, F41_ThePurgeOfAGroupWaitsForSorting) {
  apply();
  send(many("a", 5000) + " b1 b2");
  use_groups();
  settings_.flow = std::make_shared<FlowSettings>(flow_);
  const GroupAnswer answer = await<GroupAnswer>([&](auto done) {
    queue_->apply(settings_);
    queue_->purge_group("b", done);
  });
  EXPECT_EQ(answer.purged, 2u);
}

TEST_F(HeldBack, F41_APurgeLeavesDeliveriesWhichStillHoldTheirGroups) {
  use_groups(GroupOrder::keep);
  except("p", {.paused = true});
  apply();
  send_all_states();
  EXPECT_EQ(purge(), 7u);
  send("a3 b3 p1");
  EXPECT_EQ(gets(), "b3");
  recover("a1");
  EXPECT_EQ(drain(), "a1/1 a3");
}

TEST_F(HeldBack, F42_OrderAppliesToABacklogInEveryState) {
  apply();
  send_all_states();
  use_groups(GroupOrder::keep);
  apply();
  EXPECT_EQ(counts("a") + ", " + counts("b") + ", " + counts("c"), "1 1 0, 1 0 1, 2 0 0");
  work(1);
  EXPECT_EQ(seen(), "c1/1 d1/1");
  EXPECT_EQ(ack("a1"), "a2");
  EXPECT_EQ(after(1000), "b1/1");
}

TEST_F(HeldBack, F42_RemovingTheSettingsGivesTheUsualOrderBack) {
  use_groups(GroupOrder::keep);
  apply();
  send_all_states();
  send("e1 f1");
  EXPECT_EQ(gets(), "c1/1 e1 d1/1 f1");
  tell("c1", word("", 0));
  recover("d1");
  ack("f1");
  flow_ = {};
  apply();
  EXPECT_EQ(figure(Figure::groups), 0u);
  EXPECT_EQ(gets(), "c1/2 d1/2 a2 b2 c2 d2");
  recover("e1");
  advance(1000);
  EXPECT_EQ(gets(), "b1/1 e1/1");
}

TEST_F(HeldBack, F42_DueRetriesAndSuspectsSurviveEverySwitch) {
  settings_.message_ttl_ms = 60'000;
  flow_.isolate_suspects = true;
  apply();
  send_all_states();
  end(Outcome::channel_closed, "a1");
  EXPECT_EQ(gets(2), "c1/1 a1/0");
  end(Outcome::not_delivered, "c1");
  end(Outcome::channel_closed, "a1");
  const auto expect_deliverable = [this](Names names) {
    apply();
    EXPECT_EQ(figure(Figure::suspects), 1u);
    const std::string got = gets();
    EXPECT_EQ(sorted(got), names);
    end(Outcome::not_delivered, got);
  };
  const std::string all = "a2 b2 c1/1 c2 d1/1 d2";
  for (const GroupOrder order : {GroupOrder::none, GroupOrder::strict}) {
    use_groups(order);
    expect_deliverable(order == GroupOrder::none ? all : "c1/1 d1/1");
    flow_ = {.isolate_suspects = true};
    expect_deliverable(all);
  }
  advance(1000);
  EXPECT_EQ(sorted(inspect()), "a1/0 a2 b1/1 b2 c1/1 c2 d1/1 d2");
  advance(60'000);
  EXPECT_EQ(split(dead()).size(), 8u);
  EXPECT_EQ(ready() + delayed() + figure(Figure::suspects), 0u);
}

TEST_F(HeldBack, F42_ADeathThatIsOnItsWayIsNoMemberOfANewGroup) {
  letters_->answer.reset();
  apply();
  send("a1 a2");
  drop(gets(1));
  use_groups(GroupOrder::keep);
  apply();
  EXPECT_EQ(gets(), "a2");
  crash();
  EXPECT_EQ(counts("a"), "1 0 0");
}

TEST_F(HeldBack, F42_AnotherKeyRegroupsWhatIsOutAndWhatOvertookIsNotRecalled) {
  use_groups();
  apply();
  send_all_states();
  EXPECT_EQ(gets(2), "c1/1 a2");
  flow_.group_by = GroupBy{{KeySource::Kind::queue}};
  flow_.group_order = GroupOrder::keep;
  apply();
  EXPECT_EQ(counts("*"), "4 3 1");
  work(1);
  EXPECT_EQ(ack("a1 a2"), "");
  EXPECT_EQ(after(1000), "");
  EXPECT_EQ(recover("c1"), "b1/1");
  cancel(1);
  ack("b1");
  EXPECT_EQ(drain(), "c1/2 d1/1 b2 c2 d2");
}

TEST_F(HeldBack, F42_OrderHoldsWhileALongBacklogIsSorted) {
  apply();
  send("a1 b1 " + many("c", 20'000) + " a2 b2 d1");
  nack(gets(1));
  gets(1);
  use_groups(GroupOrder::keep);
  settings_.flow = std::make_shared<FlowSettings>(flow_);
  uint64_t unsorted_at_first = 0;
  sink_.after_deliver = [&](ConsumerId) {
    if (sink_.deliveries.size() == 1)
      shard_->post([&] { unsorted_at_first = figure(Figure::unsorted); });
  };
  on_shard([&] {
    queue_->apply(settings_);
    queue_->consume(worker(1), ++token_);
  });
  wait_until([&] { return figure(Figure::unsorted) == 0; });
  turns();
  EXPECT_GT(unsorted_at_first, 0u);
  EXPECT_EQ(seen(), "c0 d1");
}

TEST_F(HeldBack, F42_AStartSortsTheBacklogAndKeepsTheFlagsOfWhatWentAhead) {
  use_groups();
  except("a", {.paused = true});
  apply();
  send("a1 a2 b1 b2 c1 a3");
  EXPECT_EQ(gets(), "b1 c1 b2");
  ack("b1");
  nack("b2");
  flow_.exceptions = nullptr;
  apply();
  crash_after_a_second();
  EXPECT_EQ(figure(Figure::unsorted), 0u);
  EXPECT_EQ(sorted(gets()), "a1 a2 a3 b2/1 c1/0");
}

}  // namespace
}  // namespace tarry::test
