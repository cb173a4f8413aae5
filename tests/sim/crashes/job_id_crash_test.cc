// A replacement, a cancel, a publish into a window and a late acknowledgement, with a crash at
// every call of the disk and at the confirm, and with all that a disk may show afterwards.
#include <gtest/gtest.h>

#include "sim/sim_link.h"
#include "sim/sim_machine.h"
#include "sim/text_sink.h"
#include "tarrymq/amqp/frame_encoder.h"
#include "tarrymq/broker/management/failures.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shard.h"

namespace tarry::sim {
namespace {

constexpr int64_t kJobHourMs = 3'600'000;

/// A broker with one connection. All messages go to the queue "jobs" and have the same id.
class JobMachine : public Machine {
 public:
  explicit JobMachine(MachineDisk& disk) : Machine(disk, {1, false}) {
    EXPECT_TRUE(start());
    link_ = std::make_shared<SimLink>(broker(), 0, shard(0), session_, SIZE_MAX,
                                      SimLink::Ends{[](uint64_t) {}, [] {}});
    link_->start();
    link_->write(kProtocolHeader);
    say(method::ConnectionStartOk{as_bytes(no_fields_), "PLAIN", {"\0guest\0guest", 12}, "en_US"},
        0);
    say(method::ConnectionTuneOk{0, kFrameMax, 0}, 0);
    say(method::ConnectionOpen{"/"}, 0);
    say(method::ChannelOpen{});
    say(method::ConfirmSelect{});
  }
  ~JobMachine() {
    run_as_shard(link_->shard(), [this] { link_->destroy(); });
  }

  void declare_jobs(FieldTable arguments) {
    arguments.set("x-job-id-by", FieldValue::text("message-id"));
    arguments.set("x-job-due-by", FieldValue::text("header:eta"));
    arguments.set("x-max-priority", FieldValue::int64(1));
    declare("jobs", std::move(arguments));
  }
  void publish_job(const std::string& body, uint8_t priority = 0, bool planned = false) {
    PropertiesBuilder properties;
    properties.delivery_mode = 2;
    properties.priority = priority;
    properties.message_id = "7";
    const auto now_ms = static_cast<int64_t>(clock().system_now().floor_ms());
    if (planned) properties.headers.emplace().set("eta", FieldValue::int64(now_ms + kJobHourMs));
    send("", properties, body);
  }
  void publish_other_job() {
    PropertiesBuilder properties;
    properties.delivery_mode = 2;
    properties.message_id = "8";
    send("", properties, "other job");
  }
  void cancel_job() {
    PropertiesBuilder properties;
    properties.headers.emplace().set("x-retry-cancel", FieldValue::text("7"));
    send("amq.retry", properties, "");
  }
  void hold_job() { say(method::BasicGet{"jobs", false}); }
  void retry_failures() {
    clock().advance_ms(kJobHourMs);  // It begins anew with each start, and so before the failures.
    management().failures->act(login(), "/",
                               {.filter = {.states = {MessageState::dead, MessageState::dropped}}},
                               [](const auto&) {});
    run();
  }
  /// A second channel takes the job, and commits its acknowledgement in acknowledge_job().
  void begin_job() {
    say(method::ChannelOpen{}, 2);
    say(method::TxSelect{}, 2);
    say(method::BasicGet{"jobs", false}, 2);
    commits_ = true;
  }
  void acknowledge_job() {
    say(method::BasicAck{1, false}, 2);
    say(method::TxCommit{}, 2);
  }
  void consume_jobs(const char* queue = "jobs") {
    say(method::BasicConsume{queue, queue, false, true, false, false, as_bytes(no_fields_)});
  }
  /// Returns whether the commit, or else the last publish or cancel, has been confirmed.
  bool confirmed() const {
    TextSink one, several;
    if (commits_) {
      append_method(one, 2, method::TxCommitOk{});
      return has_received(one.text);
    }
    append_method(one, 1, method::BasicAck{publishes_, false});
    append_method(several, 1, method::BasicAck{publishes_, true});
    return has_received(one.text) || has_received(several.text);
  }
  bool has_received(const std::string& text) const {
    return link_->look_ahead().find(text) != std::string::npos;
  }
  /// Receives all that the queue has, even if it is planned.
  void drain() {
    consume_jobs();
    run();
    clock().advance_ms(2 * kJobHourMs);
    run();
  }

 private:
  static constexpr uint32_t kFrameMax = 4096;

