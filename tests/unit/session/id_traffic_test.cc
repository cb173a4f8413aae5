// A connection pauses for a queue that is reading its ids (job-spec 19).
#include "unit/session/harness.h"

namespace tarry::testing {
namespace {

class HeldUpPublisher : public SessionTest {
 protected:
  void open() {
    access.vhost->add("q");
    access.vhost->add("other");
    queue().figures.has_job_ids = true;
    queue().figures.judges_publishes = true;
    queue().figures.holds_up_publishers = true;
    open_connection();
    open_channel(1);
  }
  void pass_time() {
    pump();
    advance_ms(100);
    pump();
  }
  void let_go() {
    queue().figures.holds_up_publishers = false;
    pass_time();
  }
};

TEST_F(HeldUpPublisher, J19_IsNotReadUntilItsQueueHasCaughtUp) {
  open();
  publish(1, "", "other", "passes");
  publish(1, "", "q", "first");
  publish(1, "", "q", "second");
  pass_time();
  EXPECT_EQ(queue().published.size(), 1u);
  let_go();
  EXPECT_EQ(queue().published.size(), 2u);
}

TEST_F(HeldUpPublisher, J19_ACommitRestsAfterItsSlice) {
  constexpr size_t kMessages = 100;
  open();
  say(1, method::TxSelect{});
  expect(1, method_id::tx_select_ok);
  for (size_t i = 0; i < kMessages; ++i) publish(1, "", "q", std::string(4000, 'x'));
  say(1, method::TxCommit{});
  pass_time();
  EXPECT_LT(queue().published.size(), kMessages);
  let_go();
  expect(1, method_id::tx_commit_ok);
  EXPECT_EQ(queue().published.size(), kMessages);
}

}  // namespace
}  // namespace tarry::testing
