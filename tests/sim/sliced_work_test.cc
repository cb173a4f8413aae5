// Changes that are too large for one turn must still act as one change: for a crash, and for a
// client that uses the same names meanwhile.
#include <gtest/gtest.h>

#include <algorithm>
#include <nlohmann/json.hpp>

#include "sim/sim_machine.h"
#include "tarrymq/broker/management/definitions.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/parameters.h"
#include "tarrymq/broker/management/policies.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/vhosts.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shard.h"

namespace tarry::sim {
namespace {

class SlicedChange : public testing::Test {
 protected:
  using Json = nlohmann::json;
  static constexpr Machine::Shards kBothShards{2, false};
  /// Each of these needs several slices.
  static constexpr size_t kBindings = 3000, kQueues = 400;

  void SetUp() override {
    (void)set_log_level("off");
    ASSERT_TRUE(machine_->start());
  }
  Management& api() { return machine_->management(); }
  void restart() {
    machine_.reset();
    disk_.files->reboot(FaultyFileSystem::Survives::nothing, 0);
    machine_ = std::make_unique<Machine>(disk_, kBothShards);
    ASSERT_TRUE(machine_->start());
    machine_->run();
  }
  auto succeeds() {
    ++unanswered_;
    return [this](const auto& result) {
      EXPECT_TRUE(result) << result.error().text;
      --unanswered_;
    };
  }
  void run(const std::function<void()>& meanwhile = nullptr) {
    machine_->run(meanwhile);
    EXPECT_EQ(unanswered_, 0);
  }
  void import(const Json& definitions) {
    api().definitions->import_json("", definitions.dump(), succeeds());
    run();
  }
  static Json queue(const std::string& name) {
    return {{"vhost", "/"}, {"name", name}, {"durable", true}, {"auto_delete", false}};
  }
  static Json exchange(const std::string& name, bool auto_delete = false) {
    return {{"vhost", "/"},
            {"name", name},
            {"type", "topic"},
            {"durable", true},
            {"auto_delete", auto_delete}};
  }
  static Json binding(const std::string& source, const std::string& to, const std::string& key) {
    return {{"vhost", "/"},
            {"source", source},
            {"destination", to},
            {"destination_type", "queue"},
            {"routing_key", key}};
  }
  static Json policy(const std::string& name, const std::string& pattern, int priority,
                     const Json& definition) {
    return {{"vhost", "/"},      {"name", name},         {"pattern", pattern},
            {"apply-to", "all"}, {"priority", priority}, {"definition", definition}};
  }
  /// Binds the queue "q" to the exchange "x" with many keys.
  void bind_many(bool auto_delete = false) {
    Json bindings;
    for (size_t n = 0; n < kBindings; ++n) bindings.push_back(binding("x", "q", std::to_string(n)));
    import({{"queues", Json::array({queue("q")})},
            {"exchanges", Json::array({exchange("x", auto_delete)})},
            { "bindings",
              bindings }});
    ASSERT_EQ(stored(disk_, "binding"), kBindings);
  }
  static Json many_queues() {
    Json queues;
    for (size_t n = 0; n < kQueues; ++n) queues.push_back(queue("q" + std::to_string(n)));
    return queues;
  }
  void fill_vhost() {
    Json bindings;
    for (size_t n = 0; n < kQueues; ++n)
      bindings.push_back(binding("x", "q" + std::to_string(n), ""));
    import({{"queues", many_queues()},
            {"exchanges", Json::array({exchange("x")})},
            {"bindings", bindings},
            { "policies",
              Json::array({policy("p", "^q", 0,
                                  {{ "max-length",
                                     9 }})}) }});
    for (const char* vhost : {"-", "0"}) api().vhosts->put({vhost}, succeeds());
    for (const char* component : {"a", "b"}) {
      for (const char* vhost : {"-", "/", "0"})
        api().parameters->put({component, vhost, "name", "1"}, succeeds());
    }
    run();
    machine_->publish("q0", std::string(JournalSizes().write_bytes, 'x'));
  }
  static size_t stored(const MachineDisk& disk, const std::string& kind) {
    return static_cast<size_t>(std::ranges::count_if(disk.definitions.values, [&](const auto& one) {
      return one.first.starts_with(kind + '\0');
    }));
  }
  /// Runs, and then calls `check` with a restart from each state that the definitions have had.
  void crash_after_each_slice(const std::function<void(Management&, const MachineDisk&)>& check) {
    std::vector<MachineDisk> crashes;
    run([&] {
      if (crashes.empty() || crashes.back().definitions.values != disk_.definitions.values)
        crashes.push_back(disk_.copy());
    });
    EXPECT_GT(crashes.size(), 3U);
    for (MachineDisk& disk : crashes) {
      disk.files->reboot(FaultyFileSystem::Survives::nothing, 0);
      Machine machine(disk, kBothShards);
      ASSERT_TRUE(machine.start());
      machine.run();
      EXPECT_EQ(stored(disk, "tombstone"), 0U);
      check(machine.management(), disk);
    }
  }
  /// Runs, and calls `act` once, in the first round in which `begun` holds.
  void interrupt(const std::function<bool()>& begun, std::function<void()> act) {
    run([&] {
      if (act && begun()) std::exchange(act, nullptr)();
    });
    EXPECT_FALSE(act);
  }

