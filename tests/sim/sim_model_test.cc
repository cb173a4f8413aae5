// Histories that few seeds reach, with what the model must say of them.
#include "sim/sim_model.h"

#include <gtest/gtest.h>

namespace tarry::sim {
namespace {

TEST(SimulationModel, ADeadLetterMayLoseItsErrorOnlyIfItsSourceMay) {
  for (const bool error_is_confirmed : {false, true}) {
    std::vector<QueueSpec> queues(2);
    queues[0].quorum = queues[1].quorum = true;
    queues[0].dead_letters_to = {1};
    queues[1].parent = 0;
    Model model(queues);
    const CopyKey source{0, 1}, letter{1, 1};
    model.published({{source}, true, 10, false}, 0, false);
    Seen seen;
    model.delivered(source, seen, 1);
    const uint64_t word =
        model.settled(source, {Verdict::requeue, Return::word, true, {}, "why"}, 20, false);
    if (error_is_confirmed) model.word_confirmed(source, word);
    seen.at_ms = 20;
    seen.death_reason = "expired";
    seen.error = "why";
    model.delivered(letter, seen, 2);
    model.crashed();
    seen.error = "";
    model.delivered(letter, seen, 3);
    EXPECT_EQ(model.faults().size(), error_is_confirmed ? 1u : 0u);
  }
}

TEST(SimulationModel, AnOperatorMayDropARetryWhoseLastReturnTheDiskRefused) {
  for (const bool refused : {false, true}) {
    std::vector<QueueSpec> queues(2);
    queues[0].retry_min = 1;
    queues[0].limit = 1;
    queues[0].dead_letters_to = {1};
    Model model(queues);
    const CopyKey copy{0, 1};
    model.published({{copy}, true, {}, false}, 0, false);
    Seen seen;
    model.delivered(copy, seen, 1);
    model.settled(copy, {Verdict::requeue}, 0, false);
    seen.at_ms = 1;
    seen.counter = 1;
    seen.redelivered = true;
    model.delivered(copy, seen, 1);
    model.checkpoint(1);
    model.disk_trouble(refused);
    model.returned(copy, Return::closed, 1);
    model.disk_trouble(false);
    model.checkpoint(1);
    model.restarted();
    model.act_sent(0, Model::Act::drop);
    model.check_end(1, true);
    EXPECT_EQ(model.faults().size(), refused ? 0u : 1u);
  }
}

TEST(SimulationModel, APurgeSparesADeliveryOnlyWhileItMayBeOnItsWay) {
  for (const bool has_come_back : {false, true}) {
    Model model(std::vector<QueueSpec>(1));
    const CopyKey copy{0, 1};
    model.published({{copy}, true, {}, false}, 0, false);
    model.checkpoint(0);
    model.unseen_return(0);
    if (has_come_back) model.checkpoint(0);
    model.purge_sent(0);
    model.purge_done(0);
    model.checkpoint(0);
    model.delivered(copy, {}, 1);
    EXPECT_EQ(model.faults().size(), has_come_back ? 1u : 0u);
  }
}

TEST(SimulationModel, OnlyABindingThatChangesDuringACommitLeavesItsRouteOpen) {
  using enum Model::Binding;
  for (const bool during : {false, true}) {
    for (const Model::Binding before : {bound, unbound}) {
      Model model(std::vector<QueueSpec>(1));
      const CopyKey copy{0, 1};
      const Model::Publish publish{{copy}, true, {}, true};
      model.binding(0, before);
      model.published(publish, 0, true);
      if (during) model.binding(0, changing);
      model.confirmed(publish);
      model.binding(0, changing);
      before == bound ? model.check_end(0, true) : model.delivered(copy, {}, 1);
      EXPECT_EQ(model.faults().size(), during ? 0u : 1u);
    }
  }
}

}  // namespace
}  // namespace tarry::sim
