// A management request is answered only when its effect is stored and in force
// (docs/reference/guarantees.md).
#include <gtest/gtest.h>

#include "sim/sim_machine.h"
#include "tarrymq/broker/management/definitions.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/policies.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/retries.h"
#include "tarrymq/broker/management/retry_rules.h"
#include "tarrymq/broker/management/users.h"
#include "tarrymq/broker/management/vhosts.h"
#include "tarrymq/runtime/log.h"

namespace tarry::sim {
namespace {

/// The parameter moves the queue "work" from one shard to the other.
class StoredAnswers : public testing::TestWithParam<bool> {
 protected:
  static constexpr Machine::Shards kTwoShards{2, false};

  void SetUp() override {
    (void)set_log_level("off");
    ASSERT_TRUE(machine_->start());
    if (GetParam()) machine_->declare("filler");
    FieldTable arguments;
    arguments.set("x-delayed-retry-min", FieldValue::int64(1'000'000));
    arguments.set("x-dead-letter-exchange", FieldValue::text(""));
    arguments.set("x-dead-letter-routing-key", FieldValue::text("dead"));
    machine_->declare("work", arguments);
    machine_->declare("dead");
    for (int i = 0; i < 3; ++i) machine_->publish("work");
    machine_->get("work", GetMode::reject_requeue_true);
    machine_->run();
  }
  Management& api() { return machine_->management(); }
  RetryOperations& retries() { return *api().retries; }
  QueueNumbers numbers() { return api().queues->find("/", "work").value_or(QueueInfo{}).numbers; }

  /// Returns an answer that records the figures and the disk at the moment it is given.
  auto answer() {
    return [this](const auto& result) {
      ++answers_;
      code_ = result ? 0 : result.error().code;
      numbers_at_answer_ = numbers();
      disk_at_answer_ = disk_.copy();
    };
  }
  void expect_answer_only_after_stall(int code = 0) {
    machine_->run();
    EXPECT_EQ(answers_, 0);
    machine_->end_stalls();
    machine_->run();
    EXPECT_EQ(std::exchange(answers_, 0), 1);
    EXPECT_EQ(code_, code);
  }
  /// Lets the request finish on a slow disk, and restarts as if the power was cut at its answer.
  void cut_power_at_answer(int code = 0) {
    machine_->stall_disk();
    expect_answer_only_after_stall(code);
    ASSERT_TRUE(disk_at_answer_.files);
    machine_.reset();
    disk_ = std::move(disk_at_answer_);
    disk_.files->reboot(FaultyFileSystem::Survives::nothing, 0);
    machine_ = std::make_unique<Machine>(disk_, kTwoShards);
    ASSERT_TRUE(machine_->start());
    machine_->run();
  }
  void expect_lasting(uint64_t ready, uint64_t delayed) {
    cut_power_at_answer();
    for (const QueueNumbers& seen : {numbers_at_answer_, numbers()}) {
      EXPECT_EQ(seen[Figure::ready], ready);
      EXPECT_EQ(seen[Figure::delayed], delayed);
      EXPECT_EQ(seen[Figure::unacked], 0U);
    }
  }
  void get(GetMode mode) {
    api().queues->get_messages(guest_, "/", "work", 1, mode, UINT64_MAX, answer());
  }
  static RetryOverride retry_after(uint64_t min_ms) {
    RetryOverride settings;
    settings.min_ms = min_ms;
    return settings;
  }
  /// The queue "dead" is declared without retries.
  static RetryRuleInfo rule_for(std::string pattern) {
    return {"/", "rule", std::move(pattern), 0, retry_after(1'000'000)};
  }
  /// Rejects a new message, and returns whether it waits.
  bool delays_rejections(const std::string& queue) {
    const auto delayed = [&] { return api().queues->find("/", queue)->numbers[Figure::delayed]; };
    const uint64_t before = delayed();
    machine_->publish(queue);
    machine_->get(queue, GetMode::reject_requeue_true);
    machine_->run();
    return delayed() > before;
  }
  void declare_delayed_exchange() {
    ExchangeDeclare later;
    later.name = "later";
    later.type = "x-delayed-message";
    later.durable = later.auto_delete = true;
    later.arguments.set("x-delayed-type", FieldValue::text("fanout"));
    api().exchanges->declare(guest_, "/", later, kUnheard);
    machine_->run();
  }