  const Login guest_{"guest"};
  MachineDisk disk_{std::make_unique<FaultyFileSystem>(), {}};
  std::unique_ptr<Machine> machine_ = std::make_unique<Machine>(disk_, kBothShards);
  int unanswered_ = 0;
};

TEST_F(SlicedChange, AQueueKeepsAllItsBindingsOrNoneInACrash) {
  bind_many(true);
  api().queues->remove(guest_, "/", "q", false, false, succeeds());
  crash_after_each_slice([](Management& after, const MachineDisk& disk) {
    const bool kept = after.queues->find("/", "q").has_value();
    EXPECT_EQ(stored(disk, "binding"), kept ? kBindings : 0);
    EXPECT_EQ(stored(disk, "exchange"), kept ? 1U : 0U);
    EXPECT_EQ(after.exchanges->find("/", "x").has_value(), kept);
  });
}

TEST_F(SlicedChange, AnExchangeKeepsAllItsBindingsOrNoneInACrash) {
  bind_many();
  api().exchanges->remove(guest_, "/", "x", false, succeeds());
  crash_after_each_slice([](Management& after, const MachineDisk& disk) {
    EXPECT_EQ(stored(disk, "binding"), after.exchanges->find("/", "x") ? kBindings : 0);
    EXPECT_TRUE(after.queues->find("/", "q"));
  });
}

TEST_F(SlicedChange, AVhostIsWholeOrGoneAfterACrash) {
  fill_vhost();
  api().vhosts->remove("/", succeeds());
  crash_after_each_slice([](Management& after, const MachineDisk& disk) {
    const size_t kept = stored(disk, "vhost") - 2;
    for (const char* kind : {"queue", "binding"}) EXPECT_EQ(stored(disk, kind), kept * kQueues);
    for (const char* kind : {"exchange", "policy", "permission"})
      EXPECT_EQ(stored(disk, kind), kept) << kind;
    // One is the mark of StoredTtls, and the note of a wipe follows the deletion.
    const size_t parameters = stored(disk, "parameter");
    EXPECT_TRUE(parameters == 5 + 2 * kept || (kept == 0 && parameters == 6)) << parameters;
    EXPECT_EQ(after.parameters->list().size(), 4 + 2 * kept);
    EXPECT_EQ(after.queues->list({}).size(), kept * kQueues);
    EXPECT_EQ(disk.files->list("/d/queues")->size(), kept);
  });
}

TEST_F(SlicedChange, ADeletionIsAnsweredWhenItsBindingsAreErased) {
  for (const bool of_queue : {true, false}) {
    bind_many();
    size_t left = SIZE_MAX;
    const auto note = [&](const auto&) { left = stored(disk_, "binding"); };
    if (of_queue)
      api().queues->remove(guest_, "/", "q", false, false, note);
    else
      api().exchanges->remove(guest_, "/", "x", false, note);
    run();
    EXPECT_EQ(left, 0U);
  }
}

TEST_F(SlicedChange, ANewObjectKeepsABindingThatTheDeletedOneHadToo) {
  for (const bool of_queue : {true, false}) {
    bind_many();
    if (of_queue)
      api().queues->remove(guest_, "/", "q", false, false, succeeds());
    else
      api().exchanges->remove(guest_, "/", "x", false, succeeds());
    const auto vhost = *machine_->broker().access().open_vhost(guest_, "/");
    const Actor actor{&guest_, ConnectionId{7}, {}};
    const auto bind_again = [&](const auto& declared, Stored) {
      ASSERT_TRUE(declared);
      for (const char* key : {"0", "1500", "2999"})
        vhost->bind(actor, {"x", "q", key, true, {}}, succeeds());
    };
    interrupt([&] { return !api().queues->find("/", "q") || !api().exchanges->find("/", "x"); },
              [&] {
                run_as_shard(machine_->shard(1), [&] {
                  if (of_queue)
                    vhost->declare_queue(actor, {"q", false, true, false, false, {}}, bind_again);
                  else
                    vhost->declare_exchange(actor, {"x", "topic", false, true, false, false, {}},
                                            bind_again);
                });
              });
    EXPECT_EQ(api().exchanges->find("/", "x").value().bindings, 3U);
    EXPECT_EQ(stored(disk_, "binding"), 3U);
  }
}

TEST_F(SlicedChange, ANewVhostKeepsWhatTheDeletedOneHadToo) {
  fill_vhost();
  api().vhosts->remove("/", succeeds());
  const Json again = {{"vhosts", Json::array({{{"name", "/"}}})}, {"queues", many_queues()}};
  interrupt([&] { return !api().queues->find("/", "q0"); },
            [&] { api().definitions->import_json("", again.dump(), succeeds()); });
  restart();
  EXPECT_EQ(api().queues->list({}).size(), kQueues);
  EXPECT_EQ(machine_->ready("q0"), 0U);
  EXPECT_TRUE(api().policies->list({}, false).empty());
}

TEST_F(SlicedChange, TheQueuesOfAnEndedConnectionAreGoneAtOnce) {
  api().vhosts->put_limit("/", "max-queues", kQueues, succeeds());
  const auto vhost = *machine_->broker().access().open_vhost(guest_, "/");
  const auto declare = [&](uint64_t connection, const std::string& name) {
    const Actor actor{&guest_, ConnectionId{connection}, {}};
    vhost->declare_queue(actor, {name, false, false, true, false, {}}, succeeds());
  };
  const auto on_shard = [&](const std::function<void()>& work) {
    run_as_shard(machine_->shard(1), work);
    run();
  };
  on_shard([&] {
    for (size_t n = 0; n < kQueues; ++n) declare(7, "q" + std::to_string(n));
  });
  on_shard([&] {
    vhost->bind({&guest_, ConnectionId{7}, {}}, {"amq.fanout", "q0", "", true, {}}, succeeds());
  });
  on_shard([&] {
    vhost->connection_closed(ConnectionId{7});
    std::vector<std::shared_ptr<QueueHandle>> targets;
    EXPECT_TRUE(vhost->route(guest_, "amq.fanout", "", nullptr, targets));
    EXPECT_TRUE(vhost->route(guest_, "", "q1", nullptr, targets));
    EXPECT_TRUE(targets.empty());
    EXPECT_TRUE(api().queues->list({}).empty());
    for (size_t n = 0; n < kQueues; ++n) declare(8, (n < 10 ? "q" : "new") + std::to_string(n));
  });
  const auto queues = api().queues->list({});
  EXPECT_EQ(queues.size(), kQueues);
  for (const QueueInfo& one : queues) EXPECT_EQ(one.exclusive_owner, ConnectionId{8}) << one.name;
  EXPECT_EQ(api().exchanges->find("/", "amq.fanout").value().bindings, 0U);
}

TEST_F(SlicedChange, ABindingToADeletedQueueDoesNotHideTheAlternateExchange) {
  Json with_alternate = exchange("x");
  with_alternate["arguments"] = {{"alternate-exchange", "amq.fanout"}};
  import({{"exchanges", Json::array({with_alternate})},
          {"queues", Json::array({queue("rest")})},
          { "bindings",
            Json::array({binding("amq.fanout", "rest", "")}) }});
  Json bindings;
  for (size_t n = 0; n < kBindings; ++n) bindings.push_back(binding("x", "q", std::to_string(n)));
  import({{"queues", Json::array({queue("q")})}, { "bindings", bindings }});
  const auto vhost = *machine_->broker().access().open_vhost(guest_, "/");
  api().queues->remove(guest_, "/", "q", false, false, succeeds());
  interrupt([&] { return !api().queues->find("/", "q"); },
            [&] {
              std::vector<std::shared_ptr<QueueHandle>> targets;
              for (size_t n = 0; n < kBindings; ++n)
                EXPECT_TRUE(vhost->route(guest_, "x", std::to_string(n), nullptr, targets));
              EXPECT_EQ(targets.size(), kBindings);
            });
}

TEST_F(SlicedChange, AConnectionThatEndsWhileItWaitsForANameLeavesNoQueue) {
  bind_many();
  const auto vhost = *machine_->broker().access().open_vhost(guest_, "/");
  api().queues->remove(guest_, "/", "q", false, false, succeeds());
  int code = 0;
  const auto declare_and_end = [&] {
    vhost->declare_queue(
        {&guest_, ConnectionId{7}, {}}, {"q", false, false, true, false, {}},
        [&](const auto& result, Stored) { code = result ? 200 : result.error().code; });
    vhost->connection_closed(ConnectionId{7});
  };
  interrupt([&] { return !api().queues->find("/", "q"); },
            [&] { run_as_shard(machine_->shard(1), declare_and_end); });
  EXPECT_EQ(code, 404);
  EXPECT_FALSE(api().queues->find("/", "q"));
}

TEST_F(SlicedChange, NoQueueGetsOnlySomeOfTheImportedPolicies) {
  machine_->declare("work");
  machine_->publish("work");
  Json policies = Json::array({policy("drop", "", 0, {{"max-length", 0}})});
  for (size_t n = 0; n < kBindings; ++n)
    policies.push_back(policy(std::to_string(n), "", -1, {{"max-length", 0}}));
  policies.push_back(policy("keep", "^work", 1, {{"max-length", 5}}));
  import({{ "policies", policies }});
  EXPECT_EQ(api().queues->find("/", "work").value().policy, "keep");
  EXPECT_EQ(machine_->ready("work"), 1U);
}

TEST_F(SlicedChange, AnImportedLimitWaitsForItsDeadLetterRoute) {
  machine_->declare("work");
  machine_->publish("work");
  const Json limit = {{"max-length", 0}, {"dead-letter-exchange", "x"}};
  import({{"policies", Json::array({policy("p", "^work", 0, limit)})},
          {"exchanges", Json::array({exchange("x")})},
          {"queues", many_queues()},
          { "bindings",
            Json::array({binding("x", "q399", "#")}) }});
  EXPECT_EQ(machine_->ready("q399"), 1U);
}

TEST_F(SlicedChange, APolicyLeavesTheQueuesThatItNoLongerMatches) {
  import({{ "queues", many_queues() }});
  const auto ruled = [&] {
    return std::ranges::count(api().queues->list({}), "p", &QueueInfo::policy);
  };
  for (const auto& [pattern, count] : std::vector<std::pair<std::string, int>>{
           {"^q", 400}, {"^q1", 111}, {"7$", 40}, {"^q2.$", 10}, {"^r", 0}}) {
    import({{ "policies", Json::array({policy("p", pattern, 0, {{ "max-length", 9 }})}) }});
    EXPECT_EQ(ruled(), count) << pattern;
  }
}

}  // namespace
}  // namespace tarry::sim
