// Causes, histories, searches and actions by filter (retry-spec 46 to 49).
#include "tarrymq/queue/failures.h"

#include <gtest/gtest.h>

#include <map>
#include <random>
#include <set>

#include "queue/failures/attempt_history.h"
#include "support/queue_world.h"

namespace tarry::test {
namespace {

using Counts = std::map<std::string, uint64_t>;
using Texts = std::vector<std::string>;

class Failures : public QueueWorld {
 public:
  ~Failures() override { process_memory.attempts.set_size(UINT64_MAX); }

 protected:
  Failures() {
    retry_queue(1000, 1);
    dead_letter_to("dead");
  }
  static Message letter(const std::string& body, const std::string& error,
                        const Texts& queues = {"orders"}) {
    FieldArray deaths;
    for (const std::string& queue : queues) {
      FieldTable entry;
      entry.set("reason", FieldValue::text("rejected"));
      entry.set("queue", FieldValue::text(queue));
      deaths.push_back(FieldValue::table(entry));
    }
    FieldTable headers;
    headers.set("x-death", FieldValue::array(deaths));
    headers.set("x-last-error", FieldValue::text(error));
    return {.body = body, .headers = headers, .hops = 1};
  }
  void fail(const Got& got, const std::string& error, std::optional<uint64_t> delay_ms = {}) {
    say(got, {.delivery = {}, .delay_ms = delay_ms, .error = error, .from = {}});
  }
  void fail_new(const std::string& body, const std::string& error) {
    publish({.body = body});
    fail(*get(), error);
  }
  /// Keys are like "dead in orders: timeout after * ms".
  Counts causes() {
    std::optional<CauseCensus> census;
    on_shard([&] { queue_->count_causes([&](CauseCensus found) { census = std::move(found); }); });
    wait_until([&] { return census.has_value(); });
    Counts counts;
    for (const CauseCount& one : census->counts)
      counts[(one.reason.empty() ? "" : "dead in " + one.queue + ": ") + one.cause] += one.count;
    return counts;
  }
  SearchResult search(SearchQuery query) {
    std::optional<SearchResult> result;
    query.payload_bytes = 100;
    on_shard(
        [&] { queue_->search(query, [&](SearchResult found) { result = std::move(found); }); });
    wait_until([&] { return result.has_value(); });
    return std::move(*result);
  }
  Texts bodies(const FilterTerms& terms, size_t page_size = 100) {
    Texts all;
    SearchQuery query{.filter = *MessageFilter::parse(terms), .limit = page_size};
    uint64_t counted = 0;
    do {
      const SearchResult page = search(query);
      if (query.counts) counted = page.counts.dead + page.counts.ready + page.counts.waiting;
      for (const FoundMessage& message : page.messages) all.push_back(message.body);
      query.after = page.next;
      query.counts = false;
    } while (query.after);
    EXPECT_EQ(counted, all.size());
    return all;
  }
  FoundMessage only_message() {
    SearchResult result = search({.limit = 2});
    EXPECT_EQ(result.messages.size(), 1u);
    return result.messages.at(0);
  }
  static Texts described(const std::vector<Attempt>& attempts) {
    Texts lines;
    for (const Attempt& one : attempts)
      lines.push_back(std::to_string(one.number) + " " + one.kind + " " + one.consumer + " " +
                      one.error);
    return lines;
  }
  uint64_t act(WaitingOrder order) {
    std::optional<WaitingOutcome> outcome;
    on_shard(
        [&] { queue_->act_on_waiting(order, [&](WaitingOutcome o) { outcome = std::move(o); }); });
    wait_until([&] { return outcome.has_value(); });
    turns();
    return outcome->affected;
  }
};

TEST_F(Failures, Rule46_CountsFollowTheMessages) {
  declare();
  fail_new("a", "timeout after 12 ms");
  fail_new("b", "timeout after 345 ms");
  fail_new("c", "");
  publish(letter("d", "timeout after 6 ms"));
  const Counts all{
      {"timeout after * ms", 2}, {"No error text", 1}, {"dead in orders: timeout after * ms", 1}};
  EXPECT_EQ(causes(), all);
  crash();
  EXPECT_EQ(causes(), all);
  advance(1000);
  EXPECT_EQ(causes(), (Counts{{"dead in orders: timeout after * ms", 1}}));
  fail(*get(), "refused");
  EXPECT_EQ(causes()["refused"], 1u);
  purge();
  EXPECT_EQ(causes(), Counts{});
}

TEST_F(Failures, Rule46_AMessageOnItsWayThroughAWaitQueueIsNoDeadLetter) {
  declare();
  publish(letter("back at work", "x", {"wait", "q"}));
  publish(letter("dead", "x"));
  EXPECT_EQ(causes(), (Counts{{"dead in orders: x", 1}}));
  EXPECT_EQ(bodies({{"state", "dead"}}), Texts{"dead"});
  settings_.message_ttl_ms = 60'000;
  on_shard([&] { queue_->apply(settings_); });
  EXPECT_EQ(causes(), Counts{});
  EXPECT_EQ(bodies({{"state", "dead"}}), Texts{});
}

TEST_F(Failures, Rule46_TooManyCausesOfOneOriginLeaveRoomForTheOthers) {
  declare();
  on_shard([&] {
    for (size_t i = 1; i <= 150; ++i) publish_here(letter("", std::string(i, 'x'), {"noisy"}));
    publish_here(letter("", "refused"));
  });
  Counts counts = causes();
  EXPECT_EQ(counts.size(), 102u);
  EXPECT_EQ(counts["dead in noisy: Other errors"], 50u);
  EXPECT_EQ(counts["dead in orders: refused"], 1u);
  EXPECT_EQ(bodies({{"cause", std::string(150, 'x')}}).size(), 1u);
}

TEST_F(Failures, Rule47_TheHistorySurvivesACrashAndGoesWithTheDeadLetter) {
  settings_.delivery_limit = 3;
  declare();
  publish({"a"});
  ConsumeRequest worker = consumer(1);
  worker.name = "worker";
  consume(worker);
  fail(sink_.take().at(0), "Traceback:\n  File \"a.py\"\nKeyError: 7");
  advance(1000);
  const Got second = sink_.take().at(0);
  on_shard([&] { queue_->cancel(ConsumerId(1), here(), ++token_); });
  settle(Outcome::channel_closed, {second});
  settle(Outcome::nack_requeue, {*get()});
  crash();
  Texts history{"1 retry worker KeyError: 7", "2 channel_closed worker ", "3 nack basic.get "};
  const FoundMessage waiting = only_message();
  EXPECT_EQ(described(waiting.attempts), history);
  EXPECT_EQ(waiting.attempts[1].time_of_day_ms - waiting.attempts[0].time_of_day_ms, 1000u);
  EXPECT_TRUE(waiting.last_attempt);

  advance(1000);
  settle(Outcome::reject_requeue, {*get()});
  wait_until([&] { return !letters_->letters.empty(); });
  history.emplace_back("4 reject basic.get ");
  const auto view = PropertiesView::parse(as_bytes(letters_->letters[0].header));
  EXPECT_EQ(described(attempts_of(view->headers, "")), history);
}

TEST_F(Failures, Rule47_OnlyTheLastTenAreKept) {
  for (const bool durable : {true, false}) {
    identity_.durable = durable;
    declare();
    publish({"a"});
    for (int i = 0; i < 13; ++i) {
      advance(1000);
      fail(*get(), std::string(4096, 'e'));
    }
    const std::vector<Attempt> attempts = only_message().attempts;
    ASSERT_EQ(attempts.size(), 10u);
    EXPECT_EQ(attempts[0].number, 4u);
    EXPECT_EQ(attempts[9].error.size(), 200u);
  }
}

TEST_F(Failures, Rule47_WithoutMemoryForHistoriesTheCountsStayRight) {
  declare();
  process_memory.attempts.set_size(0);
  fail_new("a", "refused");
  fail_new("b", "");
  EXPECT_EQ(causes(), (Counts{{"refused", 1}, {"No error text", 1}}));
  EXPECT_TRUE(search({.limit = 1}).messages.at(0).attempts.empty());
}

TEST_F(Failures, Rule47_HistoriesGiveWayWhenDiskSpaceIsShort) {
  constexpr uint64_t kMessages = 1000, kHistoryBytes = kMessages * 224;
  const std::string error(200, 'e');
  const auto leave_room = [&](uint64_t bytes) {
    files_.room_bytes = bytes;
    files_.full = true;
    wait_until([&] { return store_->poll_free_bytes() == bytes; });
  };
  const auto find = [&](const std::string& body) {
    return search({.filter = *MessageFilter::parse({{"text", body}}), .limit = 1}).messages.at(0);
  };
  declare();
  publish({"extended", "dropped"});
  for (uint64_t i = 2; i < kMessages; ++i) publish({"other"});
  fail(*get(), error, 2000);
  fail(*get(), error, 3000);
  for (uint64_t i = 2; i < kMessages; ++i) fail(*get(), error, 60000);
  advance(1000);

  leave_room(12 * kHistoryBytes);
  publish({"late"});
  fail(*get(), "first", 60000);
  advance(1000);
  fail(*get(), "second", 60000);
  wait_until([&] { return find("extended").attempts.size() == 2; });
  leave_room(4 * kHistoryBytes);
  advance(1000);
  fail(*get(), "third", 60000);
  wait_until([&] { return find("dropped").attempts.empty(); });

  restart();
  EXPECT_EQ(find("late").attempts.size(), 0u);
  EXPECT_EQ(find("extended").attempts.size(), 2u);
  EXPECT_EQ(find("other").attempts.size(), 1u);
  const FoundMessage dropped = find("dropped");
  EXPECT_EQ(dropped.attempts.size(), 0u);
  EXPECT_EQ(dropped.delivery_count, 2u);
  EXPECT_EQ(bodies({{"error", "third"}}), Texts{"dropped"});
}

TEST_F(Failures, Rule48_ASearchFindsEveryStateAndChangesNothing) {
  declare();
  fail_new("order 4711 waits", "refused");
  publish({"order 4711 is out", "order 14711", "order 47110", "4711"});
  const Got out = *get();
  publish(letter("dead", "no order-4711"));
  EXPECT_EQ(bodies({{"text", "4711"}}),
            (Texts{"dead", "4711", "order 4711 is out", "order 4711 waits"}));
  EXPECT_EQ(bodies({{"body", "4711"}, {"state", "ready"}}).size(), 4u);
  const Got next = *get();
  EXPECT_EQ(next.body, "order 14711");
  EXPECT_FALSE(next.redelivered);
  EXPECT_EQ(figure(Figure::got), 3u);
  EXPECT_TRUE(search({.cancelled = [] { return true; }}).error);
}

TEST(MessageFilters, Rule48_WhatIsNotUnderstoodIsRefused) {
  for (const FilterTerms& terms :
       std::initializer_list<FilterTerms>{{{"eror", "x"}},
                                          {{"error", ""}},
                                          {{"cause", ""}},
                                          {{"state", "Dead"}},
                                          {{"id", "7"}},
                                          {{"age_min", "30"}},
                                          {{"attempt_min", "-1"}},
                                          {{"attempt_max", ""}},
                                          {{"halted", "yes"}},
                                          {{"value", "x"}},
                                          {{"queue", "a"}, {"queue", "b"}}})
    EXPECT_FALSE(MessageFilter::parse(terms)) << terms[0].first;
  const auto both =
      MessageFilter::parse({{"failed_before", "90000"}, {"age_min", "1m"}}, {}, 100'000);
  EXPECT_EQ(both->terms(), (FilterTerms{{"failed_before", "40000"}}));
}

TEST_F(Failures, Rule49_ARetryAtARateWithAFreshBudgetSurvivesACrash) {
  retry_queue(60'000);
  declare();
  for (const char* body : {"a", "b", "c"}) fail_new(body, "timeout");
  fail_new("other", "refused");
  EXPECT_EQ(act({.filter = *MessageFilter::parse({{"cause", "timeout"}}),
                 .rate = 2,
                 .reset_budget = true}),
            3u);
  crash();
  for (const char* body : {"a", "b", "c"}) {
    wait_until([&] { return ready() == 1; });
    const Got got = *get();
    EXPECT_EQ(got.body, body);
    EXPECT_EQ(got.counter, 0u);
    advance(499);
    EXPECT_EQ(ready(), 0u);
    advance(1);
  }
  EXPECT_EQ(delayed(), 1u);
}

TEST_F(Failures, Rule49_APostponedMessageKeepsItsTimeOfFailureAndItsExpiry) {
  declare();
  fail_new("a", "timeout");
  const FoundMessage before = only_message();
  publish({.body = "b", .expiration = "5000"});
  fail(*get(), "timeout");
  advance(500);
  EXPECT_EQ(act({.act = WaitingAct::postpone, .delay_ms = 10'000}), 2u);
  EXPECT_EQ(act({.act = WaitingAct::postpone, .delay_ms = 1}), 2u);
  advance(4500);
  EXPECT_EQ(letters_->letters.size(), 1u);
  crash();
  const FoundMessage after = only_message();
  EXPECT_EQ(after.id, before.id);
  EXPECT_EQ(after.rejected_ms, before.rejected_ms);
  EXPECT_EQ(after.due_ms, before.rejected_ms + 10'500);
}

TEST_F(Failures, Rule25_AFullQueueDoesNotRepeatTheDelayOfAnOperatorOrAConsumer) {
  retry_queue(5000, 1);
  settings_.max_length = 1;
  settings_.overflow = Overflow::reject_publish;
  declare();
  fail_new("postponed", "timeout");
  ASSERT_EQ(act({.act = WaitingAct::postpone, .delay_ms = 3'600'000}), 1u);
  publish({.body = "snoozed"});
  fail(*get(), "timeout", 3'601'000);
  publish({.body = "fills"});
  advance(3'602'000);
  EXPECT_EQ(get_body(), "fills");
  advance(2999);
  EXPECT_EQ(ready(), 0u);
  advance(1);
  ASSERT_EQ(ready(), 1u);
  EXPECT_EQ(get_body(), "postponed");
  advance(1000);
  EXPECT_EQ(get_body(), "snoozed");
}

/// Plays random steps on messages with several priorities and segments. After each step, the counts
/// and the lists must equal those of a model.
class RandomFailures : public Failures, public ::testing::WithParamInterface<uint32_t> {
 protected:
  struct Known {
    bool is_letter = false;
    std::string error{};
    uint64_t due_ms = 0;
  };
  bool waits(const Known& known) { return known.due_ms > shard_->now().floor_ms(); }

  void step() {
    const std::string error = Texts{"refused", "timeout", "no stock"}[random_() % 3];
    const auto choice = random_() % 20;
    if (choice < 5) {
      on_shard([&] {
        for (int i = 0; i < 4; ++i) {
          const std::string name = std::to_string(++published_) + ";";
          const bool dead = random_() % 2 == 0;
          Message message = dead ? letter("", error) : Message{};
          message.body = name + std::string(random_() % 30'000, ' ');
          message.priority = static_cast<uint8_t>(random_() % 2);
          model_[name] = {dead, dead ? error : ""};
          publish_here(message);
        }
      });
    } else if (choice < 16) {
      const auto got = get();
      if (!got) return;
      const std::string name = got->body.substr(0, got->body.find(';') + 1);
      if (choice < 7) {
        model_.erase(name);
        return settle(Outcome::ack, {*got});
      }
      const uint64_t delay_ms = 1 + random_() % 3000;
      model_[name].error = error;
      model_[name].due_ms = shard_->now().floor_ms() + delay_ms;
      fail(*got, error, delay_ms);
    } else if (choice < 18) {
      advance(400);
    } else if (choice < 19) {
      crash();
    } else {
      const auto matches = [&](const auto& one) {
        return waits(one.second) && one.second.error == error;
      };
      EXPECT_EQ(act({.act = WaitingAct::drop, .filter = *MessageFilter::parse({{"cause", error}})}),
                std::erase_if(model_, matches));
    }
  }

  void check() {
    Counts counts;
    std::set<std::string> timeouts, listed;
    uint64_t waiting = 0;
    for (const auto& [name, known] : model_) {
      waiting += waits(known) ? 1 : 0;
      if (!waits(known) && !known.is_letter) continue;
      ++counts[(waits(known) ? "" : "dead in orders: ") + known.error];
      if (known.error == "timeout") timeouts.insert(name);
    }
    wait_until([&] { return delayed() == waiting; });
    // The list comes first, so that it also meets messages without labels.
    const FilterTerms filter{{"state", "waiting"}, {"state", "dead"}, {"cause", "timeout"}};
    for (const std::string& body : bodies(filter, 1 + random_() % 7))
      EXPECT_TRUE(listed.insert(body.substr(0, body.find(';') + 1)).second);
    EXPECT_EQ(listed, timeouts);
    EXPECT_EQ(causes(), counts);
    EXPECT_EQ(bodies({}, 20).size(), model_.size());
  }

  std::mt19937 random_{GetParam()};
  std::map<std::string, Known> model_;
  int published_ = 0;
};
INSTANTIATE_TEST_SUITE_P(Seeds, RandomFailures, ::testing::Range(1U, 5U));

TEST_P(RandomFailures, Rule46_CountsAndListsEqualAModel) {
  identity_.max_priority = 1;
  settings_.delivery_limit = 1000;
  declare();
  for (int i = 0; i < 150 && !HasFailure(); ++i) {
    step();
    if (random_() % 4 == 0) check();
  }
}

}  // namespace
}  // namespace tarry::test
