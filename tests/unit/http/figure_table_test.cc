// Walks the table of queue figures and finds each figure where its row says that it shows.
#include "tarrymq/queue/figure_table.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <set>
#include <string>

#include "management_world.h"

namespace tarry::http_test {
namespace {

using ::testing::HasSubstr;

class FigureTable : public ManagementWorld {
 protected:
  /// Every cell has its own value, so that a figure which shows in another one's place is noticed.
  FigureTable() {
    broker.overview_info.now_ms = 100'000;  // Ages count up to this.
    uint64_t value = 1000;
    for (const FigureRow& row : kFigureTable) {
      for (uint64_t& cell : numbers.cells(row.figure)) cell = value += 7;
    }
    numbers.consumer_use = {true, broker.now().ns, 0.25};
    broker.head_timestamp_s = numbers[Figure::head_timestamp_s];
    QueueInfo queue = make_queue("/", "q");
    queue.numbers = numbers;
    broker.queue_list = {queue, queue};
    broker.queue_list[1].name = "s";
    broker.queue_list[1].type = QueueType::stream;
    broker.vhost_list[0].totals = numbers;
    broker.overview_info.totals = numbers;
  }

  void expect_value(const nlohmann::json& shown, const FigureRow& row) {
    if (row.shape == FigureShape::by_reason) {
      for (const DeathReason reason : kDeathReasons)
        EXPECT_EQ(shown.at(death_reason_name(reason)), numbers.of_reason(row.figure, reason));
    } else if (row.shape == FigureShape::histogram) {
      EXPECT_EQ(shown.at("count"), numbers[row.figure]);
    } else if (row.shape == FigureShape::consumer_use) {
      EXPECT_EQ(shown, 0.25);
    } else if (row.unit == FigureUnit::age_ms) {
      EXPECT_EQ(shown, broker.now().floor_ms() - numbers[row.figure]);
    } else if (row.unit == FigureUnit::time_ms) {
      EXPECT_EQ(shown, broker.time_of_day().from_broker_ms(numbers[row.figure]));
    } else {
      EXPECT_EQ(shown, numbers[row.figure]);
    }
  }

  /// The history of an object that is new consists of its present value.
  void expect_details(const nlohmann::json& object, std::string_view name, const FigureRow& row) {
    EXPECT_EQ(object.at(std::string(name)), numbers[row.figure]);
    const nlohmann::json& details = object.at(std::string(name) + "_details");
    EXPECT_EQ(details.at("samples").at(0).at("sample"), numbers[row.figure]);
  }

  /// `labels` are those of the queue, or empty for the totals.
  void expect_metric(const std::string& text, const std::string& name, const std::string& labels,
                     const FigureRow& row) {
    const std::string type = row.shape == FigureShape::histogram ? "histogram"
                             : row.kind == FigureKind::counter   ? "counter"
                                                                 : "gauge";
    EXPECT_THAT(text, HasSubstr("# HELP " + name + " " + row.help + "\n"));
    EXPECT_THAT(text, HasSubstr("# TYPE " + name + " " + type + "\n"));
    std::string sample = name + (row.shape == FigureShape::histogram ? "_count" : "");
    uint64_t value = row.shape == FigureShape::consumer_use ? 0 : numbers[row.figure];
    if (row.shape == FigureShape::by_reason) {
      sample += "{reason=\"expired\"" + (labels.empty() ? "" : "," + labels) + "}";
      value = numbers.of_reason(row.figure, DeathReason::expired);
    } else if (!labels.empty()) {
      sample += "{" + labels + "}";
    }
    if (row.unit == FigureUnit::age_ms) value = broker.now().floor_ms() - value;
    const bool in_seconds = row.shape == FigureShape::single &&
                            (row.unit == FigureUnit::age_ms || row.unit == FigureUnit::duration_ms);
    const double expected = row.shape == FigureShape::consumer_use
                                ? 0.25
                                : static_cast<double>(value) / (in_seconds ? 1000 : 1);
    EXPECT_EQ(sample_value(text, sample), expected) << sample;
  }

