// What a publish or a cancel does to the messages with its id (job-spec 9 to 20).
#include <gtest/gtest.h>

#include <map>
#include <random>
#include <set>

#include "queue/ids/id_index.h"
#include "queue/shard/queue_shard_impl.h"
#include "support/flow_world.h"
#include "tarrymq/runtime/process_memory.h"

namespace tarry::test {
namespace {

/// The letters at the start of a message's name are its id.
class WithIds : public FlowWorld {
 public:
  WithIds() { retry_queue(1000); }
  ~WithIds() override { process_memory.sizes.scratch_bytes = MemorySizes{}.scratch_bytes; }

 protected:
  void use_ids(JobKeep keep = JobKeep::last, uint32_t window_ms = 0) {
    settings_.jobs = std::make_shared<FlowSettings>(
        FlowSettings{.job_due_by = KeySource{KeySource::Kind::header, "at"},
                     .job_id_by = KeySource{KeySource::Kind::header, "k"},
                     .job_keep = keep,
                     .job_window_ms = window_ms});
    apply();
  }
  void plan(Names names, int64_t in_ms) {
    FieldTable headers;
    headers.set("at",
                FieldValue::int64(static_cast<int64_t>(clock_.system_now().floor_ms()) + in_ms));
    send(names, {.headers = headers});
  }
  /// Publishes the ids from `first` on, which are numbers.
  void send_numbers(int first, int count) {
    on_shard([&] {
      for (int n = first; n < first + count; ++n) {
        FieldTable headers;
        headers.set("k", FieldValue::int32(n));
        publish_here({.body = std::to_string(n), .headers = headers, .publish_number = ++token_});
      }
    });
  }
  void send_from(uint64_t connection, const std::string& name) {
    PropertiesBuilder properties;
    properties.headers.emplace().set("k", FieldValue::text(name.substr(0, 1)));
    PublishRequest request;
    on_shard([&] { request.from = from(connection); });
    send_request(request, properties.build(name.size()), name);
  }
  /// Does what a redrive does with the nth dead letter.
  void send_back(size_t n, Errand errand) {
    const auto letter = letters_->letters.at(n);
    Origin origin{QueueId(99), 0, 1, static_cast<uint32_t>(++token_), true};
    origin.birthmark = letter.origin.birthmark;
    PublishRequest request;
    request.origin = &origin;
    request.errand = errand;
    send_request(request, letter.header, letter.body);
  }
  void send_request(PublishRequest request, const std::string& header, const std::string& body) {
    const std::string route = make_route("", "q");
    request.route = as_bytes(route);
    request.header = as_bytes(header);
    request.body = as_bytes(body);
    request.persistent = true;
    on_shard([&] { queue_->publish(request); });
  }
  void withdraw_here(const std::string& id) { queue_->cancel_job({id, ++token_, 1, 1, here()}); }
  std::string verdict() {
    wait_until([&] { return !sink_.confirms.empty() && sink_.confirms.back().last == token_; });
    turns();
    if (sink_.confirms.back().refused) return "refused";
    return sink_.confirms.back().missed ? "missed" : "done";
  }
  std::string withdraw(const std::string& id) {
    on_shard([&] { withdraw_here(id); });
    return verdict();
  }
  /// Returns about the most scratch pages that were ever in use at once.
  uint32_t most_pages() {
    ScratchPages& pages = queues_->impl().scratch;
    uint32_t most = 0;
    for (int n = 0; n < 100; ++n) most = std::max(most, pages.add());
    return most;
  }
};

TEST_F(WithIds, J9_AnIdIsComparedWholeAndMessagesWithoutOneAllStay) {
  use_ids();
  const std::string start(300, 'x');
  send("1 2 " + start + "a1 " + start + "b1 " + start + "a2");
  EXPECT_EQ(drain(), "1 2 " + start + "b1 " + start + "a2");
  send_numbers(4711, 1);
  EXPECT_EQ(withdraw("4711"), "done");
}

TEST_F(WithIds, J9_ADyingMessageIsNotLive) {
  letters_->answer.reset();
  use_ids(JobKeep::first);
  send("a1");
  drop(gets());
  EXPECT_EQ(withdraw("a"), "missed");
  send("a2");
  EXPECT_EQ(drain(), "a2");
  EXPECT_EQ(dead(), "a1:rejected");
}

TEST_F(WithIds, J10_AnySettlementOnlyEndsAWithdrawnDelivery) {
  flow_.breaker_failures = 1;
  flow_.isolate_suspects = true;
  use_ids();
  for (auto n = static_cast<int>(Outcome::ack); n <= static_cast<int>(Outcome::put_back); ++n) {
    send("a1");
    ASSERT_EQ(gets(), "a1");
    EXPECT_EQ(withdraw("a"), "missed");
    EXPECT_EQ(figure(Figure::unacked), 1u);
    end(static_cast<Outcome>(n), "a1");
    EXPECT_EQ(ready() + delayed() + figure(Figure::unacked) + figure(Figure::suspects), 0u) << n;
  }
  send("a1");
  gets();
  send("a2");
  tell("a1", word("failed"));
  EXPECT_FALSE(look().breaker.open);
  EXPECT_EQ(delayed(), 0u);
  EXPECT_EQ(dead(), "");
}

TEST_F(WithIds, J10_TheNeighboursInARunAreSettledAsUsual) {
  use_ids();
  send("a1 b1 c1");
  gets();
  withdraw("b");
  settings_.jobs = nullptr;
  apply();
  nack("a1 b1 c1");
  advance(1000);
  EXPECT_EQ(drain(), "a1/1 c1/1");
}

TEST_F(WithIds, J10_AWithdrawnDeliveryKeepsItsGroupButDoesNotSurviveACrash) {
  use_groups(GroupOrder::keep);
  use_ids();
  send("a1 b1");
  gets();
  send("a2 b2");
  EXPECT_EQ(gets(), "");
  nack("a1");
  EXPECT_EQ(drain(), "a2");
  crash();
  EXPECT_EQ(drain(), "b2");
}

TEST_F(WithIds, J11_APublishReplacesAMessageInEachPlace) {
  use_ids();
  send("due1 other1 waiting1 requeued1");
  gets();
  nack("due1 other1");
  advance(1000);
  nack("waiting1");
  recover("requeued1");
  send("fresh1");
  plan("planned1", 5000);
  send("planned2 fresh2 requeued2 waiting2 due2");
  EXPECT_EQ(figure(Figure::replaced), 5u);
  EXPECT_EQ(delayed() + figure(Figure::planned) + figure(Figure::delayed_bytes), 0u);
  advance(5000);
  EXPECT_EQ(drain(), "other1/1 planned2 fresh2 requeued2 waiting2 due2");
  EXPECT_EQ(figure(Figure::ready_bytes), 0u);
}

TEST_F(WithIds, J11_APublishReplacesAHaltedMessage) {
  use_groups(GroupOrder::strict);
  use_ids();
  send("a1");
  drop(gets());
  ASSERT_EQ(figure(Figure::halted), 1u);
  send("a2");
  EXPECT_EQ(figure(Figure::halted), 0u);
  EXPECT_EQ(drain(), "a2");
}

TEST_F(WithIds, J12_TheOldOneIsNotDeliveredAndARefusalWithdrawsNothing) {
  settings_.max_length = 2;
  settings_.overflow = Overflow::reject_publish;
  use_ids();
  send("a1");
  on_shard([&] {
    send_here("a2 b1 a3", {});
    queue_->consume(worker(1), ++token_);
  });
  EXPECT_EQ(seen(), "a2 b1");
}

TEST_F(WithIds, J13_ADuplicateIsConfirmedEvenByAFullQueue) {
  settings_.max_length = 1;
  settings_.overflow = Overflow::reject_publish;
  use_ids(JobKeep::first);
  send("a1");
  send("a2", {.publish_number = ++token_});
  EXPECT_EQ(verdict(), "done");
  EXPECT_EQ(figure(Figure::duplicates_dropped), 1u);
  EXPECT_EQ(drain(), "a1");
  send("a3");
  EXPECT_EQ(drain(), "a3");
}

TEST_F(WithIds, J13_ACrashDoesNotBringAFedDuplicateBack) {
  PropertiesBuilder properties;
  properties.headers.emplace().set("k", FieldValue::text("a"));
  const std::string header = properties.build(2), route = make_route("", "q"), body = "a2";
  const Origin origin{QueueId(99), 0, 1, 7};
  PublishRequest fed;
  fed.route = as_bytes(route);
  fed.header = as_bytes(header);
  fed.body = as_bytes(body);
  fed.persistent = true;
  fed.origin = &origin;
  fed.convoy = 1;
  use_ids(JobKeep::first);
  send("a1");
  on_shard([&] { queue_->publish(fed); });
  EXPECT_EQ(drain(), "a1");
  crash();
  EXPECT_EQ(origins_.size(), 1u);
  on_shard([&] { queue_->publish(fed); });
  EXPECT_EQ(drain(), "");
}

TEST_F(WithIds, J14_AWindowOutlastsEachEndAndACrashButDoesNotGrow) {
  use_ids(JobKeep::first, 60'000);
  send("a1 b1 c1 d1");
  ack(gets(1));
  drop(gets(1));
  withdraw("c");
  purge();
  for (int round = 0; round < 2; ++round) {
    advance(29'000);
    send("a2 b2 c2 d2");
    EXPECT_EQ(drain(), "");
    crash();
  }
  advance(2000);
  send("a3 b3 c3 d3");
  EXPECT_EQ(drain(), "a3 b3 c3 d3");
}

TEST_F(WithIds, J15_ABacklogAndDeadLettersAllStayButAreLive) {
  apply();
  send(many("a", 1000));  // More than one page of the table could hold.
  use_ids(JobKeep::first);
  send("a1", {.hops = 1});
  use_ids();
  send("a1", {.hops = 1});
  EXPECT_EQ(ready(), 1002u);
  send("a2");
  EXPECT_EQ(drain(), "a2");
}

TEST_F(WithIds, J15_ATransientMessageNeverDisplacesAPersistentOne) {
  use_ids();
  send("a1");
  send("a2 a3 b1", {.persistent = false});
  send("b2");
  EXPECT_EQ(drain(), "a1 a3 b2");
  use_ids(JobKeep::first);
  send("a1 a2", {.persistent = false});
  send("a3 b1");
  send("b2", {.persistent = false});
  EXPECT_EQ(drain(), "a1 a3 b1");
}

/// The ids are the keys of ordered groups.
class OrderedWithIds : public WithIds {
 protected:
  OrderedWithIds() { use_groups(GroupOrder::keep); }
  /// Cancels a1 before it is sorted into its group, and checks that a2 waits until that is durable.
  void cancel_and_replace_here() {
    send_here("a1", {});
    withdraw_here("a");
    const Ticket ticket = queues_->store().ticket();
    EXPECT_FALSE(queues_->store().passed(ticket));
    sink_.after_deliver = [this, ticket](ConsumerId) {
      EXPECT_TRUE(queues_->store().passed(ticket));
    };
    send_here("a2", {});
  }
};

TEST_F(OrderedWithIds, F14_TheCancelOfAQueuesFirstMessageIsDurableBeforeItsGroupGoesOn) {
  use_ids();
  work(1);
  on_shard([&] { cancel_and_replace_here(); });
  EXPECT_EQ(seen(), "a2");
}

TEST_F(OrderedWithIds, F14_AnEmptyGroupThatIsKeptForItsRateWaitsForACancelToo) {
  flow_.group_rate = Rate{5, 1000, 5};
  use_ids();
  work(1);
  send("a0");
  ack(seen());
  on_shard([&] { cancel_and_replace_here(); });
  EXPECT_EQ(seen(), "a2");
}

TEST_F(OrderedWithIds, F14_TheEndOfATransientMessageWaitsForACancelBehindIt) {
  use_ids();
  work(1);
  send("a0", {.persistent = false});
  seen();
  shard_->post([&] { cancel_and_replace_here(); });
  shard_->run_turn_for_test();
  on_shard([&] { end_here(Outcome::ack, "a0"); });
  EXPECT_EQ(seen(), "a2");
}

TEST_F(WithIds, J16_ACancelledMessageLeavesCountsAndListsAtOnce) {
  use_ids();
  plan("a1 b1 c1 " + many("", 2000), 3'600'000);
  restart();
  EXPECT_EQ(withdraw("a"), "done");
  EXPECT_EQ(withdraw("a"), "missed");
  EXPECT_EQ(withdraw("b"), "done");
  EXPECT_EQ(figure(Figure::planned), 2001u);
  const WaitingPage page = waiting({.count = 1, .payload_bytes = 10});
  EXPECT_EQ(page.total, 2001u);
  EXPECT_EQ(page.messages.at(0).body, "c1");
  EXPECT_EQ(delayed(), 2001u);
}

TEST_F(WithIds, J16_ACancelWorksOnAFullDiskWhileAReplacementIsRefused) {
  use_ids();
  send("a1 b1");
  plan("c1", 5000);
  fill_disk();
  EXPECT_EQ(withdraw("a"), "done");
  EXPECT_EQ(withdraw("c"), "done");
  send("b2", {.publish_number = ++token_});
  EXPECT_EQ(verdict(), "refused");
  fill_disk(false);
  crash();
  advance(5000);
  EXPECT_EQ(drain(), "b1");
}

TEST_F(WithIds, J18_OnlyThePublishOfItsHolderIsNoDuplicate) {
  use_ids(JobKeep::first, 60'000);
  send("a1 b1");
  const Got own = get().value();
  ASSERT_EQ(gets(), "b1");  // This is another connection.
  send("a2 b2 a3");
  settle(Outcome::ack, {own});
  send("a4");
  EXPECT_EQ(drain(), "a2");
}

TEST_F(WithIds, J18_AWorkerReplacesOnlyWhatItHasPublishedItself) {
  use_ids();
  send("a1");
  const Got own = get().value();
  send("a2 a3");
  EXPECT_EQ(ready(), 1u);
  send_from(1, "a4");
  send("a5");
  EXPECT_EQ(inspect(), "a4 a5");
  settle(Outcome::ack, {own});
  send("a6");
  EXPECT_EQ(drain(), "a6");
}

TEST_F(WithIds, J18_ARepublishThatWaitsForRoomIsNotOvertakenByItsAcknowledgement) {
  settings_.max_length = 1;
  settings_.overflow = Overflow::reject_publish;
  use_ids(JobKeep::first, 60'000);
  send("a1");
  const Got own = get().value();
  send("b1");
  on_shard([&] {
    queue_->consume(worker(1, 1), ++token_);
    send_here("a2", {});
    const SettleRun run = own.run();
    queue_->settle(Outcome::ack, std::span(&run, 1));
  });
  EXPECT_EQ(seen(), "b1");
  EXPECT_EQ(drain(), "a2");
}

TEST_F(WithIds, J28_ACancelOrAReplacementSupersedesOnlyEarlierFailures) {
  use_ids();
  send("a1 b1 c1 d1");
  drop(gets(3));
  withdraw("a");
  send("b2");
  send("c2", {.persistent = false});
  const std::string dying = gets(1);
  on_shard([&] {
    end_here(Outcome::drop, dying);
    withdraw_here("d");
  });
  drop(gets(1));
  ASSERT_EQ(drain(), "c2");
  ASSERT_EQ(letters_->letters.size(), 5u);
  for (size_t n = 0; n < 5; ++n) send_back(n, Errand::retry);
  EXPECT_EQ(drain(), "c1 b2");
  send_back(0, Errand::move);
  EXPECT_EQ(drain(), "a1");
}

TEST_F(WithIds, J28_TheOldestFailuresAreForgottenWhenMemoryIsShort) {
  use_ids();
  send("a1");
  drop(gets());
  withdraw("a");
  const uint64_t size = process_memory.deduplication.size();
  process_memory.deduplication.set_size(64 << 10);
  send_numbers(0, 2000);
  drop(gets(2000));
  wait_until([&] { return letters_->letters.size() == 2001; });
  EXPECT_LE(process_memory.deduplication.used(), 65u << 10);
  process_memory.deduplication.set_size(size);
  withdraw("1999");
  send_back(0, Errand::retry);
  send_back(2000, Errand::retry);
  EXPECT_EQ(drain(), "a1");
}

TEST_F(WithIds, J19_CommandsWaitInTheirOrderWhileDeliveriesGoOn) {
  apply();
  send("a1 b1 " + many("", 20'000));
  on_shard([&] {
    settings_.jobs = std::make_shared<FlowSettings>(
        FlowSettings{.job_id_by = KeySource{KeySource::Kind::header, "k"}});
    queue_->apply(settings_);
    send_here("a2", {});
    queue_->purge(here(), ++token_, {});
    send_here(many("c", 1000) + " 7 d1 e1", {});
    EXPECT_TRUE(queue_->figures().holds_up_publishers);
    queue_->consume(worker(1, 1), ++token_);
    withdraw_here("d");
  });
  EXPECT_EQ(verdict(), "done");
  EXPECT_FALSE(queue_->figures().holds_up_publishers);
  EXPECT_EQ(seen(), "a1");
  EXPECT_EQ(drain(), "c999 7 e1");
}

TEST_F(WithIds, J19_AnIndexThatCannotGrowRefusesAndRecovers) {
  process_memory.sizes.scratch_bytes = 4 * ScratchPages::kPageBytes;
  identity_.durable = false;
  apply();
  send_numbers(0, 2000);
  fill_disk();
  use_ids(JobKeep::first);
  send_numbers(1999, 1);
  EXPECT_EQ(verdict(), "refused");
  EXPECT_EQ(withdraw("5"), "refused");
  fill_disk(false);
  send_numbers(1999, 1);
  EXPECT_EQ(verdict(), "done");
  EXPECT_EQ(ready(), 2000u);
}

TEST_F(WithIds, J20_EndedIdsLeaveTheIndex) {
  use_ids(JobKeep::first, 1000);
  send("stays1");
  gets();
  for (int round = 0; round < 40; ++round) {
    send_numbers(round * 1000, 1000);
    ASSERT_EQ(purge(), 1000u);
    advance(500);
  }
  EXPECT_LT(most_pages(), 200u);  // All ids would take 440.
  send("stays2");
  EXPECT_EQ(ready(), 0u);
}

TEST_F(WithIds, J20_TheEntriesOfReplacedMessagesLeaveTheCompanion) {
  use_ids();
  plan(many("a", 3000), 3'600'000);
  const uint64_t first_ms = figure(Figure::next_due_ms);
  plan("a1", 7'200'000);
  EXPECT_EQ(delayed(), 1u);
  advance(1000);
  EXPECT_EQ(figure(Figure::next_due_ms), first_ms + 3'600'000);
  advance(1000);
  EXPECT_TRUE(rests());
}

TEST_F(WithIds, J20_TheIndexAgreesWithAMapInLittleMemory) {
  process_memory.sizes.scratch_bytes = 8 * ScratchPages::kPageBytes;
  IdIndex index(queues_->impl().scratch);
  std::map<std::pair<uint64_t, bool>, std::set<uint64_t>> model;
  std::mt19937_64 random(20);
  for (uint64_t message = 0; message < 20'000; ++message) {
    const uint64_t id = random() % 2000;
    const bool persistent = random() % 2 == 0;
    const IdHash hash = index.hash_of(std::to_string(id));
    index.add(hash, {.message = message, .persistent = persistent});
    std::set<uint64_t>&expected = model[{id, persistent}], found, kept;
    expected.insert(message);
    index.walk(hash, persistent, [&](const IdIndex::Entry& entry) {
      found.insert(entry.message);
      if (random() % 3 == 0) return IdIndex::Verdict::remove;
      kept.insert(entry.message);
      return IdIndex::Verdict::keep;
    });
    ASSERT_EQ(found, std::exchange(expected, kept));
  }
}

}  // namespace
}  // namespace tarry::test
