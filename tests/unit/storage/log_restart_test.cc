// Tests the cost of the delivery notes and of the search for expirations.
#include "log_fixture.h"

namespace tarry {
namespace {

using LogRestart = LogTest;

TEST_F(LogRestart, TheSearchReadsNothingOfABacklogWithoutExpirations) {
  segment_bytes_ = 64U << 10;
  open();
  append_many(300);
  reopen();
  ASSERT_GT(log_->segment_count(), 2U);
  TtlSearch search;
  Fetched fetched;
  EXPECT_EQ(log_->next_recovered(search, fetched), Fetch::none);
}

TEST_F(LogRestart, RepeatedLooksAtNeighboursWriteOneNote) {
  open();
  append_many(50);  // these fit in one segment
  const Position first = deliver();
  drain();
  const uint64_t before = log_->disk_bytes();
  for (int i = 0; i < 3; ++i) {
    log_->note_no_delivery({first, 50}, 0);
    log_->hand_over_all();
    settle_down();
  }
  constexpr uint64_t kNoteBytes = 24, kMarkBytes = 16;
  EXPECT_EQ(log_->disk_bytes() - before, kNoteBytes + kMarkBytes);
  reopen();
  for (int i = 0; i < 50; ++i) {
    deliver();
    EXPECT_FALSE(last_.redelivered);
  }
}

}  // namespace
}  // namespace tarry
