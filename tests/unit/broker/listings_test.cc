#include <gmock/gmock.h>

#include <map>
#include <random>
#include <set>

#include "broker/registry/registry.h"
#include "broker_fixture.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/permissions.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/users.h"
#include "tarrymq/broker/management/vhosts.h"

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
    management().queues->each({}, [&](const QueueSummary& summary) {
      names.emplace_back(summary.name);
      summaries.push_back(describe(summary));
    });
    for (size_t i = 0; i < names.size(); ++i)
      EXPECT_EQ(summaries[i], describe(management().queues->find("/", names[i]).value()))
          << names[i];
    return names;
  }

  std::vector<std::string> bindings(const BindingEnds& ends) {
    std::vector<std::string> out;
    for (const BindingInfo& b : management().exchanges->bindings({"/"}, ends))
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
  ASSERT_TRUE(ask<Answered<void>>([&](auto answer) { management().vhosts->remove("/", answer); }));
  EXPECT_THAT(queue_names(), testing::IsEmpty());
}

TEST_F(Listings, AQueueThatStaysIsVisitedOnceWhileOthersComeAndGo) {
  constexpr int kQueues = 1200;  // more than one slice
  const auto declare_transient = [&](const std::string& name) {
    QueueDeclare transient = queue(name);
    transient.durable = false;
    ASSERT_TRUE(declare(transient));
  };
  for (int i = 0; i < kQueues; ++i) declare_transient("q" + std::to_string(i));
  std::map<std::string, int> visits;
  management().queues->each({}, [&](const QueueSummary& summary) {
    // These changes would wait forever if the listing held the lock.
    for (int i = 0; visits.empty() && i < kQueues; i += 20) {
      ASSERT_TRUE(delete_queue("q" + std::to_string(i)));
      declare_transient("q" + std::to_string(i));
    }
    ++visits[std::string(summary.name)];
  });
  for (int i = 0; i < kQueues; ++i) {
    const int count = visits["q" + std::to_string(i)];
    EXPECT_TRUE(count == 1 || (count == 0 && i % 20 == 0)) << i << ": " << count;
  }
}

TEST_F(Listings, AWalkCountsEachQueueOnceWhateverIsRemovedMeanwhile) {
  constexpr size_t kQueues = 12;
  std::vector<QueueEntry> entries(2 * kQueues);
  for (size_t i = 0; i < entries.size(); ++i) {
    const std::string name = "q" + std::to_string(i);
    ASSERT_TRUE(declare(queue(name)));
    ASSERT_TRUE(publish("", name, "m"));
    entries[i].handle = vhost().find_queue(name);
    ASSERT_TRUE(comes_true([&] { return entries[i].handle->figures()[Figure::published] == 1; }));
  }
  for (unsigned seed = 1; seed <= 200; ++seed) {
    std::mt19937 random(seed);
    QueueIndex index;
    size_t added = 0;
    for (; added < kQueues; ++added) index.add(entries[added], *entries[added].handle);
    QueueIndex::Walk walk(index, {});
    std::set<const QueueEntry*> seen;
    for (bool ended = false; !ended;) {
      const auto choice = random() % 3;
      if (choice == 0 && index.size() > 0) {
        index.remove(static_cast<uint32_t>(random() % index.size()));
      } else if (choice == 1 && added < entries.size()) {
        index.add(entries[added], *entries[added].handle);
        ++added;
      } else if (const QueueIndex::Item* item = walk.next()) {
        EXPECT_TRUE(item->entry < &entries[kQueues] && seen.insert(item->entry).second) << seed;
      } else {
        ended = true;
      }
    }
    EXPECT_EQ(seen.size() + walk.missed()[Figure::published], kQueues) << seed;
  }
}

TEST_F(Listings, AScopeWithAUserCoversOnlyTheUsersVhosts) {
  const auto done = [&](auto work) { ASSERT_TRUE(ask<Answered<bool>>(work)); };
  UserInfo user;
  user.name = "ann";
  done([&](auto answer) { management().users->put(user, "pw", answer); });
  for (const char* name : {"own", "topics"})
    done([&](auto answer) { management().vhosts->put({name}, answer); });
  done([&](auto answer) { management().permissions->put({"ann", "own", "", "", ""}, answer); });
  done([&](auto answer) {
    management().permissions->put_topic({"ann", "topics", "amq.topic", "", ""}, answer);
  });
  ASSERT_TRUE(declare(queue("q")));
  const Scope ann{"", "ann"};
  EXPECT_THAT(management().vhosts->list(ann),
              testing::ElementsAre(testing::Field(&VhostInfo::name, "own")));
  EXPECT_EQ(management().permissions->list(ann).size(), 1u);
  EXPECT_EQ(management().permissions->list({"/", "ann"}).size(), 0u);
  EXPECT_EQ(management().permissions->list_topic(ann).size(), 1u);
  EXPECT_EQ(management().queues->list(ann).size(), 0u);
  EXPECT_EQ(management().node->overview(ann).exchanges,
            management().exchanges->list({"own"}).size());
}

}  // namespace
}  // namespace tarry
