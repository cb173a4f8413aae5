#include <gmock/gmock.h>

#include "broker_fixture.h"

namespace tarry {
namespace {

using testing::UnorderedElementsAre;

class Listings : public BrokerTest {
 protected:
  /// Also checks that each summary agrees with the queue's full description.
  std::vector<std::string> queue_names() {
    const auto describe = [](const auto& q) {
      return testing::PrintToString(std::tuple(q.vhost, q.owner, q.policy, q.type, q.durable,
                                               q.exclusive, q.auto_delete, q.internal,
                                               q.retry_enabled, q.id));
    };
    std::vector<std::string> names, summaries;
    management().each_queue({}, [&](const QueueSummary& summary) {
      names.emplace_back(summary.name);
      summaries.push_back(describe(summary));
    });
    for (size_t i = 0; i < names.size(); ++i)
      EXPECT_EQ(summaries[i], describe(management().queue("/", names[i]).value())) << names[i];
    return names;
  }

  std::vector<std::string> bindings(const BindingEnds& ends) {
    std::vector<std::string> out;
    for (const BindingInfo& b : management().bindings({"/"}, ends))
      out.push_back(b.source + (b.destination_is_queue ? ">q:" : ">e:") + b.destination);
    return out;
  }

  static ExchangeDeclare delayed_exchange(std::string name) {
    ExchangeDeclare delayed = exchange(std::move(name), "x-delayed-message");
    delayed.arguments.set("x-delayed-type", FieldValue::text("fanout"));
    return delayed;
  }
};

TEST_F(Listings, FollowDeletionsInAnyOrder) {
  for (const char* name : {"a", "b", "c", "d", "e"}) ASSERT_TRUE(declare(queue(name)));
  for (const char* name : {"b", "e", "c"}) ASSERT_TRUE(delete_queue(name));
  ASSERT_TRUE(declare(queue("b")));
  EXPECT_THAT(queue_names(), UnorderedElementsAre("a", "b", "d"));
  restart();
  ASSERT_TRUE(delete_queue("a"));
  EXPECT_THAT(queue_names(), UnorderedElementsAre("b", "d"));
}

TEST_F(Listings, SummariesCoverEveryKindOfQueue) {
  QueueDeclare exclusive = queue("exclusive");
  exclusive.exclusive = true;
  ASSERT_TRUE(declare(exclusive));
  ASSERT_TRUE(declare(queue("retry", arguments({{"x-delayed-retry-min", FieldValue::int64(5)}}))));
  ASSERT_TRUE(declare_exchange(delayed_exchange("later")));
  EXPECT_THAT(queue_names(), UnorderedElementsAre("exclusive", "retry", "amq.retry-retry",
                                                  testing::HasSubstr("later")));
}

TEST_F(Listings, BindingsAreSelectedByTheirEnds) {
  ASSERT_TRUE(declare(queue("x")));
  ASSERT_TRUE(declare(queue("y")));
  ASSERT_TRUE(declare_exchange(exchange("x", "fanout")));
  ASSERT_TRUE(bind({"amq.direct", "x", "key", true, {}}));
  ASSERT_TRUE(bind({"amq.direct", "x", "key", false, {}}));
  ASSERT_TRUE(bind({"amq.topic", "x", "key", true, {}}));
  EXPECT_EQ(bindings({}).size(), 5u);
  EXPECT_THAT(bindings({""}), UnorderedElementsAre(">q:x", ">q:y"));
  EXPECT_THAT(bindings({"amq.direct"}), UnorderedElementsAre("amq.direct>q:x", "amq.direct>e:x"));
  EXPECT_THAT(bindings({std::nullopt, "x", true}),
              UnorderedElementsAre(">q:x", "amq.direct>q:x", "amq.topic>q:x"));
  EXPECT_THAT(bindings({std::nullopt, "x", false}), UnorderedElementsAre("amq.direct>e:x"));
  EXPECT_THAT(bindings({"amq.topic", "x", true}), UnorderedElementsAre("amq.topic>q:x"));
  EXPECT_THAT(bindings({"", "y", true}), UnorderedElementsAre(">q:y"));
}

TEST_F(Listings, AVhostIsDeletedWhoseHoldingQueuesGoWithTheirExchanges) {
  // The queues are removed in no fixed order. With many, some precede their holding queues.
  for (int i = 0; i < 20; ++i) {
    const std::string name = "n" + std::to_string(i);
    ExchangeDeclare delayed = delayed_exchange(name);
    delayed.auto_delete = true;
    ASSERT_TRUE(declare_exchange(delayed));
    ASSERT_TRUE(declare(queue(name)));
    ASSERT_TRUE(bind({name, name, "", true, {}}));
  }
  ASSERT_TRUE(ask<Answered<void>>([&](auto answer) { management().delete_vhost("/", answer); }));
  EXPECT_THAT(queue_names(), testing::IsEmpty());
}

}  // namespace
}  // namespace tarry