  template <class M>
  void say(const M& method, uint16_t channel = 1) {
    TextSink sink;
    append_method(sink, channel, method);
    write(sink);
  }
  void send(const char* exchange, const PropertiesBuilder& properties, const std::string& body) {
    ++publishes_;
    say(method::BasicPublish{exchange, "jobs"});
    TextSink sink;
    const std::string header = properties.build(body.size());
    append_content(sink, 1, as_bytes(header), as_bytes(body), kFrameMax);
    write(sink);
  }
  void write(const TextSink& sink) {
    link_->write(sink.text);
    link_->arrive(SIZE_MAX);
  }

  const SessionSettings session_{};
  const std::string no_fields_ = FieldTable().encode();
  std::shared_ptr<SimLink> link_;
  uint64_t publishes_ = 0;
  bool commits_ = false;
};

using JobStep = std::function<void(JobMachine&)>;
/// It gets the restarted broker, and whether the request was confirmed.
using JobCheck = std::function<void(JobMachine&, bool)>;

void check_each_reboot(const MachineDisk& crashed, uint32_t seed, bool confirmed,
                       const JobCheck& check) {
  for (const auto survives : FaultyFileSystem::kAllWays) {
    SCOPED_TRACE("way " + std::to_string(static_cast<int>(survives)));
    MachineDisk disk = crashed.copy();
    disk.files->reboot(survives, seed);
    JobMachine machine(disk);
    check(machine, confirmed);
  }
}

void crash_during(const JobStep& prepare, const JobStep& request, const JobCheck& check) {
  (void)set_log_level("off");
  bool crashed = true;
  for (uint32_t n = 1; crashed && !testing::Test::HasFailure(); ++n) {
    SCOPED_TRACE("crash at call " + std::to_string(n));
    MachineDisk disk{std::make_unique<FaultyFileSystem>(), {}}, at_confirm;
    {
      JobMachine machine(disk);
      prepare(machine);
      machine.run();
      machine.slow_down_syncs();
      disk.files->crash_at(n);
      request(machine);
      machine.run([&] {
        if (!at_confirm.files && machine.confirmed()) at_confirm = disk.copy();
      });
    }
    crashed = disk.files->crashed();
    ASSERT_TRUE(crashed || at_confirm.files);
    check_each_reboot(disk, n, at_confirm.files != nullptr, check);
    if (!crashed) check_each_reboot(at_confirm, n, true, check);
  }
}

/// The queue has an old job, which is ready, planned or with a consumer.
void crash_with_old_job(const JobStep& request, const JobCheck& check) {
  for (const std::string_view state : {"ready", "planned", "held"}) {
    SCOPED_TRACE(state);
    const auto prepare = [state](JobMachine& machine) {
      machine.declare_jobs({});
      machine.publish_job("old job", 0, state == "planned");
      machine.run();
      if (state == "held") machine.hold_job();
    };
    crash_during(prepare, request, check);
  }
}

TEST(JobIdCrash, J12_AReplacementLeavesEitherOrBothAndAfterItsConfirmTheNew) {
  // The large one bypasses the journal, and goes to another log.
  for (const uint8_t priority : {0, 1}) {
    const std::string body = "new job" + std::string(priority == 0 ? 0 : 100'000, '.');
    crash_with_old_job(
        [&](JobMachine& machine) { machine.publish_job(body, priority); },
        [](JobMachine& machine, bool confirmed) {
          machine.drain();
          EXPECT_TRUE(machine.has_received("old job") || machine.has_received("new job"));
          EXPECT_FALSE(confirmed && machine.has_received("old job"));
        });
  }
}

TEST(JobIdCrash, J16_AConfirmedCancelLasts) {
  crash_with_old_job(&JobMachine::cancel_job, [](JobMachine& machine, bool confirmed) {
    if (!confirmed) machine.cancel_job();
    machine.run();
    EXPECT_TRUE(confirmed || machine.confirmed());
    machine.drain();
    EXPECT_FALSE(machine.has_received("old job"));
  });
}

/// The queue has an old job, which has gone to the trash or to a dead-letter queue.
void crash_with_failed_job(const JobStep& request, const JobCheck& check) {
  for (const bool to_trash : {true, false}) {
    SCOPED_TRACE(to_trash);
    const auto prepare = [to_trash](JobMachine& machine) {
      FieldTable arguments;
      arguments.set("x-dead-letter-exchange", FieldValue::text(to_trash ? "missing" : ""));
      arguments.set("x-dead-letter-routing-key", FieldValue::text("dead"));
      machine.declare("dead", {});
      machine.declare_jobs(arguments);
      machine.publish_job("old job");
      machine.run();
      machine.get("jobs", GetMode::reject_requeue_false);
    };
    crash_during(prepare, request, check);
  }
}

TEST(JobIdCrash, J28_AfterAConfirmedCancelOrReplacementNoRetryRunsTheJob) {
  const JobStep replace = [](JobMachine& machine) { machine.publish_job("new job"); };
  for (const JobStep& request : {JobStep(&JobMachine::cancel_job), replace}) {
    crash_with_failed_job(request, [](JobMachine& machine, bool confirmed) {
      machine.drain();
      machine.retry_failures();
      EXPECT_FALSE(confirmed && machine.has_received("old job"));
    });
  }
}

TEST(JobIdCrash, J28_AFailureIsKnownAfterAStart) {
  const auto request = [](JobMachine& machine) { machine.publish_other_job(); };
  for (const bool cancels : {true, false}) {
    crash_with_failed_job(request, [cancels](JobMachine& machine, bool) {
      if (cancels) machine.cancel_job();
      machine.drain();
      machine.retry_failures();
      EXPECT_NE(machine.has_received("old job"), cancels);
    });
  }
}

TEST(DeadlineCrash, J24_ACommittedLateAcknowledgementLasts) {
  for (const std::string_view state : {"waiting", "ready", "held", "at its limit"}) {
    SCOPED_TRACE(state);
    const auto prepare = [state](JobMachine& machine) {
      FieldTable arguments;
      arguments.set("x-job-deadline", FieldValue::int64(10'000));
      arguments.set("x-delayed-retry-min", FieldValue::int64(state == "waiting" ? kJobHourMs : 1));
      arguments.set("x-delivery-limit", FieldValue::int64(state == "at its limit" ? 0 : 1));
      arguments.set("x-dead-letter-exchange", FieldValue::text(""));
      arguments.set("x-dead-letter-routing-key", FieldValue::text("dead"));
      machine.declare("dead", {});
      machine.declare("jobs", std::move(arguments));
      machine.publish_job("slow job");
      machine.run();
      machine.begin_job();
      for (int s = 0; s < 15; ++s, machine.clock().advance_ms(1000)) machine.run();
      if (state == "held") machine.hold_job();
    };
    int returns = 0;
    crash_during(prepare, &JobMachine::acknowledge_job, [&](JobMachine& machine, bool confirmed) {
      machine.consume_jobs("dead");
      machine.drain();
      EXPECT_FALSE(confirmed && machine.has_received("slow job"));
      returns += machine.has_received("slow job");
    });
    EXPECT_GT(returns, 0) << "no crash came before the acknowledgement";
  }
}

TEST(JobIdCrash, J13_AConfirmedDuplicateIsInTheTrashAndNeverInTheQueue) {
  const auto prepare = [](JobMachine& machine) {
    FieldTable arguments;
    arguments.set("x-job-keep", FieldValue::text("first"));
    machine.declare_jobs(arguments);
    machine.publish_job("first try");
  };
  const auto request = [](JobMachine& machine) { machine.publish_job("second try", 1); };
  crash_during(prepare, request, [](JobMachine& machine, bool confirmed) {
    machine.drain();
    EXPECT_TRUE(machine.has_received("first try"));
    EXPECT_FALSE(machine.has_received("second try"));
    machine.management().failures->act(
        machine.login(), "/",
        {.filter = *MessageFilter::parse({{"state", "discarded"}, {"reason", "duplicate"}})},
        [](const auto&) {});
    machine.run();
    EXPECT_TRUE(!confirmed || machine.has_received("second try"));
  });
}

TEST(JobIdCrash, J14_ARepeatedPublishIsStoredOnceEvenIfTheFirstHasEnded) {
  for (const std::string_view fate : {"ready", "consumed", "cancelled"}) {
    SCOPED_TRACE(fate);
    const auto prepare = [fate](JobMachine& machine) {
      FieldTable arguments;
      arguments.set("x-job-keep", FieldValue::text("first"));
      arguments.set("x-job-window", FieldValue::int64(kJobHourMs));
      machine.declare_jobs(arguments);
      if (fate == "consumed") machine.consume_jobs();
    };
    const auto request = [fate](JobMachine& machine) {
      machine.publish_job("first try");
      if (fate == "cancelled") machine.cancel_job();  // It ends before it is written.
    };
    crash_during(prepare, request, [fate](JobMachine& machine, bool confirmed) {
      machine.publish_job("second try");
      machine.drain();
      EXPECT_TRUE(machine.confirmed());
      const bool first = machine.has_received("first try");
      const bool second = machine.has_received("second try");
      EXPECT_FALSE(second && (first || confirmed));
      EXPECT_TRUE(fate != "ready" || first || second);
    });
  }
}

}  // namespace
}  // namespace tarry::sim
