// A leader's store and two followers' under crashes, errors and damage. The rows are those of
// tests/cluster/README.md.
#include "fault/storage/cluster_world.h"
#include "storage/offline/journal_snapshot.h"
#include "storage/segment/record_scanner.h"
#include "support/manual_clock.h"

namespace tarry {
namespace {

using PowerCut = FaultyFileSystem::Survives;
using testing::HasSubstr;
using testing::IsEmpty;

/// Says whether everything that the leader has taken so far has passed.
class PassWatch {
 public:
  explicit PassWatch(ClusterWorld& world) : world_(world) {
    world.leader().shard_store().when_durable([passed = passed_] { *passed = true; });
  }
  bool passed() {
    for (int i = 0; i < 3; ++i) {
      world_.leader().turn();
      world_.run();
    }
    return *passed_;
  }

 private:
  ClusterWorld& world_;
  const std::shared_ptr<bool> passed_ = std::make_shared<bool>(false);
};

FileError fail_with(boost::system::errc::errc_t error) { return make_error_code(error); }

class Replication : public testing::TestWithParam<JournalSizes> {};
INSTANTIATE_TEST_SUITE_P(Journals, Replication, testing::Values(kOnlyLargeWrites, kTinyJournal),
                         [](const auto& one) { return one.index == 0 ? "Files" : "Journal"; });

TEST_P(Replication, AConfirmWaitsForEveryAwaitedFollower) {
  ClusterWorld world(GetParam());
  world.publish(3);
  world.commit();
  world.follower(2).disconnect();
  world.publish();
  PassWatch watch(world);
  EXPECT_FALSE(watch.passed());
  world.clock.advance_ms(700);
  EXPECT_EQ(world.source().progress(ClusterWorld::name(1)).lag_bytes, 0u);
  EXPECT_EQ(world.source().progress(ClusterWorld::name(2)).lag_ms, 700);
  EXPECT_EQ(world.source().stalled_ms(), 700);
  (void)world.source().wait_for({ClusterWorld::name(1)}, true);
  EXPECT_FALSE(watch.passed());
  world.wait_for_all_but(2);
  EXPECT_TRUE(watch.passed());
}

TEST_P(Replication, WhatANewLeaderFindsHasNotPassed) {
  ClusterWorld world(GetParam());
  world.publish(3);
  world.commit();
  world.cut_power(0, PowerCut::nothing);
  world.lead(1);
  PassWatch watch(world);
  world.rejoin(2);
  EXPECT_FALSE(watch.passed());
  world.rejoin(0);
  EXPECT_TRUE(watch.passed());
}

TEST(ReplicationGate, TheTimeOfALeadersStartIsNotTheLagOfItsFollowers) {
  ManualClock clock;
  PassGate gate(clock);
  clock.advance_ms(9000);
  (void)gate.wait_for({"follower"}, false);
  clock.advance_ms(40);
  EXPECT_EQ(gate.lag_of("follower").ms, 40);
  EXPECT_EQ(gate.stalled_ms(), 40);
}

TEST_P(Replication, AFollowerRefusesASegmentWhoseChecksumSeedIsZero) {
  const std::vector<std::byte> bytes(40, std::byte{1});
  for (const uint64_t incarnation : {uint64_t{0}, uint64_t{0x7'0000'0007}, UINT64_MAX}) {
    for (const ChangeKind kind : {ChangeKind::write, ChangeKind::footer, ChangeKind::stage_acks}) {
      FaultyFileSystem files;
      TestFollower follower(files, "follower");
      ASSERT_TRUE(follower.open(GetParam()));
      follower.replica->follow(std::make_shared<MemoryChannel>(), 1, false);
      MemoryChannel channel;
      ChangeFrameWriter writer(channel);
      writer.begin(ChangeFrameType::changes, 1);
      writer.add({kind, 0, {1, 0, 5}, incarnation, kFileHeaderBytes}, bytes);
      writer.send();
      EXPECT_THAT(follower.replica->receive(channel.take()), HasSubstr("checksum seed is 0"));
      follower.close();
      EXPECT_TRUE(follower.open(GetParam()));
    }
  }
}

TEST_P(Replication, NoConfirmWaitsForTheFootersOfManyQueues) {
  ClusterWorld world(GetParam());
  world.publish(1500);
  world.commit();
  world.run();
  // The follower loses its footers, as if a new leader had just sealed all these segments.
  const auto sealed_on = [&](size_t node) {
    const JournalSnapshot journal(world.files[node], "/d");
    const auto segments = SegmentSurvey(world.files[node], "/d", journal.index(), false).run();
    std::vector<SurveyedSegment> sealed;
    std::ranges::copy_if(*segments, std::back_inserter(sealed),
                         [](const SurveyedSegment& one) { return one.extent.sealed; });
    return sealed;
  };
  MemoryChannel cuts;
  ChangeFrameWriter writer(cuts);
  writer.begin(ChangeFrameType::changes, 1);
  for (const SurveyedSegment& one : sealed_on(2))
    writer.add({ChangeKind::cut, 0, one.key, one.extent.incarnation, one.extent.records_end});
  writer.send();
  TestFollower& follower = world.follower(2);
  ASSERT_EQ(follower.replica->receive(cuts.take()), "");

  world.rejoin(2);
  ASSERT_THAT(sealed_on(2), IsEmpty());
  while (!world.source().progress(ClusterWorld::name(2)).live) {
    (void)(follower.deliver_up() || follower.step_leader());
    world.leader().round();
  }
  while (follower.deliver_down()) follower.work(200);
  EXPECT_LT(sealed_on(2).size(), sealed_on(0).size());
  world.run();
  EXPECT_EQ(sealed_on(2).size(), sealed_on(0).size());
}

TEST_P(Replication, ASegmentThatAFollowerHasRemovedComesBackWithItsEvents) {
  ClusterWorld world(GetParam());
  world.publish(40);
  world.commit();
  const StorageWorld::Out last = world.leader().deliver();  // It keeps the first segment.
  for (int i = 0; i < 30; ++i) world.leader().settle(world.leader().deliver());
  world.commit();
  world.run();
  world.follower(1).disconnect();
  world.leader().settle(last);
  for (int i = 0; i < 3; ++i) world.write_locally();
  world.run();
  ASSERT_LT(world.digest(2).size(), world.digest(1).size());
  world.fail_over_to(1);
  world.expect_promises_kept_throughout(2, [&] { world.run(); });
  world.expect_equal_stores();
}

TEST_P(Replication, AFailoverSendsOnlyTheFooter) {
  ClusterWorld world(GetParam(), 1u << 20);
  world.publish(500);
  world.commit();
  world.fail_over_to(1);
  world.commit();
  EXPECT_LT(world.source().progress(ClusterWorld::name(2)).copied_bytes, 200u);
  world.expect_equal_stores();
}

TEST_P(Replication, Row03_ATailThatTheNewLeaderLacksIsCut) {
  ClusterWorld world(GetParam());
  world.publish(5);
  world.commit();
  world.publish(40);
  world.write_locally();
  ASSERT_NE(world.digest(0), world.digest(1));
  world.fail_over_to(1);
  world.commit();
  world.expect_equal_stores();
  EXPECT_THAT(world.digest(0), testing::ElementsAre(HasSubstr(": 5 messages")));
}

TEST_P(Replication, Row04_DifferentEventsAtTheSameOffsetAreReplaced) {
  ClusterWorld world(GetParam());
  world.publish(6);
  world.commit();
  (void)world.leader().deliver();
  world.leader().settle(world.leader().deliver());
  world.write_locally();
  world.cut_power(0, PowerCut::nothing);
  world.lead(1);
  world.wait_for_all_but(0);
  world.rejoin(2);
  for (int i = 0; i < 2; ++i) (void)world.leader().deliver();
  world.leader().settle(world.leader().deliver());
  world.commit();
  world.rejoin(0);
  world.wait_for_all_but(1);
  world.expect_equal_stores();
  world.expect_promises_kept(world.files[0], PowerCut::nothing);
}

TEST_P(Replication, Row20_AFollowerWithAFullDiskSaysSoAndGoesOnByItself) {
  ClusterWorld world(GetParam());
  world.publish(30);
  world.commit();
  world.files[2].set_fault([](const std::string& kind, const std::string&) {
    return kind == "write" ? fail_with(boost::system::errc::no_space_on_device) : FileError{};
  });
  world.publish(30);
  EXPECT_FALSE(PassWatch(world).passed());
  const FollowerProgress troubled = world.source().progress(ClusterWorld::name(2));
  EXPECT_TRUE(troubled.connected);
  EXPECT_THAT(troubled.trouble, HasSubstr("No space left"));
  world.wait_for_all_but(2);
  for (int i = 0; i < 45; ++i) world.leader().settle(world.leader().deliver());
  world.commit();
  world.files[2].set_fault({});
  world.run(1000);
  EXPECT_EQ(world.source().progress(ClusterWorld::name(2)).trouble, "");
  world.expect_equal_stores();
}

TEST_P(Replication, Row23_AFailedSyncOnAFollowerDelaysItsAcknowledgement) {
  ClusterWorld world(GetParam());
  world.publish(3);
  world.commit();
  int failures = 1;
  world.files[2].set_fault([&](const std::string& kind, const std::string&) {
    return kind == "sync" && failures-- > 0 ? fail_with(boost::system::errc::io_error)
                                            : FileError{};
  });
  world.publish(10);
  EXPECT_TRUE(PassWatch(world).passed());
  EXPECT_LT(failures, 0);
  world.commit();
  world.expect_promises_kept(world.files[2], PowerCut::nothing);
  world.files[2].set_fault({});
  world.publish(4);
  world.write_locally();
  world.follower(2).exchange();
  world.fail_over_to(1);  // The cut has to cope with the new part.
  world.commit();
  world.expect_equal_stores();
}

TEST_P(Replication, Row27_ASegmentMayBeRemovedAtAnyStepOfItsCopy) {
  for (int steps = 0; steps < 12; ++steps) {
    ClusterWorld world(GetParam());
    world.follower(2).disconnect();
    world.wait_for_all_but(2);
    world.publish(60);
    world.commit();
    world.rejoin(2);
    for (int i = 0; i < steps; ++i) {
      (void)(world.follower(2).deliver_up() || world.follower(2).step_leader());
      world.leader().round();
    }
    for (int i = 0; i < 50; ++i) world.leader().settle(world.leader().deliver());
    world.publish(30);
    world.write_locally();
    world.wait_for_all_but(0);
    world.commit();
    world.expect_equal_stores();
    world.expect_promises_kept(world.files[2], PowerCut::nothing);
  }
}

TEST(ReplicationReports, Row27_ASegmentThatIsRemovedDuringItsCopyIsNotReportedAsDamaged) {
  for (int steps = 0; steps < 12; ++steps) {
    ClusterWorld world(JournalSizes{});  // The segment's bytes stay in a journal of the usual size.
    world.publish(3);
    world.commit();
    world.leader().settle(world.leader().deliver());
    world.commit();
    world.follower(2).disconnect();
    world.wait_for_all_but(2);
    world.leader().settle(world.leader().deliver());
    world.commit();
    world.cut_power(0, PowerCut::nothing);
    world.lead(1);  // That seals the segment, so it goes with its last message.
    (void)world.source().wait_for({}, false);
    ASSERT_TRUE(set_log_level("error"));
    const uint64_t before = last_log_line();
    world.rejoin(2);
    for (int i = 0; i < steps; ++i) {
      (void)(world.follower(2).deliver_up() || world.follower(2).step_leader());
      world.leader().round();
    }
    world.leader().settle(world.leader().deliver());
    for (int i = 0; i < 3; ++i) world.write_locally();
    ASSERT_THAT(world.digest(1), IsEmpty());
    world.run();
    EXPECT_THAT(recent_log_lines(before, 10, "error"), IsEmpty()) << steps;
  }
}

TEST_P(Replication, Row28_NoConfirmWaitsForACopyAndItsRateIsLimited) {
  FaultyFileSystem leader_files, follower_files;
  ManualClock clock;
  StorageWorld leader(leader_files);
  TestFollower follower(follower_files, "new");
  ChangeSource* source = nullptr;
  leader.journal = GetParam();
  leader.body_bytes = 100'000;
  leader.on_opened = [&](Store& store) {
    source = &replicate(store, {.clock = &clock, .copy_bytes_per_s = 1'000'000});
  };
  ASSERT_TRUE(leader.start());
  (void)source->wait_for({}, false);
  for (uint32_t id = 1; id <= 50; ++id) ASSERT_TRUE(leader.append(id));
  ASSERT_TRUE(leader.commit());
  ASSERT_TRUE(follower.open(GetParam()));
  follower.connect(*source);
  leader.body_bytes = 10;
  int64_t ms = 0;
  for (uint32_t id = 51; !source->progress("new").live && ms < 60'000; ms += 100, ++id) {
    ASSERT_TRUE(leader.append(id));
    ASSERT_TRUE(leader.commit());
    follower.exchange(100);
    clock.advance_ms(100);
  }
  EXPECT_THAT(ms, testing::AllOf(testing::Ge(4000), testing::Le(7000)));
  follower.close();
}

TEST_P(Replication, Row29_AnInterruptedCopyGoesOnWhereItStopped) {
  ClusterWorld world(GetParam(), 1u << 20);
  world.follower(2).disconnect();
  world.wait_for_all_but(2);
  world.leader().body_bytes = 50'000;
  world.publish(100);
  world.commit();
  world.rejoin(2);
  const auto copied = [&] { return world.source().progress(ClusterWorld::name(2)).copied_bytes; };
  for (int i = 0; i < 100 && copied() < 4'400'000; ++i) {
    (void)(world.follower(2).deliver_up() || world.follower(2).step_leader());
    while (world.follower(2).deliver_down()) world.follower(2).work(200);
    world.follower(2).work(200);
    world.leader().round();
  }
  ASSERT_FALSE(world.source().progress(ClusterWorld::name(2)).live);
  world.cut_power(2, PowerCut::nothing);
  world.rejoin(2);
  world.expect_equal_stores();
  EXPECT_THAT(copied(), testing::AllOf(testing::Ge(5'000'000u), testing::Le(5'100'000u)));
}

TEST_P(Replication, Row30_AFollowerThatIsCutAndFilledNeverLacksWhatWasConfirmed) {
  ClusterWorld world(GetParam());
  world.publish(25);
  world.leader().park(world.leader().deliver(), 5000, 1);
  world.leader().settle(world.leader().deliver());
  world.commit();
  world.leader().park(world.leader().deliver(), 5000, 1);
  world.publish(25);
  world.write_locally();
  world.follower(2).exchange();  // It is ahead of the next leader.
  world.fail_over_to(1);
  world.leader().settle(world.leader().deliver());
  world.publish(5);
  world.write_locally();
  world.expect_promises_kept_throughout(2, [&] { world.run(); });
  world.commit();
  world.expect_equal_stores();
}

TEST_P(Replication, Row31_AFooterNeverVouchesForRecordsThatWereLost) {
  for (const size_t node : {0u, 2u}) {
    ClusterWorld world(GetParam());
    world.publish(2);
    world.commit();
    std::vector<std::unique_ptr<FaultyFileSystem>> disks;
    world.files[node].clone_before_each_call([&](auto disk) { disks.push_back(std::move(disk)); });
    for (int i = 0; i < 3; ++i) {
      world.publish(8);
      world.leader().turn();
      world.leader().turn(25);
      world.leader().round(false);
      world.follower(2).exchange();
    }
    world.commit();
    world.run();
    world.files[node].clone_before_each_call({});
    for (const auto& disk : disks) {
      disk->reboot(PowerCut::last_writes, 1);
      const JournalSnapshot journal(*disk, "/d");
      SegmentSurvey survey(*disk, "/d", journal.index(), !journal.damage().empty());
      const auto segments = survey.run();
      ASSERT_TRUE(segments);
      for (const SurveyedSegment& segment : *segments) {
        StreamReader reader = survey.reader(segment, false);
        const uint32_t end = segment.extent.records_end;
        RecordScanner scanner(reader, end, checksum_seed(segment.extent.incarnation));
        for (uint32_t at = kFileHeaderBytes; at < end;)
          ASSERT_NE(at = end_of_intact(scanner, at, end), 0u);
      }
    }
  }
}

TEST_P(Replication, Row32_AnyNodeHasEverythingAfterACommonPowerCut) {
  for (const size_t node : {0u, 2u}) {
    ClusterWorld world(GetParam());
    world.publish(20);
    world.publish_in_body_file();
    world.leader().requeue(world.leader().deliver(), 2);
    world.commit();
    for (int i = 0; i < 18; ++i) world.leader().settle(world.leader().deliver());
    world.publish(20);
    world.publish_in_body_file();
    world.expect_promises_kept_throughout(node, [&] { EXPECT_TRUE(PassWatch(world).passed()); });
    world.commit();
    for (const PowerCut how : FaultyFileSystem::kAllWays)
      world.expect_promises_kept(world.files[node], how);
  }
}

TEST_P(Replication, Row38_AnAcknowledgementThatOnlyTheLeaderHadIsForgotten) {
  ClusterWorld world(GetParam());
  world.publish(3);
  const StorageWorld::Out first = world.leader().deliver(), second = world.leader().deliver();
  world.leader().settle(first);
  world.commit();
  world.leader().settle(second);
  world.write_locally();
  world.fail_over_to(1);
  Fetched again;
  ASSERT_EQ(world.leader().peek(again), Fetch::ok);
  EXPECT_EQ(world.leader().id_of(again), second.id);
  EXPECT_TRUE(again.redelivered);
}

TEST_P(Replication, AComparisonSendsABodyBeforeItsRecord) {
  ClusterWorld world(GetParam());
  world.commit();
  world.follower(2).disconnect();
  world.publish_in_body_file();
  world.write_locally();
  world.rejoin(2);
  world.expect_promises_kept_throughout(2, [&] {
    TestFollower& follower = world.follower(2);
    for (int i = 0; i < 30; ++i) {
      (void)(follower.deliver_up() || follower.deliver_down() || follower.step_leader());
      world.leader().round();
      follower.work(200);
    }
  });
  world.expect_equal_stores();
}

TEST_P(Replication, ABodyThatWasBegunBeforeTheFollowerCameIsSentWhole) {
  ClusterWorld world(GetParam());
  const std::string text = world.leader().body(1);
  const auto body = world.begin_body(text.size());
  ASSERT_EQ(body->write_now(as_bytes(text).first(7)), "");
  world.rejoin(2);
  world.run();
  ASSERT_TRUE(world.source().progress(ClusterWorld::name(2)).live);
  world.finish_body(*body, 1, 7);
  world.commit();
  world.expect_promises_kept(world.files[2], PowerCut::nothing);
  world.expect_equal_stores();
}

TEST_P(Replication, AFollowerGivesTheSpaceOfSettledMessagesBack) {
  ClusterWorld world(GetParam(), 100'000);
  world.leader().body_bytes = 2000;
  world.publish(60);
  world.publish_in_body_file();
  world.commit();
  (void)world.leader().deliver();  // It keeps the first segment.
  for (int i = 0; i < 60; ++i) world.leader().settle(world.leader().deliver());
  for (int i = 0; i < 6; ++i) {
    world.commit();
    world.leader().pass_time(250);
    world.run(500);
  }
  EXPECT_GT(world.files[2].bytes_punched(), 50'000u);
  EXPECT_THAT(world.paths(2, "/bodies/"), IsEmpty());
  world.expect_equal_stores();
  world.leader().delete_log(0);
  world.write_locally();
  world.run();
  EXPECT_THAT(world.paths(2, ".seg"), IsEmpty());
}

TEST_P(Replication, AFollowerGetsTheHolesThatWerePunchedWhileItWasAway) {
  ClusterWorld world(GetParam(), 100'000);
  world.leader().body_bytes = 2000;
  world.publish(60);
  world.commit();
  world.follower(2).disconnect();
  world.wait_for_all_but(2);
  (void)world.leader().deliver();  // It keeps the first segment.
  for (int i = 0; i < 59; ++i) world.leader().settle(world.leader().deliver());
  for (int i = 0; i < 6; ++i) {
    world.commit();
    world.leader().pass_time(250);
  }
  ASSERT_EQ(world.files[2].bytes_punched(), 0u);
  world.rejoin(2);
  for (int i = 0; i < 6; ++i) world.run(500);
  EXPECT_GT(world.files[2].bytes_punched(), 50'000u);
  world.expect_equal_stores();
}

TEST(ReplicationLimits, AFollowerThatFallsBehindGetsTheRestFromTheFiles) {
  ClusterWorld world(kNoJournal, 16u << 20);
  world.commit();
  world.follower(1).disconnect();
  (void)world.source().wait_for({}, false);
  world.leader().body_bytes = size_t{3} << 20;
  for (int i = 0; i < 23; ++i) {
    world.publish();
    world.write_locally();
    if (i < 21) world.leader().settle(world.leader().deliver());
  }
  EXPECT_FALSE(world.source().progress(ClusterWorld::name(2)).live);
  world.rejoin(1);
  world.expect_equal_stores();
}

}  // namespace
}  // namespace tarry
