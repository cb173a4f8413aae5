// Every request to a deleted queue gets exactly one answer, even if nobody keeps its handle.
#include <gtest/gtest.h>

#include "support/queue_world.h"

namespace tarry::test {
namespace {

/// Stands in for a broker whose definitions become durable when the test says so.
struct SlowDefinitions final : DeadLetterSink {
  void route(const DeadLetter&) override {}
  void source_dropped(QueueHandle&, uint64_t) override {}
  void queue_removed(QueueHandle&) override {}
  void when_definitions_stored(Task then) override { waiting.push_back(std::move(then)); }
  std::vector<Task> waiting;
};

/// The parameter says whether the client is on another shard than the queue.
class DeletedQueue : public QueueWorld, public testing::WithParamInterface<bool> {
 protected:
  static constexpr ConnectionId kClient{8};

  void SetUp() override {
    home().add_sink(kClient, client_);
    identity_.durable = true;
    declare();
  }
  QueueShard& home() { return GetParam() ? far_ : *queues_; }
  Requester client() { return {&home(), kClient}; }
  /// Runs `work` ahead of the shard's own mail, as a read from a socket does.
  void as_client(std::function<void()> work) {
    home().shard().post(std::move(work));
    for (int i = 0; i < 3; ++i) {
      far_shard_.run_turn_for_test();
      turns();
    }
  }

  RecordingSink client_;
  SlowDefinitions definitions_;
  Shard far_shard_{ShardId(1), clock_};
  QueueShard far_{far_shard_, *store_};
};

TEST_P(DeletedQueue, AnswersItsLastHolder) {
  remove();
  as_client([&] {
    queue_->sync(client(), 1);
    queue_->purge(client(), 2, {});
    queue_->get(false, client(), 3);
    queue_->stat(true, client(), 4);
    queue_->remove(false, false, client(), 5);
    queue_->cancel(ConsumerId(1), client(), 6, true);
    ConsumeRequest request = consumer(2);
    request.from = client();
    queue_->consume(request, 7);
    queue_.reset();
  });
  std::vector<uint64_t> tokens;
  for (const auto& reply : client_.replies) {
    tokens.push_back(reply.token);
    EXPECT_TRUE(reply.error && reply.error->code == 404);
  }
  std::sort(tokens.begin(), tokens.end());
  EXPECT_EQ(tokens, (std::vector<uint64_t>{1, 2, 3, 4, 5, 6, 7}));
}

TEST_P(DeletedQueue, RefusesAPublishAndARetryOfItsLastHolder) {
  remove();
  as_client([&] {
    PublishRequest request;
    request.publish_number = 1;
    request.from = client();
    queue_->publish(request);
    OwnWord word;
    word.publish_number = 2;
    word.from = client();
    queue_->settle_by_word(word);
    queue_.reset();
  });
  ASSERT_EQ(client_.confirms.size(), 1U);
  EXPECT_EQ(client_.confirms[0].first, 1U);
  EXPECT_EQ(client_.confirms[0].last, 2U);
  EXPECT_TRUE(client_.confirms[0].refused);
}

TEST_P(DeletedQueue, APurgeAndACommitWaitUntilTheDeletionIsStored) {
  publish({"a"});
  queues_->set_dead_letter_sink(definitions_);
  as_client([&] {
    queue_->purge(client(), 1, {});
    queue_->remove(false, false, {}, 0);
  });
  as_client([&] {
    queue_->sync(client(), 2);
    queue_.reset();
  });
  EXPECT_TRUE(client_.replies.empty());
  for (Task& task : definitions_.waiting) shard_->post(std::move(task));
  as_client([] {});
  ASSERT_EQ(client_.replies.size(), 2U);
  EXPECT_EQ(client_.replies[0].messages, 1U);
}

INSTANTIATE_TEST_SUITE_P(OnEitherShard, DeletedQueue, testing::Bool());

}  // namespace
}  // namespace tarry::test
