// Crashes the broker at every disk call while a message moves between queues.
#include <gtest/gtest.h>

#include <tuple>

#include "sim/sim_machine.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/retries.h"
#include "tarrymq/runtime/log.h"

namespace tarry::sim {
namespace {

using Step = std::function<void(Machine&)>;
constexpr auto kIgnore = [](const auto&) {};

/// Runs `act` with a crash at each call in turn, and `check` after each kind of restart.
void crash_at_each_call(const Step& prepare, const Step& act, const Step& check) {
  using enum FaultyFileSystem::Survives;
  constexpr Machine::Shards kShards{2, false};
  (void)set_log_level("off");
  bool crashed = true;
  for (uint32_t call = 1; crashed && !testing::Test::HasFailure(); ++call) {
    MachineDisk disk{std::make_unique<FaultyFileSystem>(), {}};
    if (Machine machine(disk, kShards); machine.start()) {
      prepare(machine);
      machine.slow_down_syncs();
      disk.files->crash_at(call);
      act(machine);
    }
    crashed = disk.files->crashed();
    for (const auto way : {everything, nothing, torn, some_names}) {
      SCOPED_TRACE(testing::Message() << "call " << call << ", way " << static_cast<int>(way));
      MachineDisk after = disk.copy();
      after.files->reboot(way, call);
      Machine machine(after, kShards);
      ASSERT_TRUE(machine.start());
      for (int i = 0; i < 8; ++i) machine.run();  // The clock starts anew and has to catch up.
      check(machine);
    }
  }
}

FieldTable letters_to(const std::string& exchange) {
  FieldTable arguments;
  arguments.set("x-dead-letter-exchange", FieldValue::text(exchange));
  arguments.set("x-dead-letter-routing-key", FieldValue::text("target"));
  return arguments;
}

void send(Machine& machine, const std::string& exchange, Answer<bool> answer = kIgnore) {
  PropertiesBuilder properties;
  properties.delivery_mode = 2;
  properties.headers.emplace().set("x-delay", FieldValue::int64(1));
  machine.management().exchanges->publish(
      machine.login(), {"/", exchange, "source", properties.build(1), "m"}, std::move(answer));
}

void bind_to(Machine& machine, const std::string& exchange, const std::string& queue) {
  machine.management().exchanges->bind(machine.login(), "/", {exchange, queue, "", true, {}},
                                       kIgnore);
}

uint64_t count_in(Machine& machine, const std::string& queue) {
  return machine.management().queues->find("/", queue) ? machine.left_in(queue) : 0;
}

/// The parameters are the kind of move, whether the target is durable, and how it is emptied.
class EmptiedTarget : public testing::TestWithParam<std::tuple<std::string, bool, std::string>> {
 protected:
  void prepare(Machine& machine) const {
    ExchangeDeclare later;
    later.name = "later";
    later.type = "x-delayed-message";
    later.durable = true;
    later.arguments.set("x-delayed-type", FieldValue::text("fanout"));
    machine.management().exchanges->declare(machine.login(), "/", later, kIgnore);
    FieldTable arguments = letters_to("");
    arguments.set("x-dead-letter-strategy", FieldValue::text("at-least-once"));
    machine.declare("source", arguments);
    machine.declare("target", {}, std::get<1>(GetParam()));
    bind_to(machine, "later", "target");
    if (kind_ != "delay") machine.publish("source");
    machine.run();
  }
  void move_and_empty(Machine& machine) {
    RedriveRequest redrive;
    redrive.target = "target";
    if (kind_ == "delay") send(machine, "later");
    if (kind_ == "letter") machine.get("source", GetMode::reject_requeue_false);
    if (kind_ == "redrive")
      machine.management().retries->start_redrive(machine.login(), "/", "source", redrive, kIgnore);
    bool asked = false;
    emptied_ = false;
    machine.run([&] {
      if (count_in(machine, "target") == 1 && !std::exchange(asked, true)) empty(machine);
    });
  }
  void empty(Machine& machine) {
    const auto declare_again = [this, &machine](const auto&) {
      emptied_ = true;
      QueueDeclare target;
      target.name = "target";
      target.durable = true;
      machine.management().queues->declare(machine.login(), "/", target, kIgnore);
      bind_to(machine, "later", "target");
    };
    if (std::get<2>(GetParam()) == "purge")
      return machine.management().queues->purge(machine.login(), "/", "target", declare_again);
    machine.management().queues->remove(machine.login(), "/", "target", false, false,
                                        declare_again);
  }

