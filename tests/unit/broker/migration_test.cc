// What older versions have stored, and what a start makes of it.
#include <gmock/gmock.h>

#include "broker/stored/definition_codec.h"
#include "broker/stored/migrate.h"
#include "tarrymq/broker/management/flows.h"
#include "tarrymq/broker/management/queues.h"
#include "unit/broker/broker_fixture.h"

namespace tarry {
namespace {

class Migration : public BrokerTest {
 protected:
  static FieldValue word(const char* text) { return FieldValue::text(text); }

  /// Restarts on data that has these definitions, and that an older version was the last to use.
  void restart_with(DefinitionBatch batch) {
    DefinitionBatch mark;
    put_migration_mark(mark);
    batch.erases.push_back(mark.puts[0].first);
    store_->definitions().write_and_wait(std::move(batch));
    restart();
    store_->definitions().write_and_wait({});
    const auto migrated = stored();
    restart();
    EXPECT_EQ(stored(), migrated) << "a second start has changed something";
  }

  /// Turns the queue "stand-in", with its messages, into one that has passed no check.
  void restart_with(const std::string& name, const FieldTable& given, FieldTable more = {}) {
    ASSERT_TRUE(declare(queue("stand-in")));
    more.set("id",
             FieldValue::int64(static_cast<int64_t>(vhost().find_queue("stand-in")->id.value)));
    more.set("arguments", FieldValue::table(given));
    restart_with({{{definition::queue_key("/", name), definition::kVersion + more.encode()}},
                  {definition::queue_key("/", "stand-in")}});
  }

  std::map<std::string, std::string> stored() {
    const auto all = store_->definitions().read_all();
    std::map<std::string, std::string> own(all.begin(), all.end());
    std::erase_if(
        own, [](const auto& one) { return one.first.find("tarry-audit") != std::string::npos; });
    return own;
  }

  FieldTable arguments_of(const std::string& name) {
    return management().queues->find("/", name).value().arguments;
  }

  FieldTable flow_of(const std::string& name) {
    return ask<Answered<FlowInfo>>([&](auto answer) {
             management().flows->show({guest, "/", name}, answer);
           })
        ->effective;
  }

  RetryRuleInfo stored_rule(const std::string& name) {
    const std::string key = definition::retry_rule_key("/", name);
    const auto read = definition::decode(key, stored().at(key));
    return definition::object_from<RetryRuleInfo>(read->key.parts, read->table);
  }

  static auto put(const RetryRuleInfo& rule) {
    return std::pair(definition::retry_rule_key("/", rule.name), definition::value_of(rule));
  }
  static auto put(const PolicyInfo& policy) {
    return std::pair(definition::policy_key("/", policy.name, false), definition::value_of(policy));
  }

  /// Returns the rule that `protect --framework celery` wrote before 0.17.
  static RetryRuleInfo early_protection(const std::string& queue) {
    RetryRuleInfo rule{"/", "protect-" + queue, "^" + queue, -100, {}, {}, "work_queues"};
    rule.settings.min_ms = 1000;
    rule.settings.dead_letter_queue = "failed";
    rule.flow = arguments({{"group_by", word("header:task")},
                           {"breaker_failures", FieldValue::int64(5)},
                           {"isolate_suspects", FieldValue::boolean(true)}});
    return rule;
  }

