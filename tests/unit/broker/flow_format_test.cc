// What flow settings add to the stored definitions.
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

}  // namespace
}  // namespace tarry
