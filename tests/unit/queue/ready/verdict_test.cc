#include "queue/retries/verdict.h"

#include <gtest/gtest.h>

#include <fstream>
#include <sstream>
#include <string>
#include <vector>

#include "support/source_tree.h"

namespace tarry {
namespace {

using Fate = DeliveryVerdict::Fate;

QueueSettings limited_to_three(bool strict = false) {
  QueueSettings settings;
  settings.delivery_limit = 3;
  FlowSettings flow;
  flow.group_order = GroupOrder::strict;
  if (strict) settings.flow = std::make_shared<FlowSettings>(flow);
  return settings;
}

struct JudgedCase {
  DeliveryEnd end;
  Fate fate;
  EndCause cause = EndCause::count_;
  std::optional<RecordFacts> record{};
};

void expect_verdicts(const QueueSettings& settings, const std::vector<JudgedCase>& cases) {
  for (size_t i = 0; i < cases.size(); ++i) {
    const JudgedCase& one = cases[i];
    const DeliveryVerdict verdict = judge(one.end, settings, one.record ? &*one.record : nullptr);
    EXPECT_EQ(verdict.fate, one.fate) << "case " << i;
    EXPECT_EQ(verdict.cause, one.cause) << "case " << i;
  }
}

constexpr Outcome kRejected = Outcome::reject_requeue;
constexpr DeliveryEnd kDelayed{.outcome = kRejected, .delayed = true};

TEST(Judge, EndsRequeuesOrDelaysADelivery) {
  expect_verdicts(
      limited_to_three(),
      {{{.outcome = Outcome::auto_ack}, Fate::end, EndCause::acked},
       {{.outcome = kRejected, .withdrawn = true}, Fate::end, EndCause::withdrawn},
       {{.outcome = Outcome::put_back, .counter = 3, .uncountable = true}, Fate::undo},
       {{.outcome = Outcome::drop, .uncountable = true}, Fate::end, EndCause::rejected},
       {{.outcome = Outcome::drop, .by_word = true}, Fate::end, EndCause::given_up},
       {{.outcome = kRejected, .counter = 2}, Fate::requeue},
       {{.outcome = kRejected, .counter = 3}, Fate::end, EndCause::delivery_limit},
       {{.outcome = kRejected, .counter = 3, .free = true}, Fate::requeue},
       {{.outcome = kRejected, .counter = 3, .uncountable = true}, Fate::pace},
       {kDelayed, Fate::wait},
       {{.outcome = kRejected, .delayed = true, .record_matters = true}, Fate::read},
       {kDelayed, Fate::end, EndCause::given_up, RecordFacts{.copied = true, .too_old = true}},
       {kDelayed, Fate::end, EndCause::max_age, RecordFacts{.too_old = true, .expired = true}},
       {kDelayed, Fate::end, EndCause::expired, RecordFacts{.expired = true}}});
}

TEST(Judge, HaltsAMessageWithAKeyWhereAStrictQueueWouldKillIt) {
  const DeliveryEnd dropped{.outcome = Outcome::drop}, last{.outcome = kRejected, .counter = 3};
  expect_verdicts(limited_to_three(true),
                  {{dropped, Fate::read},
                   {{.outcome = Outcome::drop, .uncountable = true}, Fate::pace},
                   {dropped, Fate::halt, EndCause::count_, RecordFacts{}},
                   {last, Fate::halt, EndCause::count_, RecordFacts{}},
                   {kDelayed, Fate::halt, EndCause::count_, RecordFacts{.too_old = true}},
                   {last, Fate::end, EndCause::delivery_limit, RecordFacts{.has_key = false}},
                   {last, Fate::end, EndCause::expired, RecordFacts{.expired = true}}});
}

/// The manual has the causes in the order of EndCause.
TEST(EndCauses, LeadWhereTheManualSays) {
  std::ifstream manual(test::source_path("docs/reference/dead-letters.md"));
  std::string line;
  while (std::getline(manual, line) && !line.starts_with("| Cause |")) {
  }
  std::getline(manual, line);
  for (size_t i = 0; i < kEndCauses; ++i) {
    const EndRule rule = rule_of(EndCause(i));
    std::ostringstream columns;
    if (rule.reason) columns << " `" << death_reason_name(*rule.reason) << "`";
    const char* kept = rule.trash == TrashKind::dropped ? "Dropped" : "Discarded";
    columns << " | " << (rule.trash ? kept : "Gone") << " |";
    ASSERT_TRUE(std::getline(manual, line));
    EXPECT_TRUE(line.ends_with("|" + columns.str())) << line << " should end with" << columns.str();
    if (rule.reason) {
      EXPECT_EQ(rule_of(cause_of(*rule.reason)).reason, rule.reason);
    }
  }
  std::getline(manual, line);
  EXPECT_EQ(line, "");
}

}  // namespace
}  // namespace tarry
