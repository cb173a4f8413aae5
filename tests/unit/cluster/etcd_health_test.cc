// What a node concludes from etcd's list of members and from the answers at its URLs.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "cluster/etcd/etcd_inspector.h"

namespace tarry::transport {
namespace {

class EtcdJudgement : public ::testing::Test {
 protected:
  /// Adds members that work, named by one letter each.
  void add(const std::string& names) {
    for (const char letter : names) {
      const std::string name{letter};
      listed.push_back({name, name, {"http://" + name}, false});
      findings.push_back({"http://" + name, "", EtcdMemberStatus{}});
      findings.back().status->id = name;
    }
  }
  void fail(size_t index) { findings[index] = {findings[index].url, "refused", std::nullopt}; }
  EtcdHealth health() const { return judge_etcd(listed, findings); }

  std::vector<EtcdListedMember> listed;
  std::vector<EtcdFinding> findings;
};

TEST_F(EtcdJudgement, ItIsCriticalWhenNoVoterCanBeSpared) {
  add("a");
  EXPECT_FALSE(health().critical);
  add("b");
  EXPECT_TRUE(health().critical);
  add("c");
  EXPECT_EQ(health().problem, "");
  listed[2].learner = true;
  EXPECT_TRUE(health().critical);
  listed[2].learner = false;
  fail(2);
  EXPECT_TRUE(health().critical);
  add("de");
  EXPECT_FALSE(health().critical);
  EXPECT_EQ(health().problem, "The etcd member c is down.");
}

TEST_F(EtcdJudgement, AMemberWithoutAUrlIsDownOnlyIfSomeUrlFails) {
  add("abc");
  findings[2].url = "http://another-name-of-c";
  EXPECT_EQ(health().members.size(), 3u);
  fail(2);
  EXPECT_TRUE(health().critical);
  EXPECT_THAT(health().problem, ::testing::HasSubstr("http://another-name-of-c"));
  findings.pop_back();
  EXPECT_EQ(health().problem, "");
  EXPECT_EQ(health().members[2].up, std::nullopt);
}

TEST_F(EtcdJudgement, TheUrlsCountWhereEtcdKeepsItsDetailsToItself) {
  add("abc");
  listed.clear();
  for (EtcdFinding& finding : findings) finding.status.reset();
  EXPECT_EQ(health().problem, "");
  fail(0);
  EXPECT_TRUE(health().critical);
}

}  // namespace
}  // namespace tarry::transport
