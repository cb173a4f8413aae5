#include "runtime/trickle.h"

#include <gtest/gtest.h>

namespace tarry {
namespace {

class Trickles : public testing::Test {
 protected:
  bool pauses_after_read(size_t bytes = 100, int64_t gap_ns = 50'000) {
    trickle.note_read(bytes);
    now.ns += gap_ns;
    return trickle.goes_on(now);
  }
  void begin() {
    for (int n = 1; n < Trickle::kReadsBeforePause; ++n) ASSERT_FALSE(pauses_after_read());
    ASSERT_TRUE(pauses_after_read());
  }

  Trickle trickle;
  SteadyTime now;
};

TEST_F(Trickles, GoOnAcrossTheirOwnPauses) {
  begin();
  for (int n = 0; n < 100; ++n) ASSERT_TRUE(pauses_after_read(1000, 2 * Trickle::kPauseNs));
}

TEST_F(Trickles, EndWithOutputALargeReadASilenceOrATurnWithoutInput) {
  begin();
  trickle.interrupt();
  EXPECT_FALSE(pauses_after_read());
  begin();
  EXPECT_FALSE(pauses_after_read(Trickle::kSmallBytes));
  begin();
  EXPECT_FALSE(pauses_after_read(100, 10 * Trickle::kPauseNs));
  begin();
  EXPECT_FALSE(trickle.goes_on(now));
}

TEST_F(Trickles, DoNotBeginIfAPauseWouldGatherNothing) {
  for (int n = 0; n < 100; ++n) ASSERT_FALSE(pauses_after_read(100, Trickle::kPauseNs));
}

}  // namespace
}  // namespace tarry
