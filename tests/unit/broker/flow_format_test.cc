// What flow settings add to the stored definitions, and when they may be stored.
#include "broker/stored/definition_codec.h"
#include "tarrymq/broker/management/flows.h"
#include "tarrymq/broker/management/retries.h"
#include "tarrymq/broker/management/retry_rules.h"
#include "unit/broker/broker_fixture.h"

namespace tarry {
namespace {

class FlowFormat : public BrokerTest {
 protected:
  /// Makes each change that needs format 6, or undoes it, and returns how many were accepted.
  int change_all(bool set) {
    const FlowValues rate = set ? arguments({{"rate", FieldValue::text("1/s")}}) : FlowValues();
    RetryOverride list;
    if (set) list.delays = RetryDelays({1000});
    const QueueRequest q{guest, "/", "q"};
    const auto pause = set ? std::optional(Pause()) : std::nullopt;
    int accepted = 0;
    const auto change = [&](auto work) { accepted += ask<Answered<void>>(work).has_value(); };
    change([&](auto answer) { management().flows->put_override(q, rate, answer); });
    change([&](auto answer) { management().flows->put_pause(q, pause, answer); });
    change([&](auto answer) {
      management().retries->put_override(guest, "/", "q", set ? std::optional(list) : std::nullopt,
                                         answer);
    });
    for (const RetryRuleInfo& rule :
         {RetryRuleInfo{"/", "a", "a", 0, list}, {"/", "b", "b", 0, {}, rate}}) {
      if (!set) {
        change([&](auto answer) { management().retry_rules->remove("/", rule.name, answer); });
        continue;
      }
      accepted += ask<Answered<bool>>([&](auto answer) {
                    management().retry_rules->put({}, rule, answer);
                  }).has_value();
    }
    for (const auto& [name, value] :
         {std::pair{"x-group-by", "queue"}, {"x-delayed-retry-delays", "1s"}}) {
      accepted +=
          set ? declare(queue(name, arguments({{name, FieldValue::text(value)}}))).has_value()
              : delete_queue(name).has_value();
    }
    return accepted;
  }

  /// Returns the stored definitions without the tombstones of deleted queues.
  auto stored() {
    auto all = store_->definitions().read_all();
    std::erase_if(all, [](const auto& one) { return one.first.starts_with("tombstone"); });
    return std::map(all.begin(), all.end());
  }
};

TEST_F(FlowFormat, F44_ItIsStoredOnlyWhileItIsUsed) {
  ASSERT_TRUE(declare(queue("q")));
  const auto before = stored();
  ASSERT_EQ(change_all(true), 7);
  ASSERT_TRUE(ask<Answered<void>>([&](auto answer) {
    management().flows->put_exception({guest, "/", "x-group-by"}, "*", {.paused = true}, answer);
  }));
  restart();
  const auto used = stored();
  EXPECT_TRUE(used.contains(definition::exception_key("/", "x-group-by", "*")));
  for (const char* name : {"x-group-by", "x-delayed-retry-delays"})
    EXPECT_TRUE(
        definition::open_value(used.at(definition::queue_key("/", name)))->find("flow_arguments"));
  ASSERT_EQ(change_all(false), 7);
  EXPECT_EQ(stored(), before);
}

TEST_F(FlowFormat, F44_AStartForgetsAPauseThatHasEnded) {
  ASSERT_TRUE(declare(queue("q")));
  const auto before = stored();
  ASSERT_TRUE(ask<Answered<void>>([&](auto answer) {
    management().flows->put_pause({guest, "/", "q"}, Pause{"", 1, 2}, answer);
  }));
  EXPECT_NE(stored(), before);
  restart();
  EXPECT_TRUE(comes_true([&] { return stored() == before; }));
}

TEST_F(FlowFormat, F44_AClusterRefusesItUntilItsUpgradeIsFinished) {
  const auto format = std::make_shared<std::atomic<uint32_t>>(5);
  options_.cluster_format = [format] { return format->load(); };
  restart();
  ASSERT_TRUE(declare(queue("q")));
  const auto before = stored();
  EXPECT_EQ(change_all(true), 0);
  EXPECT_EQ(stored(), before);
  *format = 6;
  EXPECT_EQ(change_all(true), 7);
}

TEST_F(FlowFormat, J1_AClusterRefusesTheSettingsOfFormat12UntilItsUpgradeIsFinished) {
  const auto format = std::make_shared<std::atomic<uint32_t>>(11);
  options_.cluster_format = [format] { return format->load(); };
  restart();
  const auto put_rule = [&](const RetryRuleInfo& rule) {
    return ask<Answered<bool>>(
               [&](auto answer) { management().retry_rules->put({}, rule, answer); })
        .has_value();
  };
  RetryOverride retries;
  retries.min_ms = 1;
  ASSERT_TRUE(put_rule({"/", "all", "", 0, retries}));
  ASSERT_TRUE(declare(queue("q", arguments({{"x-group-by", FieldValue::text("header:a,b")}}))));
  const FieldValue list = FieldValue::text("header:a,header:b"), eta = FieldValue::text("header:e");
  const FlowValues settings = arguments({{"group_by", FieldValue::text("type")},
                                         {"group_by", FieldValue::text("json:a")},
                                         {"group_by", list},
                                         {"job_due_by", eta},
                                         {"job_deadline", FieldValue::int64(1000)},
                                         {"retry_rejected", FieldValue::boolean(false)}});
  const FieldTable declared = arguments(
      {{"x-group-by", list}, {"x-job-due-by", eta}, {"x-breaker-failures", FieldValue::int64(5)}});
  for (const bool finished : {false, true}) {
    if (finished) *format = 12;
    for (const auto& [name, value] : settings.entries) {
      const FlowValues one = arguments({{name, value}});
      const auto changed = ask<Answered<void>>([&](auto answer) {
        management().flows->put_override({guest, "/", "q"}, one, answer);
      });
      EXPECT_EQ(changed.has_value(), finished) << name;
      EXPECT_EQ(put_rule({"/", "r", "r", 0, {}, one}), finished) << name;
    }
    for (const auto& [name, value] : declared.entries)
      EXPECT_EQ(declare(queue(name, arguments({{name, value}}))).has_value(), finished) << name;
  }
  const FieldValue id = FieldValue::text("message-id");
  for (const bool finished : {false, true}) {
    if (finished) *format = 13;
    for (const char* name : {"job_id_by", "group_by"})
      EXPECT_EQ(put_rule({"/", "r", "r", 0, {}, arguments({{name, id}})}), finished) << name;
    EXPECT_EQ(declare(queue("ids", arguments({{"x-job-id-by", id}}))).has_value(), finished);
  }
  const FlowValues kinds = arguments({{"breaker_by", id}});
  for (const bool finished : {false, true}) {
    if (finished) *format = 14;
    EXPECT_EQ(put_rule({"/", "r", "r", 0, {}, kinds}), finished);
    EXPECT_EQ(put_rule({"/", "protect-r", "r", 0, retries, {}, "work_queues", {}, true}), finished);
    // Protection works in either format, and never falls back on groups that take turns.
    ProtectRequest request{"/", "", "^p", retry_values_of(retries), kinds};
    request.defaults.set("breaker_failures", FieldValue::int64(5));
    const auto plan = management().retry_rules->plan_protection({}, request);
    ASSERT_TRUE(plan);
    EXPECT_EQ(plan->rule.protects, finished);
    EXPECT_EQ(plan->rule.flow.find("breaker_by") != nullptr, finished);
    EXPECT_FALSE(plan->rule.flow.find("group_by"));
  }
}

}  // namespace
}  // namespace tarry
