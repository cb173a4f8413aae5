// An order for waiting messages is held up between finding them and taking them out.
#include <gtest/gtest.h>

#include "support/queue_world.h"
#include "tarrymq/queue/waiting.h"

namespace tarry::test {
namespace {

class HeldUpOrder : public QueueWorld {
 protected:
  /// Four of the messages fill the dead-letter stage, which does not answer yet.
  void hold_up_an_order() {
    retry_queue(60'000);
    dead_letter_to("dead");
    declare();
    park(8, 1 << 20);
    letters_->answer.reset();
    order(WaitingAct::dead_letter);
    wait_until([this] { return letters_->letters.size() == 4; });
  }
  void park(int count, size_t bytes) {
    for (int i = 0; i < count; ++i) {
      publish({.body = std::string(bytes, 'm')});
      settle(Outcome::nack_requeue, {*get()});
    }
    turns();
  }
  void order(WaitingAct act) {
    ++open_;
    on_shard([&] {
      queue_->act_on_waiting({.act = act}, [this](const WaitingOutcome& outcome) {
        affected_ += outcome.affected;
        --open_;
      });
    });
  }
  void let_it_finish() {
    letters_->answer = DeadLetterResult::stored;
    on_shard([this] { letters_->answer_all(SIZE_MAX); });
    wait_until([this] { return open_ == 0; });
    turns();
  }

  uint64_t affected_ = 0, open_ = 0;
};

TEST_F(HeldUpOrder, AnotherOrderDoesNotTakeTheSameMessages) {
  hold_up_an_order();
  order(WaitingAct::redeliver);
  let_it_finish();
  EXPECT_EQ(affected_, 8u);
  EXPECT_EQ(delayed() + ready(), 0u);
}

TEST_F(HeldUpOrder, AListingDoesNotHideThatMessagesCameDue) {
  hold_up_an_order();
  advance(60'001);
  ++open_;
  on_shard([this] {
    queue_->list_waiting({.due_before_ms = 1}, [this](const WaitingPage&) { --open_; });
  });
  let_it_finish();
  EXPECT_EQ(affected_, 4u);
  EXPECT_EQ(ready(), 4u);
}

}  // namespace
}  // namespace tarry::test
