// A consumer with room is served before a length limit or a TTL acts (retry-spec 53).
#include <gtest/gtest.h>

#include "support/flow_world.h"

namespace tarry::test {
namespace {

/// The test plays the channel, so credit comes as late as it likes.
class ServedFirst : public FlowWorld {
 protected:
  void consume_under_channel(uint64_t id, uint32_t limit) {
    channel_->set_limit(limit);
    ConsumeRequest request = consumer(id);
    request.channel_limited = true;
    request.shared_prefetch = channel_;
    consume(request);
  }
  void grant(uint64_t id, uint32_t credits) {
    on_shard([&] { queue_->grant(ConsumerId(id), credits); });
  }
  void refuse_above(uint64_t length) {
    settings_.max_length = length;
    settings_.overflow = Overflow::reject_publish;
    apply();
  }
  void burst(Names names) {
    on_shard([&] {
      for (const std::string& name : split(names)) send_here(name, {.publish_number = ++sent_});
    });
  }
  std::vector<uint64_t> refused() const {
    std::vector<uint64_t> numbers;
    for (const ConfirmRange& range : sink_.confirms) {
      for (uint64_t n = range.first; n <= range.last && range.refused; ++n) numbers.push_back(n);
    }
    return numbers;
  }
  using Numbers = std::vector<uint64_t>;

