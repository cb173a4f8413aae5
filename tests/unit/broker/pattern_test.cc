#include "tarrymq/broker/pattern.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <algorithm>
#include <random>

#include "broker/patterns/backtracking_regex.h"
#include "tarrymq/runtime/limit_hits.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

using testing::HasSubstr;

constexpr const char* kExponentialPattern = R"(^(?!amq\.)(a+)+$)";

uint64_t pattern_limit_hits() {
  return limit_hits()[static_cast<size_t>(Limit::pattern_steps)].hits;
}

struct PatternCase {
  std::string expression, name;
  bool matches;
};

void expect_matches(const std::vector<PatternCase>& cases) {
  const uint64_t hits = pattern_limit_hits();
  for (const PatternCase& c : cases) {
    const auto pattern = Pattern::compile(c.expression);
    ASSERT_TRUE(pattern) << pattern.error();
    EXPECT_EQ(pattern->matches(c.name), c.matches) << c.expression.substr(0, 80) << " " << c.name;
  }
  EXPECT_EQ(pattern_limit_hits(), hits);
}

TEST(Patterns, TheEmptyTextMatchesEverythingExceptInAPermission) {
  expect_matches({{"", "anything", true}, {"", "", true}, {".*", "", true}});
  EXPECT_FALSE(Pattern::compile_permission("")->matches("anything"));
  EXPECT_FALSE(Pattern::compile_permission("")->matches(""));
  EXPECT_TRUE(Pattern::compile_permission("an")->matches("banana"));
  EXPECT_FALSE(Pattern::compile_permission("^an")->matches("banana"));
}

TEST(Patterns, UnderstandPcre) {
  expect_matches({{R"(^(?!amq\.).*)", "nova", true},
                  {R"(^(?!amq\.).*)", "amq.topic", false},
                  {R"(^(?!amq\.).*)", "", true},
                  {R"(^(?!(amq\.)|(.*_fanout_)|(reply_)).*)", "compute_fanout_1", false},
                  {R"((?<!\.dlq)$)", "orders.dlq", false},
                  {R"((?<!\.dlq)$)", "orders", true},
                  {R"(^(?<x>a)\k<x>\1\Z)", "aaa", true},
                  {"^a++b", "aab", true},
                  {"(?x) ^ a b # comment", "ab", true},
                  {R"(^(?!amq)[\w-.]+[\d-z]$)", "a-b.c-", true},
                  {R"(^(?!amq)[\w-.]+$)", "a,b", false},
                  {R"(^\y)", "y", true}});
}

TEST(Patterns, MatchBytesUnlessTheyMentionUnicode) {
  for (const std::string start : {"^", "^(?!amq)"}) {
    expect_matches({{start + ".$", "é", false},
                    {start + "..$", "é", true},
                    {start + "a.*z$", "a\xff\xc3z", true},
                    {start + "[а-я]+$", "привет", true},
                    {start + "[а-я]+$", "\xff", false},
                    {start + R"(\p{L}$)", "é", true},
                    {start + "a$", "a\n", false},
                    {"(*UTF8)" + start + ".$", "é", true},
                    {"(*UTF8)" + start + ".$", "\xff", false}});
  }
}

TEST(Patterns, ThoseOfEarlierReleasesWorkAlthoughPcreRefusesThem) {
  expect_matches({{"^*", "q", true}, {R"(^\x{100}$)", "Ā", true}});
}

TEST(Patterns, StoredOnesWorkBeyondTheLimitsForNewOnes) {
  for (const auto& [start, count] : {std::pair{"^(first", 4'000}, {"^(?!amq)(first", 1'000}}) {
    std::string many = start;
    for (int i = 0; i < count; ++i) many += "|some-service-queue-" + std::to_string(i);
    many += ")$";
    EXPECT_THAT(Pattern::compile(many).error(), HasSubstr("too large"));
    const auto stored = Pattern::compile(many, Pattern::Source::stored);
    ASSERT_TRUE(stored) << stored.error();
    EXPECT_TRUE(stored->matches("some-service-queue-999"));
    EXPECT_FALSE(stored->matches("some-service-queue-"));
  }
}

