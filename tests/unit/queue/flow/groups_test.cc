// Keys, turns, limits and exceptions of groups (flow-spec 5 to 10).
#include <gtest/gtest.h>

#include <random>

#include "support/flow_world.h"
#include "tarrymq/runtime/process_memory.h"

namespace tarry::test {
namespace {

class Grouped : public FlowWorld {
 protected:
  Grouped() {
    retry_queue(1000);
    use_groups();
  }
  void send_with(FieldValue key) {
    FieldTable headers;
    headers.set("k", std::move(key));
    publish({.body = std::to_string(++sent_), .headers = headers});
  }
  std::string keys(const GroupQuery& query = {}) {
    std::string list;
    for (const GroupLook& look : groups(query).groups) append(list, look.key);
    return list;
  }
  int sent_ = 0;
};

TEST_F(Grouped, F5_TextsBytesAndIntegersOfAnyWidthAreOneKey) {
  apply();
  for (const char type : {'s', 'u', 'I', 'i', 'l'}) send_with({type, int64_t{4711}});
  send_with(FieldValue::text("4711"));
  send_with({'x', std::string("4711")});
  send_with({'b', int64_t{-5}});
  send_with(FieldValue::int64(INT64_MIN));
  send_with(FieldValue::int32(0));
  EXPECT_EQ(keys(), "4711 -5 -9223372036854775808 0");
  EXPECT_EQ(counts("4711"), "7 0 0");
  EXPECT_EQ(figure(Figure::groups), 4u);
}

TEST_F(Grouped, F5_AKeyIsTheFirst255BytesWhateverTheyAre) {
  apply();
  const std::string start = std::string(252, 'x') + std::string("\0\xff", 2);
  for (const char* rest : {"a", "ab", "ac", "b"}) send_with(FieldValue::text(start + rest));
  EXPECT_EQ(keys(), start + "a " + start + "b");
  EXPECT_EQ(counts(start + "a"), "3 0 0");
}

TEST_F(Grouped, F5_MessagesWithoutAKeyShareOneTurnAndNoGroupSettingApplies) {
  use_groups(GroupOrder::strict);
  flow_.group_limit = 1;
  flow_.group_rate = Rate{1, 60'000};
  apply();
  publish({.body = "0"});
  send_with(FieldValue::text(""));
  send_with(FieldValue{});
  send("a1 b1");
  EXPECT_EQ(keys(), "a b");
  EXPECT_EQ(gets(), "0 a1 b1 1 2");
  drop("1");
  EXPECT_EQ(dead(), "1:rejected");
}

TEST_F(Grouped, F5_KeysThatCannotBeReadAreOneOrderedGroup) {
  use_groups(GroupOrder::strict);
  apply();
  for (const FieldValue& value : {FieldValue::boolean(true), FieldValue::timestamp(5),
                                  FieldValue{'d', 1.0}, FieldValue::array({})})
    send_with(value);
  EXPECT_EQ(keys(), "?");
  EXPECT_EQ(gets(), "1");
}

TEST_F(Grouped, F5_EachSourceGivesItsKey) {
  apply();
  send("a1", {.key = "route", .correlation_id = "call", .user_id = "user"});
  publish({.body = "bare", .key = ""});
  using Source = KeySource::Kind;
  for (const auto& [source, key] : {std::pair{Source::routing_key, "route"},
                                    {Source::correlation_id, "call"},
                                    {Source::user_id, "user"},
                                    {Source::queue, "*"}}) {
    flow_.group_by = GroupBy{{source}};
    apply();
    EXPECT_EQ(keys(), key);
    EXPECT_EQ(group(key).ready, source == Source::queue ? 2u : 1u);
  }
}

TEST_F(Grouped, F6_TheFirstInLineDeliversOneAndNewcomersJoinAtTheBack) {
  apply();
  send("a1 a2 a3 b1 b2 c1");
  EXPECT_EQ(gets(1), "a1");
  send("d1 d2 b3");
  EXPECT_EQ(gets(), "b1 c1 a2 d1 b2 a3 d2 b3");
}

TEST_F(Grouped, F6_ALongBacklogDelaysNoOtherGroup) {
  apply();
  send(many("a", 5000) + " b1 b2");
  work(1, 2);
  work(2, 2);
  EXPECT_EQ(seen(), "a0 b1 a1 b2");
  send("c1");
  EXPECT_EQ(ack("a0"), "a2");
  EXPECT_EQ(ack("a1"), "c1");
}

TEST_F(Grouped, F6_AMixedBacklogOnDiskKeepsItsTurnsAndFreesItsMemory) {
  apply();
  std::mt19937 random(6);
  std::array<std::vector<std::string>, 26> by_key;
  std::string names, in_turns;
  for (size_t n = 0; n < 3000; ++n) {
    const size_t key = n < by_key.size() ? n : random() % by_key.size();
    by_key[key].push_back(static_cast<char>('a' + key) + std::to_string(n) +
                          std::string(random() % 300, '.'));
    append(names, by_key[key].back());
  }
  for (size_t round = 0; in_turns.size() < names.size(); ++round) {
    for (const auto& group : by_key) append(in_turns, round < group.size() ? group[round] : "");
  }
  send(names);
  restart();
  wait_until([&] { return figure(Figure::unsorted) == 0; });
  work(1, 500);
  std::string all;
  for (std::string some = seen(); !some.empty(); some = ack(some)) append(all, some);
  EXPECT_TRUE(all == in_turns);
  EXPECT_EQ(figure(Figure::groups), 0u);
  for (int tick = 0; tick < 4; ++tick) advance(250);
  EXPECT_EQ(process_memory.read_windows.used(), 0u);
}

TEST_F(Grouped, F6_ACrashRemembersWhichMessagesABatchHasOvertaken) {
  apply();
  send("a1 a2 b1 a3 a4 b2");
  work(1, 4);
  EXPECT_EQ(seen(), "a1 b1 a2 b2");
  crash_after_a_second();
  EXPECT_EQ(inspect(), "a1/0 a2/0 b1/0 a3 a4 b2/0");
}

TEST_F(Grouped, F7_TheLinesOfNewAndOtherMessagesAlternate) {
  apply();
  send("a1 b1 c1 d1");
  nack(gets(3));
  recover(gets(1));
  send("e1 f1 g1 h1 i1 j1");
  advance(1000);
  EXPECT_EQ(gets(), "d1/1 e1 a1/1 f1 b1/1 g1 c1/1 h1 i1 j1");
}

TEST_F(Grouped, F7_AGroupChangesItsLineWhenItsRetryComesDue) {
  apply();
  send("a1");
  nack(gets());
  send("b1 c1 d1 a2");
  advance(1000);
  EXPECT_EQ(gets(), "a1/1 b1 c1 d1 a2");
}

TEST_F(Grouped, F7_AMessageThatNeverReachedItsClientIsStillNew) {
  apply();
  send("a1 b1 c1");
  end(Outcome::not_delivered, gets(1));
  EXPECT_EQ(gets(), "b1 c1 a1");
}

TEST_F(Grouped, F7_AHeldGroupWithManyDueRetriesDelaysNoOtherRetry) {
  constexpr int kCount = 66'000;  // more than a lane keeps by due time
  apply();
  work(1);
  send(many("a", kCount), {.persistent = false});
  wait_until([&] { return sink_.deliveries.size() == kCount; });
  pause_group("a");
  settle(Outcome::nack_requeue, sink_.take());
  advance(1);
  send("b1");
  nack(seen());
  advance(1000);
  wait_until([&] { return !sink_.deliveries.empty(); });
  EXPECT_EQ(seen(), "b1/1");
  EXPECT_EQ(counts("a"), "66000 0 0");
}

TEST_F(Grouped, F8_DueRetriesGoFirstThenRequeuedMessagesThenNewOnes) {
  apply();
  send("a1 a2 a3 a4 a5");
  gets(4);
  nack("a4");
  advance(1);
  nack("a3");
  recover("a2");
  recover("a1");
  advance(1000);
  inspect();  // It changes nothing.
  EXPECT_EQ(gets(), "a4/1 a3/1 a1/1 a2/1 a5");
}

TEST_F(Grouped, F8_PriorityActsWithinAGroupAndNotBetweenGroups) {
  identity_.max_priority = 9;
  apply();
  send("a1 a2");
  nack(gets(1));
  send("b1 b2", {.priority = 9});
  send("a3", {.priority = 2});
  send("a4", {.priority = 5});
  advance(1000);
  EXPECT_EQ(gets(), "a4 b1 a3 a1/1 b2 a2");
}

TEST_F(Grouped, F8_AQuorumQueueHasItsTwoPrioritiesWithinAGroup) {
  identity_.type = QueueType::quorum;
  apply();
  send("a1 a2 b1");
  send("b2 c1 a3", {.priority = 9});
  EXPECT_EQ(gets(), "a3 b2 c1 a1 b1 a2");
}

TEST_F(Grouped, F9_TheLimitCountsAllConsumersAndGetsButNoWaitingRetry) {
  flow_.group_limit = 3;
  apply();
  send("a1 a2 a3 a4 a5 a6");
  EXPECT_EQ(gets(1), "a1");
  work(1, 1);
  work(2);
  send("b1");
  EXPECT_EQ(seen(), "a2 a3 b1");
  EXPECT_EQ(gets(), "");
  EXPECT_EQ(counts("a"), "3 3 0");
  EXPECT_EQ(state("a"), GroupState::busy);
  EXPECT_EQ(nack("a1"), "a4");
  EXPECT_EQ(after(1000), "");
  EXPECT_EQ(drop("a3"), "a1/1");
  cancel(2);
  EXPECT_EQ(ack("a2"), "a5");
  EXPECT_EQ(holder("a5"), 1u);
}

TEST_F(Grouped, F9_AChangedLimitCountsWhatIsOut) {
  apply();
  send("a1 a2 a3 a4 a5");
  gets(3);
  flow_.group_limit = 2;
  apply();
  work(1);
  EXPECT_EQ(ack("a1"), "");
  EXPECT_EQ(ack("a2"), "a4");
  flow_.group_limit.reset();
  apply();
  EXPECT_EQ(seen(), "a5");
}

TEST_F(Grouped, F10_AnExceptionReplacesOnlyWhatItSets) {
  flow_.group_limit = 1;
  flow_.group_rate = Rate{1, 1000, 3};
  except("a", {.limit = 9});
  except("b", {.limit = 9, .rate = Rate{1, 1000, 2}});
  except("c", {.paused = true});
  except("d", {.rate = Rate{1, 1000, 9}});
  apply();
  EXPECT_EQ(state("c"), GroupState::paused);
  EXPECT_EQ(groups({.state = GroupState::paused}).groups.at(0).key, "c");
  EXPECT_EQ(group("a").exception, (GroupException{.limit = 9}));
  EXPECT_EQ(figure(Figure::groups), 0u);
  send("a1 a2 a3 a4 b1 b2 b3 c1 d1 d2 e1 e2");
  work(1);
  EXPECT_EQ(seen(), "a1 b1 d1 e1 a2 b2 a3");
  flow_.exceptions = nullptr;
  apply();
  EXPECT_EQ(seen(), "c1");
  EXPECT_FALSE(group("a").exception);
}

TEST_F(Grouped, TheListHasTheLargestGroupsFirstAndFiltersByState) {
  flow_.group_limit = 1;
  except("p", {.paused = true});
  except("r", {.rate = Rate{1, 60'000}});
  apply();
  send("b1 b2 b3 r1 r2 r3 w1 p1 p2 p3 p4 p5");
  EXPECT_EQ(gets(), "b1 r1 w1");
  ack("r1");
  nack("w1");
  send("a1 a2 a3 a4");
  EXPECT_EQ(keys(), "p a b r w");
  EXPECT_EQ(keys({.count = 2}), "p a");
  EXPECT_EQ(keys({.count = 1, .state = GroupState::rate}), "r");
  EXPECT_EQ(keys({.state = GroupState::busy}), "b");
  EXPECT_EQ(keys({.state = GroupState::ready}), "a");
  EXPECT_EQ(keys({.state = GroupState::idle}), "w");
  EXPECT_EQ(counts("unknown"), "0 0 0");
  EXPECT_EQ(state("unknown"), GroupState::idle);
  flow_ = {};
  apply();
  EXPECT_TRUE(groups().error);
}

}  // namespace
}  // namespace tarry::test