  static constexpr auto kUnheard = [](const auto&) {};
  const Login guest_{"guest"};
  MachineDisk disk_{std::make_unique<FaultyFileSystem>(), {}}, disk_at_answer_;
  std::unique_ptr<Machine> machine_ = std::make_unique<Machine>(disk_, kTwoShards);
  QueueNumbers numbers_at_answer_;
  int answers_ = 0, code_ = 0;
};

TEST_P(StoredAnswers, PurgeOfTheCompanion) {
  api().queues->purge(guest_, "/", "amq.retry-work", answer());
  expect_lasting(2, 0);
}

TEST_P(StoredAnswers, DeletionOfTheCompanion) {
  api().queues->remove(guest_, "/", "amq.retry-work", false, false, answer());
  expect_lasting(2, 0);
}

TEST_P(StoredAnswers, ARejectionDuringTheDeletionRecreatesTheCompanion) {
  machine_->stall_disk();
  api().queues->remove(guest_, "/", "amq.retry-work", false, false, answer());
  machine_->run();
  machine_->get("work", GetMode::reject_requeue_true);
  expect_answer_only_after_stall();
  EXPECT_EQ(machine_->ready("amq.retry-work"), 1U);
}

TEST_P(StoredAnswers, PurgeOfADelayedExchange) {
  declare_delayed_exchange();
  PropertiesBuilder properties;
  properties.delivery_mode = 2;
  properties.headers.emplace().set("x-delay", FieldValue::int64(1'000'000));
  api().exchanges->publish(guest_, {"/", "later", "", properties.build(1), "x"}, kUnheard);
  machine_->run();
  api().queues->purge(guest_, "/", "amq.delayed-later", answer());
  cut_power_at_answer();
  EXPECT_EQ(machine_->left_in("amq.delayed-later"), 0U);
}

TEST_P(StoredAnswers, GetThatAcknowledges) {
  get(GetMode::ack_requeue_false);
  expect_lasting(1, 1);
}

TEST_P(StoredAnswers, GetThatRetries) {
  get(GetMode::reject_requeue_true);
  expect_lasting(1, 2);
}

TEST_P(StoredAnswers, GetThatDeadLetters) {
  get(GetMode::reject_requeue_false);
  expect_lasting(1, 1);
  EXPECT_EQ(machine_->ready("dead"), 1U);
}

TEST_P(StoredAnswers, GetThatLooks) {
  get(GetMode::ack_requeue_true);
  machine_->run();
  EXPECT_EQ(numbers_at_answer_[Figure::ready], 2U);
}

TEST_P(StoredAnswers, Redelivery) {
  retries().act_on_waiting(guest_, "/", "work", {.act = WaitingAct::redeliver}, answer());
  cut_power_at_answer();
  EXPECT_EQ(numbers_at_answer_[Figure::ready], 3U);
}

TEST_P(StoredAnswers, ChangesWaitForABusyShard) {
  PolicyInfo policy{"/", "short", "^work$", "queues", 0, {}};
  policy.definition.set("max-length", FieldValue::int64(1));
  machine_->stall_shard(1);
  api().policies->put(policy, false, answer());
  expect_answer_only_after_stall();
  EXPECT_EQ(numbers_at_answer_[Figure::ready], 1U);

  const std::vector<std::function<void()>> changes{
      [&] { api().policies->remove("/", "short", false, answer()); },
      [&] { api().retries->put_override(guest_, "/", "work", retry_after(5), answer()); },
      [&] { api().retries->put_override(guest_, "/", "work", std::nullopt, answer()); },
      [&] { api().retry_rules->put({}, rule_for(".*"), answer()); },
      [&] { api().retry_rules->remove("/", "rule", answer()); },
      [&] { api().users->remove("guest", answer(), {.by_token = true}); },
      [&] { api().vhosts->remove("/", answer()); }};
  for (const auto& change : changes) {
    machine_->stall_shard(1);
    change();
    expect_answer_only_after_stall();
  }
}

TEST_P(StoredAnswers, ARetryRuleComesChangesAndGoes) {
  api().retry_rules->put({}, rule_for("^dead$"), answer());
  cut_power_at_answer();
  EXPECT_TRUE(delays_rejections("dead"));

  api().retry_rules->put({}, rule_for("^later$"), answer());
  cut_power_at_answer();
  EXPECT_FALSE(delays_rejections("dead"));
  EXPECT_EQ(machine_->ready("amq.retry-dead"), 1U);
  machine_->declare("later");
  EXPECT_TRUE(delays_rejections("later"));

  api().retry_rules->remove("/", "rule", answer());
  cut_power_at_answer();
  EXPECT_FALSE(delays_rejections("later"));
  EXPECT_TRUE(api().retry_rules->list("/").empty());
}

TEST_P(StoredAnswers, SecondPutOfARetryRule) {
  api().retry_rules->put({}, rule_for("^dead$"), kUnheard);
  api().retry_rules->put({}, rule_for("^dead$"), answer());
  cut_power_at_answer();
  EXPECT_TRUE(delays_rejections("dead"));
}

TEST_P(StoredAnswers, SecondDeletionOfARetryRule) {
  api().retry_rules->put({}, rule_for("^dead$"), kUnheard);
  machine_->run();
  api().retry_rules->remove("/", "rule", kUnheard);
  api().retry_rules->remove("/", "rule", answer());
  cut_power_at_answer(404);
  EXPECT_FALSE(delays_rejections("dead"));
}

TEST_P(StoredAnswers, AnOverrideTurnsRetriesOnAndOff) {
  api().retries->put_override(guest_, "/", "dead", retry_after(1'000'000), answer());
  cut_power_at_answer();
  EXPECT_TRUE(delays_rejections("dead"));

  api().retries->put_override(guest_, "/", "dead", std::nullopt, kUnheard);
  api().retries->put_override(guest_, "/", "dead", std::nullopt, answer());
  cut_power_at_answer();
  EXPECT_FALSE(delays_rejections("dead"));
  EXPECT_EQ(machine_->ready("amq.retry-dead"), 1U);
}

TEST_P(StoredAnswers, CancellationOfARedrive) {
  RedriveRequest request;
  request.target = "dead";
  request.rate = 0.001;
  retries().start_redrive(guest_, "/", "work", request, kUnheard);
  machine_->run();
  retries().cancel_redrive(guest_, 1, answer());
  expect_lasting(1, 1);
  EXPECT_EQ(retries().redrives().at(0).state, "cancelled");
}

TEST_P(StoredAnswers, CancellationOfARedriveThatIsNotStoredYet) {
  RedriveRequest request;
  request.target = "dead";
  machine_->stall_disk();
  retries().start_redrive(guest_, "/", "work", request, kUnheard);
  machine_->run();
  retries().cancel_redrive(guest_, 1, answer());
  expect_lasting(2, 1);
}

TEST_P(StoredAnswers, SecondDeletionOfAQueue) {
  machine_->stall_disk();
  api().queues->remove(guest_, "/", "work", false, false, kUnheard, true);
  machine_->run();
  api().queues->remove(guest_, "/", "work", false, false, answer());
  cut_power_at_answer(404);
  EXPECT_FALSE(api().queues->find("/", "work"));
}

TEST_P(StoredAnswers, SecondDeletionOfAQueueThatFillsItsTrash) {
  machine_->stall_disk();
  api().queues->remove(guest_, "/", "work", false, false, kUnheard);
  machine_->run();
  api().queues->remove(guest_, "/", "work", false, false, answer());
  cut_power_at_answer();
  EXPECT_FALSE(api().queues->find("/", "work"));
}

// Requests that arrive together pass the HTTP check for existence, and then take the AMQP path.
TEST_P(StoredAnswers, SecondDeletionOfAnExchange) {
  declare_delayed_exchange();
  api().exchanges->remove(guest_, "/", "later", false, kUnheard);
  api().exchanges->remove(guest_, "/", "later", false, answer());
  cut_power_at_answer();
  EXPECT_FALSE(api().exchanges->find("/", "later"));
}

TEST_P(StoredAnswers, UnbindFromAnExchangeThatWasJustDeleted) {
  declare_delayed_exchange();
  const BindingSpec binding{"later", "work", "", true, {}};
  api().exchanges->bind(guest_, "/", binding, kUnheard);
  machine_->run();
  api().exchanges->remove(guest_, "/", "later", false, kUnheard);
  api().exchanges->unbind(guest_, "/", binding, answer());
  cut_power_at_answer();
}

TEST_P(StoredAnswers, DeletionOfATransientQueueThatTakesADurableExchangeWithIt) {
  declare_delayed_exchange();
  machine_->declare("transient", {}, false);
  api().exchanges->bind(guest_, "/", {"later", "transient", "", true, {}}, kUnheard);
  machine_->run();
  api().queues->remove(guest_, "/", "transient", false, false, answer());
  cut_power_at_answer();
  EXPECT_FALSE(api().exchanges->find("/", "later"));
}

TEST_P(StoredAnswers, SecondImport) {
  const std::string dump = R"({"exchanges": [{"name": "e", "type": "direct", "durable": true}]})";
  api().definitions->import_json("/", dump, kUnheard);
  api().definitions->import_json("/", dump, answer());
  cut_power_at_answer();
  EXPECT_TRUE(api().exchanges->find("/", "e"));
}

INSTANTIATE_TEST_SUITE_P(OnEitherShard, StoredAnswers, testing::Bool());

}  // namespace
}  // namespace tarry::sim
