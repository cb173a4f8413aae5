// The clock file under a power loss or an error at every call. This also covers replace_file().
#include <gmock/gmock.h>

#include "main/broker_time.h"
#include "support/faulty_file_system.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

/// Each value is an offset of whole hours, so that the time a test takes does not matter.
class ClockFile : public testing::Test {
 protected:
  static constexpr int64_t kHourNs = 3'600'000'000'000;
  // The first value has the longest line, so a leftover of it would show in the later ones.
  static constexpr int64_t kFirst = 1000, kSecond = 20, kThird = 3, kAbsent = -1, kUnusable = -2;

  ClockFile() {
    (void)set_log_level("off");
    EXPECT_FALSE(disk_.make_directory("/d"));
    EXPECT_FALSE(disk_.sync_directory("/"));
  }
  static void store(FaultyFileSystem& disk, int64_t hours) {
    BrokerTimeFile(disk, "/d").keep(SystemClock(hours * kHourNs), true);
  }
  static int64_t stored(FaultyFileSystem& disk) {
    if (!disk.exists("/d/clock")) return kAbsent;
    const auto time = BrokerTimeFile(disk, "/d").read();
    return time && *time ? ((*time)->offset_ns + kHourNs / 2) / kHourNs : kUnusable;
  }
  /// Cuts the power in every way. The file must have one of the two values, and the next write
  /// must work in spite of what was left behind.
  static void expect_after_power_loss(const FaultyFileSystem& disk, int64_t one, int64_t other) {
    for (const auto way : FaultyFileSystem::kAllWays) {
      for (uint32_t seed = 0; seed < 8; ++seed) {
        SCOPED_TRACE(testing::Message() << "way " << static_cast<int>(way) << ", seed " << seed);
        const auto rebooted = disk.clone();
        rebooted->reboot(way, seed);
        EXPECT_THAT(stored(*rebooted), testing::AnyOf(one, other));
        store(*rebooted, kThird);
        EXPECT_EQ(stored(*rebooted), kThird);
      }
    }
  }
  void crash_at_every_call(int64_t before, int64_t after) {
    for (uint64_t call = 1;; ++call) {
      SCOPED_TRACE(testing::Message() << "crash at call " << call);
      const auto disk = disk_.clone();
      disk->crash_at(call);
      store(*disk, after);
      expect_after_power_loss(*disk, disk->crashed() ? before : after, after);
      if (disk->crashed()) continue;
      EXPECT_GT(call, 4u);
      return;
    }
  }

  FaultyFileSystem disk_;
};

TEST_F(ClockFile, APowerLossDuringTheFirstWriteLeavesNoFileOrTheValue) {
  crash_at_every_call(kAbsent, kFirst);
}

TEST_F(ClockFile, APowerLossLeavesTheOldOrTheNewValue) {
  store(disk_, kFirst);
  crash_at_every_call(kFirst, kSecond);
}

TEST_F(ClockFile, AnErrorLeavesTheOldOrTheNewValueAndTheWriteIsRepeated) {
  store(disk_, kFirst);
  for (uint64_t bad = 1;; ++bad) {
    SCOPED_TRACE(testing::Message() << "error at call " << bad);
    const auto disk = disk_.clone();
    uint64_t calls = 0;
    disk->set_fault([&](const std::string&, const std::string&) {
      return ++calls == bad ? make_error_code(boost::system::errc::io_error) : FileError();
    });
    const SystemClock clock(kSecond * kHourNs);
    BrokerTimeFile file(*disk, "/d");
    file.keep(clock);
    if (calls < bad) {
      EXPECT_GT(bad, 4u);
      return;
    }
    EXPECT_THAT(stored(*disk), testing::AnyOf(kFirst, kSecond));
    expect_after_power_loss(*disk, kFirst, kSecond);
    file.keep(clock);
    expect_after_power_loss(*disk, kSecond, kSecond);
  }
}

TEST_F(ClockFile, AReadErrorIsReportedAndDoesNotCountAsAMissingFile) {
  store(disk_, kFirst);
  for (const std::string failing : {"open", "read"}) {
    disk_.set_read_fault([failing](const std::string& kind, const std::string&) {
      return kind == failing ? make_error_code(boost::system::errc::io_error) : FileError();
    });
    EXPECT_EQ(BrokerTimeFile(disk_, "/d").read().error(),
              "cannot read /d/clock: Input/output error");
  }
}

}  // namespace
}  // namespace tarry