  /// Returns -1 if the sample is missing.
  static double sample_value(const std::string& text, const std::string& sample) {
    const size_t at = text.find("\n" + sample + " ");
    return at == std::string::npos ? -1 : std::stod(text.substr(at + sample.size() + 2, 40));
  }

  nlohmann::json with_history(const std::string& path) {
    return get(path + "?lengths_age=10&lengths_incr=5&msg_rates_age=10&msg_rates_incr=5").json();
  }

  QueueNumbers numbers;
};

TEST_F(FigureTable, RowsAreConsistent) {
  std::set<std::pair<int, std::string_view>> names;
  for (const FigureRow& row : kFigureTable) {
    SCOPED_TRACE(row.help);
    EXPECT_STRNE(row.help, "");
    EXPECT_EQ(row.shape == FigureShape::computed, row.formula != nullptr);
    EXPECT_FALSE((row.details || row.in_overview || row.default_column) && row.field.empty());
    EXPECT_FALSE(!row.global_metric.empty() && row.kind != FigureKind::counter);
    int place = row.needs_stream ? 100 : 0;  // Their metrics have another prefix.
    for (const std::string_view name :
         {row.field, row.message_stat, row.retry_stat, row.metric, row.rabbitmq_metric,
          row.delivery_metric, row.retry_metric, row.global_metric}) {
      EXPECT_TRUE(name.empty() || names.emplace(place, name).second) << name << " is used twice";
      ++place;
    }
  }
}

TEST_F(FigureTable, EveryFigureShowsInTheApi) {
  const auto plain = with_history("/api/queues/%2F/q"), stream = with_history("/api/queues/%2F/s"),
             vhost = with_history("/api/vhosts/%2F"), overview = with_history("/api/overview");
  for (const FigureRow& row : kFigureTable) {
    SCOPED_TRACE(row.help);
    const std::string field(row.field);
    const auto& queue = row.needs_stream ? stream : plain;
    EXPECT_EQ(plain.contains(field), !field.empty() && !row.needs_stream);
    if (row.needs_stream && row.in_overview) expect_value(vhost.at(field), row);
    if (!field.empty()) {
      expect_value(queue.at(field), row);
      // This is the request that tarrymqctl list_queues makes.
      expect_value(get("/api/queues/%2F?columns=name," + field).json().at(1).at(field), row);
    }
    EXPECT_EQ(queue.contains(field + "_details"), row.details);
    if (row.details) {
      expect_details(queue, field, row);
      expect_details(vhost, field, row);
    }
    EXPECT_EQ(overview.at("queue_totals").contains(field), row.in_overview);
    if (row.in_overview) expect_value(overview.at("queue_totals").at(field), row);
    if (row.in_overview && row.details) expect_details(overview.at("queue_totals"), field, row);
    if (!row.retry_stat.empty())
      expect_value(queue.at("retry_stats").at(std::string(row.retry_stat)), row);
    if (row.message_stat.empty()) continue;
    for (const auto* object : {&queue, &vhost, &overview})
      expect_details(object->at("message_stats"), row.message_stat, row);
  }
}

TEST_F(FigureTable, EveryFigureShowsInTheMetrics) {
  const std::string totals = get("/metrics").body, each = get("/metrics/per-object").body,
                    detailed =
                        get("/metrics/detailed?family=queue_metrics&family=queue_delivery_metrics")
                            .body;
  for (const FigureRow& row : kFigureTable) {
    SCOPED_TRACE(row.help);
    const std::string labels =
        row.needs_stream ? R"(vhost="/",queue="s")" : R"(vhost="/",queue="q")";
    const std::string subject = row.needs_stream ? "stream_" : "queue_";
    const auto expect_everywhere = [&](const std::string& prefix,
                                       const std::string& detailed_prefix, std::string_view name) {
      if (name.empty()) return;
      if (row.shape != FigureShape::consumer_use && row.kind != FigureKind::place)
        expect_metric(totals, prefix + std::string(name), "", row);
      expect_metric(each, prefix + std::string(name), labels, row);
      expect_metric(detailed, detailed_prefix + std::string(name), labels, row);
    };
    expect_everywhere("tarrymq_" + subject, "tarrymq_detailed_" + subject, row.metric);
    expect_everywhere("rabbitmq_" + subject, "rabbitmq_detailed_" + subject, row.rabbitmq_metric);
    expect_everywhere("rabbitmq_queue_", "rabbitmq_detailed_queue_", row.delivery_metric);
    if (!row.delivery_metric.empty())
      expect_metric(totals, "rabbitmq_channel_" + std::string(row.delivery_metric), "", row);
    expect_everywhere("", "", row.retry_metric);
    if (row.global_metric.empty()) continue;
    const std::string stem = "rabbitmq_global_messages_" + std::string(row.global_metric);
    if (row.shape == FigureShape::by_reason) {
      EXPECT_EQ(sample_value(totals, stem + R"(_expired_total{queue_type="rabbit_classic_queue",)" +
                                         R"(dead_letter_strategy="at_most_once"})"),
                static_cast<double>(numbers.of_reason(row.figure, DeathReason::expired)));
    } else {
      expect_metric(totals, stem + "_total", R"(protocol="amqp091")", row);
    }
  }
}

TEST_F(FigureTable, F44_OnlyAQueueWithFlowSettingsHasSamplesOfThem) {
  broker.queue_list.insert(broker.queue_list.begin(), make_queue("/", "plain"));
  const std::string each = get("/metrics/per-object").body;
  EXPECT_EQ(sample_value(each, R"(tarrymq_queue_consumers{vhost="/",queue="plain"})"), 0);
  EXPECT_EQ(sample_value(each, R"(tarrymq_queue_paused{vhost="/",queue="plain"})"), -1);
  expect_metric(each, "tarrymq_queue_paused", R"(vhost="/",queue="q")", row_of(Figure::paused));
}

TEST_F(FigureTable, ST71_TheMessagesOfStreamsAreCountedApart) {
  const std::string each = get("/metrics/per-object").body;
  EXPECT_EQ(sample_value(each, R"(rabbitmq_queue_messages_ready{vhost="/",queue="s"})"), 0);
  EXPECT_EQ(sample_value(each, R"(tarrymq_stream_messages{vhost="/",queue="q"})"), -1);
  QueueNumbers queue, total, all;
  queue.set(Figure::ready, 5);
  total.add(queue);
  total.add(numbers);
  all.add(total);
  EXPECT_EQ(all[Figure::ready], 5U);
  EXPECT_EQ(all[Figure::ready_bytes] + all[Figure::persistent] + all[Figure::next_offset], 0U);
  EXPECT_EQ(all[Figure::stream_messages], numbers[Figure::stream_messages]);
}

TEST_F(FigureTable, TotalsCombineEachFigureByItsKind) {
  numbers.set(Figure::next_offset, 0);  // It would be taken for a stream.
  QueueNumbers total, deleted;
  for (const QueueNumbers& queue : {numbers, QueueNumbers{}, numbers}) total.add(queue);
  deleted.add_counters(numbers);
  for (const FigureRow& row : kFigureTable) {
    SCOPED_TRACE(row.help);
    const bool adds_up = row.kind == FigureKind::gauge || row.kind == FigureKind::counter;
    const uint64_t factor = adds_up ? 2 : row.kind == FigureKind::place ? 0 : 1;
    const auto cells = numbers.cells(row.figure);
    for (size_t i = 0; i < cells.size(); ++i) {
      EXPECT_EQ(total.cells(row.figure)[i], factor * cells[i]);
      EXPECT_EQ(deleted.cells(row.figure)[i], row.kind == FigureKind::counter ? cells[i] : 0);
    }
  }
  QueueNumbers sooner;
  sooner.set(Figure::next_due_ms, 1);
  sooner.set(Figure::last_due_ms, 1);
  total.add(sooner);
  EXPECT_EQ(total[Figure::next_due_ms], 1U);
  EXPECT_EQ(total[Figure::last_due_ms], numbers[Figure::last_due_ms]);
}

}  // namespace
}  // namespace tarry::http_test
