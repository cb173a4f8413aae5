// Queues that earlier versions could store, and that this version would not create.
#include <gmock/gmock.h>

#include "broker/stored/definition_codec.h"
#include "tarrymq/broker/management/failures.h"
#include "tarrymq/broker/management/flows.h"
#include "tarrymq/broker/management/queues.h"
#include "unit/broker/broker_fixture.h"

namespace tarry {
namespace {

using testing::HasSubstr;

class OldQueues : public BrokerTest {
 protected:
  /// Restarts the broker with a stored queue that has not passed the checks of a declaration.
  void restart_with(const std::string& name, const FieldTable& stored_arguments,
                    bool of_format_12 = false) {
    ASSERT_TRUE(declare(queue("stand-in")));
    {
      QueueEntry entry;
      entry.durable = true;
      entry.handle = vhost().find_queue("stand-in");
      entry.arguments = stored_arguments;
      entry.ignores_flow_arguments = entry.has_older_arguments = !of_format_12;
      entry.ignores_id_arguments = true;
      DefinitionBatch batch;
      batch.erases.push_back(definition::queue_key("/", "stand-in"));
      batch.puts.emplace_back(definition::queue_key("/", name), definition::queue_value(entry));
      store_->definitions().write_and_wait(std::move(batch));
    }
    restart();
  }

  /// Returns true if the stored queue has the field that makes older releases refuse it.
  bool is_marked(const std::string& name, std::string_view field = "flow_arguments") {
    return std::ranges::any_of(store_->definitions().read_all(), [&](const auto& stored) {
      return stored.first == definition::queue_key("/", name) &&
             definition::open_value(stored.second)->find(field);
    });
  }

  FieldTable flow_of(const std::string& name) {
    return ask<Answered<FlowInfo>>([&](auto answer) {
             management().flows->show({guest, "/", name}, answer);
           })
        ->effective;
  }

  std::string hints_of(const std::string& name) {
    return testing::PrintToString(management().queues->find("/", name).value().argument_hints);
  }

