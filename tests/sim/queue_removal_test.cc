// Deletes a queue in each way, with a crash or an error at every call of the disk. The queue is
// then either whole, or gone together with its directory, its records in the journal and its
// tombstone.
#include <gtest/gtest.h>

#include <algorithm>

#include "sim/sim_machine.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/vhosts.h"
#include "tarrymq/runtime/log.h"

namespace tarry::sim {
namespace {

class QueueRemoval : public testing::TestWithParam<std::string> {
 protected:
  static constexpr Machine::Shards kShards{2, false};
  // trash_crash_test.cc covers a removal that leaves messages.
  static inline const MachineLimits kWithoutTrash{.keeps_discarded = false};

  void SetUp() override {
    (void)set_log_level("off");
    Machine machine(before_, kShards);
    ASSERT_TRUE(machine.start(kWithoutTrash));
    const std::string large(JournalSizes().write_bytes, 'x');  // it goes straight to a file
    if (GetParam() == "exchange") {
      ExchangeDeclare later;
      later.name = "later";
      later.type = "x-delayed-message";
      later.durable = true;
      later.arguments.set("x-delayed-type", FieldValue::text("fanout"));
      machine.management().exchanges->declare(machine.login(), "/", later, [](const auto&) {});
      machine.run();
      PropertiesBuilder properties;
      properties.delivery_mode = 2;
      properties.headers.emplace().set("x-delay", FieldValue::int64(1'000'000));
      for (const std::string& body : {std::string("x"), large}) {
        machine.management().exchanges->publish(
            machine.login(), {"/", "later", "", properties.build(body.size()), body},
            [](const auto&) {});
        machine.run();
      }
      queue_ = "amq.delayed-later";
    } else {
      machine.declare(queue_);
      machine.publish(queue_);
      machine.publish(queue_, large);
    }
    ASSERT_EQ(directories(before_), 1u);
  }

  void remove(Machine& machine) const {
    Management& management = machine.management();
    const auto ignore = [](const auto&) {};
    if (GetParam() == "queue")
      management.queues->remove(machine.login(), "/", queue_, false, false, ignore);
    if (GetParam() == "exchange")
      management.exchanges->remove(machine.login(), "/", "later", false, ignore);
    if (GetParam() == "vhost") management.vhosts->remove("/", ignore);
    machine.run();
  }
  static size_t directories(const MachineDisk& disk) {
    return disk.files->list("/d/queues")->size();
  }
  static void expect_no_trace(const MachineDisk& disk) {
    EXPECT_EQ(directories(disk), 0u);
    const auto copy = disk.files->clone();
    JournalIndex journal(0);
    Manifest none;
    ASSERT_TRUE(
        load_journal(*copy, std::make_shared<OpenFiles>(1), "/d", {}, false, journal, none));
    EXPECT_TRUE(journal.segments().empty());
    for (const auto& [key, value] : disk.definitions.values)
      EXPECT_FALSE(key.starts_with("tombstone"));
  }
  /// Starts with a crash at each call in turn, and then without one.
  void check_after_crash(const MachineDisk& crashed, FaultyFileSystem::Survives way) const {
    for (uint32_t call = 1, more = 1; more; ++call) {
      MachineDisk disk = crashed.copy();
      disk.files->reboot(way, call);
      disk.files->crash_at(call);
      if (Machine first(disk, kShards); first.start(kWithoutTrash)) first.run();
      more = disk.files->crashed();
      disk.files->reboot(way, call);
      Machine machine(disk, kShards);
      ASSERT_TRUE(machine.start(kWithoutTrash));
      machine.run();
      if (machine.management().queues->find("/", queue_))
        EXPECT_EQ(machine.left_in(queue_), 2u);
      else
        expect_no_trace(disk);
    }
  }

  MachineDisk before_{std::make_unique<FaultyFileSystem>(), {}};
  std::string queue_ = "work";
};

TEST_P(QueueRemoval, LeavesNoFilesAfterACrashAtAnyCall) {
  uint64_t call = 0;
  for (bool more = true; more && !HasFailure();) {
    SCOPED_TRACE(++call);
    MachineDisk disk = before_.copy();
    {
      Machine machine(disk, kShards);
      ASSERT_TRUE(machine.start(kWithoutTrash));
      disk.files->crash_at(call);
      remove(machine);
    }
    more = disk.files->crashed();
    for (const auto way : FaultyFileSystem::kAllWays) check_after_crash(disk, way);
  }
  EXPECT_GT(call, 4u);
}

TEST_P(QueueRemoval, IsTriedAgainAfterAnErrorAtAnyCall) {
  for (int failing = 1, calls = 1; calls >= failing; ++failing) {
    SCOPED_TRACE(failing);
    MachineDisk disk = before_.copy();
    Machine machine(disk, kShards);
    ASSERT_TRUE(machine.start(kWithoutTrash));
    calls = 0;
    disk.files->set_fault([&](const std::string&, const std::string&) -> FileError {
      if (++calls != failing) return {};
      return make_error_code(boost::system::errc::io_error);
    });
    remove(machine);
    disk.files->set_fault(nullptr);
    const MachineDisk after_power_cut = disk.copy();
    after_power_cut.files->reboot(FaultyFileSystem::Survives::nothing, 0);
    expect_no_trace(after_power_cut);
  }
}

INSTANTIATE_TEST_SUITE_P(Each, QueueRemoval, testing::Values("queue", "exchange", "vhost"),
                         [](const auto& test) { return test.param; });

}  // namespace
}  // namespace tarry::sim
