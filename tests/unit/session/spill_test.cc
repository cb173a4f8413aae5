// Large messages and long transactions, over body files whose disk the test controls.
#include <deque>
#include <random>

#include "session/publish/unfinished_memory.h"
#include "unit/session/harness.h"

namespace tarry::testing {
namespace {

class FakeBodyFiles final : public BodyFiles {
 public:
  std::shared_ptr<BodyFile> create(uint32_t size, Purpose purpose) override {
    return std::make_shared<FakeFile>(*this, size, purpose.persistent);
  }
  bool busy() const override { return false; }
  bool disk_alarm() const override { return alarm; }

  std::string write_failure, read_failure;
  bool alarm = false;
  size_t files = 0, created = 0;

 private:
  class FakeFile final : public BodyFile {
   public:
    FakeFile(FakeBodyFiles& disk, uint32_t size, bool persistent)
        : BodyFile(size, persistent), disk_(disk) {
      ++disk_.files;
      ++disk_.created;
    }
    ~FakeFile() override { --disk_.files; }
    void write(Shard& shard, std::string bytes,
               std::function<void(const std::string&)> done) override {
      text_ += bytes;
      shard.post([done, failure = disk_.write_failure] { done(failure); });
    }
    void read(Shard& shard, size_t offset, size_t bytes, std::function<void(Read)> done) override {
      shard.post(
          [done, got = Read{text_.substr(offset, bytes), disk_.read_failure}] { done(got); });
    }

