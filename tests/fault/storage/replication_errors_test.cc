// Disk errors on either side while a follower is brought up to date.
#include "fault/storage/cluster_world.h"

namespace tarry {
namespace {

/// Node 1 leads afterwards. Node 0 has a tail that must go, of which a failed sync has put the end
/// into a second part, and it lacks records, events and a body.
void let_nodes_diverge(ClusterWorld& cluster) {
  cluster.publish(4);
  cluster.commit();
  cluster.leader().settle(cluster.leader().deliver());
  cluster.commit();
  cluster.leader().settle(cluster.leader().deliver());
  cluster.publish(2);
  cluster.write_locally();
  cluster.files[0].set_fault([syncs = 0](const std::string& kind, const std::string&) mutable {
    const bool fails = kind == "sync" && ++syncs == 1;
    return fails ? make_error_code(boost::system::errc::io_error) : FileError{};
  });
  cluster.publish(2);
  cluster.write_locally();
  cluster.files[0].set_fault({});
  cluster.fail_over_to(1);
  cluster.follower(0).disconnect();
  cluster.wait_for_all_but(0);
  cluster.leader().park(cluster.leader().deliver(), 5000, 1);
  cluster.publish_in_body_file();
  cluster.publish(20);
  cluster.commit();
}

void fail_each_call_of_a_comparison(size_t node, decltype(&FaultyFileSystem::set_fault) set_fault) {
  for (const JournalSizes& journal : {kNoJournal, kTinyJournal}) {
    for (int failing = 1, calls = 1; calls >= failing && !testing::Test::HasFailure(); ++failing) {
      ClusterWorld cluster(journal);
      let_nodes_diverge(cluster);
      std::string failed_call;
      calls = 0;
      (cluster.files[node].*set_fault)([&](const std::string& kind, const std::string& path) {
        if (++calls != failing) return FileError{};
        failed_call = kind + " " + path;
        return make_error_code(boost::system::errc::io_error);
      });
      cluster.rejoin(0);
      cluster.run();
      (cluster.files[node].*set_fault)({});
      SCOPED_TRACE(testing::Message() << "call " << failing << ": " << failed_call);
      cluster.run(1000);
      EXPECT_TRUE(cluster.source().progress(ClusterWorld::name(0)).live);
      cluster.expect_equal_stores();
      cluster.cut_power(0, FaultyFileSystem::Survives::nothing);
      EXPECT_EQ(cluster.digest(0), cluster.digest(1));
    }
  }
}

TEST(ComparisonErrors, AFailedWriteOfTheFollowerOnlyDelaysIt) {
  fail_each_call_of_a_comparison(0, &FaultyFileSystem::set_fault);
}

TEST(ComparisonErrors, AFailedReadOfTheFollowerOnlyDelaysIt) {
  fail_each_call_of_a_comparison(0, &FaultyFileSystem::set_read_fault);
}

TEST(ComparisonErrors, AFailedReadOfTheLeaderOnlyDelaysIt) {
  fail_each_call_of_a_comparison(1, &FaultyFileSystem::set_read_fault);
}

TEST(ComparisonErrors, AFollowerIgnoresTheFramesBehindOneThatItCouldNotStore) {
  ClusterWorld cluster;
  cluster.commit();
  cluster.files[2].set_fault([](const std::string&, const std::string& path) {
    const bool fails = path.find("/body-") != std::string::npos;
    return fails ? make_error_code(boost::system::errc::io_error) : FileError{};
  });
  for (int i = 0; i < 2; ++i) {
    cluster.publish_in_body_file();
    cluster.write_locally();
  }
  cluster.run();
  EXPECT_LT(cluster.source().passed(), cluster.source().position());
  cluster.files[2].set_fault({});
  cluster.run(1000);
  cluster.expect_equal_stores();
}

}  // namespace
}  // namespace tarry
