// Order that holds across retries, halts and crashes (flow-spec 11 to 14).
#include <gtest/gtest.h>

#include "support/flow_world.h"
#include "tarrymq/runtime/log.h"

namespace tarry::test {
namespace {

class Ordered : public FlowWorld {
 protected:
  Ordered() {
    retry_queue(1000, 1, 2);
    use_groups(GroupOrder::keep);
  }
  /// Ends the deliveries, and checks that nothing is delivered before that is durable.
  std::string end_and_watch(Outcome outcome, Names names) {
    Ticket ticket = 0;
    sink_.after_deliver = [&](ConsumerId) { EXPECT_TRUE(queues_->store().passed(ticket)); };
    on_shard([&] {
      end_here(outcome, names);
      ticket = queues_->store().ticket();
      EXPECT_FALSE(queues_->store().passed(ticket));
    });
    sink_.after_deliver = nullptr;
    return seen();
  }
};

TEST_F(Ordered, F11_OnlyTheOldestGoesWhateverTheLimitIs) {
  flow_.group_limit = 5;
  except("b", {.limit = 5});
  apply();
  work(1);
  send("a1 a2 b1 a3 b2");
  EXPECT_EQ(seen(), "a1 b1");
  EXPECT_EQ(state("a"), GroupState::busy);
  EXPECT_EQ(ack("a1"), "a2");
  EXPECT_EQ(recover("a2"), "a2/1");
  EXPECT_EQ(end(Outcome::not_delivered, "a2"), "a2/1");
  work(2);
  EXPECT_EQ(ack("b1"), "b2");
  EXPECT_EQ(ack("b2"), "");
  lose(holder("a2"));
  EXPECT_EQ(ack("a2/2"), "a3");
}

TEST_F(Ordered, F11_AWaitingRetryHoldsItsGroupAndNoOther) {
  apply();
  work(1);
  send("a1 a2 a3");
  EXPECT_EQ(nack(seen()), "");
  EXPECT_EQ(counts("a"), "2 0 1");
  EXPECT_EQ(state("a"), GroupState::retrying);
  EXPECT_EQ(ready(), 2u);
  send("b1");
  EXPECT_EQ(seen(), "b1");
  EXPECT_EQ(after(999), "");
  EXPECT_EQ(after(1), "a1/1");
  EXPECT_EQ(tell("a1", word("busy", 5)), "");
  EXPECT_EQ(after(5), "a1/2");
  EXPECT_EQ(out_.at("a1").last_error, "busy");
  EXPECT_EQ(ack("a1"), "a2");
}

TEST_F(Ordered, F11_ItNeedsNeitherRetriesNorADisk) {
  settings_ = {};
  identity_.durable = false;
  apply();
  work(1);
  send("a1 a2 a3", {.persistent = false});
  EXPECT_EQ(nack(seen()), "a1/1");
  EXPECT_EQ(drop("a1"), "a2");
  EXPECT_EQ(ack("a2"), "a3");
}

TEST_F(Ordered, F11_TheOrderIsThatOfArrivalWhateverThePriorityOrPersistence) {
  identity_.type = QueueType::quorum;
  apply();
  send("a1");
  send("a2", {.priority = 9});
  send("a3", {.persistent = false});
  send("b1", {.priority = 9});
  EXPECT_EQ(drain(), "a1 b1 a2 a3");
}

TEST_F(Ordered, F11_AConsumerWithoutAcknowledgementsGetsAllInOrder) {
  apply();
  ConsumeRequest request = worker(1);
  request.no_ack = true;
  consume(request);
  send("a1 a2 a3");
  EXPECT_EQ(end(Outcome::auto_ack, seen()), "a2");
  EXPECT_EQ(end(Outcome::auto_ack, "a2"), "a3");
}

TEST_F(Ordered, F11_AMessageThatArrivesWaitingHoldsThoseBehindIt) {
  flow_.group_by = GroupBy{{KeySource::Kind::queue}};
  apply();
  send("1");
  GivenMessage given{"ex", "key", PropertiesBuilder().build(1), "2", 500, 1, "", true};
  await<WaitingOutcome>([&](auto done) { queue_->park_given({given}, done); });
  send("3");
  EXPECT_EQ(drain(), "1");
  advance(500);
  EXPECT_EQ(drain(), "2/1 3");
}

TEST_F(Ordered, F12_TheGroupGoesOnAfterAnyDeathWithoutWaitingForTheTarget) {
  letters_->answer.reset();
  settings_.delivery_limit = 1;
  settings_.retry.max_age_ms = 5000;
  apply();
  work(1);
  send("a1 a2 a3");
  send("a4", {.expiration = "1500"});
  send("a5 a6");
  EXPECT_EQ(drop(seen()), "a2");
  EXPECT_EQ(tell("a2", word("bad", std::nullopt, true)), "a3");
  nack("a3");
  EXPECT_EQ(nack(after(1000)), "a4");
  nack("a4");
  EXPECT_EQ(after(500), "a5");
  advance(5000);
  EXPECT_EQ(nack("a5"), "a6");
  EXPECT_EQ(dead(), "a1:rejected a2:rejected a3:delivery_limit a4:expired a5:max_age");
  EXPECT_EQ(counts("a"), "0 1 0");
}

TEST_F(Ordered, F12_ALetterThatNoTargetTakesHoldsNothingUpEvenAfterACrash) {
  letters_->answer = DeadLetterResult::refused;
  settings_.dead_letter_at_least_once = true;
  apply();
  send("a1 a2");
  drop(gets());
  EXPECT_EQ(gets(), "a2");
  EXPECT_EQ(figure(Figure::dead_lettering), 1u);
  crash();
  EXPECT_EQ(drain().substr(0, 2), "a2");
  EXPECT_EQ(ready(), 0u);
}

TEST_F(Ordered, F12_TheGroupGoesOnWhenAnOperatorRemovesItsRetry) {
  apply();
  work(1);
  send("a1 a2 a3");
  nack(seen());
  EXPECT_EQ(act({WaitingAct::drop}), 1u);
  EXPECT_EQ(nack(seen()), "");
  EXPECT_EQ(act({WaitingAct::redeliver}), 1u);
  EXPECT_EQ(seen(), "a2/1");
  nack("a2");
  EXPECT_EQ(act({WaitingAct::dead_letter}), 1u);
  EXPECT_EQ(seen(), "a3");
}

TEST_F(Ordered, F14_TheNextMessageWaitsUntilTheEndOfThePreviousOneIsDurable) {
  apply();
  work(1);
  send("a1 a2 a3 b1 b2");
  EXPECT_EQ(end_and_watch(Outcome::ack, seen()), "a2 b2");
  EXPECT_EQ(end_and_watch(Outcome::drop, "a2"), "a3");
}

TEST_F(Ordered, F14_AMessageThatArrivesInAnEmptiedGroupWaitsToo) {
  apply();
  work(1);
  send("a1");
  seen();
  Ticket ticket = 0;
  sink_.after_deliver = [&](ConsumerId) { EXPECT_TRUE(queues_->store().passed(ticket)); };
  shard_->post([&] {
    end_here(Outcome::ack, "a1");
    ticket = queues_->store().ticket();
  });
  shard_->run_turn_for_test();
  send("a2", {.persistent = false});
  EXPECT_EQ(seen(), "a2");
}

TEST_F(Ordered, F14_AGetWaitsForTheSyncBesideASuspectThatIsSetAside) {
  flow_.isolate_suspects = true;
  apply();
  send("a1 a2 b1 c1");
  EXPECT_EQ(gets(2, 1), "a1 b1");
  for (int n = 0; n < 2; ++n) end(Outcome::channel_closed, gets(1, 3));
  on_shard([&] {
    end_here(Outcome::ack, "a1");
    queue_->get(false, from(1), ++token_);
  });
  wait_until([&] { return last_reply().token == token_; });
  EXPECT_EQ(last_reply().got.value().body, "a2");
}

TEST_F(Ordered, F14_ACrashRepeatsAtMostTheLastDelivery) {
  letters_->answer.reset();
  apply();
  send("a1 a2 a3 b1 b2 c1 c2");
  gets();
  ack("a1");
  drop("b1");
  nack("c1");
  EXPECT_EQ(gets(), "a2 b2");
  crash();
  EXPECT_EQ(counts("a") + ", " + counts("b"), "2 0 0, 1 0 0");
  EXPECT_EQ(split(gets()).size(), 2u);
  EXPECT_EQ(dead(), "b1:rejected");
  advance(1000);
  EXPECT_EQ(gets(), "c1/1");
}

TEST_F(Ordered, F14_ATransientMessageCostsNoSync) {
  apply();
  work(1);
  send("a1 a2", {.persistent = false});
  shard_->post([&] { end_here(Outcome::ack, seen()); });
  shard_->run_turn_for_test();
  EXPECT_EQ(seen(), "a2");
}

TEST_F(Ordered, F14_GroupsGoOnWhileTheDiskIsFull) {
  apply();
  send("a1 a2 a3 a4");
  fill_disk();
  work(1);
  EXPECT_EQ(ack(seen()), "a2");
  int deliveries = 0;  // A return is paced (retry-spec 28), and keeps its place.
  for (std::string next = "a2"; !next.empty() && deliveries < 9; ++deliveries) next = nack(next);
  EXPECT_LT(deliveries, 9);
  EXPECT_TRUE(rests());
  EXPECT_EQ(after(1001), "a2/0");
  EXPECT_EQ(drop("a2"), "a3");
  settle(Outcome::nack_requeue, {release("a3")});
  fill_disk(false);
  EXPECT_EQ(after(1001), "a3/0");
  EXPECT_EQ(ack("a3"), "a4");
}

class Strict : public FlowWorld {
 protected:
  Strict() {
    retry_queue(1000, 1, 1);
    use_groups(GroupOrder::strict);
  }
  void halt_a1() {
    apply();
    send("a1 a2");
    drop(gets());
  }
  /// Lists the waiting messages with their counters, and "!" after a halted one.
  std::string waits() {
    std::string list;
    for (const WaitingMessage& one : waiting().messages)
      append(list, one.body + "/" + std::to_string(one.delivery_count) + (one.halted ? "!" : ""));
    return list;
  }
  static WaitingOrder on_halted(WaitingAct what, bool halted = true) {
    WaitingOrder order{what, MessageFilter{}};
    order.filter->halted = halted;
    return order;
  }
};

TEST_F(Strict, F13_EachDeathByAConsumerIsAHaltThatRaisesTheCounter) {
  settings_.retry.max_age_ms = 5000;
  apply();
  work(1);
  send("a1 b1 c1 d1 e1 a2 b2 c2 d2 e2");
  seen();
  drop("a1");
  tell("b1", word("bad", std::nullopt, true));
  nack("c1");
  recover(recover("d1"));
  nack(after(1000));
  advance(5000);
  nack("e1");
  EXPECT_EQ(after(int64_t{100} * 86'400'000), "");
  EXPECT_EQ(waits(), "a1/1! b1/1! d1/2! c1/2! e1/1!");
  EXPECT_EQ(waiting().messages.at(1).last_error, "bad");
  EXPECT_EQ(dead(), "");
  EXPECT_EQ(counts("a"), "1 0 1");
  EXPECT_EQ(state("a"), GroupState::halted);
  EXPECT_EQ(figure(Figure::groups_halted), 5u);
  EXPECT_EQ(delayed(), 5u);
}

TEST_F(Strict, F13_TheLogNamesAHaltAtMostOnceASecond) {
  apply();
  send("a1 b1 c1");
  gets();
  const uint64_t before = last_log_line();
  drop("a1 b1");
  advance(1000);
  drop("c1");
  const std::vector<LogLine> lines = recent_log_lines(before, 10, "warning");
  ASSERT_EQ(lines.size(), 2u);
  EXPECT_NE(lines[0].text.find("group 'a'"), std::string::npos);
  EXPECT_NE(lines[1].text.find("group 'c'"), std::string::npos);
}

TEST_F(Strict, F13_ARedeliveredMessageThatFailsHaltsAgain) {
  halt_a1();
  work(1);
  EXPECT_EQ(figure(Figure::halted), 1u);
  EXPECT_EQ(act({WaitingAct::redeliver}), 1u);
  EXPECT_EQ(seen(), "a1/1");
  EXPECT_EQ(figure(Figure::groups_halted), 0u);
  EXPECT_EQ(figure(Figure::halted), 0u);
  nack("a1");
  EXPECT_EQ(waits(), "a1/2!");
  EXPECT_EQ(act({WaitingAct::redeliver, by_ids({waiting().messages.at(0).id})}), 1u);
  EXPECT_EQ(seen(), "a1/2");
  EXPECT_EQ(ack("a1"), "a2");
}

TEST_F(Strict, F13_TheActionsOnWaitingMessagesFilterByHaltAndGroup) {
  apply();
  work(1);
  send("a1 b1 c1 d1 a2 b2 c2 d2");
  seen();
  drop("a1 b1 c1");
  nack("d1");
  EXPECT_EQ(act(on_halted(WaitingAct::redeliver, false)), 1u);
  EXPECT_EQ(seen(), "d1/1");
  WaitingOrder of_b = on_halted(WaitingAct::dead_letter);
  of_b.filter->group = "b";
  EXPECT_EQ(act(of_b), 1u);
  EXPECT_EQ(seen(), "b2");
  EXPECT_EQ(dead(), "b1:rejected");
  EXPECT_EQ(act(on_halted(WaitingAct::drop)), 2u);
  EXPECT_EQ(seen(), "a2 c2");
  EXPECT_EQ(dead(), "");
  EXPECT_EQ(figure(Figure::groups_halted), 0u);
}

TEST_F(Strict, F13_AHaltHasNoDueTime) {
  halt_a1();
  for (int round = 0; round < 2; ++round, restart()) {
    EXPECT_EQ(figure(Figure::next_due_ms), 0u);
    EXPECT_EQ(figure(Figure::last_due_ms), 0u);
    EXPECT_EQ(figure(Figure::owed_since_ms), 0u);
    EXPECT_FALSE(waiting().next_due_ms || waiting().last_due_ms);
  }
  send("b1 c1");
  gets();
  tell("b1", word("", 300));
  tell("c1", word("", 700));
  for (int round = 0; round < 2; ++round, restart()) {
    EXPECT_EQ(figure(Figure::next_due_ms), now() + 300);
    EXPECT_EQ(figure(Figure::last_due_ms), now() + 700);
    EXPECT_EQ(waiting().last_due_ms, now() + 700);
    EXPECT_EQ(waiting({.due_before_ms = now() + kDelayMsMax}).matching, 2u);
  }
  WaitingOrder later{WaitingAct::drop, MessageFilter{}};
  later.filter->due_after_ms = now() + 500;
  EXPECT_EQ(act(later), 1u);
  EXPECT_EQ(figure(Figure::last_due_ms), now() + 300);
  advance(300);
  EXPECT_EQ(figure(Figure::next_due_ms), 0u);
  EXPECT_EQ(figure(Figure::last_due_ms), 0u);
  EXPECT_EQ(waits(), "a1/1!");
}

TEST_F(Strict, F13_ATtlEndsAHaltAndRemovesTheMessagesBehindIt) {
  settings_.message_ttl_ms = 4000;
  apply();
  send("a1", {.expiration = "3000"});
  send("b1 a2 b2");
  drop(gets());
  EXPECT_EQ(figure(Figure::next_due_ms), 0u);
  EXPECT_EQ(figure(Figure::last_due_ms), 0u);
  restart();
  EXPECT_EQ(waits(), "a1/1! b1/1!");
  EXPECT_EQ(figure(Figure::next_due_ms), 0u);
  work(1);
  EXPECT_EQ(after(2999), "");
  EXPECT_EQ(after(1), "a2");
  EXPECT_EQ(dead(), "a1:expired");
  EXPECT_EQ(waits(), "b1/1!");
  EXPECT_EQ(after(1000), "");
  EXPECT_EQ(split(dead()).size(), 2u);
  EXPECT_EQ(counts("b"), "0 0 0");
  EXPECT_EQ(figure(Figure::groups_halted), 0u);
}

TEST_F(Strict, F13_AMessageThatHasExpiredDiesInsteadOfHalting) {
  apply();
  work(1);
  send("a1", {.expiration = "10"});
  send("a2");
  advance(10);
  EXPECT_EQ(drop(seen()), "a2");
  EXPECT_EQ(dead(), "a1:expired");
}

TEST_F(Strict, F13_AHaltOutlastsATtlThatIsTakenAway) {
  settings_.message_ttl_ms = 4000;
  halt_a1();
  settings_.message_ttl_ms.reset();
  apply();
  advance(10'000);
  EXPECT_EQ(waits(), "a1/1!");
  EXPECT_EQ(gets(), "");
}

TEST_F(Strict, F13_DropHeadStillRemovesMessagesAndAPurgeEndsTheHalt) {
  settings_.max_length = 2;
  halt_a1();
  send("a3 a4");
  EXPECT_EQ(dead(), "a2:maxlen");
  EXPECT_EQ(purge(), 3u);
  EXPECT_EQ(figure(Figure::groups_halted), 0u);
  send("a5");
  EXPECT_EQ(gets(), "a5");
}

TEST_F(Strict, F13_HaltsSurviveStartsAlsoWhenTheyAreReadInBatches) {
  due_budget_ = 16;
  apply();
  std::string firsts, seconds;
  for (char a = 'a'; a <= 'z'; ++a) {
    for (char b = 'a'; b <= 'z'; ++b) {
      append(firsts, {a, b, '1'});
      append(seconds, {a, b, '2'});
    }
  }
  send(firsts + " " + seconds);
  work(1);
  drop(seen());
  for (int round = 0; round < 2; ++round) {
    round == 0 ? crash() : restart();
    work(1);
    EXPECT_EQ(after(60'000), "");
    EXPECT_EQ(figure(Figure::groups_halted), 676u);
    EXPECT_EQ(figure(Figure::last_due_ms), 0u);
    EXPECT_EQ(state("zz"), GroupState::halted);
  }
  cancel(1);
  EXPECT_EQ(act(on_halted(WaitingAct::redeliver)), 676u);
  EXPECT_EQ(figure(Figure::groups_halted), 0u);
  crash();
  advance(1);
  wait_until([&] { return delayed() == 0; });
  EXPECT_EQ(figure(Figure::groups_halted), 0u);
  EXPECT_EQ(gets(1), "aa1/1");
}

TEST_F(Strict, F13_AHaltOutlastsTheSettingThatMadeIt) {
  halt_a1();
  use_groups(GroupOrder::keep);
  apply();
  EXPECT_EQ(gets(), "");
  flow_ = {};
  settings_.retry_enabled = false;
  apply();
  restart();
  EXPECT_EQ(gets(), "a2");
  EXPECT_EQ(waits(), "a1/1!");
  EXPECT_EQ(figure(Figure::next_due_ms), 0u);
  act({WaitingAct::redeliver});
  EXPECT_EQ(gets(), "a1/1");
}

TEST_F(Strict, F13_OnAFullDiskTheMessageKeepsItsPlaceAndHaltsLater) {
  apply();
  send("a1 a2");
  work(1);
  fill_disk();
  settle(Outcome::drop, sink_.take());
  fill_disk(false);
  EXPECT_EQ(after(1001), "a1/0");
  EXPECT_EQ(drop("a1"), "");
  EXPECT_EQ(waits(), "a1/1!");
}

}  // namespace
}  // namespace tarry::test