   private:
    FakeBodyFiles& disk_;
    std::string text_;
  };
};

class Spill : public SessionTest {
 protected:
  void SetUp() override {
    settings.body_files = &disk_;
    settings.large_message_bytes = 50'000;
    process_memory.unfinished.set_size(100'000);
    access.vhost->add("q");
    open_connection(8192);
    open_channel(1);
  }
  void TearDown() override {
    on_shard([&] { connection.reset(); });
    process_memory.unfinished.set_size(UINT64_MAX);
    EXPECT_EQ(disk_.files, 0u);
    EXPECT_EQ(process_memory.unfinished.used(), 0u);
  }
  void begin_message(uint16_t channel, std::string_view key, size_t size) {
    say(channel, method::BasicPublish{"", key, true, false});
    frame(FrameType::header, channel, PropertiesBuilder{}.build(size));
  }
  void send_body(uint16_t channel, std::string_view body) {
    for (size_t at = 0; at < body.size(); at += 8000)
      frame(FrameType::body, channel, body.substr(at, 8000));
  }
  static std::string numbered(size_t n) { return std::to_string(n) + std::string(1000, 'x'); }
  void begin_transaction(size_t publishes) {
    say(1, method::TxSelect{});
    for (size_t n = 0; n < publishes; ++n) publish(1, "", "q", numbered(n));
    expect(1, method_id::tx_select_ok);
  }
  /// Begins a commit of 200 publishes that stops in its middle because the queues are behind.
  void begin_slow_commit() {
    begin_transaction(200);
    on_shard([&] { home.hold_publishes_up(true); });
    say(1, method::TxCommit{});
    expect_nothing();
    ASSERT_LT(queue().published.size(), 200u);
  }
  void expect_published(size_t count) {
    ASSERT_EQ(queue().published.size(), count);
    for (size_t n = 0; n < count; ++n) ASSERT_EQ(queue().published[n].body, numbered(n));
  }

  FakeBodyFiles disk_;
};

TEST_F(Spill, AReturnedBodyComesFromItsFileInOrder) {
  std::string body;
  for (size_t n = 0; n < 300; ++n) body += numbered(n);
  begin_message(1, "nowhere", body.size());
  send_body(1, body);
  say(1, method::TxSelect{});
  std::string returned;
  for (const Got& one : take()) {
    EXPECT_LE(one.payload.size(), 8192 - kFrameOverheadBytes);
    if (one.type == FrameType::body) returned += one.payload;
  }
  EXPECT_EQ(returned, body);
  EXPECT_EQ(got.back().id(), method_id::tx_select_ok);
  EXPECT_EQ(disk_.created, 1u);
}

TEST_F(Spill, ManyUnfinishedMessagesShareOneBudget) {
  for (uint16_t channel = 2; channel < 12; ++channel) {
    open_channel(channel);
    begin_message(channel, "q", 40'000);
  }
  pump();
  EXPECT_EQ(disk_.files, 8u);
  EXPECT_LE(process_memory.unfinished.used(), process_memory.unfinished.size());
}

TEST_F(Spill, AFailedWriteClosesOnlyTheChannel) {
  disk_.write_failure = "no room";
  begin_message(1, "q", 60'000);
  send_body(1, std::string(60'000, 'x'));
  expect_channel_close(1, 406, "the message was refused: no room", method_id::basic_publish);
  EXPECT_TRUE(queue().published.empty());
  open_channel(2);
}

TEST_F(Spill, AStalledMessageIsRefusedOnlyDuringTheDiskAlarm) {
  begin_message(1, "q", 60'000);
  send_body(1, "x");
  pump();
  advance_ms(60'000);
  expect_nothing();
  disk_.alarm = true;
  advance_ms(6'000);
  expect_channel_close(1, 406, "disk_free_min_bytes", method_id::basic_publish);
  EXPECT_EQ(disk_.files, 0u);
}

TEST_F(Spill, AStalledMessageIsRefusedInTimeAfterAMove) {
  begin_message(1, "q", 60'000);
  send_body(1, "x");
  pump();
  advance_ms(5'000);  // The first check finds that the message has made progress.
  disk_.alarm = true;
  advance_ms(2'000);
  move_away();
  advance_ms(2'999);
  expect_nothing();
  advance_ms(1);
  expect_channel_close(1, 406, "disk_free_min_bytes", method_id::basic_publish);
}

// Such a channel has left the connection's table, and is freed only on the new shard.
TEST_F(Spill, AChannelThatClosesInTheTurnOfAMoveLeavesNoTimerBehind) {
  begin_message(1, "q", 60'000);
  send_body(1, std::string(59'999, 'x'));
  pump();
  send_body(1, "x");
  pump();
  ASSERT_TRUE(shard.timers().next_due());
  say(1, method::ChannelClose{200, "", 0, 0});
  move_away([&] { input.erase(0, connection->on_bytes(as_bytes(input))); });
  expect(1, method_id::channel_close_ok);
}

TEST_F(Spill, AFailedReadOfABodyIsRepeatedInTimeAfterAMove) {
  disk_.read_failure = "cannot read";
  begin_message(1, "nowhere", 60'000);
  send_body(1, std::string(60'000, 'x'));
  ASSERT_EQ(take().size(), 2U);  // basic.return and the header
  disk_.read_failure.clear();
  advance_ms(40);
  move_away();
  advance_ms(59);
  expect_nothing();
  advance_ms(1);
  size_t returned = 0;
  for (const Got& one : take()) returned += one.payload.size();
  EXPECT_EQ(returned, 60'000U);
}

TEST_F(Spill, AWideFanOutSharesOneFile) {
  access.vhost->exchanges["wide"].assign(20, "q");
  publish(1, "wide", "", "small");
  publish(1, "wide", "", std::string(8000, 'x'));
  publish(1, "wide", "", "last");
  expect_nothing();
  EXPECT_EQ(disk_.created, 1u);
  ASSERT_EQ(queue().published.size(), 60u);
  EXPECT_EQ(queue().published[40].body, "last");
}

TEST_F(Spill, ATransactionFinishesDuringAnAlarmAndTheNextOneWaits) {
  begin_transaction(100);
  on_shard([&] { connection->set_blocked(true, "memory"); });
  take();
  for (size_t n = 100; n < 300; ++n) publish(1, "", "q", numbered(n));
  pump();
  EXPECT_LT(process_memory.unfinished.used(), settings.large_message_bytes);
  say(1, method::TxCommit{});
  expect(1, method_id::tx_commit_ok);
  expect_published(300);
  publish(1, "", "q", "next");
  pump();
  EXPECT_FALSE(pipe.reading);
}

TEST_F(Spill, ARollbackRemovesTheFiles) {
  begin_transaction(100);
  EXPECT_GT(disk_.files, 0u);
  say(1, method::TxRollback{});
  expect(1, method_id::tx_rollback_ok);
  EXPECT_EQ(disk_.files, 0u);
  EXPECT_LT(process_memory.unfinished.used(), 100u);
}

TEST_F(Spill, ACommitOutlivesItsPeer) {
  begin_slow_commit();
  on_shard([&] { EXPECT_FALSE(connection->ready_to_end()); });
  on_shard([&] { home.hold_publishes_up(false); });
  on_shard([&] { EXPECT_TRUE(connection->ready_to_end()); });
  expect_published(200);
}

TEST_F(Spill, AForcedCloseWaitsForTheCommit) {
  begin_slow_commit();
  on_shard([&] { connection->close(320, "by the operator"); });
  expect_nothing();
  on_shard([&] { home.hold_publishes_up(false); });
  expect_connection_close(320, "by the operator", 0);
  expect_published(200);
}

TEST_F(Spill, ACommitRepeatsAFailedRead) {
  begin_transaction(100);
  disk_.read_failure = "cannot read";
  say(1, method::TxCommit{});
  expect_nothing();
  disk_.read_failure.clear();
  advance_ms(1'000);
  expect(1, method_id::tx_commit_ok);
  expect_published(100);
}

TEST_F(Spill, AcknowledgementsInARowTakeOneEntryAndSurviveARollback) {
  begin_transaction(0);
  consume();
  deliver(0, std::vector<std::string>(5000, "m"));
  take();
  for (int round = 0; round < 3; ++round) {
    // The first round splits the deliveries into runs, which the second one joins.
    for (uint64_t tag = 2; tag < 5000; tag += round == 0 ? 1000 : 1)
      say(1, method::BasicAck{tag, false});
    expect_nothing();
    EXPECT_LT(process_memory.unfinished.used(), 2000u);
    say(1, method::TxRollback{});
    expect(1, method_id::tx_rollback_ok);
  }
}

TEST_F(Spill, TooManyScatteredAcknowledgementsAreRefused) {
  begin_transaction(0);
  consume();
  deliver(0, std::vector<std::string>(10'000, "m"));
  take();
  for (uint64_t tag = 1; tag < 10'000; tag += 2) say(1, method::BasicAck{tag, false});
  expect_channel_close(1, 406, "memory_limit_bytes", method_id::basic_publish);
}

TEST(OutboundGaps, TheStreamKeepsItsOrderForAnySteps) {
  for (uint32_t seed = 1; seed <= 50; ++seed) {
    std::mt19937 random(seed);
    OutboundBuffer out;
    std::string wanted, sent;
    std::deque<std::string> gaps;
    for (int step = 0; step < 300 || out.unsent_bytes() > 0; ++step) {
      if (step < 300) {
        const std::string text(random() % 50 + 1, static_cast<char>(step));
        wanted += text;
        random() % 3 == 0 ? out.append_gap(gaps.emplace_back(text).size())
                          : out.append(as_bytes(text));
      }
      if (out.gap_needs_bytes()) {
        const size_t bytes = random() % gaps.front().size() + 1;
        std::memcpy(out.fill_gap(bytes), gaps.front().data(), bytes);
        if (gaps.front().erase(0, bytes).empty()) gaps.pop_front();
      }
      const std::string_view taken = as_text(out.unsent()).substr(0, random() % 80);
      sent += taken;
      out.consume(taken.size());
      ASSERT_EQ(out.sent(), sent.size()) << seed;
      ASSERT_EQ(out.appended(), wanted.size()) << seed;
    }
    EXPECT_EQ(sent, wanted) << seed;
  }
}

}  // namespace
}  // namespace tarry::testing
