// A consumer rejects the messages of an ordered group for good, while the disk crashes at each of
// its calls. Every message stays in one place, and the group never goes back (flow-spec 12 to 14).
#include <gtest/gtest.h>

#include "sim/sim_machine.h"
#include "tarrymq/runtime/log.h"

namespace tarry::sim {
namespace {

/// Returns the body that a get has rejected, or "".
std::string reject_next(Machine& machine) {
  const auto body = std::make_shared<std::string>();
  machine.management().queues->get_messages(machine.login(), "/", "orders", 1,
                                            GetMode::reject_requeue_false, UINT64_MAX,
                                            [body](auto got) {
                                              if (got && !got->empty()) *body = got->front().body;
                                            });
  machine.run();
  return *body;
}

/// Asks for each message as soon as the previous one is rejected. Returns how many were delivered.
uint64_t reject_all_quickly(Machine& machine) {
  uint64_t asked = 0, delivered = 0;
  machine.slow_down_syncs();
  machine.run([&] {
    const auto info = machine.management().queues->find("/", "orders");
    delivered = info->numbers[Figure::got];
    if (info->numbers[Figure::rejected] < asked) return;
    ++asked;
    machine.get("orders", GetMode::reject_requeue_false);
  });
  return delivered;
}

MachineDisk disk_with_orders(Machine::Shards shards, const std::string& order) {
  MachineDisk disk{std::make_unique<FaultyFileSystem>(), {}};
  EXPECT_FALSE(disk.files->make_directory("/d") || disk.files->sync_directory("/"));
  {
    Machine machine(disk, shards);
    EXPECT_TRUE(machine.start());
    FieldTable arguments;
    arguments.set("x-group-by", FieldValue::text("queue"));
    arguments.set("x-group-order", FieldValue::text(order));
    arguments.set("x-delayed-retry-min", FieldValue::int64(100));
    arguments.set("x-dead-letter-exchange", FieldValue::text(""));
    arguments.set("x-dead-letter-routing-key", FieldValue::text("dead"));
    machine.declare("dead");
    machine.declare("orders", arguments);
    for (const char* body : {"1", "2", "3"}) machine.publish("orders", body);
  }
  disk.files->reboot(FaultyFileSystem::Survives::everything, 1);
  return disk;
}

/// `check` gets the machine after each crash, and the last message that was delivered before it.
void crash_during_rejections(const std::string& order,
                             const std::function<void(Machine&, uint64_t)>& check) {
  (void)set_log_level("off");
  for (const Machine::Shards shards : {Machine::Shards{1, false}, Machine::Shards{3, true}}) {
    const MachineDisk before = disk_with_orders(shards, order);
    uint32_t n = 0;
    for (bool crashed = true; crashed && !testing::Test::HasFailure();) {
      MachineDisk used = before.copy();
      uint64_t last = 0;
      {
        Machine machine(used, shards);
        ASSERT_TRUE(machine.start());
        machine.run();
        used.files->crash_at(++n);
        last = reject_all_quickly(machine);
        crashed = used.files->crashed();
      }
      for (const auto survives : FaultyFileSystem::kAllWays) {
        SCOPED_TRACE("crash at call " + std::to_string(n) + ", way " +
                     std::to_string(static_cast<int>(survives)));
        MachineDisk disk = used.copy();
        disk.files->reboot(survives, n);
        Machine machine(disk, shards);
        ASSERT_TRUE(machine.start());
        machine.run();
        check(machine, last);
      }
    }
    EXPECT_GT(n, 2u);
  }
}

TEST(OrderCrash, F14_EachDeadLetterIsInOnePlaceAndNoEarlierMessageComesBack) {
  crash_during_rejections("keep", [](Machine& machine, uint64_t last) {
    EXPECT_EQ(machine.left_in("orders") + machine.ready("dead"), 3u);
    const uint64_t next = machine.ready("dead") + 1;
    EXPECT_GE(next, last);
    EXPECT_EQ(reject_next(machine), next == 4 ? "" : std::to_string(next));
  });
}

TEST(OrderCrash, F13_AMessageHaltsOrIsDeliveredAgainAndNoOtherGoes) {
  crash_during_rejections("strict", [](Machine& machine, uint64_t last) {
    EXPECT_LE(last, 1u);
    EXPECT_LE(reject_next(machine), "1");
    EXPECT_EQ(reject_next(machine), "");
    EXPECT_EQ(machine.left_in("orders"), 3u);
    EXPECT_EQ(machine.ready("orders"), 2u);
    EXPECT_EQ(machine.ready("dead"), 0u);
  });
}

}  // namespace
}  // namespace tarry::sim
