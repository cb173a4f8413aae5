// A leader's store and two followers' with damaged files. The rows are those of
// tests/cluster/README.md.
#include "fault/storage/cluster_world.h"
#include "storage/replication/loss_mark.h"

namespace tarry {
namespace {

/// Consumes everything while the followers answer, and returns the ids.
std::vector<uint32_t> drain_with_followers(ClusterWorld& world) {
  std::vector<uint32_t> ids;
  for (int attempts = 0; world.leader().log().fresh_count() > 0 && attempts < 20;) {
    const StorageWorld::Out out = world.leader().deliver();
    if (out.there) {
      ids.push_back(out.id);
      world.leader().settle(out);
    } else {
      ++attempts;
      world.run();
      world.leader().pass_time(5000);
    }
  }
  return ids;
}

/// Node 1 leads after this, and has nothing of the messages in memory.
void fill_and_fail_over(ClusterWorld& world, size_t messages) {
  world.publish(messages);
  world.commit();
  world.run();
  world.fail_over_to(1);
  world.commit();
  world.run();
}

TEST(ReplicationDamage, ACopyGoesOnInsideARangeThatTheLeaderHasCompacted) {
  ClusterWorld world(kNoJournal, 100'000);
  world.leader().body_bytes = 2000;
  world.publish(20);
  world.commit();
  world.follower(2).disconnect();
  world.wait_for_all_but(2);
  world.publish(40);
  world.commit();
  (void)world.leader().deliver();
  for (int i = 0; i < 50; ++i) world.leader().settle(world.leader().deliver());
  for (int i = 0; i < 6; ++i) {
    world.commit();
    world.leader().pass_time(250);
  }
  ASSERT_GT(world.files[0].bytes_punched(), 0u);
  world.rejoin(2);
  world.expect_equal_stores();
}

TEST(ReplicationDamage, ADamagedFollowerIsRepairedInPlace) {
  struct Flip {
    const char* file = "";
    uint64_t offset = 0;
  };
  for (const Flip flip : {Flip{".seg", 20}, Flip{".seg", 300}, Flip{".seg", 1500}, Flip{".ack", 80},
                          Flip{"/bodies/", 10}}) {
    for (const bool while_running : {false, true}) {
      SCOPED_TRACE(testing::Message() << flip.file << " " << flip.offset << " " << while_running);
      ClusterWorld world(kNoJournal);
      world.publish(30);
      world.publish_in_body_file();
      world.commit();
      world.leader().park(world.leader().deliver(), 5000, 1);
      world.commit();
      world.run();
      // A running follower verifies the records and events, and a start also the headers and
      // footers.
      if (while_running && (flip.offset == 20 || flip.offset == 1500)) continue;
      if (!while_running) world.follower(2).close();
      world.files[2].flip_byte(world.paths(2, flip.file).front(), flip.offset);
      if (!while_running) world.rejoin(2);
      world.follower(2).work(int64_t{25} * 3'600'000);
      world.expect_equal_stores();
      EXPECT_FALSE(world.follower(2).replica->status().damaged);
      world.expect_promises_kept(world.files[2], ClusterWorld::Survives::nothing);
    }
  }
}

TEST(ReplicationDamage, ARepairKeepsTheIntactRecordsBehindTheDamage) {
  ClusterWorld world(kNoJournal, 1u << 20);
  world.publish(30);
  world.commit();
  world.follower(2).close();
  world.files[2].flip_byte(world.paths(2, ".seg").front(), kFileHeaderBytes + 40);
  world.leader().promises[1].settle_asked = true;  // Only this message may be missing.
  world.expect_promises_kept_throughout(2, [&] {
    world.rejoin(2);
    EXPECT_TRUE(world.follower(2).replica->status().damaged);
    world.run();
  });
  world.expect_equal_stores();
}

TEST(ReplicationDamage, Row36_AFollowerKeepsItsCopyOfWhatTheLeaderHasLost) {
  ClusterWorld world(kNoJournal);
  world.publish(65);
  world.commit();
  world.run();
  world.follower(1).close();
  const std::vector<std::string> segments = world.paths(1, ".seg");
  ASSERT_EQ(segments.size(), 4u);
  const std::vector<std::string> whole = world.digest(2);
  world.files[1].cut(segments[1], 600);
  world.fail_over_to(1);
  world.run();
  EXPECT_TRUE(world.source().progress(ClusterWorld::name(2)).live);
  std::vector<std::string> kept;
  const auto keep = [&kept](const std::string& line) { kept.push_back(line); };
  EXPECT_EQ(digest_segments(world.files[2], "/d/set-aside/originals", keep), "");
  EXPECT_THAT(kept, testing::ElementsAre(whole[1]));
}

TEST(ReplicationDamage, AFollowerKeepsTheBodyOfARecordThatIsDamagedOnTheLeader) {
  ClusterWorld world(kNoJournal);
  world.publish_in_body_file();
  world.publish(3);
  world.commit();
  world.follower(1).close();
  world.files[1].flip_byte(world.paths(1, ".seg").front(), kFileHeaderBytes + 20);
  world.fail_over_to(1);
  world.run();
  EXPECT_TRUE(world.source().progress(ClusterWorld::name(2)).live);
  EXPECT_THAT(world.paths(2, "/d/bodies/"), testing::SizeIs(1));
}

TEST(ReplicationDamage, Row36_ALeaderRepairsItsRecordsWithAFollowersCopy) {
  for (const int way : {0, 1, 2, 3}) {
    SCOPED_TRACE(way);
    ClusterWorld world(kNoJournal);
    if (way == 3) world.leader().body_bytes = 700'000;  // It takes two fetches.
    const size_t count = way == 3 ? 2 : 65;
    fill_and_fail_over(world, count);
    const std::string path = world.paths(1, ".seg").front();
    if (way == 1) {
      world.files[1].cut(path, 400);
    } else {
      world.files[1].flip_byte(path, 300);
    }
    if (way == 2) world.files[0].flip_byte(world.paths(0, ".seg").front(), 300);
    EXPECT_THAT(drain_with_followers(world), testing::SizeIs(count));
    EXPECT_EQ(world.leader().store().read_alarm(), "");
  }
}

TEST(ReplicationDamage, Row36_ARepairOfTheLeaderSurvivesAPowerCut) {
  ClusterWorld world(kNoJournal);
  fill_and_fail_over(world, 30);
  const StorageWorld::Out waiting = world.leader().deliver();
  world.leader().park(waiting, 5000, 1);
  world.commit();
  world.fail_over_to(2);
  world.commit();
  world.files[2].flip_byte(world.paths(2, ".seg").front(), kFileHeaderBytes + 40);
  Fetched fetched;
  for (int i = 0; i < 9 && world.leader().read(waiting.position, fetched) == Fetch::pending; ++i) {
    world.run();
    world.leader().pass_time(5000);
  }
  ASSERT_EQ(world.leader().read(waiting.position, fetched), Fetch::ok);
  EXPECT_EQ(world.leader().text_of(fetched), world.leader().body(waiting.id));
  for (const auto how : FaultyFileSystem::kAllWays) world.expect_promises_kept(world.files[2], how);
  world.expect_equal_stores();
}

TEST(ReplicationDamage, Row36_ALeaderRepairsABodyFileWithAFollowersCopy) {
  for (const bool is_missing : {false, true}) {
    ClusterWorld world(kNoJournal);
    world.leader().body_bytes = 1'700'000;
    world.publish_in_body_file();
    world.commit();
    const std::string path = world.paths(1, "/bodies/").front();
    if (is_missing) {
      ASSERT_FALSE(world.files[1].unlink(path));
    } else {
      world.files[1].flip_byte(path, 1'600'000);
    }
    fill_and_fail_over(world, 0);
    int failures = 2;
    world.files[1].set_fault([&](const std::string& kind, const std::string& file) {
      const bool fails = kind == "write" && file == path && failures-- > 0;
      return fails ? make_error_code(boost::system::errc::io_error) : FileError{};
    });
    EXPECT_THAT(drain_with_followers(world), testing::ElementsAre(1));
    EXPECT_LT(failures, 0);
    world.files[1].set_fault({});
  }
}

TEST(ReplicationDamage, ALeaderAsksAnotherFollowerIfOneIsSilent) {
  ClusterWorld world(kNoJournal);
  fill_and_fail_over(world, 30);
  world.files[1].flip_byte(world.paths(1, ".seg").front(), kFileHeaderBytes + 40);
  Fetched first;
  for (int i = 0; i < 20 && world.leader().peek(first) == Fetch::pending; ++i) {
    world.follower(2).exchange();  // Node 0 is asked first.
    world.leader().pass_time(5000);
  }
  ASSERT_EQ(world.leader().peek(first), Fetch::ok);
  EXPECT_EQ(world.leader().id_of(first), 1u);
}

TEST(ReplicationDamage, ALeaderKeepsADamagedMessageUntilItsFollowersCanAnswer) {
  ClusterWorld world(kNoJournal);
  fill_and_fail_over(world, 30);
  world.follower(0).disconnect();
  world.follower(2).disconnect();
  world.files[1].flip_byte(world.paths(1, ".seg").front(), kFileHeaderBytes + 40);
  EXPECT_THAT(drain_with_followers(world), testing::IsEmpty());
  EXPECT_THAT(world.leader().store().read_alarm(), testing::HasSubstr("no follower has sent"));
  world.rejoin(2);
  EXPECT_THAT(drain_with_followers(world), testing::SizeIs(30));
}

TEST(ReplicationDamage, AFollowerThatWasAwayKeepsWhatTheLeaderHadToGiveUp) {
  ClusterWorld world(kNoJournal);
  fill_and_fail_over(world, 65);
  const std::vector<std::string> whole = world.digest(2);
  world.follower(2).disconnect();
  world.wait_for_all_but(2);
  for (const size_t node : {0u, 1u})
    world.files[node].flip_byte(world.paths(node, ".seg").front(), kFileHeaderBytes + 40);
  EXPECT_THAT(drain_with_followers(world), testing::SizeIs(64));
  for (int i = 0; i < 3; ++i) world.commit();
  world.rejoin(2);
  world.run();
  std::vector<std::string> kept;
  const auto keep = [&kept](const std::string& line) { kept.push_back(line); };
  EXPECT_EQ(digest_segments(world.files[2], "/d/set-aside/originals", keep), "");
  EXPECT_THAT(kept, testing::ElementsAre(whole[0]));
}

TEST(ReplicationDamage, ALeadersDamagedAckLogDoesNotReplaceAFollowers) {
  ClusterWorld world(kNoJournal, 1u << 20);
  world.publish(10);
  world.leader().park(world.leader().deliver(), 5000, 1);
  world.commit();
  world.follower(2).disconnect();
  world.wait_for_all_but(2);
  world.leader().settle(world.leader().deliver());
  world.commit();
  world.files[0].flip_byte(world.paths(0, ".ack").front(), kFileHeaderBytes + 12);
  world.rejoin(2);
  world.run();
  world.follower(2).work(int64_t{25} * 3'600'000);  // Its daily check makes it compare again.
  world.run();
  world.expect_promises_kept(world.files[2], ClusterWorld::Survives::everything);
}

TEST(ReplicationDamage, Row36_ADamagedNodeYieldsOnceBeforeItChangesAnything) {
  ClusterWorld world(kNoJournal);
  world.publish(5);
  world.commit();
  world.follower(1).close();
  world.files[1].flip_byte(world.paths(1, ".seg").front(), kFileHeaderBytes + 40);
  const auto starts = [&world] {
    StorageWorld elected(world.files[1]);
    elected.on_opened = [&world](Store& store) {
      (void)replicate(store, {.clock = &world.clock, .yields_if_damaged = true});
    };
    return elected.start();
  };
  EXPECT_FALSE(starts());
  world.rejoin(1);
  world.expect_equal_stores();
  world.expect_promises_kept(world.files[1], ClusterWorld::Survives::nothing);

  world.follower(1).close();
  world.files[1].flip_byte(world.paths(1, ".seg").front(), kFileHeaderBytes + 140);
  EXPECT_FALSE(starts());
  EXPECT_TRUE(starts());
}

TEST(ReplicationDamage, Row36_ADamagedEndOfAFollowerIsNotTakenForATornTail) {
  for (const JournalSizes& journal : {kNoJournal, JournalSizes{}}) {
    for (const bool is_elected : {false, true}) {
      SCOPED_TRACE(testing::Message() << journal.write_bytes << " " << is_elected);
      ClusterWorld world(journal, 1u << 20);
      world.publish(1);
      world.commit();
      const bool in_file = journal.write_bytes == 0;
      world.files[1].flip_byte(world.paths(1, in_file ? ".seg" : ".jnl").front(), 110);
      world.follower(1).close();
      StorageWorld elected(world.files[1]);
      elected.on_opened = [&world](Store& store) {
        (void)replicate(store, {.clock = &world.clock, .yields_if_damaged = true});
      };
      EXPECT_FALSE(is_elected && elected.start());
      elected.stop();
      world.rejoin(1);
      EXPECT_TRUE(world.follower(1).replica->status().damaged);
      world.expect_equal_stores();
      world.expect_promises_kept(world.files[1], ClusterWorld::Survives::nothing);
    }
  }
}

TEST(ReplicationDamage, ANodeRemembersThatAFileHasShrunkSinceItsCleanStop) {
  ClusterWorld world(kNoJournal, 1u << 20);
  world.publish(30);
  world.commit();
  const std::vector<std::string> whole = world.digest(2);
  world.stop_leader();
  world.files[0].cut(world.paths(0, ".seg").front(), 600);
  for (int start = 0; start < 2; ++start) {
    ASSERT_TRUE(world.follower(0).open(kNoJournal));
    EXPECT_TRUE(world.follower(0).replica->status().damaged);
    world.follower(0).close();
  }
  world.lead(0);  // No other node was there.
  world.rejoin(2);
  world.run();
  std::vector<std::string> kept;
  const auto keep = [&kept](const std::string& line) { kept.push_back(line); };
  EXPECT_EQ(digest_segments(world.files[2], "/d/set-aside/originals", keep), "");
  EXPECT_EQ(kept, whole);

  world.fail_over_to(1);
  world.commit();
  EXPECT_FALSE(has_loss_mark(world.files[0], "/d"));
  world.expect_promises_kept(world.files[0], ClusterWorld::Survives::nothing);
}

}  // namespace
}  // namespace tarry
