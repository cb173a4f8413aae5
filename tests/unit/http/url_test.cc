#include "http/server/url.h"

#include <gtest/gtest.h>

namespace tarry::http {
namespace {

TEST(Url, SegmentsAreSplitBeforeTheyAreDecoded) {
  const auto target = Target::parse("/api/queues/%2F/a%2Fb");
  ASSERT_TRUE(target);
  EXPECT_EQ(target->segments, (std::vector<std::string>{"api", "queues", "/", "a/b"}));
}

TEST(Url, NamesOfEveryKindComeBack) {
  for (const std::string name : {"plain", "a/b", "a b", "a%2Fb", "a+b", "q?x=1", "#h",
                                 "\xC3\xBC\xE6\xB6\x88", "..", "a;b,c", "[br]", "&=", "%"}) {
    const auto target = Target::parse("/api/queues/%2F/" + percent_encode(name) + "?columns=a");
    ASSERT_TRUE(target) << name;
    EXPECT_EQ(target->segments.back(), name);
    EXPECT_EQ(target->query, (QueryPairs{{"columns", "a"}}));
  }
}

TEST(Url, PlusIsASpaceInTheQueryOnly) {
  const auto target = Target::parse("/a+b?name=c+d%2B");
  ASSERT_TRUE(target);
  EXPECT_EQ(target->segments, (std::vector<std::string>{"a+b"}));
  EXPECT_EQ(target->query, (QueryPairs{{"name", "c d+"}}));
}

TEST(Url, DotsAreNotResolved) {
  const auto target = Target::parse("/api/queues/%2F/..");
  ASSERT_TRUE(target);
  EXPECT_EQ(target->segments.size(), 4u);
  EXPECT_EQ(target->segments.back(), "..");
}

TEST(Url, MisplacedPercentSignsAreRefused) {
  for (const char* bad : {"/a%", "/a%2", "/a%zz", "/a?b=%f", "no-slash", ""})
    EXPECT_FALSE(Target::parse(bad)) << bad;
}

TEST(Url, AbsoluteUrisAreAccepted) {
  const auto target = Target::parse("HTTPS://[::1]:15671/api/queues/%2F?columns=a");
  ASSERT_TRUE(target);
  EXPECT_EQ(target->authority, "[::1]:15671");
  EXPECT_EQ(target->segments, (std::vector<std::string>{"api", "queues", "/"}));
  EXPECT_EQ(target->last_segment_as_sent, "%2F");
  EXPECT_EQ(target->query, (QueryPairs{{"columns", "a"}}));
  for (const char* root : {"http://h", "http://h/", "http://h?a=/b"})
    EXPECT_TRUE(Target::parse(root).value().segments.empty()) << root;
  for (const char* bad : {"http://", "http:///api", "http://u:p@h/api", "ftp://h/api", "http:/api"})
    EXPECT_FALSE(Target::parse(bad)) << bad;
}

TEST(Url, OneTrailingSlashIsIgnored) {
  EXPECT_EQ(Target::parse("/api/overview/")->segments, Target::parse("/api/overview")->segments);
  EXPECT_TRUE(Target::parse("/")->segments.empty());
}

}  // namespace
}  // namespace tarry::http
