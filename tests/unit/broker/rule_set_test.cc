#include "broker/patterns/rule_set.h"

#include <gtest/gtest.h>

#include <random>
#include <string>
#include <vector>

#include "broker/policy/retry_rule.h"

namespace tarry {
namespace {

/// Returns null if the pattern is not valid.
SharedRetryRule rule_with_pattern(std::string name, std::string pattern, int64_t priority = 0) {
  RetryOverride settings;
  settings.min_ms = 1;
  auto rule = check_retry_rule({"/", std::move(name), std::move(pattern), priority, settings});
  return rule ? *rule : nullptr;
}

std::string joined_at_random(std::mt19937& random, const std::vector<std::string>& parts,
                             unsigned most) {
  std::string text;
  for (auto left = random() % (most + 1); left > 0; --left) text += parts[random() % parts.size()];
  return text;
}

TEST(RuleSet, APatternNamesItsPrefix) {
  const std::vector<std::pair<std::string, std::string>> cases = {
      {R"(^orders\.)", "orders."}, {"^orders.*", "orders"}, {"^orders$", "orders"},
      {"^orders?", "order"},       {"^ab{0,2}", "a"},       {"orders", ""},
      {"^(?!amq)ab.", "ab"},       {"^(?![)]a)b.", "b"},    {"^(?!a)|b", ""},
      {R"(^t\.(a|b)$)", "t."},     {"^a|^b", ""},           {"^a[(]|b", ""},
      {R"(^t7\.(?!tmp))", "t7."},  {"^ab(?#note)*", "a"},   {"(?i)^ab", ""},
      {"^a\u00e9*", "a"},          {R"(^a\d+)", "a"},       {R"(^a\(|b)", ""}};
  for (const auto& [pattern, prefix] : cases)
    EXPECT_EQ(Pattern::compile(pattern)->prefix(), prefix) << pattern;
  EXPECT_EQ(Pattern::compile("^ab", Pattern::Source::request, Pattern::Case::ignored)->prefix(),
            "");
}

TEST(RuleSet, ChoosesTheSameRuleAsTryingEveryPattern) {
  // The last two are the Kelvin sign and the long s, which match k and s if case is ignored.
  const std::vector<std::string> letters = {"a", "b",      "A",      "k",      "s",     "ab",
                                            "-", "\u00e9", "\u00c9", "\u212a", "\u017f"};
  std::vector<std::string> tokens = {"^",      "$",     ".",     "*",    "+",    "?",    "|",
                                     "(",      ")",     "(a|b)", "[ab]", "[^a]", "(?i)", "(?!b)",
                                     "(?=a)",  "{0,2}", "\\.",   "\\Q",  "\\E",  "(?#)", "(?!",
                                     "(?<!a)", "[)]",   "[]a]",  "\\xe9"};
  for (int copy = 0; copy < 3; ++copy) tokens.insert(tokens.end(), letters.begin(), letters.end());
  for (unsigned seed = 1; seed <= 20; ++seed) {
    std::mt19937 random(seed);
    RetryRuleSet rules;
    for (int change = 0; change < 150; ++change) {
      const std::string name = std::to_string(random() % 12);
      const std::string pattern = (random() % 2 == 0 ? "^" : "") +
                                  letters[random() % letters.size()] +
                                  joined_at_random(random, tokens, 5);
      if (const auto rule = rule_with_pattern(name, pattern, static_cast<int64_t>(random() % 3)))
        rules.put(rule);
      else
        rules.erase(name);
      for (int tried = 0; tried < 30; ++tried) {
        const std::string queue = joined_at_random(random, letters, 5);
        SharedRetryRule expected;
        for (const auto& [key, rule] : rules) {
          if (!rule->pattern.matches(queue)) continue;
          ASSERT_TRUE(queue.starts_with(rule->pattern.prefix())) << rule->info.pattern;
          if (!expected || rule->info.priority > expected->info.priority) expected = rule;
        }
        ASSERT_EQ(rules.winner(queue), expected)
            << "seed " << seed << ", queue " << queue << ", pattern "
            << (expected ? expected->info.pattern : "none");
      }
    }
  }
}

TEST(RuleSet, TriesOnlyAFewOfManyPatterns) {
  // Each # stands for the number of the rule.
  const std::vector<std::pair<std::string, std::string>> shapes = {
      {R"(^t#\.)", "t#.orders"},
      {R"(\.t#$)", "orders.t#"},
      {R"(.*-t#-.*)", "a-t#-b"},
      {R"(^(a#|b#)$)", "b#"},
      {R"(^a#$|^b#$)", "a#"},
      {R"(^shop\.[a-z]+\.t#$)", "shop.orders.t#"},
      {R"(^shop\.[a-z]+\.(a#|b#)$)", "shop.orders.b#"},
      {R"((?i)^Team#\.)", "TEAM#.orders"},
      {R"(^t#\.(?!tmp))", "t#.orders"},
      {R"(^(?!amq\.)t#\.)", "t#.orders"},
      {R"((?<!tmp)[.]t#$)", "orders.t#"},
      {R"(^q.*(-#|foo)$)", "q-#"},
      {"^\u0437\u0430\u043a\u0430\u0437-#$", "\u0437\u0430\u043a\u0430\u0437-#"}};
  const auto numbered = [](std::string text, int number) {
    for (size_t at = 0; (at = text.find('#')) != std::string::npos;)
      text.replace(at, 1, std::to_string(number));
    return text;
  };
  for (const auto& [pattern, queue] : shapes) {
    RetryRuleSet rules;
    for (int n = 0; n < 500; ++n)
      rules.put(rule_with_pattern(std::to_string(n), numbered(pattern, n)));
    int tried = 0;
    const auto winner =
        rules.winner(numbered(queue, 499), [&](const auto&) { return ++tried > 0; });
    ASSERT_TRUE(winner) << pattern;
    EXPECT_EQ(winner->info.name, "499") << pattern;
    EXPECT_LE(tried, 5) << pattern;
  }
}

}  // namespace
}  // namespace tarry
