// Segment numbers and queues that one leader has removed, and that the next one uses again.
#include "fault/storage/cluster_world.h"

namespace tarry {
namespace {

class ReusedNames : public ::testing::TestWithParam<JournalSizes> {};
INSTANTIATE_TEST_SUITE_P(Journals, ReusedNames, ::testing::Values(kNoJournal, kTinyJournal),
                         [](const auto& one) { return one.index == 0 ? "Files" : "Journal"; });

std::string segment_in(const std::string& digest_line) {
  return digest_line.substr(0, digest_line.find(" incarnation"));
}

/// Node 1 leads, writes a segment that no other node gets, and loses the lead to node 2. Returns
/// the name of that segment. Node 1 is connected afterwards, but nothing has been compared.
std::string leave_an_unconfirmed_segment(ClusterWorld& world) {
  world.publish(3);
  world.commit();
  world.fail_over_to(1);
  world.publish(40);
  for (int i = 0; i < 5; ++i) world.leader().settle(world.leader().deliver());
  world.write_locally();
  std::string name = segment_in(world.digest(1).at(0));
  world.fail_over_to(2);
  return name;
}

/// Delivers frames in both directions, but gives the follower no time to write.
void deliver_without_writing(ClusterWorld& world, size_t node) {
  TestFollower& follower = world.follower(node);
  for (int i = 0; i < 50; ++i) {
    (void)(follower.deliver_up() || follower.deliver_down() || follower.step_leader());
    world.leader().round();
  }
}

void expect_safe_from_power_cuts(ClusterWorld& world, size_t node) {
  for (const auto how : FaultyFileSystem::kAllWays)
    world.expect_promises_kept(world.files[node], how);
}

TEST_P(ReusedNames, ASegmentNumberReturnsAtAnyStepOfTheEarlierRemoval) {
  for (int turns = -1; turns < 6; ++turns) {
    SCOPED_TRACE(turns);
    ClusterWorld world(GetParam());
    const std::string unconfirmed = leave_an_unconfirmed_segment(world);
    if (turns >= 0) deliver_without_writing(world, 1);
    for (int i = 0; i < turns; ++i) world.follower(1).work(400);
    world.publish();
    world.write_locally();
    deliver_without_writing(world, 1);
    world.commit();
    ASSERT_EQ(segment_in(world.digest(2).back()), unconfirmed);
    expect_safe_from_power_cuts(world, 1);
    world.run();
    expect_safe_from_power_cuts(world, 1);
    world.expect_equal_stores();
  }
}

TEST_P(ReusedNames, AFollowerTakesNoSegmentWhoseOldMarkItCannotRemove) {
  ClusterWorld world(GetParam());
  (void)leave_an_unconfirmed_segment(world);
  world.files[1].set_fault([](const std::string& kind, const std::string& path) {
    const bool fails = kind == "unlink" && path.ends_with(".gone");
    return fails ? make_error_code(boost::system::errc::io_error) : FileError{};
  });
  world.run();
  world.publish();
  world.write_locally();
  world.run();
  EXPECT_THAT(world.source().progress(ClusterWorld::name(1)).trouble,
              ::testing::HasSubstr(".gone; restart this node"));
  EXPECT_LT(world.source().passed(), world.source().position());
  world.files[1].set_fault({});
  world.follower(1).close();
  world.rejoin(1);
  world.commit();
  expect_safe_from_power_cuts(world, 1);
}

TEST_P(ReusedNames, AQueueReturnsWhileItsDirectoryIsStillBeingRemoved) {
  ClusterWorld world(GetParam());
  world.publish(40);
  world.commit();
  world.run();
  // A leader with a full disk removes a queue's files before the deletion has passed.
  world.files[1].set_fault([](const std::string& kind, const std::string&) {
    return kind == "remove_directory" ? make_error_code(boost::system::errc::io_error)
                                      : FileError{};
  });
  world.leader().store().remove_queue_directory(QueueId{1}, [] {});
  world.write_locally();
  world.follower(1).exchange(200);
  world.follower(1).exchange(200);
  ASSERT_THAT(world.digest(1), ::testing::IsEmpty());
  world.fail_over_to(2);
  world.run();
  world.files[1].set_fault({});
  world.run(1000);
  world.publish();
  world.commit();
  world.run(1000);
  expect_safe_from_power_cuts(world, 1);
  world.expect_equal_stores();
}

TEST_P(ReusedNames, ANewLeaderAvoidsTheSegmentNumberThatAnOpenMoveNames) {
  ClusterWorld world(GetParam());
  world.publish(3);
  world.commit();
  // An earlier leader used the number that the next one would choose, and that segment is gone.
  const Origin origin{QueueId{1}, 0, world.leader().deliver().position.segment + 1001, 0};
  ASSERT_TRUE(world.leader().append(1000, 1, &origin));
  world.commit();
  world.fail_over_to(1);
  world.publish();
  for (int i = 0; i < 3; ++i) (void)world.leader().deliver();
  EXPECT_GT(world.leader().deliver().position.segment, origin.segment);
}

}  // namespace
}  // namespace tarry
