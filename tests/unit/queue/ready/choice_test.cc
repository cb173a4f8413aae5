// A queue finds the message that should go next, wherever it is and however many others surround it
// (flow-spec 22, 23 and 28, and job-spec 7).
#include <gtest/gtest.h>

#include "support/flow_world.h"

namespace tarry::test {
namespace {

class Choice : public FlowWorld {
 protected:
  static constexpr int64_t kDelayMs = 50;

  Choice() {
    retry_queue(kDelayMs, 1, 1000);
    settings_.jobs = std::make_shared<FlowSettings>(
        FlowSettings{.job_due_by = KeySource{KeySource::Kind::header, "at"}});
  }
  void plan(Names names, int64_t in_ms) {
    FieldTable headers;
    headers.set("at",
                FieldValue::int64(static_cast<int64_t>(clock_.system_now().floor_ms()) + in_ms));
    send(names, {.headers = headers});
  }
  /// Publishes the messages, and leaves them unacknowledged with a consumer that takes no others.
  void send_and_hold(Names names) {
    send(names);
    work(1);
    cancel(1);
    ASSERT_EQ(split(seen()).size(), split(names).size());
  }
};

struct HealthyJobRow {
  const char* name;
  bool groups;
  const char* key;
  bool planned;
};
void PrintTo(const HealthyJobRow& row, std::ostream* out) { *out << row.name; }

constexpr HealthyJobRow kHealthyJobRows[] = {
    {"NoGroups_Published", false, "", false}, {"NoGroups_Planned", false, "", true},
    {"NoKey_Published", true, "", false},     {"NoKey_Planned", true, "", true},
    {"OneKey_Published", true, "a", false},   {"OneKey_Planned", true, "a", true},
};

class HealthyJob : public Choice, public ::testing::WithParamInterface<HealthyJobRow> {};
INSTANTIATE_TEST_SUITE_P(UnderABreaker, HealthyJob, ::testing::ValuesIn(kHealthyJobRows),
                         ::testing::PrintToStringParamName());

TEST_P(HealthyJob, F22_ItWaitsOnlyForTheFirstPause) {
  const std::string key = GetParam().key, healthy = key + "9";
  if (GetParam().groups) use_groups();
  flow_.breaker_failures = 5;
  flow_.breaker_probe_max_ms = 10'000;
  apply();
  send(many(key, 5));
  nack(gets());
  work(1, 1);
  for (const int64_t pause_ms : {100, 200, 400, 800, 1600, 3200, 6400, 10'000}) {
    ASSERT_EQ(after(pause_ms - 1), "") << pause_ms;
    const std::string probe = after(1);
    ASSERT_NE(probe, "") << pause_ms;
    ASSERT_EQ(nack(probe), "");
  }
  if (GetParam().planned) {
    plan(healthy, 2000);
    ASSERT_EQ(after(1999), "");
    advance(1);
  } else {
    send(healthy);
  }
  EXPECT_EQ(after(100), healthy);
}

/// Probes search from both ends by turns, so each job has 300 retries on either side.
TEST_F(Choice, J7_ADueJobAmongManyDueRetriesIsTheProbe) {
  flow_.breaker_failures = 5;
  apply();
  send_and_hold(many("a", 300) + " " + many("b", 300));
  nack(many("a", 300));
  plan("job1 job2", kDelayMs + 10);
  advance(20);
  nack(many("b", 300));
  advance(100);
  ASSERT_EQ(ready(), 602u);
  ASSERT_EQ(gets(), "job2");
  nack("job2");
  advance(200);
  EXPECT_EQ(gets(), "job1");
}

TEST_F(Choice, F23_APeekedNewMessageBehindManyRequeuedOnesIsTheProbe) {
  flow_.breaker_failures = 1;
  apply();
  send_and_hold("bad1 " + many("a", 2000));
  tell("bad1", word("", 3'600'000));
  recover(many("a", 2000));
  send("new1 new2");
  sink_.replies.clear();
  on_shard([&] {
    for (int n = 0; n < 2002; ++n) queue_->peek(here(), ++token_);
  });
  wait_until([&] { return sink_.replies.size() == 2002; });
  for (const auto& reply : sink_.replies) out_[reply.got.value().body] = reply.got.value();
  end(Outcome::put_back, many("a", 2000) + " new1 new2");
  advance(100);
  ASSERT_EQ(gets(), "new2");
  nack("new2");
  advance(200);
  EXPECT_EQ(gets(), "new1");
}

/// Others lie between the suspects, so that they do not form one run.
TEST_F(Choice, F28_ABusyConnectionGetsSuspectsAndOtherMessagesInTheUsualOrder) {
  flow_.isolate_suspects = true;
  apply();
  std::string names, expected = "plain1/1";
  for (int n = 0; n < 300; ++n) {
    append(names, "a" + std::to_string(n) + " b" + std::to_string(n));
    if (n > 0) append(expected, "a" + std::to_string(n) + "/0");
  }
  send_and_hold(names);
  ack(many("b", 300));
  send("plain1 plain2 busy1");
  ASSERT_EQ(split(gets(3, 2)).size(), 3u);
  lose(1);
  end(Outcome::channel_closed, gets(300, 3));
  nack("plain1");
  recover("plain2");
  advance(kDelayMs);
  ASSERT_EQ(figure(Figure::suspects), 300u);
  EXPECT_EQ(gets(1000, 2), expected + " plain2/1");
}

}  // namespace
}  // namespace tarry::test