  const FieldTable once_ = arguments({{"x-job-id-by", FieldValue::text("header:id")},
                                      {"x-job-keep", FieldValue::text("first")},
                                      {"x-job-window", FieldValue::text("10m")}});
};

TEST_F(OldQueues, ANameWithALineEndMeansThatQueueForAsLongAsItExists) {
  restart_with("q\n", {});
  ASSERT_TRUE(declare(queue("q")));
  EXPECT_EQ(declare(queue("q\n"))->name, "q\n");
  ASSERT_TRUE(bind({"amq.direct", "q\n", "k", true, {}}));
  ASSERT_TRUE(publish("amq.direct", "k", "bound"));
  ASSERT_TRUE(publish("", "q\n", "by name"));
  EXPECT_TRUE(get("q").empty());
  EXPECT_EQ(get("q\n", 5).size(), 2u);
  ASSERT_TRUE(delete_queue("q\n"));
  EXPECT_EQ(management().queues->find("/", "q\n")->name, "q");
}

TEST_F(OldQueues, Rule4_AStoredMisspellingOpensAndMayBeRedeclared) {
  const FieldValue delay = FieldValue::int32(500);
  restart_with("q", arguments({{"x-delayed-retry-mni", delay}}));
  EXPECT_TRUE(declare(queue("q", arguments({{"x-delayed-retry-mni", delay}}))));
  EXPECT_TRUE(declare(queue("q", arguments({{"x-delayed-retry-mni", delay}, {"own", delay}}))));
  EXPECT_TRUE(declare(queue("q")));
  const auto another = declare(queue("q", arguments({{"x-delayed-retry-mxa", delay}})));
  ASSERT_FALSE(another);
  EXPECT_TRUE(another.error().text.ends_with("did you mean x-delayed-retry-max?"));
}

TEST_F(OldQueues, Rule7_ArgumentsThatOlderReleasesRefuseAreStoredInASpellingThatTheyTake) {
  const FieldValue min = FieldValue::int32(500), all = FieldValue::text("all");
  const FieldTable endless = arguments({{"x-delivery-limit", FieldValue::int64(-1)},
                                        {"x-delayed-retry-min", min},
                                        {"x-queue-type", FieldValue::text("quorum")}});
  const FieldTable plain = arguments({{"x-delivery-limit", FieldValue::int64(-1)}});
  const std::map<std::string, std::pair<FieldTable, FieldTable>> spellings = {
      {"endless",
       {endless, arguments({{"x-delivery-limit", FieldValue::int64(INT64_MAX)},
                            {"x-delayed-retry-min", min},
                            {"x-queue-type", FieldValue::text("quorum")},
                            {"x-tarry-no-delivery-limit", FieldValue::boolean(true)}})}},
      {"plain", {plain, plain}},
      {"typed",
       {arguments({{"x-delayed-retry-type", all}}), arguments({{"x-tarry-retry-type", all}})}}};
  for (const auto& [name, both] : spellings) ASSERT_TRUE(declare(queue(name, both.first)));
  ASSERT_TRUE(declare(queue("own", arguments({{"x-tarry-retry-type", min}}))));
  restart();
  for (const auto& [name, both] : spellings) {
    EXPECT_EQ(management().queues->find("/", name).value().arguments, both.first);
    for (const auto& [key, value] : store_->definitions().read_all()) {
      if (key != definition::queue_key("/", name)) continue;
      EXPECT_EQ(*definition::open_value(value)->find("arguments")->table(), both.second);
    }
  }
  EXPECT_TRUE(management().queues->find("/", "own").value().arguments.find("x-tarry-retry-type"));
}

TEST_F(OldQueues, F31_AStoredListOfDelaysThatIsInvalidOpensWithoutEffect) {
  restart_with("q", arguments({{"x-delayed-retry-min", FieldValue::int32(500)},
                               {"x-delayed-retry-delays", FieldValue::int32(3)}}));
  EXPECT_EQ(management().queues->find("/", "q").value().delivery_limit, 20u);
}

TEST_F(OldQueues, F1_InvalidFlowArgumentsOpenWithoutEffectAndMayBeRedeclared) {
  const FieldTable stored = arguments({{"x-group-by", FieldValue::text("tenant")},
                                       {"x-rate-limit", FieldValue::int32(5)},
                                       {"x-group-name", FieldValue::text("a")}});
  restart_with("q", stored);
  EXPECT_TRUE(declare(queue("q", stored)));
  EXPECT_TRUE(declare(queue("q")));
  EXPECT_FALSE(declare(queue("q", arguments({{"x-rate-limit", FieldValue::int32(6)}}))));
  EXPECT_FALSE(is_marked("q"));
  EXPECT_THAT(hints_of("q"), HasSubstr("x-rate-limit; a new queue would be refused them"));
}

TEST_F(OldQueues, F44_ArgumentsTakeEffectOnlyWhenADeclarationRepeatsThemAll) {
  const FieldTable stored = arguments({{"x-group-by", FieldValue::text("queue")},
                                       {"x-delayed-retry-delays", FieldValue::text("1s,1m")},
                                       {"x-job-due-by", FieldValue::text("header:eta")}});
  restart_with("q", stored);
  EXPECT_TRUE(declare(queue("q")));
  EXPECT_TRUE(declare(queue("q", arguments({stored.entries[0]}))));
  EXPECT_EQ(flow_of("q"), FieldTable());
  EXPECT_FALSE(management().queues->find("/", "q")->retry_enabled || is_marked("q"));
  EXPECT_THAT(hints_of("q"), HasSubstr("x-job-due-by; declare the queue again"));
  EXPECT_TRUE(declare(queue("q", stored)));
  for (int run = 0; run < 2; ++run, restart()) {
    EXPECT_TRUE(is_marked("q") && is_marked("q", "job_arguments"));
    EXPECT_EQ(flow_of("q").entries.size(), 2u);
    EXPECT_TRUE(management().queues->find("/", "q")->retry_enabled);
    EXPECT_EQ(hints_of("q"), "{}");
    EXPECT_FALSE(declare(queue("q")));
  }
}

TEST_F(OldQueues, J1_IdsThatTakeEffectLeaveTheBacklogAndAreStoredInTheUsualSpelling) {
  const FieldTable job = arguments({{"id", FieldValue::text("a")}});
  restart_with("q", once_);
  ASSERT_TRUE(publish("", "q", "1", job) && publish("", "q", "2", job));
  ASSERT_TRUE(declare(queue("q", once_)));
  ASSERT_TRUE(publish("", "q", "duplicate", job));
  EXPECT_EQ(get("q", 5).size(), 2u);
  restart();
  EXPECT_EQ(management().queues->find("/", "q")->arguments.find("x-job-window")->integer(),
            600'000);
  EXPECT_TRUE(declare(queue("q", once_)));
}

TEST_F(OldQueues, J1_AQueueWhoseDeletionIsUndoneHasOnlyTheArgumentsThatHadAnEffect) {
  const FieldTable retries = arguments({{"x-delayed-retry-min", FieldValue::int64(1000)}});
  FieldTable stored = once_;
  stored.entries.push_back(retries.entries[0]);
  restart_with("q", stored);
  ASSERT_TRUE(publish("", "q", "job") && delete_queue("q"));
  const FailureOrder undo{.filter = *MessageFilter::parse({{"state", "discarded"}})};
  ASSERT_TRUE(comes_true([&] {
    const auto outcome = ask<Answered<FailureOutcome>>(
        [&](auto answer) { management().failures->act(guest, "/", undo, answer); });
    return outcome && outcome->affected > 0;
  }));
  EXPECT_EQ(management().queues->find("/", "q").value().arguments, retries);
}

TEST_F(OldQueues, J1_RepeatedArgumentsTakeEffectWhenTheFormatOfTheClusterRises) {
  const auto format = std::make_shared<std::atomic<uint32_t>>(9);
  options_.cluster_format = [format] { return format->load(); };
  restart_with("unasked", once_);
  restart_with("at a stop", once_);
  restart_with("q", once_);
  ASSERT_TRUE(declare(queue("q", once_)));
  EXPECT_THAT(hints_of("q"), HasSubstr("finish-upgrade"));
  *format = 12;
  restart();
  ASSERT_TRUE(declare(queue("q", once_)));
  EXPECT_FALSE(is_marked("q", "job_ids"));
  *format = 13;
  EXPECT_TRUE(comes_true([&] { return is_marked("q", "job_ids"); }));
  EXPECT_EQ(flow_of("q").entries.size(), 3u);

  *format = 12;
  restart();
  ASSERT_TRUE(declare(queue("at a stop", once_)));
  *format = 13;
  restart();
  EXPECT_TRUE(is_marked("at a stop", "job_ids"));
  EXPECT_FALSE(is_marked("unasked", "job_ids"));
}

TEST_F(OldQueues, J1_IdArgumentsStayWithoutEffectBesideThoseOfFormat12) {
  const FieldTable stored = arguments({{"x-job-due-by", FieldValue::text("header:eta")},
                                       {"x-job-id-by", FieldValue::text("message-id")},
                                       {"x-job-window", FieldValue::text("long")}});
  restart_with("q", stored, true);
  EXPECT_TRUE(declare(queue("q", stored)));
  EXPECT_EQ(flow_of("q"), arguments({{"job_due_by", FieldValue::text("header:eta")}}));
}

TEST_F(OldQueues, AnAmountThatWasReadAsUnsignedKeepsItsMeaning) {
  const FieldValue huge{'L', int64_t{-2}};
  ExchangeDeclare x = exchange("x", "fanout");
  x.arguments =
      arguments({{"x-message-deduplication", FieldValue::boolean(true)}, {"x-cache-ttl", huge}});
  const ExchangeSpec spec{"x", ExchangeType::fanout, true, false, false, x.arguments};
  store_->definitions().write_and_wait(
      {{{definition::exchange_key("/", "x"), definition::exchange_value(spec)}}, {}});
  const FieldTable stored = arguments({{"x-message-ttl", huge}, {"x-max-length", huge}});
  restart_with("q", stored);
  EXPECT_EQ(management().queues->find("/", "q")->arguments.find("x-message-ttl")->integer(),
            INT64_MAX);
  EXPECT_TRUE(declare(queue("q", stored)));
  EXPECT_TRUE(declare_exchange(x));
  ASSERT_TRUE(publish("", "q", "kept"));
  EXPECT_EQ(need("q").body, "kept");
  ASSERT_TRUE(delete_queue("q"));
  ASSERT_TRUE(delete_exchange("x"));
  EXPECT_FALSE(declare(queue("q", stored)));
  EXPECT_FALSE(declare_exchange(x));
}

}  // namespace
}  // namespace tarry
