// The disk crashes at each of its calls while messages go into the trash, come back from it, and
// are purged or deleted with their queue (retry-spec 50). Each message is always in exactly one
// place.
#include <gtest/gtest.h>

#include <algorithm>

#include "sim/sim_machine.h"
#include "tarrymq/broker/management/failures.h"
#include "tarrymq/broker/management/vhosts.h"
#include "tarrymq/runtime/log.h"

namespace tarry::sim {
namespace {

using TrashStep = std::function<void(Machine&)>;

/// Returns the sorted bodies of all messages in a state, in whichever queue.
std::string stored_bodies(Machine& machine, const std::string& state) {
  std::string bodies;
  machine.management().failures->search(
      machine.login(), "/",
      {.filter = *MessageFilter::parse({{"state", state}}), .limit = 100, .payload_bytes = 1},
      [&bodies](const auto& page) {
        for (const FoundMessage& message : page->messages) bodies += message.body;
      });
  machine.run();
  std::ranges::sort(bodies);
  return bodies;
}

void fill_dropping_queues(Machine& machine) {
  FieldTable limited, lost;
  limited.set("x-delivery-limit", FieldValue::int64(0));
  lost.set("x-dead-letter-exchange", FieldValue::text("missing"));
  machine.declare("limited", limited);
  machine.declare("lost", lost);
  for (const char* body : {"a", "b"}) machine.publish("limited", body);
  for (const char* body : {"c", "d"}) machine.publish("lost", body);
}

void fail_all_four(Machine& machine) {
  int round = 0;
  machine.run([&] {
    if (++round != 1 && round != 3) return;
    machine.get("limited", GetMode::reject_requeue_true);
    machine.get("lost", GetMode::reject_requeue_false);
  });
}

void fill_trash(Machine& machine) {
  fill_dropping_queues(machine);
  fail_all_four(machine);
  EXPECT_EQ(stored_bodies(machine, "dropped"), "abcd");
}

void bring_all_back(Machine& machine) {
  machine.clock().advance_ms(60'000);  // It begins anew with each start, and so before the drops.
  machine.management().failures->act(
      machine.login(), "/", {.filter = {.states = {MessageState::dropped}}}, [](const auto&) {});
  machine.run();
}

void expect_each_once(Machine& machine) {
  EXPECT_EQ(stored_bodies(machine, "any"), "abcd");
  bring_all_back(machine);
  EXPECT_EQ(stored_bodies(machine, "dropped"), "");
  EXPECT_EQ(machine.ready("limited") + machine.ready("lost"), 4u);
}

/// Starts a broker and lets it do `step`, unless the disk crashes before.
void run_on(MachineDisk& disk, size_t shards, const TrashStep& step) {
  Machine machine(disk, {shards, false});
  if (!machine.start({.small_segments = shards > 1})) return;
  machine.run();
  if (step && !disk.files->crashed()) step(machine);
}

void crash_trash_everywhere(const TrashStep& prepare, const TrashStep& step,
                            const TrashStep& check) {
  (void)set_log_level("off");
  Random random(1);
  for (const size_t shards : {size_t{1}, size_t{3}}) {
    MachineDisk before{std::make_unique<FaultyFileSystem>(), {}};
    ASSERT_FALSE(before.files->make_directory("/d") || before.files->sync_directory("/"));
    run_on(before, shards, prepare);
    before.files->reboot(FaultyFileSystem::Survives::everything, 1);
    uint32_t call = 1;
    for (bool crashed = true; crashed && !testing::Test::HasFailure(); ++call) {
      MachineDisk first = before.copy();
      run_on(first, shards, [&](Machine& machine) {
        first.files->crash_at(call);
        step(machine);
      });
      crashed = first.files->crashed();
      for (const auto survives : FaultyFileSystem::kAllWays) {
        SCOPED_TRACE(testing::Message() << shards << " shards, call " << call << ", way "
                                        << static_cast<int>(survives));
        MachineDisk disk = first.copy();
        disk.files->reboot(survives, call);
        if (random.one_in(2)) {  // The start crashes too.
          disk.files->crash_at(1 + random.below(30));
          run_on(disk, shards, {});
          disk.files->reboot(survives, call);
        }
        Machine machine(disk, {shards, false});
        ASSERT_TRUE(machine.start());
        machine.run();
        check(machine);
      }
    }
    EXPECT_GT(call, 3u);
  }
}

TEST(TrashCrash, Rule50_AMessageIsInItsQueueOrInTheTrash) {
  crash_trash_everywhere(fill_dropping_queues, fail_all_four, expect_each_once);
}

TEST(TrashCrash, Rule50_ADeadLetterComesBackOnceAndIsStillDead) {
  const auto prepare = [](Machine& machine) {
    FieldTable work, lost;
    work.set("x-dead-letter-exchange", FieldValue::text(""));
    work.set("x-dead-letter-routing-key", FieldValue::text("failed"));
    lost.set("x-dead-letter-exchange", FieldValue::text("missing"));
    machine.declare("work", work);
    machine.declare("failed", lost);
    for (const char* body : {"a", "b"}) {
      machine.publish("work", body);
      for (const char* queue : {"work", "failed"}) {
        machine.get(queue, GetMode::reject_requeue_false);
        machine.run();
      }
    }
    EXPECT_EQ(stored_bodies(machine, "dropped"), "ab");
  };
  crash_trash_everywhere(prepare, bring_all_back, [](Machine& machine) {
    EXPECT_EQ(stored_bodies(machine, "any"), "ab");
    bring_all_back(machine);
    EXPECT_EQ(stored_bodies(machine, "dead"), "ab");
  });
}

TEST(TrashCrash, Rule50_AMessageComesBackOnce) {
  crash_trash_everywhere(fill_trash, bring_all_back, expect_each_once);
}

TEST(TrashCrash, Rule50_AnErasedTrashGoesWithItsQueueAndNotBefore) {
  const auto erase = [](Machine& machine) {
    machine.management().queues->remove(
        machine.login(), "/", "lost", false, false, [](const auto&) {}, true);
    machine.run();
  };
  crash_trash_everywhere(fill_trash, erase, [](Machine& machine) {
    const bool exists = machine.management().queues->find("/", "lost").has_value();
    EXPECT_EQ(stored_bodies(machine, "dropped"), exists ? "abcd" : "ab");
    EXPECT_EQ(std::ranges::count_if(*machine.store().queue_directories(), is_trash_id),
              exists ? 2 : 1);
  });
}

FieldTable job_arguments() {
  FieldTable arguments;
  arguments.set("x-delayed-retry-min", FieldValue::int64(3'600'000));
  return arguments;
}

/// "a" waits for a retry, and the others are ready.
void fill_job_queue(Machine& machine) {
  machine.declare("jobs", job_arguments());
  for (const char* body : {"a", "b", "c"}) machine.publish("jobs", body);
  machine.get("jobs", GetMode::reject_requeue_true);
  machine.run();
}

void delete_job_queue(Machine& machine) {
  machine.management().queues->remove(machine.login(), "/", "jobs", false, false,
                                      [](const auto&) {});
  machine.run();
}

void undo_all(Machine& machine) {
  machine.clock().advance_ms(30'000);
  machine.management().failures->act(
      machine.login(), "/",
      {.filter = {.states = {MessageState::dropped, MessageState::discarded}}}, [](const auto&) {});
  machine.run();
}

void expect_all_jobs(Machine& machine) {
  EXPECT_EQ(stored_bodies(machine, "any"), "abc");
  machine.clock().advance_ms(3'000);
  undo_all(machine);
  EXPECT_EQ(stored_bodies(machine, "dropped"), "");
  EXPECT_EQ(machine.left_in("jobs"), 3u);
}

TEST(TrashCrash, Rule50_APurgedJobIsInItsQueueOrInTheTrash) {
  for (const char* name : {"jobs", "amq.retry-jobs"}) {
    bool is_answered = false;
    const auto purge = [&](Machine& machine) {
      is_answered = false;
      machine.management().queues->purge(machine.login(), "/", name,
                                         [&](const auto&) { is_answered = true; });
      machine.run();
    };
    crash_trash_everywhere(fill_job_queue, purge, [&](Machine& machine) {
      EXPECT_TRUE(!is_answered || stored_bodies(machine, "discarded").starts_with("a"));
      expect_all_jobs(machine);
    });
  }
}

TEST(TrashCrash, Rule50_ADeletedJobIsInItsQueueOrInTheTrash) {
  const auto count_findings = [](Machine& machine) {
    size_t count = SIZE_MAX;
    machine.management().failures->causes(
        machine.login(), "/", "", [&count](const auto& list) { count = list->trash.size(); });
    machine.run();
    return count;
  };
  size_t interruptions = 0;
  crash_trash_everywhere(fill_job_queue, delete_job_queue, [&](Machine& machine) {
    const bool is_interrupted = machine.management().queues->find("/", "jobs").has_value() &&
                                !stored_bodies(machine, "discarded").empty();
    interruptions += is_interrupted ? 1 : 0;
    EXPECT_EQ(count_findings(machine), size_t{is_interrupted});
    expect_all_jobs(machine);
    EXPECT_EQ(count_findings(machine), 0u);
  });
  EXPECT_GT(interruptions, 0u);
}

TEST(TrashCrash, Rule50_AnUndoneDeletionBringsEachJobBackOnce) {
  const auto prepare = [](Machine& machine) {
    fill_job_queue(machine);
    delete_job_queue(machine);
  };
  crash_trash_everywhere(prepare, undo_all, expect_all_jobs);
}

TEST(TrashCrash, Rule50_ANewQueueAddsToTheTrashOfItsName) {
  const auto prepare = [](Machine& machine) {
    machine.declare("jobs", job_arguments());
    machine.publish("jobs", "a");
    delete_job_queue(machine);
    machine.declare("jobs", job_arguments());
    for (const char* body : {"b", "c"}) machine.publish("jobs", body);
  };
  crash_trash_everywhere(prepare, delete_job_queue, expect_all_jobs);
}

TEST(TrashCrash, Rule50_ADeletedVhostLeavesNoTrash) {
  const auto prepare = [](Machine& machine) {
    fill_job_queue(machine);
    delete_job_queue(machine);
  };
  const auto remove = [](Machine& machine) {
    machine.management().vhosts->remove("/", [](const auto&) {});
    machine.run();
  };
  crash_trash_everywhere(prepare, remove, [](Machine& machine) {
    const bool exists = !machine.management().vhosts->list({}).empty();
    EXPECT_EQ(stored_bodies(machine, "any"), exists ? "abc" : "");
    EXPECT_EQ(machine.store().queue_directories()->size(), exists ? 1u : 0u);
  });
}

TEST(TrashCrash, Rule50_TheMessageOfADeletedExchangeWaitsOrIsInTheTrash) {
  const auto prepare = [](Machine& machine) {
    ExchangeDeclare later{
        .name = "later", .type = "x-delayed-message", .durable = true, .arguments = {}};
    later.arguments.set("x-delayed-type", FieldValue::text("fanout"));
    machine.management().exchanges->declare(machine.login(), "/", later, [](const auto&) {});
    machine.run();
    PropertiesBuilder properties;
    properties.headers.emplace().set("x-delay", FieldValue::int64(3'600'000));
    machine.management().exchanges->publish(
        machine.login(), {"/", "later", "", properties.build(1), "a"}, [](const auto&) {});
    machine.run();
  };
  const auto remove = [](Machine& machine) {
    machine.management().exchanges->remove(machine.login(), "/", "later", false,
                                           [](const auto&) {});
    machine.run();
  };
  crash_trash_everywhere(prepare, remove, [](Machine& machine) {
    EXPECT_EQ(stored_bodies(machine, "any"), "a");
    EXPECT_EQ(machine.management().queues->find("/", "amq.delayed-later").has_value(),
              machine.management().exchanges->find("/", "later").has_value());
  });
}

TEST(TrashBounds, Rule50_AStoredTrashEndsOnceItIsEmpty) {
  MachineDisk disk{std::make_unique<FaultyFileSystem>(), {}};
  Machine machine(disk, {});
  ASSERT_TRUE(machine.start());
  fill_job_queue(machine);
  delete_job_queue(machine);
  expect_all_jobs(machine);
  machine.clock().advance_ms(61'000);
  machine.run();
  EXPECT_EQ(std::ranges::count_if(*machine.store().queue_directories(), is_trash_id), 0);
  delete_job_queue(machine);
  EXPECT_EQ(stored_bodies(machine, "discarded"), "abc");
}

TEST(TrashBounds, Rule50_AMessageStaysForSevenDays) {
  MachineDisk disk{std::make_unique<FaultyFileSystem>(), {}};
  Machine machine(disk, {});
  ASSERT_TRUE(machine.start());
  fill_trash(machine);
  machine.clock().advance_ms(int64_t{7} * 24 * 3'600'000 - 10'000);
  machine.run();
  EXPECT_EQ(stored_bodies(machine, "dropped"), "abcd");
  machine.clock().advance_ms(10'000);
  machine.run();
  EXPECT_EQ(stored_bodies(machine, "any"), "");
  EXPECT_EQ(machine.management().queues->find("/", "lost")->numbers[Figure::trash_lost], 2u);
}

}  // namespace
}  // namespace tarry::sim
