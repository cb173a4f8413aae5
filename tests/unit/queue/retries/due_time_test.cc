// The values of due times, and what a planned job does to its group and after a step of the clock
// (job-spec 5, 8, 27 and 29).
#include "queue/retries/due_time.h"

#include <gtest/gtest.h>

#include <cmath>

#include "support/flow_world.h"

namespace tarry::test {
namespace {

constexpr uint64_t kMayDayMs = 1'935'385'200'000;  // 2031-05-01T07:00:00Z

std::optional<uint64_t> time_in_value(const FieldValue& value) {
  FieldTable table;
  table.set("at", value);
  const std::string bytes = table.encode();
  return time_of_day_in(find_field(as_bytes(bytes), "at").value());
}

TEST(DueTimeValues, J5_TheSizeOfANumberTellsItsUnit) {
  constexpr int64_t kMs = kMayDayMs, kTicksIn1970 = 621'355'968'000'000'000;
  for (const int64_t number :
       {kMs / 1000, kMs, kMs * 1000, kMs * 1'000'000, kMs * 10'000 + kTicksIn1970}) {
    for (const FieldValue& value :
         {FieldValue::int64(number), FieldValue::timestamp(number),
          FieldValue::text(std::to_string(number)), FieldValue{'x', std::to_string(number)},
          FieldValue{'d', static_cast<double>(number)}})
      EXPECT_EQ(time_in_value(value), kMayDayMs) << value.to_text() << value.type;
  }
  EXPECT_EQ(time_in_value({'D', FieldDecimal{0, kMs / 1000}}), kMayDayMs);
  EXPECT_EQ(time_in_value(FieldValue::text("1.9353852E12")), kMayDayMs);
}

TEST(DueTimeValues, J5_NoneIsEarly) {
  EXPECT_EQ(time_in_value({'d', 1'935'385'200.25}), kMayDayMs + 250);
  EXPECT_EQ(time_in_value(FieldValue::int64(kMayDayMs * 1000 + 1)), kMayDayMs + 1);
  for (uint64_t second = kMayDayMs / 1000; second < kMayDayMs / 1000 + 128; ++second)
    EXPECT_GE(time_in_value({'f', static_cast<float>(second)}), second * 1000);
  EXPECT_EQ(time_in_value(FieldValue::int64(kDueTimeMsMax + 999)), kDueTimeMsMax);
  EXPECT_EQ(time_in_value(FieldValue::timestamp(kDueTimeMsMax / 1000)), kDueTimeMsMax);
}

TEST(DueTimeValues, J5_ADelayIsNoTime) {
  for (const FieldValue& value :
       {FieldValue::int64(-1), FieldValue::int64(30), FieldValue::int64(86'400'000),
        FieldValue::int64(kMayDayMs / 10), FieldValue::int64(kMayDayMs * 10'000),
        FieldValue::text("30s"), FieldValue::boolean(true), FieldValue{'d', std::nan("")}})
    EXPECT_EQ(time_in_value(value), std::nullopt) << value.to_text();
  for (const FieldValue& value : {FieldValue{}, FieldValue::int32(0), FieldValue::text(""),
                                  FieldValue::text("0001-01-01T00:00:00Z")})
    EXPECT_EQ(time_in_value(value), 0U) << value.to_text();
}

class PlannedJobs : public FlowWorld {
 protected:
  static constexpr int64_t kHourMs = 3'600'000;

  PlannedJobs() {
    settings_.jobs = std::make_shared<FlowSettings>(
        FlowSettings{.job_due_by = KeySource{KeySource::Kind::header, "at"}});
  }
  void plan(Names names, int64_t in_ms) {
    FieldTable headers;
    headers.set("at",
                FieldValue::int64(static_cast<int64_t>(clock_.system_now().floor_ms()) + in_ms));
    send(names, {.headers = headers});
    settle_down();
  }
  /// Waits for the barrier, and so for the jobs that have begun.
  void settle_down() { act({.act = WaitingAct::drop, .filter = by_ids({"1-0-1-99999"})}); }
  void step(int64_t ms) {
    clock_.step_system_ms(ms);
    advance(1000);
    settle_down();
  }
  /// Returns in how many minutes the next job is due.
  uint64_t minutes_left() { return (figure(Figure::next_due_ms) - now() + 30'000) / 60'000; }
};

TEST_F(PlannedJobs, J5_AnUnreadableTimeHaltsTheJobUntilAnOperatorSendsIt) {
  apply();
  FieldTable headers;
  headers.set("at", FieldValue::text("next\nweek" + std::string(1000, 'k')));
  send("a b", {.headers = headers});
  send("c");
  EXPECT_EQ(drain(), "c");
  settle_down();
  crash();
  advance(1000 * kHourMs);
  EXPECT_EQ(drain(), "");
  EXPECT_EQ(figure(Figure::halted), 2U);
  EXPECT_EQ(act({.act = WaitingAct::redeliver}), 0U);
  WaitingOrder order{WaitingAct::redeliver};
  order.filter.emplace().halted = true;
  act(order);
  crash();
  wait_until([&] { return figure(Figure::ready) == 2; });
  EXPECT_EQ(drain(), "a/0 b/0");
}

TEST_F(PlannedJobs, J8_AGroupCountsWhileOthersWaitBehindItsPlannedJob) {
  use_groups(GroupOrder::keep);
  apply();
  send("b1");
  plan("a1 b2 c1", kHourMs);
  EXPECT_EQ(state("a"), GroupState::planned);
  EXPECT_EQ(figure(Figure::groups_planned), 0U);
  send("a2 b3");
  EXPECT_EQ(figure(Figure::groups_planned), 1U);
  EXPECT_EQ(drain(), "b1");
  EXPECT_EQ(figure(Figure::groups_planned), 2U);
  purge_group("a");
  EXPECT_EQ(figure(Figure::groups_planned), 1U);
  advance(kHourMs);
  EXPECT_EQ(figure(Figure::groups_planned), 0U);
}

TEST_F(PlannedJobs, J27_TheyFollowAStepForward) {
  apply();
  plan("c", 3 * kHourMs);
  plan("a b", kHourMs);
  step(2 * kHourMs);
  wait_until([&] { return figure(Figure::planned) == 1 && minutes_left() == 60; });
  EXPECT_EQ(drain(), "a b");
}

TEST_F(PlannedJobs, J27_NoneIsEarlyEvenIfTheStepComesJustBeforeItsTime) {
  apply();
  plan("a", 10);
  clock_.step_system_ms(-kHourMs);
  advance(10);
  wait_until([&] { return minutes_left() == 60; });
  EXPECT_EQ(drain(), "");
  advance(kHourMs);
  wait_until([&] { return figure(Figure::planned) == 0; });
  EXPECT_EQ(drain(), "a");
}

TEST_F(PlannedJobs, J27_AStartFindsThoseOfAnotherClock) {
  apply();
  plan(many("a", 3000), 3 * kHourMs);
  for (const uint64_t minutes : {120, 60}) {
    clock_.step_system_ms(kHourMs);
    crash();
    wait_until([&] { return minutes_left() == minutes; });
  }
  advance(kHourMs - 1);
  EXPECT_EQ(figure(Figure::planned), 3000U);
  advance(1);
  wait_until([&] { return ready() == 3000; });
}

TEST_F(PlannedJobs, J27_ATimeThatAnOperatorHasChosenStays) {
  apply();
  plan("a", kHourMs);
  EXPECT_EQ(act({.act = WaitingAct::postpone, .delay_ms = 2 * kHourMs, .purges = true}), 1U);
  step(5 * kHourMs);
  restart();
  settle_down();
  EXPECT_EQ(minutes_left(), 120U);
  EXPECT_EQ(act({.act = WaitingAct::redeliver, .purges = true}), 1U);
  step(-10 * kHourMs);
  restart();
  wait_until([&] { return figure(Figure::planned) == 0; });
  EXPECT_EQ(drain(), "a");
}

TEST_F(PlannedJobs, J8_WithoutAnExchangeATtlStartsAtTheDueTime) {
  settings_.dead_letter_exchange.reset();
  settings_.message_ttl_ms = 1000;
  apply();
  plan("a b", kHourMs);
  plan("c", 2 * kHourMs);
  act({.act = WaitingAct::postpone,
       .filter = *MessageFilter::parse({{"state", "planned"}}),
       .delay_ms = 1});
  restart();  // The last park events do not say when the TTL starts.
  advance(kHourMs + 900);
  wait_until([&] { return ready() == 2; });
  EXPECT_EQ(gets(1), "a");
  advance(200);
  EXPECT_EQ(ready(), 0U);
  EXPECT_EQ(figure(Figure::planned), 1U);
}

TEST_F(PlannedJobs, J8_AnExpirationInABacklogWaitsForTheDueTimeToo) {
  settings_.dead_letter_exchange.reset();
  const auto due_by = std::exchange(settings_.jobs, nullptr);
  apply();
  FieldTable headers;
  headers.set("at",
              FieldValue::int64(static_cast<int64_t>(clock_.system_now().floor_ms()) + kHourMs));
  send("a");
  send("b", {.expiration = "1000", .headers = headers});
  settings_.jobs = due_by;
  apply();
  advance(kHourMs + 900);
  EXPECT_EQ(drain(), "a b");
}

TEST_F(PlannedJobs, J27_ATtlStillCountsElapsedTime) {
  dead_letter_to("dead");
  settings_.message_ttl_ms = 2 * kHourMs;
  apply();
  plan("a", kHourMs);
  step(-5 * kHourMs);
  wait_until([&] { return minutes_left() == 120; });
  advance(2 * kHourMs);
  wait_until([&] { return figure(Figure::planned) == 0; });
  EXPECT_EQ(drain(), "");
}

class DeliveryTimes : public PlannedJobs {
 protected:
  DeliveryTimes() {
    identity_.type = QueueType::quorum;
    due_by_ = std::exchange(settings_.jobs, nullptr);
  }
  int64_t in_ms(int64_t ms) { return static_cast<int64_t>(clock_.system_now().floor_ms()) + ms; }
  void send_for(Names names, const FieldValue& time, FieldTable headers = {}) {
    headers.set("x-opt-delivery-time", time);
    send(names, {.headers = headers});
    settle_down();
  }
  void pass_an_hour(uint64_t planned_after) {
    advance(kHourMs);
    wait_until([&] { return figure(Figure::planned) == planned_after; });
  }

  std::shared_ptr<const FlowSettings> due_by_;
};

TEST_F(DeliveryTimes, J29_IntegersHaveMillisecondsAndTimestampsSeconds) {
  apply();
  send_for("a", FieldValue::int64(in_ms(kHourMs)));
  send_for("b", FieldValue::timestamp(in_ms(2 * kHourMs) / 1000));
  send_for("c", FieldValue::int64(INT64_MAX));
  for (const FieldValue& value :
       {FieldValue::int64(in_ms(-1)), FieldValue::int64(-1), FieldValue::int32(INT32_MAX),
        FieldValue::int64(in_ms(kHourMs) / 1000), FieldValue::timestamp(1), FieldValue{}}) {
    send_for("d", value);
    EXPECT_EQ(drain(), "d") << value.to_text();
  }
  crash();
  pass_an_hour(2);
  EXPECT_EQ(drain(), "a");
  pass_an_hour(1);
  EXPECT_EQ(drain(), "b");
}

TEST_F(DeliveryTimes, J29_NoOtherValueMeansNow) {
  apply();
  send_for("a", FieldValue{'d', static_cast<double>(in_ms(kHourMs))});
  send_for("b", FieldValue::text(std::to_string(in_ms(kHourMs) + 1)));
  send_for("c", FieldValue::text("in an hour"));
  EXPECT_EQ(drain(), "");
  advance(kHourMs + 1000);
  wait_until([&] { return figure(Figure::planned) == 0; });
  EXPECT_EQ(drain(), "a b");
  EXPECT_EQ(figure(Figure::halted), 1U);
}

TEST_F(DeliveryTimes, J29_AClassicQueueIgnoresThem) {
  identity_.type = QueueType::classic;
  apply();
  send_for("a", FieldValue::int64(in_ms(kHourMs)));
  EXPECT_EQ(drain(), "a");
}

TEST_F(DeliveryTimes, J29_TheLaterOfTwoTimesCounts) {
  settings_.jobs = due_by_;
  apply();
  FieldTable headers;
  headers.set("at", FieldValue::int64(in_ms(2 * kHourMs)));
  send_for("a", FieldValue::int64(in_ms(kHourMs)), headers);
  send_for("b", FieldValue::int64(in_ms(3 * kHourMs)), headers);
  send_for("c", FieldValue::int64(in_ms(kHourMs)));
  for (const auto& [left, name] : {std::pair{2, "c"}, {1, "a"}, {0, "b"}}) {
    pass_an_hour(left);
    EXPECT_EQ(drain(), name);
  }
}

TEST_F(DeliveryTimes, J29_ASettingThatNamesTheHeaderDecidesItsUnit) {
  settings_.jobs = std::make_shared<FlowSettings>(
      FlowSettings{.job_due_by = KeySource{KeySource::Kind::header, "x-opt-delivery-time"}});
  apply();
  send_for("a", FieldValue::int64(in_ms(kHourMs) * 1000));
  EXPECT_EQ(minutes_left(), 60U);
}

TEST_F(DeliveryTimes, J29_ADeadLetterQueueIgnoresThemAndABacklogIsNotEarly) {
  settings_.takes_dead_letters = true;
  apply();
  send("a");
  send_for("b", FieldValue::int64(in_ms(kHourMs)));
  send("c");
  EXPECT_EQ(ready(), 3U);
  settings_.takes_dead_letters = false;
  apply();
  EXPECT_EQ(drain(), "a c");
  pass_an_hour(0);
  EXPECT_EQ(drain(), "b");
}

TEST_F(DeliveryTimes, J29_TheyFollowTheClock) {
  apply();
  send_for("a", FieldValue::int64(in_ms(3 * kHourMs)));
  step(2 * kHourMs);
  wait_until([&] { return minutes_left() == 60; });
}

}  // namespace
}  // namespace tarry::test
