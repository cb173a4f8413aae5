// Pages and metrics take shortcuts for many queues, which must not change their content.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <algorithm>
#include <future>
#include <random>
#include <string>
#include <vector>

#include "http/metrics/metrics_series.h"
#include "http/metrics/metrics_text.h"
#include "management_world.h"

namespace tarry::http_test {
namespace {

using Json = nlohmann::json;

class ManyQueues : public ManagementWorld {
 protected:
  /// The values are small, so that many queues are equal in each field.
  void add_queues(uint64_t count) {
    broker.overview_info.now_ms = 10;  // Ages count up to this.
    std::minstd_rand random(1);
    for (uint64_t i = 0; i < count; ++i) {
      QueueInfo queue = make_queue(i % 2 ? "/" : "tenant", "q" + std::to_string(i / 2));
      queue.id = i + 1;
      queue.type =
          std::array{QueueType::classic, QueueType::quorum, QueueType::stream}.at(random() % 3);
      queue.durable = random() % 2;
      queue.exclusive = random() % 2;
      queue.auto_delete = random() % 2;
      queue.internal = random() % 4 == 0;
      queue.policy = std::string(random() % 3, 'p');
      queue.delivery_limit = random() % 3;
      for (const FigureRow& row : kFigureTable) {
        for (uint64_t& cell : queue.numbers.cells(row.figure)) cell = random() % 3;
      }
      // An internal queue shows all its messages as ready, and its rates rely on that.
      if (queue.internal) queue.numbers.set(Figure::unacked, 0);
      if (queue.internal) queue.numbers.set(Figure::delayed, 0);
      broker.queue_list.push_back(std::move(queue));
    }
    std::ranges::shuffle(broker.queue_list, random);
  }

