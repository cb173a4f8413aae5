// One waiting message, looked at by its id, and one part of a page (retry-spec 37).
#include <gtest/gtest.h>

#include <random>

#include "support/queue_world.h"
#include "tarrymq/queue/waiting.h"
#include "tarrymq/storage/due_index.h"

namespace tarry::test {
namespace {

class WaitingOne : public QueueWorld {
 protected:
  WaitingOne() { retry_queue(1000, 1); }
  void park(int count) {
    for (int i = 0; i < count; ++i) {
      publish({.body = "m" + std::to_string(i)});
      settle(Outcome::nack_requeue, {*get()});
    }
    turns();
  }
  WaitingPage list(WaitingQuery query) {
    std::optional<WaitingPage> page;
    on_shard([&] { queue_->list_waiting(query, [&](WaitingPage p) { page = std::move(p); }); });
    wait_until([&] { return page.has_value(); });
    return std::move(*page);
  }
  void drop(const std::string& id) {
    std::optional<WaitingOutcome> outcome;
    on_shard([&] {
      queue_->act_on_waiting({.act = WaitingAct::drop, .filter = by_ids({id})},
                             [&](WaitingOutcome o) { outcome = std::move(o); });
    });
    wait_until([&] { return outcome.has_value(); });
    EXPECT_EQ(outcome->affected, 1u);
  }
};

TEST_F(WaitingOne, Rule37_OneIsShownByItsId) {
  declare();
  park(600);  // more than one scan's worth in one millisecond
  clock_.advance_ms(1);
  park(1);
  const WaitingPage all = list({.count = 1000, .payload_bytes = 99});
  ASSERT_EQ(all.messages.size(), 601u);
  for (const size_t n : {0, 255, 256, 599, 600}) {
    const WaitingMessage& wanted = all.messages[n];
    const WaitingPage one =
        list({.count = 1, .id = WaitingId::parse(wanted.id), .payload_bytes = 99});
    ASSERT_EQ(one.messages.size(), 1u) << n;
    EXPECT_EQ(one.messages[0].id, wanted.id);
    EXPECT_EQ(one.messages[0].body, wanted.body);
    WaitingId by_queue = *WaitingId::parse(wanted.id);
    by_queue.due_ms = queue_->id.value;  // This is its MessageId.
    EXPECT_EQ(list({.id = by_queue}).messages.at(0).id, wanted.id);
  }
  auto other = *WaitingId::parse(all.messages[3].id);
  other.ordinal += 10'000;
  EXPECT_TRUE(list({.id = other}).messages.empty());
  other.due_ms += 50'000;
  EXPECT_TRUE(list({.id = other}).messages.empty());
  drop(all.messages[3].id);
  EXPECT_TRUE(list({.id = WaitingId::parse(all.messages[3].id)}).messages.empty());
}

TEST_F(WaitingOne, Rule37_ThePartsOfAPageAreBoundedAndMakeUpThePage) {
  store_->due().set_memory_budget(16);  // most of it goes to disk
  declare();
  park(1100);
  for (const uint64_t bytes : {uint64_t{5000}, UINT64_MAX}) {
    std::optional<WaitingQuery> query{{.offset = 7, .count = 1050}};
    std::vector<std::string> whole, joined;
    for (const WaitingMessage& message : list(*query).messages) whole.push_back(message.id);
    ASSERT_EQ(whole.size(), 1050u);
    for (query->part_bytes = bytes; query;) {
      const WaitingPage part = list(*query);
      EXPECT_LE(part.messages.size(), std::min<uint64_t>(1000, bytes / sizeof(WaitingMessage)));
      for (const WaitingMessage& message : part.messages) joined.push_back(message.id);
      query = part.rest;
    }
    EXPECT_EQ(joined, whole);
  }
}

TEST(WaitingId, BothKindsOfIdHaveOneText) {
  std::mt19937_64 random(1);
  const auto number = [&] { return random() >> random() % 64; };
  for (int round = 0; round < 2000; ++round) {
    const MessageId id{number(), static_cast<uint8_t>(number()), static_cast<uint32_t>(number()),
                       static_cast<uint32_t>(number())};
    std::string text = id.text();
    ASSERT_EQ(MessageId::parse(text + "\r\n"), id);
    ASSERT_EQ(WaitingId::parse(text), (WaitingId{id.queue, id.lane, id.segment, id.ordinal}));
    text[random() % text.size()] = static_cast<char>(random());
    if (const auto other = WaitingId::parse(text)) {
      ASSERT_EQ(WaitingId::parse(other->text()), other);
    }
  }
}

}  // namespace
}  // namespace tarry::test