TEST(Patterns, Re2GetsNoneThatItWouldExpandTooFar) {
  for (const char* text : {R"(^\w{1,255}\.\d{1,10}$)", R"(^(\d{1,3}\.){3}[[:alpha:]]{2}$)"})
    EXPECT_FALSE(Pattern::compile(text)->backtracks()) << text;
  for (const std::string part : {"a{1,999}", "(a{1,31}){1,32}", "[[:alpha:](](a{1,31}){1,32}",
                                 R"(\Q[\Ea{1,999})", R"(\pL\pL\pL\pL\pL\pL\pL)"}) {
    std::string text;
    for (int i = 0; i < 10; ++i) text += part;
    const auto pattern = Pattern::compile(text);
    ASSERT_TRUE(pattern) << pattern.error();
    EXPECT_TRUE(pattern->backtracks()) << part;
  }
  expect_matches({{"^a{1,999}b{1,999}c{1,999}d{1,999}e{1,999}$", "abbcde", true}});
}

TEST(Patterns, OrdinaryOnesStayWithinTheLimitOnTheLongestNames) {
  std::string dotted;
  while (dotted.size() < 250) dotted += "service.x-";
  std::string many = "(?<!x)(first";
  for (int i = 0; i < 500; ++i) many += "|queue-" + std::to_string(i);
  expect_matches({{R"(^((?!amq).)*$)", dotted, true},
                  {R"(^(?!amq).*\..*\..*\.[yz]$)", dotted, false},
                  {R"(^tmp|(?!amq).*a.*|.*b.*|.*[yz]$)", dotted, false},
                  {many + ")", dotted + "first", true},
                  {"^(a+)+$|b$", std::string(254, 'a') + "b", true}});
}

TEST(Patterns, AMatchThatRunsOutOfStepsFailsAndIsReported) {
  const Pattern pattern = *Pattern::compile(kExponentialPattern);
  const std::string name = std::string(60, 'a') + "b";
  const uint64_t hits = pattern_limit_hits(), line = last_log_line();
  for (int i = 0; i < 5; ++i) EXPECT_FALSE(pattern.matches(name));
  EXPECT_TRUE(pattern.matches("aaa"));
  EXPECT_EQ(pattern_limit_hits(), hits + 5);
  const auto lines = recent_log_lines(line, 10, "warning");
  ASSERT_EQ(lines.size(), 3U) << "the first, second and fourth occurrence";
  EXPECT_THAT(lines[0].text, testing::AllOf(HasSubstr(kExponentialPattern), HasSubstr(name)));
}

TEST(Patterns, AScanGivesUpOnlyOnASlowPattern) {
  PatternScan slow(*Pattern::compile(kExponentialPattern)), linear(*Pattern::compile("^(a+)+$"));
  const std::string name = std::string(60, 'a') + "b";
  for (int i = 0; i < 10'000; ++i) {
    slow.matches(name);
    linear.matches(name);
  }
  EXPECT_TRUE(slow.gave_up());
  EXPECT_FALSE(linear.gave_up());
  EXPECT_TRUE(linear.matches("aaa"));
}

TEST(Patterns, AnErrorNamesTheMistakeAndItsOffset) {
  EXPECT_EQ(Pattern::compile("^(a").error(),
            "invalid regular expression '^(a': missing closing parenthesis at offset 3");
  EXPECT_THAT(Pattern::compile(R"([\w-.](a)").error(), HasSubstr("at offset 8"));
  EXPECT_FALSE(Pattern::compile("*"));
  EXPECT_FALSE(Pattern::compile(R"([a-\d])"));
  const std::string error = Pattern::compile("(?!a)" + std::string(40'000, 'x')).error();
  EXPECT_THAT(error, HasSubstr("too large"));
  EXPECT_LT(error.size(), 700U);
}

TEST(Patterns, BothLibrariesGiveTheSameAnswers) {
  const std::vector<std::string> parts{"a", "b", ".",  "*",    "+",    "?",   "|",   "(",   ")",
                                       "^", "$", "\\", "[ab]", "[^a]", "{2}", "\\w", "\\b", "-"};
  std::minstd_rand random(17);
  int compared = 0;
  for (int round = 0; round < 5'000; ++round) {
    std::string text, name;
    for (auto n = 1 + random() % 6; n > 0; --n) text += parts[random() % parts.size()];
    for (auto n = random() % 6; n > 0; --n) name += "ab.-\n\xe9"[random() % 6];
    const auto pattern = Pattern::compile(text);
    const auto pcre = BacktrackingRegex::compile(text, {});
    ASSERT_TRUE(pattern || !pcre) << text;
    if (!pcre || pattern->backtracks()) continue;
    ++compared;
    EXPECT_EQ(pattern->matches(name), pcre->match(name) == BacktrackingRegex::Match::yes)
        << text << " on " << name;
  }
  EXPECT_GT(compared, 1'000);
}

}  // namespace
}  // namespace tarry
