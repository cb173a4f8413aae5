// What a session of a cluster's leader holds back until the followers have answered.
#include "tarrymq/runtime/lead_check.h"
#include "unit/session/harness.h"

namespace tarry::testing {
namespace {

struct FakeLeadCheck final : LeadCheck {
  Mark mark() const override { return position; }
  bool led_after(Mark then) const override { return passed > then; }
  void when_led_after(Mark, Task task) override { waiters.push_back(std::move(task)); }
  /// The followers acknowledge a new position.
  void pass() {
    passed = ++position;
    for (Task& task : std::exchange(waiters, {})) task();
  }

  Mark position = 1, passed = 1;
  std::vector<Task> waiters;
};

class UnprovenLead : public SessionTest {
 protected:
  void SetUp() override {
    settings.lead_check = &check_;
    access.vhost->add("q");
    open_connection();
    open_channel(1);
    say(1, method::ConfirmSelect{});
    expect(1, method_id::confirm_select_ok);
  }
  void TearDown() override {
    on_shard([&] { connection.reset(); });
  }

  FakeLeadCheck check_;
};

TEST_F(UnprovenLead, APublishWhoseOwnChangeHasPassedAsksNobody) {
  queue().confirm_at_once = false;
  publish(1, "", "q", "stored");
  expect_nothing();
  EXPECT_TRUE(check_.waiters.empty());
  check_.pass();
  on_shard([&] { queue().confirm(1, 1); });
  expect(1, method_id::basic_ack);
}

TEST_F(UnprovenLead, ManyConfirmsShareOneQuestion) {
  for (int n = 0; n < 50; ++n) {
    publish(1, "", n % 2 == 0 ? "q" : "nowhere", "m");
    expect_nothing();
  }
  EXPECT_EQ(check_.waiters.size(), 1u);
  check_.pass();
  expect(1, method_id::basic_ack);
}

TEST_F(UnprovenLead, AnAnswerToAnEarlierQuestionProvesNothingAboutALaterPublish) {
  publish(1, "", "nowhere", "early");
  expect_nothing();
  ++check_.position;
  publish(1, "", "nowhere", "late");
  expect_nothing();
  check_.passed = check_.position;
  std::exchange(check_.waiters, {}).at(0)();
  EXPECT_EQ(as<method::BasicAck>(take().at(0)).delivery_tag, 1u);
  EXPECT_EQ(got.size(), 1u);
  EXPECT_EQ(check_.waiters.size(), 1u);
}

TEST_F(UnprovenLead, EachReturnIsFollowedByItsOwnConfirmAndInputWaitsMeanwhile) {
  for (int n = 0; n < 2; ++n) publish(1, "", "nowhere", "back", true);
  expect_nothing();
  publish(1, "", "q", "later");
  expect_nothing();
  EXPECT_TRUE(queue().published.empty());
  check_.pass();
  std::vector<uint32_t> methods;
  for (const Got& one : take()) {
    if (one.type == FrameType::method) methods.push_back(one.id());
  }
  EXPECT_EQ(methods, (std::vector<uint32_t>{method_id::basic_return, method_id::basic_ack,
                                            method_id::basic_return, method_id::basic_ack}));
  EXPECT_EQ(queue().published.size(), 1u);
}

}  // namespace
}  // namespace tarry::testing