  /// A list without pages is sorted by the rendered queues, so it is the reference.
  void expect_pages_like_whole_list(const std::string& query, size_t total) {
    SCOPED_TRACE(query);
    const std::string path = "/api/queues?columns=vhost,name&" + query;
    const Json whole = get(path).json();
    Json joined = Json::array();
    for (size_t number = 1; joined.size() < whole.size(); ++number) {
      const Json page = get(path + "&page_size=9&page=" + std::to_string(number)).json();
      ASSERT_EQ(page.at("item_count"), std::min<size_t>(9, whole.size() - joined.size()));
      EXPECT_EQ(page.at("filtered_count"), whole.size());
      EXPECT_EQ(page.at("total_count"), total);
      EXPECT_EQ(page.at("page_count"), (whole.size() + 8) / 9);
      joined.insert(joined.end(), page.at("items").begin(), page.at("items").end());
    }
    EXPECT_FALSE(whole.empty());
    EXPECT_EQ(joined, whole);
  }
};

TEST_F(ManyQueues, PagesFollowTheOrderOfTheWholeListForEveryField) {
  add_queues(24);
  std::vector<std::string> fields{"",       "name",    "vhost",         "type",        "node",
                                  "policy", "durable", "exclusive",     "auto_delete", "internal",
                                  "state",  "unknown", "delivery_limit"};
  for (const FigureRow& row : kFigureTable) {
    const std::string field(row.field), stat(row.message_stat), retry_stat(row.retry_stat);
    if (!field.empty()) fields.push_back(field);
    if (row.details) fields.push_back(field + "_details.rate");
    if (!stat.empty()) fields.push_back("message_stats." + stat);
    if (!stat.empty()) fields.push_back("message_stats." + stat + "_details.rate");
    if (!retry_stat.empty()) fields.push_back("retry_stats." + retry_stat);
  }
  fields.insert(fields.end(), {"retry_stats.dead_lettered.expired", "retry_stats.dropped.maxlen"});
  for (const std::string& field : fields) {
    expect_pages_like_whole_list("sort=" + field, 24);
    expect_pages_like_whole_list("sort_reverse=true&sort=" + field, 24);
  }
}

TEST_F(ManyQueues, OtherRequestsAreAnsweredDuringAnExport) {
  std::promise<void> began, may_end;
  broker.during_export = [&] {
    began.set_value();
    may_end.get_future().wait();
  };
  const MonitoredServer server(settings, broker);
  const uint16_t port = server.port();
  auto exported = std::async(
      std::launch::async, [&] { return TestClient(port).call("GET", "/api/definitions").status; });
  EXPECT_EQ(began.get_future().wait_for(std::chrono::seconds(20)), std::future_status::ready);
  TestClient other(port);
  for (const char* path : {"/api/health/checks/alarms", "/api/queues", "/metrics"})
    EXPECT_EQ(other.call("GET", path).status, 200) << path;
  may_end.set_value();
  EXPECT_EQ(exported.get(), 200);
}

TEST_F(ManyQueues, PagesCountWhatTheFilterLeavesOut) {
  add_queues(60);
  expect_pages_like_whole_list("name=Q1&sort=messages", 60);
  expect_pages_like_whole_list("name=Q1&sort=delivery_limit", 60);
  expect_pages_like_whole_list("name=%5B0-4%5D%24&use_regex=true", 60);
  EXPECT_EQ(get("/api/queues?name=Q1").json().size(), 22u);
  EXPECT_EQ(get("/api/queues?page=1&name=none").json().at("total_count"), 60);
  EXPECT_EQ(get("/api/queues?page=2&page_size=60").status, 400);
  EXPECT_EQ(get("/api/queues?page=1&name=(&use_regex=true").status, 400);
}

TEST_F(ManyQueues, AFilterMayLookAheadButMustNotTakeLong) {
  add_queues(60);
  EXPECT_EQ(get("/api/queues?use_regex=true&name=%5EQ(%3F!%5B12%5D)").json().size(), 16U);
  for (int i = 0; i < 2'000; ++i)
    broker.queue_list.push_back(make_queue("/", std::string(60, 'a') + "-" + std::to_string(i)));
  const auto refused = get("/api/queues?page=1&use_regex=true&name=%5E(%3F!b)(a%2B)%2B%24");
  EXPECT_EQ(refused.status, 400);
  EXPECT_THAT(refused.json().value("reason", ""), ::testing::HasSubstr("takes too long"));
}

TEST_F(ManyQueues, APageHasOnlyTheVhostsOfTheUser) {
  add_queues(60);
  const Json page = client->call("GET", "/api/queues?page=1", "", TestClient::kTenant).json();
  EXPECT_EQ(page.at("total_count"), 30);
  ASSERT_EQ(page.at("items").size(), 30u);
  for (const Json& queue : page.at("items")) EXPECT_EQ(queue.at("vhost"), "tenant");
}

TEST_F(ManyQueues, LongMetricsAreWholeAndLeaveTheConnectionUsable) {
  add_queues(1000);
  const std::string path = "/metrics/detailed?family=queue_metrics";
  const std::string text = get(path).body;
  ASSERT_GT(text.size(), 2u << 20);
  EXPECT_EQ(text.back(), '\n');
  const auto count = [&](const std::string& part) {
    int found = 0;
    for (size_t at = text.find(part); at != std::string::npos; at = text.find(part, at + 1))
      ++found;
    return found;
  };
  const auto listed = std::ranges::count(broker.queue_list, false, &QueueInfo::internal);
  EXPECT_EQ(count("\ntarrymq_detailed_queue_messages_ready{"), listed);
  EXPECT_EQ(count("\ntarrymq_retry_lag_seconds_bucket{"), listed * 13);
  EXPECT_EQ(count("# TYPE tarrymq_retry_lag_seconds histogram\n"), 1);
  ASSERT_TRUE(client->send_raw("HEAD " + path + " HTTP/1.1\r\nHost: test\r\n" +
                               "Authorization: Basic Z3Vlc3Q6Z3Vlc3Q=\r\n\r\n"));
  EXPECT_EQ(client->read_reply(true).status, 200);
  EXPECT_TRUE(get(path).body == text);
}

TEST(SampleWriter, WritesWhatThePrometheusLibraryWrites) {
  const std::string odd = "a\"b\\c\nd";
  const std::vector<double> bounds{0.001, 0.25, 300};
  const std::vector<uint64_t> counts{1, 0, 2, 4};
  for (const double value : {0.0, 7.0, 0.007, 401.253, 1e15, 123456789012345678.0}) {
    std::string gauge, histogram;
    const std::string labels = http::metric_labels({{"vhost", "/"}, {"queue", odd}});
    http::SampleWriter("g", gauge).sample(labels, value);
    http::SampleWriter("h", histogram).histogram(labels, bounds, counts, value);
    http::MetricsText library;
    library.gauge("g", "Help", value, {{"vhost", "/"}, {"queue", odd}});
    library.histogram("h", "Help", bounds, counts, value, {{"vhost", "/"}, {"queue", odd}});
    EXPECT_EQ(library.text(), "# HELP g Help\n# TYPE g gauge\n" + gauge +
                                  "# HELP h Help\n# TYPE h histogram\n" + histogram);
  }
}

}  // namespace
}  // namespace tarry::http_test