  /// Stores the rule "r" with the policy that stood for its dead-letter queue before format 10.
  void restart_with_rule_policy() {
    ASSERT_TRUE(declare(queue("dead")) && declare(queue("q")));
    ASSERT_TRUE(declare_exchange(exchange("tarry.dead-letters.dead", "fanout")));
    ASSERT_TRUE(bind({"tarry.dead-letters.dead", "dead", "", true, {}}));
    RetryRuleInfo rule{"/", "r", "^q", 0, {}};
    rule.settings.min_ms = 1000;
    const PolicyInfo policy{"/",
                            "tarry.rule.r",
                            "^q",
                            "queues",
                            -1'000'000,
                            arguments({{"dead-letter-exchange", word("tarry.dead-letters.dead")},
                                       {"dead-letter-strategy", word("at-least-once")}})};
    restart_with({{put(rule), put(policy)}, {}});
    EXPECT_EQ(stored_rule("r").settings.dead_letter_queue, "dead");
  }
  bool has_rule_policy() {
    return stored().contains(definition::policy_key("/", "tarry.rule.r", false));
  }
};

TEST_F(Migration, ANameWithALineEndMeansThatQueueForAsLongAsItExists) {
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

TEST_F(Migration, Rule4_AStoredMisspellingOpensAndMayBeRedeclared) {
  const FieldValue delay = FieldValue::int32(500);
  restart_with("q", arguments({{"x-delayed-retry-mni", delay}}));
  EXPECT_TRUE(declare(queue("q", arguments({{"x-delayed-retry-mni", delay}}))));
  EXPECT_TRUE(declare(queue("q", arguments({{"x-delayed-retry-mni", delay}, {"own", delay}}))));
  EXPECT_TRUE(declare(queue("q")));
  const auto another = declare(queue("q", arguments({{"x-delayed-retry-mxa", delay}})));
  ASSERT_FALSE(another);
  EXPECT_TRUE(another.error().text.ends_with("did you mean x-delayed-retry-max?"));
}

TEST_F(Migration, ArgumentsGetTheirOwnNamesBack) {
  const FieldValue min = FieldValue::int32(500);
  restart_with("endless", arguments({{"x-delivery-limit", FieldValue::int64(INT64_MAX)},
                                     {"x-delayed-retry-min", min},
                                     {"x-queue-type", word("quorum")},
                                     {"x-tarry-no-delivery-limit", FieldValue::boolean(true)}}));
  EXPECT_EQ(arguments_of("endless"), arguments({{"x-delivery-limit", FieldValue::int64(-1)},
                                                {"x-delayed-retry-min", min},
                                                {"x-queue-type", word("quorum")}}));
  restart_with("typed", arguments({{"x-tarry-retry-type", word("all")}}));
  EXPECT_EQ(arguments_of("typed"), arguments({{"x-delayed-retry-type", word("all")}}));
  restart_with("own", arguments({{"x-tarry-retry-type", min}}));
  EXPECT_TRUE(arguments_of("own").find("x-tarry-retry-type"));
}

TEST_F(Migration, ValidArgumentsTakeEffectWithTheMarksThatVersion21Needs) {
  const FieldTable given = arguments({{"x-group-by", word("queue")},
                                      {"x-delayed-retry-delays", word("1s,60s")},
                                      {"x-job-due-by", word("header:eta")}});
  restart_with("q", given);
  EXPECT_EQ(arguments_of("q"), given);
  EXPECT_EQ(flow_of("q").entries.size(), 2u);
  EXPECT_TRUE(management().queues->find("/", "q")->retry_enabled);
  EXPECT_TRUE(declare(queue("q", given)));
  const auto table = definition::open_value(stored().at(definition::queue_key("/", "q")));
  for (const char* mark : {"flow_arguments", "job_arguments", "job_ids"})
    EXPECT_TRUE(table->find(mark)) << mark;
}

TEST_F(Migration, InvalidArgumentsGoAndThoseThatHadAnEffectStay) {
  const FieldTable due = arguments({{"x-job-due-by", word("header:eta")}, {"own", word("a")}});
  FieldTable given = due;
  given.set("x-job-id-by", word("message-id"));
  given.set("x-job-window", word("long"));
  given.set("x-stream-source", word("events"));
  restart_with("q", given, arguments({{"job_arguments", FieldValue::boolean(true)}}));
  EXPECT_EQ(arguments_of("q"), due);
  EXPECT_EQ(flow_of("q"), arguments({{"job_due_by", word("header:eta")}}));
}

TEST_F(Migration, IdsThatTakeEffectLeaveABacklogWithEqualIds) {
  const FieldTable job = arguments({{"id", word("a")}});
  for (const char* keep : {"first", "last"}) {
    ASSERT_TRUE(declare(queue("stand-in")));
    ASSERT_TRUE(publish("", "stand-in", "1", job) && publish("", "stand-in", "2", job));
    restart_with(keep, arguments({{"x-job-id-by", word("header:id")}, {"x-job-keep", word(keep)}}));
    EXPECT_TRUE(flow_of(keep).find("job_id_by"));
    EXPECT_EQ(get(keep, 5).size(), 2u) << keep;
  }
}

TEST_F(Migration, AnAmountThatWasReadAsUnsignedKeepsItsMeaning) {
  const FieldValue huge{'L', int64_t{-2}};
  const ExchangeSpec spec{
      "x",
      ExchangeType::fanout,
      true,
      false,
      false,
      arguments({{"x-message-deduplication", FieldValue::boolean(true)}, {"x-cache-ttl", huge}})};
  restart_with({{{definition::exchange_key("/", "x"), definition::exchange_value(spec)}}, {}});
  restart_with("q", arguments({{"x-message-ttl", huge}, {"x-max-length", huge}}));
  EXPECT_EQ(arguments_of("q").find("x-message-ttl")->integer(), INT64_MAX);
  ASSERT_TRUE(bind({"x", "q", "", true, {}}) && publish("x", "", "kept"));
  EXPECT_EQ(need("q").body, "kept");
}

TEST_F(Migration, AnOverrideIsReadFromBothFieldsAndInEverySpelling) {
  restart_with(
      "q", {},
      arguments({{"added_retries", FieldValue::table(arguments({{"min", FieldValue::int64(5)}}))},
                 {"job_override", FieldValue::boolean(true)},
                 {"flow_override", FieldValue::table(arguments({{"rate", word("10/60s")}}))}}));
  EXPECT_TRUE(management().queues->find("/", "q")->retry_enabled);
  EXPECT_TRUE(flow_of("q").find("rate"));
}

TEST_F(Migration, APolicyLosesAnAgeThatHadNoEffectAndStillRules) {
  for (const char* age : {"a week", "7d"}) {
    restart_with(
        {{put(PolicyInfo{"/", "old", ".*", "all", 0, arguments({{"max-age", word(age)}})})}, {}});
    ASSERT_TRUE(declare(queue("q")));
    EXPECT_EQ(management().queues->find("/", "q")->policy, "old");
    EXPECT_THAT(stored().at(definition::policy_key("/", "old", false)),
                testing::Not(testing::HasSubstr("max-age")));
  }
}

TEST_F(Migration, APolicysTtlStillAppliesToTheBacklog) {
  ASSERT_TRUE(declare(queue("q")) && publish("", "q", "old"));
  const FieldTable ttl = arguments({{"message-ttl", FieldValue::int64(1)}});
  restart_with({{put(PolicyInfo{"/", "ttl", "^q", "queues", 0, ttl})}, {}});
  EXPECT_TRUE(comes_true([&] { return declare(queue("q"))->message_count == 0; }));
}

TEST_F(Migration, ARuleTakesThePlaceOfItsPolicy) {
  restart_with_rule_policy();
  EXPECT_FALSE(has_rule_policy());
}

TEST_F(Migration, ARulesPolicyStaysIfItsExchangeLeadsFurther) {
  ASSERT_TRUE(declare(queue("copy")) &&
              declare_exchange(exchange("tarry.dead-letters.dead", "fanout")));
  ASSERT_TRUE(bind({"tarry.dead-letters.dead", "copy", "", true, {}}));
  restart_with_rule_policy();
  EXPECT_TRUE(has_rule_policy());
}

TEST_F(Migration, ARulesPolicyStaysIfAWeakerOneWouldTakeOver) {
  put_policy({"/", "short", ".*", "queues", -2'000'000,
              arguments({{"max-length", FieldValue::int64(1)}})});
  restart_with_rule_policy();
  EXPECT_EQ(management().queues->find("/", "q")->policy, "tarry.rule.r");
}

TEST_F(Migration, ARulesPolicyStaysIfAQueueReliesOnItsStrategy) {
  ASSERT_TRUE(declare(queue("q2", arguments({{"x-dead-letter-exchange", word("own")}}))));
  restart_with_rule_policy();
  EXPECT_TRUE(has_rule_policy());
}

TEST_F(Migration, AnEarlyProtectionGetsItsMarkAndItsKinds) {
  RetryRuleInfo by_hand = early_protection("b");
  by_hand.name = "mine";
  by_hand.priority = 0;
  restart_with({{put(early_protection("a")), put(by_hand)}, {}});
  const RetryRuleInfo rule = stored_rule("protect-a");
  EXPECT_TRUE(rule.protects && rule.flow.find("breaker_by") && !rule.flow.find("group_by"));
  EXPECT_EQ(put(stored_rule("mine")), put(by_hand));
}

TEST_F(Migration, AnEarlyProtectionStaysAsItIsWhereItWouldDiscardDeadLetters) {
  const FieldValue limit = FieldValue::int64(1000);
  ASSERT_TRUE(declare(queue("a", arguments({{"x-message-ttl", limit}}))) && declare(queue("b")));
  put_policy({"/", "short", "^b", "queues", 0, arguments({{"max-length", limit}})});
  restart_with({{put(early_protection("a")), put(early_protection("b"))}, {}});
  EXPECT_EQ(put(stored_rule("protect-a")), put(early_protection("a")));
  EXPECT_EQ(put(stored_rule("protect-b")), put(early_protection("b")));
}

TEST_F(Migration, WhatThisVersionHasStoredIsLeftAlone) {
  store_->definitions().write_and_wait({{put(early_protection("a"))}, {}});
  restart();
  EXPECT_FALSE(stored_rule("protect-a").protects);
}

}  // namespace
}  // namespace tarry
