// GET /api/attention, and the other things that the overview and the list of queues ask for.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "management_world.h"
#include "tarrymq/broker/management/failures.h"

namespace tarry::http_test {
namespace {

using ::testing::ElementsAre;
using ::testing::IsEmpty;

constexpr uint64_t kAttentionNowMs = 1'700'000'000'000, kAnHourAgoMs = kAttentionNowMs - 3'600'000;

class Attention : public ManagementWorld {
 protected:
  Attention() { broker.overview_info.now_ms = kAttentionNowMs; }

  void queue(const std::string& name, std::initializer_list<std::pair<Figure, uint64_t>> figures,
             const std::string& vhost = "/") {
    QueueInfo& made = broker.queue_list.emplace_back(make_queue(vhost, name));
    made.id = broker.queue_list.size();
    for (const auto& [figure, value] : figures) made.numbers.set(figure, value);
  }
  CauseRow& cause(const std::string& name, const std::string& text, uint64_t waiting, uint64_t dead,
                  uint64_t last_ms = kAttentionNowMs) {
    CauseRow& row = broker.cause_list.emplace_back();
    row.vhost = "/";
    row.queue = name;
    row.cause = text;
    row.id = "id of " + text;
    row.waiting = row.failed_waiting = waiting;
    row.dead = dead;
    row.first_ms = last_ms - 1000;
    row.last_ms = row.last_dead_ms = last_ms;
    return row;
  }
  nlohmann::json items() { return get("/api/attention").json()["items"]; }
  /// Returns the level, the kind and the queue of each item.
  std::vector<std::string> said(std::string_view user = TestClient::kGuest,
                                std::string_view path = "/api/attention") {
    std::vector<std::string> lines;
    const nlohmann::json answer = client->call("GET", path, "", user).json();
    for (const auto& item : answer.at("items")) {
      lines.push_back(item["level"].get<std::string>() + " " + item["kind"].get<std::string>() +
                      (item["queue"].is_null() ? "" : " " + item["queue"].get<std::string>()));
    }
    return lines;
  }
};

TEST_F(Attention, AHealthyBrokerHasNothingToSay) {
  queue("busy", {{Figure::ready, 5000}, {Figure::consumers, 1}});
  queue("idle", {{Figure::consumer_left_ms, kAnHourAgoMs}});
  EXPECT_EQ(get("/api/attention").json(),
            nlohmann::json::parse(R"({"items": [], "more": 0, "hidden": 0})"));
}

TEST_F(Attention, LinksNeedActionWhenDownOrHeldUpForAMinute) {
  watching.incident_quiet_ms = 0;  // A link then gets no time to come back.
  const auto add_link = [this](const char* name, LinkStatus::State state) -> LinkStatus& {
    LinkStatus& made = broker.link_list.emplace_back();
    made.vhost = "/";
    made.name = name;
    made.state = state;
    made.changed_ms = kAnHourAgoMs;
    return made;
  };
  add_link("new", LinkStatus::State::starting);
  add_link("refused long ago", LinkStatus::State::running).refused = 1;
  add_link("held", LinkStatus::State::running).blocked_status = "blocked";
  add_link("slow", LinkStatus::State::running).blocked_status = "flow";
  broker.link_list.back().last_message_ms = kAttentionNowMs - 1000;
  for (int i = 0; i < 5000; ++i) {
    LinkStatus& made = add_link("old", LinkStatus::State::starting);
    made.kind = LinkStatus::Kind::federation;
    made.target.place.queue = "q" + std::to_string(i);
    made.last_error = "no route";
  }
  EXPECT_THAT(said(), ElementsAre("action link", "action link", "notice link"));
  EXPECT_EQ(items()[0]["text"],
            "The federation link of queue 'q0' to upstream 'old' is down: no route. The same goes "
            "for 4,999 other links of this upstream.");
  EXPECT_EQ(items()[1]["text"], "Shovel 'held' holds messages that its target does not take.");
}

TEST_F(Attention, WhatNeedsActionComesFirst) {
  broker.overview_info.memory_alarm = true;
  queue("paused", {{Figure::paused, 1}});
  queue("unread", {{Figure::ready, 9}});
  queue("failing", {});
  queue("lost", {{Figure::ready, 1},
                 {Figure::ready_since_ms, kAnHourAgoMs},
                 {Figure::consumer_left_ms, kAnHourAgoMs}});
  queue("halted", {{Figure::halted, 2}});
  queue("open", {{Figure::breaker_open, 1}});
  queue("tenants", {{Figure::groups_breaker_open, 3}});
  cause("failing", "timeout", 10, 0);
  cause("halted", "bug", 2, 0);
  cause("deleted", "bug", 0, 1);
  EXPECT_THAT(said(), ElementsAre("action alarm", "action breaker tenants", "action breaker open",
                                  "action halted halted", "action no_consumer lost",
                                  "notice paused paused", "notice failing failing",
                                  "notice no_consumer unread", "notice dead_letters deleted"));
  EXPECT_EQ(items()[4]["since"], kAnHourAgoMs);
}

TEST_F(Attention, TheTopCauseIsTheLargestThatStillOccurs) {
  queue("pay", {});
  cause("pay", "old", 1000, 0, kAnHourAgoMs);
  cause("pay", "small", 10, 0);
  cause("pay", "bank", 40, 0);
  const nlohmann::json item = items().at(0);
  EXPECT_EQ(item["text"], "1,050 messages have failed and wait for a retry.");
  EXPECT_EQ(item["cause"], "bank");
  EXPECT_EQ(item["cause_id"], "id of bank");
  EXPECT_EQ(item["vhost"], "/");
  EXPECT_EQ(item["since"], kAnHourAgoMs - 1000);
}

TEST_F(Attention, OldFailuresAndAFewRetriesAreNotices) {
  queue("old", {});
  queue("few", {});
  cause("old", "bank", 500, 500, kAnHourAgoMs);
  cause("few", "bank", 9, 0);
  EXPECT_THAT(said(),
              ElementsAre("notice dead_letters old", "notice failing old", "notice failing few"));
}

TEST_F(Attention, DeadLetterQueuesAndWaitQueuesNeedNoConsumer) {
  queue("letters", {{Figure::ready, 3},
                    {Figure::ready_since_ms, kAnHourAgoMs},
                    {Figure::consumer_left_ms, kAnHourAgoMs}});
  queue("expired", {{Figure::ready, 3}});
  queue("wait", {{Figure::ready, 3}, {Figure::expires_onward, 1}});
  queue("work", {{Figure::ready, 3},
                 {Figure::ready_since_ms, kAnHourAgoMs},
                 {Figure::expires_onward, 1},
                 {Figure::consumer_left_ms, kAnHourAgoMs}});
  CauseRow& rejected = cause("a", "bug", 0, 3, kAnHourAgoMs);
  rejected.reasons = {{"rejected", 3}};
  rejected.stored_in = {{"letters", 3}};
  CauseRow& expired = cause("b", "Expired", 0, 6, kAnHourAgoMs);
  expired.reasons = {{"expired", 6}};
  expired.stored_in = {{"expired", 3}, {"work", 3}};
  EXPECT_THAT(said(), ElementsAre("action no_consumer work", "notice dead_letters b",
                                  "notice dead_letters a"));
}

TEST_F(Attention, WhatExpiresNeedsActionOnlyIfTheQueueHasWorkers) {
  queue("wait", {{Figure::expires_onward, 1}});
  queue("slow", {{Figure::expires_onward, 1}, {Figure::consumers, 1}, {Figure::acked, 1}});
  for (QueueInfo& one : broker.queue_list) {
    one.numbers.set(Figure::dead_lettered, DeathReason::expired, 30);
    cause(one.name, "Expired", 0, 30).reasons = {{"expired", 30}};
  }
  EXPECT_THAT(said(), ElementsAre("action dead_letters slow", "notice dead_letters wait"));
}

TEST_F(Attention, AShovelWithAFullTargetIsNoStuckWorker) {
  for (const char* name : {"shovelled", "worked"})
    queue(name,
          {{Figure::consumers, 1}, {Figure::unacked, 1}, {Figure::busy_since_ms, kAnHourAgoMs}});
  LinkStatus& link = broker.link_list.emplace_back();
  link.vhost = "/";
  link.source.place.queue = "shovelled";
  link.state = LinkStatus::State::running;
  link.blocked_status = "flow";
  EXPECT_THAT(said(), ElementsAre("action link", "action stuck worked"));
}

TEST_F(Attention, TheRestIsListedIfFailuresCannotBeCounted) {
  broker.cause_problems = {"a file cannot be read"};
  queue("held", {{Figure::paused, 1}});
  EXPECT_THAT(said(), ElementsAre("action alarm", "notice paused held"));
  EXPECT_EQ(items()[0]["text"], "Failed messages cannot be counted: a file cannot be read");
}

TEST_F(Attention, TheVhostsShareTheList) {
  broker.permission_list.push_back({"guest", "neighbour", ".*", ".*", ".*"});
  for (int i = 0; i < 2500; ++i) queue(std::to_string(i), {{Figure::breaker_open, 1}}, "neighbour");
  queue("resting", {{Figure::paused, 1}});
  const std::vector<std::string> lines = said();
  EXPECT_EQ(lines.size(), 100U);
  EXPECT_EQ(lines.back(), "notice paused resting");
}

TEST_F(Attention, TheNoticesOfManyVhostsHideNoOutage) {
  for (int i = 0; i < 150; ++i) {
    broker.permission_list.push_back({"guest", std::to_string(i), ".*", ".*", ".*"});
    queue("resting", {{Figure::paused, 1}}, std::to_string(i));
  }
  for (int i = 0; i < 20; ++i) queue(std::to_string(i), {{Figure::breaker_open, 1}});
  const std::vector<std::string> lines = said();
  EXPECT_EQ(lines.size(), 100U);
  EXPECT_EQ(std::ranges::count(lines, "notice paused resting"), 80);
}

TEST_F(Attention, OnlyTheHundredMostUrgentAreListed) {
  for (uint64_t i = 1; i <= 250; ++i) queue("q" + std::to_string(i), {{Figure::ready, i}});
  const nlohmann::json answer = get("/api/attention").json();
  ASSERT_EQ(answer["items"].size(), 100u);
  EXPECT_EQ(answer["items"][0]["queue"], "q250");
  EXPECT_EQ(answer["items"][99]["queue"], "q151");
  EXPECT_EQ(answer["more"], 150);
}

TEST_F(Attention, AUserLearnsOnlyOfQueuesThatTheUserMayRead) {
  broker.overview_info.login_warning = "user guest has the default password";
  queue("ours", {{Figure::paused, 1}});
  queue("theirs", {{Figure::paused, 1}}, "tenant");
  queue("secret", {{Figure::paused, 1}}, "tenant");
  EXPECT_THAT(said(), ElementsAre("action alarm", "notice paused ours"));
  EXPECT_THAT(said(TestClient::kTenant), ElementsAre("notice paused theirs"));
  EXPECT_THAT(said(TestClient::kWatcher), IsEmpty());
  EXPECT_THAT(said(TestClient::kGuest, "/api/attention/tenant"), ElementsAre("action alarm"));
  EXPECT_EQ(client->call("GET", "/api/attention/%2F", "", TestClient::kTenant).status, 403);
  EXPECT_EQ(get("/api/attention/nowhere").status, 404);
}

TEST_F(Attention, AListLeavesOutCompanionsOnlyIfAsked) {
  for (const char* name : {"a", "amq.retry-a", "b", "amq.retry-b", "c"}) queue(name, {});
  EXPECT_EQ(get("/api/queues").json().size(), 5u);
  EXPECT_EQ(get("/api/queues?hide_companions=true").json().size(), 3u);
  for (const std::string sort : {"name", "idle_since"}) {
    const nlohmann::json page =
        get("/api/queues/%2F?hide_companions=true&page=2&page_size=2&sort=" + sort).json();
    EXPECT_EQ(page["total_count"], 3);
    EXPECT_EQ(page["page_count"], 2);
    EXPECT_EQ(page["items"].at(0)["name"], "c");
  }
  const nlohmann::json named = get("/api/queues?hide_companions=true&page=1&name=a").json();
  EXPECT_EQ(named["filtered_count"], 1);
  EXPECT_EQ(named["total_count"], 3);
}

TEST_F(Attention, SamplesSayWhenTheirHistoryBegan) {
  queue("new", {});
  const nlohmann::json details =
      get("/api/queues/%2F/new?lengths_age=600&lengths_incr=600").json()["messages_details"];
  EXPECT_GT(details.at("since"), details["samples"].at(1)["timestamp"]);
}

}  // namespace
}  // namespace tarry::http_test
