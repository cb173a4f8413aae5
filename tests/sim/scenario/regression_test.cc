// These scenarios once failed. They are written out because seeds change with the generator.
#include <gtest/gtest.h>

#include "sim/scenario/checker.h"
#include "sim/scenario/make_step.h"
#include "sim/scenario/player.h"

namespace tarry::scenario {
namespace {

class Regression : public testing::Test {
 protected:
  using enum Action;
  using enum Option;

  /// Plays the steps on each kind of machine, with many orders of the threads.
  static void expect_agreement(const std::vector<Step>& steps) {
    uint64_t seed = 0;
    for (size_t run = 0; run < 120; ++run) {
      Scenario scenario{1 + run % 3, run % 2 == 0, run % 4 < 2, steps};
      for (int queue = 0; queue < kQueues; ++queue)
        scenario.steps.push_back(step(get, queue, {{count, 100}, Verdict::ack}, kOperator));
      for (Step& one : scenario.steps) one.seed = ++seed * 7919 + run / 12;
      const History history = play(scenario);
      const Judgement judgement = check(history);
      ASSERT_EQ(judgement.kind, Judgement::passed) << explain(history, judgement);
    }
  }
};

TEST_F(Regression, AnEmptiedCompanionStaysEmpty) {
  expect_agreement({step(declare, 0, {{min, 6000}}), step(publish), step(get), step(settle),
                    step(purge_companion), step(kill, 0, {after_answer})});
}

TEST_F(Regression, AHolderOfADeletedQueueGetsItsAnswers) {
  for (int client : {0, kTransactingClient}) {
    expect_agreement({step(declare, 0, {{min, 300}}), step(publish), step(get, 0, {}, client),
                      step(remove), step(declare), step(publish),
                      step(settle, 0, {Verdict::retry})});
  }
}

TEST_F(Regression, ARefusedPublishLosesItsOwnCount) {
  expect_agreement(
      {step(declare, 0, {limit, {max_length, 0}, {overflow, kRejectPublishDlx}, {dead_letter, 1}}),
       step(declare, 1), step(publish, 0, {{own_count, 7}})});
}

TEST_F(Regression, AReleasedMessageStaysOutOfANewQueueOfTheSameName) {
  const Step bind_later = step(bind, 0, {{exchange, kDelayedFanout}, after_answer});
  expect_agreement({step(declare), bind_later,
                    step(publish, 0, {{exchange, kDelayedFanout}, {delay, 1000}}),
                    step(get, 0, {when_due}), step(remove, 0, {after_answer}),
                    step(declare, 0, {after_answer}), bind_later, step(kill, 0, {after_answer})});
}

TEST_F(Regression, AMessageThatWasOutAtACrashDiesWithItsCount) {
  expect_agreement({step(declare, 0, {{limit, 3}, {ttl, 4000}, {dead_letter, 1}}), step(declare, 1),
                    step(publish), step(consume), step(settle), step(kill, 0, {{ms, 9000}})});
}

TEST_F(Regression, ACommittedRejectionSurvivesAPowerCut) {
  expect_agreement({step(declare, 0, {{dead_letter, 1}}), step(declare, 1), step(publish),
                    step(get, 0, {}, kTransactingClient), step(settle, 0, {Verdict::discard}),
                    step(power_cut, 0, {after_answer})});
}

TEST_F(Regression, ACleanStopKeepsTheDeathsThatItCauses) {
  for (const OptionValue& cause :
       {OptionValue(limit, 0), OptionValue(max_age, 1), OptionValue(ttl, 9000)}) {
    expect_agreement({step(declare, 0, {{min, 300}, {type, kAll}, cause, {dead_letter, 1}}),
                      step(declare, 1), step(publish, 0, {{count, 3}}), step(consume), step(stop)});
  }
}

TEST_F(Regression, ACleanStopSyncsTheRedeliveredFlag) {
  expect_agreement({step(declare), step(publish), step(get), step(stop)});
}

TEST_F(Regression, ARequeuedRetryIsNoLongerARetryAfterARestart) {
  expect_agreement({step(declare, 0, {{min, 300}}), step(publish, 0, {{count, 2}}), step(consume),
                    step(settle, 0, {{pick, 1}}), step(wait, 0, {{ms, 1000}}), step(stop)});
}

TEST_F(Regression, ARetryThatIsRequeuedWithRetriesOffIsNoLongerARetryAfterARestart) {
  for (Verdict how : {Verdict::reject, Verdict::retry}) {
    expect_agreement({step(declare), step(set_rule, 0, {{min, 1000}}),
                      step(publish, 0, {{count, 2}}), step(get, 0, {{count, 2}}, kOperator),
                      step(remove_rule), step(wait, 0, {{ms, 2000}}), step(get),
                      step(settle, 0, {how}), step(stop)});
  }
}

TEST_F(Regression, F26_ARetryThatIsLostForFreeIsNoLongerARetryAfterARestart) {
  expect_agreement({step(declare, 0, {{min, 300}, isolate}), step(publish, 0, {{count, 2}}),
                    step(consume), step(settle, 0, {{pick, 1}}), step(wait, 0, {{ms, 1000}}),
                    step(stop)});
}

TEST_F(Regression, F23_AProbeFindsANewMessageAmongFreeReturnsAfterAPeek) {
  expect_agreement({step(declare, 0, {{min, 9000}, {breaker, 1}}), step(publish, 0, {{count, 4}}),
                    step(get), step(get), step(settle), step(wait, 0, {{ms, 100}}), step(get),
                    step(cut), step(get, 0, {{count, 9}, Verdict::put_back}, kOperator),
                    step(wait, 0, {{ms, 200}})});
}

TEST_F(Regression, F26_AFreeLossForgetsARequeueThatDidNotCount) {
  expect_agreement({step(declare, 0, {isolate}), step(publish), step(get), step(settle), step(get),
                    step(set_override, 0, {{min, 300}}), step(stop)});
}

TEST_F(Regression, F39_DropHeadTakesTheOldestMessageBeforeOneThatHasOvertakenIt) {
  expect_agreement({step(declare, 0, {{group_by, kByHeader}, {group_limit, 1}}),
                    step(publish, 0, {{count, 2}, {key, 1}}), step(publish, 0, {{key, 2}}),
                    step(get, 0, {{count, 3}}, kOperator), step(set_policy, 0, {{max_length, 1}})});
}

TEST_F(Regression, ALetterDoesNotShowACountThatItsLastDeliveryLacked) {
  expect_agreement(
      {step(declare, 0, {{min, 300}, {type, kDisabled}, {ttl, 4000}, {dead_letter, 1}}),
       step(declare, 1), step(set_override, 0, {{min, 300}}), step(publish), step(get),
       step(settle, 0, {Verdict::retry}), step(remove_override), step(wait, 0, {{ms, 300}}),
       step(get), step(set_override, 0, {{min, 300}}), step(kill, 0, {{ms, 9000}})});
}

TEST_F(Regression, F42_AFormerSuspectWaitsForItsTurn) {
  expect_agreement({step(declare, 0, {{group_by, kByHeader}}), step(set_flow, 0, {isolate}),
                    step(publish, 0, {{key, 1}}), step(publish), step(get), step(settle), step(get),
                    step(cut), step(set_flow)});
}

TEST_F(Regression, APeekLeavesTheFlagOfAMessageThatHasOvertakenOthers) {
  expect_agreement({step(declare, 0, {{group_by, kByHeader}}), step(publish, 0, {{count, 3}}),
                    step(publish, 0, {{key, 1}}), step(get, 0, {{count, 2}}, kOperator),
                    step(get, 0, {{count, 3}, Verdict::put_back}, kOperator), step(power_cut)});
}

TEST_F(Regression, AHeldDelayedMessageIsDroppedOnceItIsUnroutable) {
  expect_agreement({step(declare, 0, {{max_length, 0}, {overflow, kRejectPublish}}),
                    step(bind, 0, {{exchange, kDelayedFanout}}),
                    step(publish, 0, {{exchange, kDelayedFanout}, {delay, 300}}),
                    step(wait, 0, {{ms, 1000}}), step(remove), step(wait, 0, {{ms, 11'000}})});
}

TEST_F(Regression, ADeadLetterShowsNoCountOnceRetriesAreOff) {
  expect_agreement({step(declare, 0, {{ttl, 2500}, {dead_letter, 1}}), step(declare, 1),
                    step(publish), step(consume, 0, {}, kTransactingClient), step(settle),
                    step(wait, 0, {{ms, 3000}}), step(set_override, 0, {{min, 300}}),
                    step(settle, 0, {Verdict::retry, {delay, 300}, uncommitted}),
                    step(remove_override), step(commit, 0, {}, kTransactingClient)});
}

TEST_F(Regression, ARejectedMessageStillExpiresIfItsMaximumAgeIsLifted) {
  for (int turns = 0; turns < 6; ++turns) {
    expect_agreement(
        {step(declare, 0, {{ttl, 1000}}), step(publish), step(get, 0, {}, kTransactingClient),
         step(settle, 0, {uncommitted}), step(set_override, 0, {{min, 2500}, {max_age, 1000}}),
         step(wait, 0, {{ms, 800}}), step(publish), step(wait, 0, {{ms, 400}}), step(publish),
         step(wait, 0, {{ms, 400}}), step(get, 0, {}, kTransactingClient),
         step(settle, 0, {uncommitted}), step(remove_override),
         step(commit, 0, {{after_turns, turns}}, kTransactingClient)});
  }
}

TEST_F(Regression, ANewMaximumAgeMayMeetOnlyOneRejectionOfACommit) {
  const Step take = step(get, 0, {}, kTransactingClient), reject = step(settle, 0, {uncommitted});
  for (int turns = 0; turns < 6; ++turns) {
    expect_agreement({step(declare), step(publish, 0, {{ttl, 2500}, {count, 2}}), take,
                      step(set_rule, 2, {{min, 700}}), reject, step(wait, 0, {{ms, 400}}), take,
                      reject, step(set_override, 0, {{max_age, 300}}),
                      step(commit, 0, {{after_turns, turns}}, kTransactingClient)});
  }
}

TEST_F(Regression, ARequeuedRetryGoesBehindOlderRequeuesFromBeforeARestart) {
  expect_agreement({step(declare, 0, {{min, 1000}}), step(publish, 0, {{count, 2}, {padding, 700}}),
                    step(consume), step(settle, 0, {{pick, 1}}), step(stop, 0, {{ms, 2000}}),
                    step(get), step(cut)});
}

TEST_F(Regression, ARestartDoesNotPostponeARetryThatWasLetIn) {
  for (Action ending : {stop, kill}) {
    expect_agreement({step(declare, 0, {{min, 1000}, {max_length, 1}, {overflow, kRejectPublish}}),
                      step(publish), step(get, 0, {}, kPlainClient), step(publish), step(get),
                      step(settle), step(wait, 0, {{ms, 1500}}), step(ending)});
  }
}

TEST_F(Regression, ARedriveKeepsTheLatestErrorText) {
  expect_agreement({step(declare), step(declare, 1), step(publish), step(get),
                    step(settle, 0, {Verdict::retry, {error, 5}}),
                    step(redrive, 0, {{target, 1}})});
}

TEST_F(Regression, AByteLimitKnowsTheSizeOfEachRequeuedMessage) {
  expect_agreement({step(declare, 0, {{max_bytes, 100}}), step(consume),
                    step(publish, 0, {{padding, 700}}), step(publish), step(cut)});
}

TEST_F(Regression, ARefusedRedriveIsNotCountedAsADrop) {
  expect_agreement({step(declare),
                    step(declare, 1, {{max_length, 0}, {overflow, kRejectPublishDlx}}),
                    step(publish), step(redrive, 0, {{target, 1}})});
}

TEST_F(Regression, AFullTargetStopsARedriveInsteadOfDeadLetteringItsMessages) {
  expect_agreement(
      {step(declare),
       step(declare, 1, {{max_length, 1}, {overflow, kRejectPublishDlx}, {dead_letter, 2}}),
       step(publish, 0, {{count, 3}}), step(redrive, 0, {{target, 1}})});
}

TEST_F(Regression, AResumedRedriveLeavesMessagesThatItHadNotMatched) {
  expect_agreement({step(declare), step(declare, 1), step(publish, 0, {{count, 4}}), step(get),
                    step(redrive, 0, {{target, 1}, paced}), step(stop),
                    step(wait, 0, {{ms, 9000}})});
}

TEST_F(Regression, AKeptBudgetShowsInTheNextDeadLetter) {
  expect_agreement({step(declare), step(declare, 1, {{limit, 9}, {ttl, 0}, {dead_letter, 2}}),
                    step(declare, 2), step(publish, 0, {{own_count, 7}}),
                    step(redrive, 0, {{target, 1}, keep_budget})});
}

TEST_F(Regression, ACrashDoesNotOpenAnAutomaticCycle) {
  for (int calls = 1; calls < 20; calls += 3) {
    expect_agreement({step(declare, 0, {{max_length, 1}, {dead_letter, kFanout}}), step(bind),
                      step(declare, 1), step(bind, 1), step(publish), step(publish),
                      step(kill, 0, {{disk_calls, calls}, after_turns})});
  }
}

TEST_F(Regression, ANewTtlDoesNotHoldUpADueRetry) {
  expect_agreement({step(declare, 0, {{min, 1000}}), step(publish), step(consume), step(settle),
                    step(set_policy, 0, {{ttl, 9000}, when_due})});
}

// The retry is due 1 ms after the message would expire, and its record has to be read from the
// disk.
TEST_F(Regression, ATtlThatIsLiftedAsItEndsDoesNotHoldUpTheRetry) {
  expect_agreement({step(declare, 2, {{dead_letter, 0}}), step(publish, 2, {}, kOperator),
                    step(set_policy, 0, {{ttl, 300}}), step(declare, 0, {{min, 250}}),
                    step(get, 2, {Verdict::discard}, kOperator), step(wait, 0, {{ms, 1}}),
                    step(get, 0, {Verdict::reject}, kOperator), step(set_policy, 0, {when_due})});
}

TEST_F(Regression, TheNextDueTimeFollowsADrop) {
  expect_agreement(
      {step(declare, 0, {{min, 6000}, {ttl, 90'000}}), step(consume),
       step(publish, 0, {{count, 3}}), step(recover),
       step(settle, 0, {{pick, 2}, multiple, Verdict::nack}), step(publish, 0, {{count, 3}}),
       step(settle, 0, {{pick, 2}, multiple, Verdict::nack}), step(drop_waiting, 0, {{count, 1}})});
}

TEST_F(Regression, TheNextDueTimeFollowsThePurgeOfAGroup) {
  expect_agreement({step(declare, 0, {{min, 6000}, {group_by, kByHeader}}),
                    step(publish, 0, {{key, 1}}), step(get), step(settle), step(publish),
                    step(wait, 0, {{ms, 1000}}), step(get, 0, {}, kOperator),
                    step(purge_group, 0, {{key, 1}}, kOperator)});
}

TEST_F(Regression, AHeldLetterKeepsItsCountAcrossARestart) {
  expect_agreement({step(declare, 0, {{dead_letter, 1}, at_least_once}), step(publish), step(get),
                    step(settle), step(get),
                    step(set_rule, 0, {{min, 2000}, {limit, 0}, {pattern, 1}}), step(stop),
                    step(declare, 1), step(wait, 0, {{ms, 11'000}})});
}

TEST_F(Regression, ALetterOfATransientQueueShowsTheCountOfAFreeReturn) {
  const Step fail = step(get, 0, {{count, 2}}, kOperator);
  expect_agreement({step(declare, 0, {transient, {min, 1000}, {dead_letter, 1}, {breaker, 2}}),
                    step(declare, 1), step(publish, 0, {{count, 2}}), fail,
                    step(wait, 0, {{ms, 1500}}), fail, step(dead_letter_waiting)});
}

TEST_F(Regression, ARestartForgetsADeliveryThatShowedNoCount) {
  const Step fail = step(get, 0, {}, kOperator);
  expect_agreement({step(declare, 0, {{dead_letter, 1}}), step(declare, 1), step(publish),
                    step(set_policy, 0, {{limit, 3}}), fail, step(set_policy), fail, step(stop),
                    step(set_policy, 0, {{limit, 3}, {max_length, 0}})});
}

TEST_F(Regression, OneKeyDoesNotOpenTheQueuesBreakerWhileItsMessagesAreSorted) {
  for (const Step& sorts : {step(purge, 0, {}, 1), step(set_flow, 0, {{group_by, kByQueue}})}) {
    expect_agreement({step(declare, 0, {{min, 6000}, {group_by, kByHeader}, {breaker, 2}}),
                      step(publish, 0, {{count, 3}, key}), step(consume), sorts,
                      step(settle, 0, {{pick, 2}, multiple, Verdict::nack, after_turns})});
  }
}

TEST_F(Regression, ADelayedMessageIsHeldIfItsTargetIsBeingDeleted) {
  expect_agreement({step(declare, 0, {max_length, {dead_letter, 1}, at_least_once}),
                    step(declare, 1), step(bind, 0, {{exchange, kDelayedFanout}}), step(publish),
                    step(publish, 0, {{exchange, kDelayedFanout}, {delay, 1000}}),
                    step(publish, 0, {when_due}), step(remove, 0, {{after_turns, 0}}, 1),
                    step(wait, 0, {{ms, 11'000}})});
}

TEST_F(Regression, ARetryStaysAdmittedWhenItsQueueLosesItsGroups) {
  expect_agreement({step(declare, 0, {{min, 1000}, {max_length, 1}, {overflow, kRejectPublishDlx}}),
                    step(set_flow, 0, {{group_by, kByHeader}}), step(publish), step(get),
                    step(settle), step(publish), step(wait, 0, {{ms, 2000}}), step(set_flow),
                    step(stop)});
}

TEST_F(Regression, ASuspectDoesNotHideTheRetriesOfAQueueThatHadGroups) {
  expect_agreement({step(declare, 0, {{min, 1000}, {breaker, 2}, isolate}),
                    step(publish, 0, {{count, 3}}), step(get), step(settle), step(get),
                    step(settle), step(set_flow, 0, {{group_by, kByHeader}}),
                    step(wait, 0, {{ms, 2000}}), step(set_flow), step(consume), step(cut),
                    step(wait, 0, {{ms, 12'000}}), step(get, 0, {}, 1)});
}

TEST_F(Regression, AGetWaitsForTheSyncOfASecondRequeue) {
  for (int turns = 0; turns < 4; ++turns) {
    expect_agreement({step(declare, 0, {{limit, 2}, {group_by, kByHeader}}),
                      step(publish, 0, {{count, 2}, key}), step(get), step(get),
                      step(settle, 0, {{pick, 1}}), step(get, 0, {}, 3),
                      step(settle, 0, {{after_turns, turns}})});
  }
}

TEST_F(Regression, AGetWaitsForTheRecordOfARejectedMessage) {
  expect_agreement({step(declare, 0, {{min, 2500}, {group_by, kByQueue}, {group_limit, 1}}),
                    step(publish), step(publish, 0, {{count, 2}, {ttl, 9000}}), step(get),
                    step(settle, 0, {Verdict::permanent}), step(get), step(settle),
                    step(publish, 0, {{ttl, 1}}), step(publish, 0, {{count, 3}, {ttl, 1000}}),
                    step(get), step(settle), step(get, 0, {after_answer})});
}

TEST_F(Regression, F22_ANewMessageThatIsRedeliveredDoesNotShortenTheNextPause) {
  expect_agreement({step(declare, 0, {{min, 9000}, {breaker, 1}}), step(publish, 0, {{count, 3}}),
                    step(consume), step(kill), step(get), step(settle), step(consume),
                    step(wait, 0, {{ms, 100}}), step(settle), step(wait, 0, {{ms, 1000}})});
}

TEST_F(Regression, ADryRunThatMeetsTheDeletionOfItsQueueAnswers404) {
  for (int turns = 0; turns < 4; ++turns) {
    expect_agreement({step(declare, 0, {{min, 5000}}), step(publish), step(get),
                      step(redrive, 0, {dry_run, {after_turns, 0}}, kOperator),
                      step(remove, 0, {{after_turns, turns}}, 1)});
  }
}

TEST_F(Regression, AConsumerThatWasCancelledBeforeIsolationCountsForNoConnection) {
  expect_agreement({step(declare, 0, {{min, 6000}}), step(publish, 0, {{count, 2}}), step(consume),
                    step(cancel), step(publish), step(get, 0, {}, 1),
                    step(set_flow, 0, {{breaker, 2}, isolate}), step(settle, 0, {}, 1), step(cut)});
}

TEST_F(Regression, AFullQueueWithARatePassesAHeldLetterOnBesideAnIdleConsumer) {
  expect_agreement(
      {step(declare, 0, {{dead_letter, kFanout}, at_least_once}),
       step(declare, 1, {{max_length, 0}, {overflow, kRejectPublishDlx}, {dead_letter, 2}, rate}),
       step(declare, 2), step(consume, 1), step(publish),
       step(get, 0, {Verdict::discard}, kOperator), step(bind, 1), step(wait, 0, {{ms, 5000}})});
}

TEST_F(Regression, ACommitMakesRoomInAQueueThatMayHoldNothing) {
  expect_agreement({step(declare, 0, {{max_length, 0}, {overflow, kRejectPublishDlx}}),
                    step(consume, 0, {{prefetch, 1}}, kTransactingClient), step(publish),
                    step(settle, 0, {Verdict::ack, uncommitted}),
                    step(publish, 0, {}, kTransactingClient)});
}

TEST_F(Regression, ARedeliveredMessageThatARedriveHasReadYieldsToANewOneInAStreak) {
  expect_agreement({step(declare, 0, {{min, 2500}, {breaker, 2}}),
                    step(declare, 1, {{max_length, 0}}), step(publish, 0, {{count, 3}}),
                    step(consume, 0, {{prefetch, 2}}), step(wait, 0, {{ms, 1000}}), step(kill),
                    step(get), step(redrive, 0, {{target, 1}}, kOperator), step(settle),
                    step(get)});
}

TEST_F(Regression, RedrivenMessagesOfOneGroupKeepTheirOrderAcrossACrash) {
  expect_agreement(
      {step(declare, 0, {{dead_letter, 1}, {group_by, kByHeader}, {group_order, kKeep}}),
       step(declare, 1, {{priorities, 2}}), step(publish, 0, {{ttl, 0}, {key, 1}}),
       step(publish, 0, {{ttl, 1000}, {priority, 3}, {key, 1}}), step(publish),
       step(publish, 0, {{key, 3}}), step(wait, 0, {{ms, 4000}}), step(get), step(redrive, 1),
       step(get), step(get), step(wait, 0, {{ms, 300}}), step(power_cut), step(get), step(get)});
}

TEST_F(Regression, ADryRunMayMissAMessageThatANewOnePushesOut) {
  for (int turns = 0; turns < 4; ++turns) {
    expect_agreement({step(declare, 1, {{max_length, 2}, {dead_letter, 2}}),
                      step(declare, 2, {{max_length, 2}}), step(publish, 1, {{count, 5}}),
                      step(publish, 1, {}, 3),
                      step(redrive, 2, {dry_run, {after_turns, turns}}, kOperator)});
  }
}

TEST_F(Regression, ADeletionThatMeetsTheExpiryOfItsQueueMayRemoveNothing) {
  expect_agreement({step(declare, 0, {{expires, 2500}}), step(publish), step(power_cut),
                    step(wait, 0, {{ms, 2500}}), step(remove, 0, {after_answer}, kOperator)});
}

TEST_F(Regression, IfEmptyProtectsTheMessagesOfACompanion) {
  expect_agreement({step(declare, 0, {{min, 6000}}), step(publish), step(get), step(settle),
                    step(remove_companion, 0, {if_empty})});
}

TEST_F(Regression, AFullQueueWithARateRefusesAHeldLetterBesideAnIdleConsumer) {
  expect_agreement({step(declare, 0, {{dead_letter, 1}, at_least_once}),
                    step(declare, 1, {{max_length, 0}, {overflow, kRejectPublish}, rate}),
                    step(consume, 1), step(publish), step(get, 0, {Verdict::discard}, kOperator),
                    step(wait, 0, {{ms, 11000}})});
}

TEST_F(Regression, ARetryThatProbesBesideANewMessageDoesNotShortenThePause) {
  expect_agreement({step(declare, 0, {{min, 1000}, breaker}), step(publish), step(get),
                    step(settle), step(set_flow, 0, {{group_by, kByHeader}}),
                    step(publish, 0, {{count, 3}, key}), step(wait, 0, {{ms, 1200}}), step(get),
                    step(settle), step(wait, 0, {{ms, 400}}), step(get), step(settle),
                    step(set_flow), step(wait, 0, {{ms, 200}}), step(get)});
}

TEST_F(Regression, ADiscardInAStrictQueueCountsAsWaitingWhileItsKeyIsRead) {
  for (Action removal : {remove, purge}) {
    expect_agreement(
        {step(declare, 0, {{min, 1000}, {group_by, kByHeader}, {group_order, kStrict}}),
         step(publish), step(wait, 0, {{ms, 400}}), step(get, 0, {}, kPlainClient),
         step(wait, 0, {{ms, 400}}), step(settle, 0, {Verdict::discard}, kPlainClient),
         step(removal, 0, {after_answer}, kPlainClient)});
  }
}

TEST_F(Regression, AProbeMayBeARetryWhileTheNewMessagesAreUnsorted) {
  expect_agreement({step(declare, 0, {{min, 300}, {max_age, 300}, {dead_letter, 0}, {breaker, 3}}),
                    step(publish, 0, {{count, 3}}), step(get, 0, {{count, 3}}, kOperator),
                    step(consume), step(wait, 0, {{ms, 800}}), step(settle),
                    step(wait, 0, {{ms, 50}}),
                    step(set_flow, 0, {{group_by, kByQueue}, {probe_max, 50}})});
}

TEST_F(Regression, ALengthLimitAlsoEndsTheMessageThatWouldBeTheNextProbe) {
  expect_agreement({step(declare, 0, {{min, 100}, breaker}), step(consume), step(publish),
                    step(settle), step(wait, 0, {{ms, 300}}), step(settle),
                    step(wait, 0, {{ms, 300}}), step(publish, 0, {{count, 2}}), step(settle),
                    step(wait, 0, {{ms, 150}}), step(settle), step(wait, 0, {{ms, 400}}),
                    step(set_policy, 0, {{max_length, 0}})});
}

TEST_F(Regression, ADeletionLetsAnExpiredMessageExpireThatWouldHaveHalted) {
  const Step strict =
      step(declare, 0,
           {{min, 6000}, max_age, {dead_letter, 1}, {group_by, kByHeader}, {group_order, kStrict}});
  expect_agreement({strict, step(declare, 1), step(consume), step(publish, 0, {ttl, key}),
                    step(wait, 0, {{ms, 4000}}), step(remove, 0, {}, kPlainClient),
                    step(settle, 0, {{after_turns, 0}})});
}

TEST_F(Regression, AFullQueueBehindAnOpenBreakerKeepsRefusingALetter) {
  expect_agreement(
      {step(declare, 0, {{min, 2500}, {max_length, 0}, {overflow, kRejectPublish}, breaker}),
       step(declare, 1, {{dead_letter, 0}, at_least_once}), step(consume), step(publish),
       step(publish), step(settle), step(settle), step(consume), step(wait, 0, {{ms, 400}}),
       step(publish, 1, {ttl}), step(wait, 0, {{ms, 6000}}), step(wait, 0, {{ms, 11000}})});
}

TEST_F(Regression, F29_OnlyTheMessageThatOutlastsItsCompanionsIsBlamed) {
  const Step take = step(consume), pass = step(wait, 0, {{ms, 9000}});
  expect_agreement({step(declare, 0, {{limit, 1}, {dead_letter, 1}, isolate}), step(declare, 1),
                    step(publish, 0, {{count, 3}}), take, step(cut), take, step(cut), take,
                    step(settle, 0, {{pick, 1}, multiple, Verdict::ack}), pass, step(cut), take,
                    pass, step(cut), pass});
}

TEST_F(Regression, F28_AMessageThatIsSetAsideForgetsARequeueThatDidNotCount) {
  const Step take = step(consume), begin_counting = step(set_rule, 0, {{min, 2000}});
  for (int waited_ms : {1, 9000}) {
    expect_agreement({step(declare, 0, {isolate}), step(publish), take, step(settle), step(cut),
                      take, step(cut), take, step(wait, 0, {{ms, waited_ms}}), begin_counting,
                      step(list_waiting), step(settle), step(wait, 0, {{ms, 9000}})});
  }
}

TEST_F(Regression, F49_AWorkerThatFailsAloneRestsAndClosesTheQueuesBreaker) {
  expect_agreement({step(declare, 0, {{min, 300}, {breaker, 2}}), step(publish, 0, {{count, 6}}),
                    step(consume, 0, {{prefetch, 1}}, 1), step(consume, 0, {{prefetch, 3}}),
                    step(settle), step(settle), step(settle), step(wait, 0, {{ms, 1000}}),
                    step(settle), step(settle, 0, {Verdict::ack}), step(cut, 0, {}, 1)});
}

TEST_F(Regression, F23_AnUntriedGroupAndOneGetNeedNotWaitForAProbe) {
  expect_agreement({step(declare, 0, {{min, 9000}, {group_by, kByHeader}, {breaker, 1}}),
                    step(publish, 0, {{count, 4}, {key, 1}}), step(consume, 0, {{prefetch, 1}}),
                    step(settle), step(publish, 0, {{count, 2}, {key, 2}}), step(settle),
                    step(get, 0, {{count, 3}}, kOperator), step(wait, 0, {{ms, 1000}})});
}

TEST_F(Regression, F19_AGroupThatHasSucceededCountsForTheQueueAfterAFailedRetry) {
  expect_agreement({step(declare, 0, {{min, 1000}, {group_by, kByRoutingKey}, {breaker, 1}}),
                    step(publish, 0, {{count, 2}}), step(get, 0, {}, kPlainClient),
                    step(settle, 0, {}, kPlainClient), step(wait, 0, {{ms, 9000}}),
                    step(get, 0, {no_ack}, 1), step(consume), step(settle), step(publish),
                    step(settle)});
}

}  // namespace
}  // namespace tarry::scenario