  std::shared_ptr<SharedPrefetch> channel_ = std::make_shared<SharedPrefetch>();
  uint64_t sent_ = 0;
};

TEST_F(ServedFirst, Rule53_TheLimitWaitsForCreditAndThenDropsOnlyTheRest) {
  settings_.max_length = 1;
  apply();
  consume_under_channel(1, 2);
  burst("1 2 3 4");
  advance(900);
  EXPECT_EQ(ready(), 4U);
  grant(1, 2);
  EXPECT_EQ(sink_.bodies(), split("1 2"));
  EXPECT_EQ(ready(), 1U);
}

TEST_F(ServedFirst, Rule53_ShortTtlsStandStillUntilTheCreditComes) {
  apply();
  consume_under_channel(1, 2);
  send("1", {.expiration = "0"});
  send("2", {.expiration = "5"});
  send("3", {.expiration = "0"});
  advance(100);
  grant(1, 2);
  EXPECT_EQ(sink_.bodies(), split("1 2"));
  EXPECT_EQ(ready(), 0U);
  EXPECT_EQ(letters_->letters.size(), 1U);
}

TEST_F(ServedFirst, Rule53_ATtlOfZeroOutlastsTheTimeBeforeTheFirstPass) {
  settings_.message_ttl_ms = 0;
  apply();
  consume(1, 1);
  on_shard([&] {
    send_here("1", {});
    clock_.advance_ms(5);
    shard_->refresh_now();
  });
  EXPECT_EQ(sink_.bodies(), split("1"));
}

TEST_F(ServedFirst, Rule53_AFullChannelDelaysNothing) {
  settings_.message_ttl_ms = 0;
  apply();
  consume_under_channel(1, 2);
  channel_->add(2);
  burst("1");
  EXPECT_EQ(letters_->letters.size(), 1U);
}

TEST_F(ServedFirst, Rule53_TheLimitActsSoonAfterAnotherQueueHasFilledTheChannel) {
  settings_.max_length = 1;
  apply();
  consume_under_channel(1, 2);
  burst("1 2 3");
  channel_->add(2);
  advance(6);
  EXPECT_EQ(ready(), 1U);
}

TEST_F(ServedFirst, Rule53_AConsumerThatNeverCatchesUpSuspendsTheLimitOnlyBriefly) {
  settings_.max_length = 5;
  apply();
  consume_under_channel(1, 1000);
  uint64_t longest = 0;
  for (int tenth = 0; tenth < 100; ++tenth) {
    burst(many("", 10));
    grant(1, 1);
    longest = std::max(longest, ready());
    advance(100);
  }
  EXPECT_GT(longest, 50U);
  EXPECT_LE(longest, 5U + 200);  // These are the publishes of two seconds.
  EXPECT_EQ(sink_.deliveries.size(), 100U);
}

TEST_F(ServedFirst, Rule53_APublishIsRefusedAfterASecondIfTheCreditNeverComes) {
  refuse_above(1);
  consume_under_channel(1, 10);
  burst("1 2 3");
  advance(990);
  EXPECT_EQ(refused(), Numbers{});
  EXPECT_EQ(ready(), 1U);
  advance(20);
  EXPECT_EQ(refused(), (Numbers{2, 3}));
}

TEST_F(ServedFirst, Rule53_TheRoomOfSeveralConsumersAddsUp) {
  refuse_above(1);
  consume(1, 2);
  consume(2, 2);
  burst("1 2 3 4 5 6");
  EXPECT_EQ(sink_.deliveries.size(), 4U);
  EXPECT_EQ(refused(), Numbers{6});
}

TEST_F(ServedFirst, Rule53_OnlyTheActiveConsumerHasRoom) {
  identity_.single_active_consumer = true;
  refuse_above(1);
  consume(1, 2);
  consume_under_channel(2, 10);
  burst("1 2 3 4");
  EXPECT_EQ(refused(), Numbers{4});
}

TEST_F(ServedFirst, AQuorumQueueWithASingleActiveConsumerIgnoresTheExclusiveFlag) {
  identity_.type = QueueType::quorum;
  identity_.single_active_consumer = true;
  apply();
  ConsumeRequest request = consumer(1);
  request.exclusive = true;
  consume(request);
  consume(2);
  EXPECT_EQ(stat().consumers, 2U);
}

TEST_F(ServedFirst, Rule53_AByteLimitCountsTheBodiesThatStay) {
  settings_.max_length_bytes = 6;
  refuse_above(100);
  consume(1, 1);
  burst("111111 22 3333 4");
  EXPECT_EQ(refused(), Numbers{4});
}

TEST_F(ServedFirst, Rule53_MessagesThatTheirGroupHoldsBackStillCount) {
  use_groups(GroupOrder::keep);
  refuse_above(2);
  consume(1, 10);
  burst("a1 b1 c1 a2 a3 a4");
  EXPECT_EQ(sink_.bodies(), split("a1 b1 c1"));
  EXPECT_EQ(refused(), Numbers{6});
}

TEST_F(ServedFirst, Rule53_TheLimitWaitsForTheSyncOfAnOrderedGroup) {
  identity_.durable = true;
  settings_.max_length = 0;
  use_groups(GroupOrder::keep);
  apply();
  consume(1, 1);
  send("a1");
  EXPECT_EQ(seen(), "a1");
  on_shard([&] {
    end_here(Outcome::ack, "a1");
    send_here("a2", {});
  });
  EXPECT_EQ(seen(), "a2");
}

TEST_F(ServedFirst, Rule53_MessagesThatExpireAtOnceFillNoQueue) {
  settings_.message_ttl_ms = 0;
  refuse_above(2);
  burst("1 2 3 4 5");
  EXPECT_EQ(refused(), Numbers{});
  EXPECT_EQ(letters_->letters.size(), 5U);
}

TEST_F(ServedFirst, Rule53_CommandsDoNotOvertakeAPublishThatWaits) {
  refuse_above(1);
  consume_under_channel(1, 1);
  burst("1 2");
  const size_t replies = sink_.replies.size();
  on_shard([&] { queue_->purge(here(), ++token_, {}); });
  EXPECT_EQ(sink_.replies.size(), replies);
  grant(1, 1);
  EXPECT_EQ(sink_.bodies(), split("1"));
  EXPECT_EQ(last_reply().messages, 1U);
  EXPECT_EQ(ready(), 0U);
}

TEST_F(ServedFirst, Rule53_PublishersPauseWhileMuchWaits) {
  refuse_above(1);
  consume_under_channel(1, 1);
  burst(many("", 1000));
  EXPECT_TRUE(queue_->figures().holds_up_publishers);
  grant(1, 1);
  EXPECT_FALSE(queue_->figures().holds_up_publishers);
  EXPECT_EQ(refused().size(), 998U);
}

TEST_F(ServedFirst, Rule53_TheAcknowledgementsOfACommitMakeRoomOnlyOnce) {
  refuse_above(0);
  consume(1, 1);
  burst("1");
  const std::vector<Got> first = sink_.take();
  on_shard([&] { queue_->announce_acks({{first.at(0).run()}}); });
  burst("2 3");
  settle(Outcome::ack, first);
  burst("4");
  EXPECT_EQ(sink_.bodies(), split("2"));
  EXPECT_EQ(refused(), (Numbers{3, 4}));
}

}  // namespace
}  // namespace tarry::test
