// Tests the two priorities of a quorum queue.
#include <gtest/gtest.h>

#include <deque>
#include <random>

#include "support/queue_world.h"

namespace tarry::test {
namespace {

class QuorumPriorities : public QueueWorld {
 protected:
  QuorumPriorities() { identity_.type = QueueType::quorum; }

  /// Publishes a message for each letter. Capitals have a high priority.
  void publish_letters(std::string_view letters) {
    on_shard([&] {
      for (const char letter : letters)
        publish_here({.body = {letter}, .priority = static_cast<uint8_t>(letter < 'a' ? 5 : 4)});
    });
  }
  /// Gets all ready messages. A star marks those that are flagged as redelivered.
  std::string drain() {
    std::string text;
    while (const auto got = get()) text += got->body + (got->redelivered ? "*" : "");
    return text;
  }
  void crash_when_written() {
    advance(200);
    advance(20);
    publish_letters("z");
    crash();
  }
};

TEST_F(QuorumPriorities, TwoOfThreeTurnsGoToUrgentMessages) {
  declare();
  publish_letters("abcdABCDE");
  consume(1);
  std::string order;
  for (const std::string& body : sink_.bodies()) order += body;
  EXPECT_EQ(order, "ABaCDbEcd");
}

TEST_F(QuorumPriorities, ANormalMessageNeverOvertakes) {
  declare();
  publish_letters("ABCDEab");
  EXPECT_EQ(drain(), "ABCDEab");
}

TEST_F(QuorumPriorities, OtherQueuesKeepTheirOrder) {
  identity_.type = QueueType::classic;
  declare();
  publish_letters("abAB");
  EXPECT_EQ(drain(), "abAB");
  identity_.type = QueueType::quorum;
  identity_.max_priority = 9;
  declare();
  publish_letters("abABC");
  EXPECT_EQ(drain(), "ABCab");
}

TEST_F(QuorumPriorities, ACrashKeepsTheRanksAndTheFlags) {
  declare();
  publish_letters("abcABC");
  EXPECT_EQ(get_body(), "A");
  crash_when_written();
  EXPECT_EQ(drain(), "A*BaCbcz");
  restart();
  EXPECT_EQ(drain(), "A*B*a*C*b*c*z*");
}

TEST_F(QuorumPriorities, ALookAtAnUrgentMessageIsNoDelivery) {
  declare();
  publish_letters("abA");
  on_shard([&] { queue_->peek(here(), ++token_); });
  settle(Outcome::put_back, {last_reply().got.value()});
  restart();
  EXPECT_EQ(drain(), "Aab");
}

TEST_F(QuorumPriorities, ARequeuedRunIsSplitByRank) {
  declare();
  publish_letters("abABcd");
  std::vector<Got> out;
  for (int i = 0; i < 5; ++i) out.push_back(get().value());
  SettleRun all = out[2].run();
  all.run.count = 5;
  all.body_bytes = 5;
  on_shard([&] { queue_->settle(Outcome::channel_closed, std::span(&all, 1)); });
  EXPECT_EQ(figure(Figure::ready_bytes), 6u);
  EXPECT_EQ(drain(), "A*B*a*b*c*d");
}

TEST_F(QuorumPriorities, ALengthLimitDropsTheOldestAndAPurgeSparesWhatIsOut) {
  settings_.max_length = 3;
  declare();
  publish_letters("abcAB");
  const Got out = get().value();
  EXPECT_EQ(out.body, "A");
  EXPECT_EQ(purge(), 2u);
  settle(Outcome::nack_requeue, {out});
  publish_letters("dC");
  EXPECT_EQ(drain(), "A*Cd");
}

TEST_F(QuorumPriorities, AnExpiredUrgentMessageIsNotDelivered) {
  declare();
  publish_letters("a");
  publish({.body = "A", .expiration = "10", .priority = 9});
  publish_letters("B");
  advance(20);
  EXPECT_EQ(drain(), "Ba");
}

TEST_F(QuorumPriorities, ALongBacklogFollowsTheModelThroughRestarts) {
  declare();
  std::mt19937 random(1);
  std::deque<int> normal, urgent;
  int next = 0;
  for (uint64_t round = 1; round <= 12; ++round) {
    const auto one_in = 1 + random() % 8 * (random() % 40);
    on_shard([&] {
      for (int i = 0; i < 3000; ++i, ++next) {
        const bool high = random() % one_in == 0;
        (high ? urgent : normal).push_back(next);
        publish_here({.body = std::to_string(next) + std::string(random() % 600, ' '),
                      .priority = static_cast<uint8_t>(high ? 255 : 0)});
      }
    });
    round % 2 == 0 ? restart() : crash();
    const auto count = round < 12 ? 1 + random() % 3000 : normal.size() + urgent.size();
    consume(round, static_cast<uint32_t>(count));
    wait_until([&] { return sink_.deliveries.size() == count; });
    const std::vector<Got> all = sink_.take();
    for (size_t turn = 0; turn < all.size(); ++turn) {
      const bool high =
          !urgent.empty() && (turn % 3 < 2 || normal.empty() || urgent[0] < normal[0]);
      std::deque<int>& from = high ? urgent : normal;
      ASSERT_EQ(std::stoi(all[turn].body), from.front()) << round << " " << turn;
      ASSERT_FALSE(all[turn].redelivered);
      from.pop_front();
    }
    on_shard([&] { queue_->set_paused(ConsumerId(round), true); });
    settle(Outcome::ack, all);
    EXPECT_EQ(ready(), normal.size() + urgent.size());
  }
}

}  // namespace
}  // namespace tarry::test
