// Syncs that fail many times in a row.
#include "fault/storage/storage_world.h"

namespace tarry {
namespace {

/// Changes a log while its next `failures` syncs fail.
void work_through_failing_syncs(StorageWorld& world, int failures) {
  for (uint32_t id = 1; id <= 3; ++id) world.append(id);
  if (!world.commit()) return;
  world.settle(world.deliver());
  if (!world.commit()) return;
  auto& disk = dynamic_cast<FaultyFileSystem&>(world.store().files());
  disk.set_fault(
      [left = failures](const std::string& kind, const std::string&) mutable -> FileError {
        if (kind != "sync" || left-- <= 0) return {};
        return make_error_code(boost::system::errc::io_error);
      });
  world.park(world.deliver(), 5000, 1);
  world.append(4);
  for (int round = 0; round < failures; ++round) world.pass_time(25);
  world.commit();
}

TEST(SyncErrors, DoNotPileUpFiles) {
  (void)set_log_level("off");
  FaultyFileSystem disk;
  StorageWorld world(disk);
  ASSERT_TRUE(world.start());
  work_through_failing_syncs(world, 100);
  EXPECT_TRUE(world.promises[4].durable);
  EXPECT_EQ(disk.all_files().size(), 5u);  // the lock, and two parts of each stream
}

TEST(SyncErrors, LoseNothingToACrashAtAnyCall) {
  crash_everywhere(
      "failing syncs", [](StorageWorld& world) { work_through_failing_syncs(world, 6); },
      [](StorageWorld& world) { world.check(); });
}

}  // namespace
}  // namespace tarry