  const std::string kind_ = std::get<0>(GetParam());
  bool emptied_ = false;
};

TEST_P(EmptiedTarget, TheMessageDoesNotComeBack) {
  crash_at_each_call([&](Machine& machine) { prepare(machine); },
                     [&](Machine& machine) { move_and_empty(machine); },
                     [&](Machine& machine) {
                       EXPECT_LE(count_in(machine, "source") + count_in(machine, "target"),
                                 emptied_ ? 0u : 1u);
                     });
  EXPECT_TRUE(emptied_);
}

INSTANTIATE_TEST_SUITE_P(OpenMoves, EmptiedTarget,
                         testing::Combine(testing::Values("delay", "letter", "redrive"),
                                          testing::Bool(), testing::Values("delete", "purge")));

TEST(OpenMoves, DeletingTheSourceNeitherLosesNorDoublesALetter) {
  const auto prepare = [](Machine& machine) {
    machine.declare("source", letters_to(""));
    machine.declare("target");
    machine.publish("source");
  };
  const auto act = [](Machine& machine) {
    machine.get("source", GetMode::reject_requeue_false);
    bool asked = false;
    machine.run([&] {
      const auto source = machine.management().queues->find("/", "source");
      if (source && source->numbers[Figure::dead_lettering] == 1 && !std::exchange(asked, true))
        machine.management().queues->remove(machine.login(), "/", "source", false, false, kIgnore);
    });
  };
  crash_at_each_call(prepare, act, [](Machine& machine) {
    EXPECT_EQ(count_in(machine, "source") + count_in(machine, "target"), 1u);
  });
}

std::string reasons_in(Machine& machine, const std::string& queue) {
  std::string reasons;
  const auto collect = [&](const auto& messages) {
    for (const GotMessage& message : *messages) {
      const auto headers =
          FieldTable::decode(PropertiesView::parse(as_bytes(message.header))->headers);
      reasons += *headers->find("x-last-death-reason")->text();
    }
  };
  machine.management().queues->get_messages(machine.login(), "/", queue, 2,
                                            GetMode::ack_requeue_true, 1, collect);
  machine.run();
  return reasons;
}

TEST(OpenMoves, AllTargetsGetTheSameReason) {
  const auto prepare = [](Machine& machine) {
    FieldTable arguments = letters_to("amq.fanout");
    arguments.set("x-max-length", FieldValue::int64(1));
    machine.declare("source", arguments);
    for (const char* queue : {"left", "right"}) {
      machine.declare(queue);
      bind_to(machine, "amq.fanout", queue);
    }
    machine.publish("source");
  };
  const auto act = [](Machine& machine) {
    send(machine, "");
    machine.run();
  };
  std::string left;
  crash_at_each_call(prepare, act, [&](Machine& machine) {
    left = reasons_in(machine, "left");
    EXPECT_EQ(reasons_in(machine, "right"), left);
  });
  EXPECT_EQ(left, "maxlen");
}

TEST(OpenMoves, Rule41_ARefusedPublishIsHeldAndNeverReady) {
  bool answered = false;
  const auto prepare = [](Machine& machine) {
    FieldTable arguments = letters_to("");
    arguments.set("x-max-length", FieldValue::int64(1));
    arguments.set("x-overflow", FieldValue::text("reject-publish-dlx"));
    arguments.set("x-dead-letter-strategy", FieldValue::text("at-least-once"));
    machine.declare("source", arguments);
    machine.publish("source");
  };
  const auto act = [&](Machine& machine) {
    answered = false;
    send(machine, "", [&](const auto&) { answered = true; });
    machine.run();
  };
  crash_at_each_call(prepare, act, [&](Machine& machine) {
    EXPECT_EQ(machine.ready("source"), 1u);
    const bool held = machine.left_in("source") == 2;
    EXPECT_TRUE(held || !answered);
    machine.declare("target");
    for (int i = 0; i < 20; ++i) machine.run();
    EXPECT_EQ(reasons_in(machine, "target"), held ? "maxlen" : "");
  });
  EXPECT_TRUE(answered);
}

}  // namespace
}  // namespace tarry::sim
