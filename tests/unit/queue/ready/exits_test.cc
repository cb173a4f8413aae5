// Every kind of ready message against every way to leave a queue, with and without groups.
#include <gtest/gtest.h>

#include "support/flow_world.h"

namespace tarry::test {
namespace {

enum class Keys : uint8_t { no_groups, no_key, one_key };
enum class Ready : uint8_t { fresh, peeked, unsent, due_job, due_retry, requeued, suspect, paced };
enum class Exit : uint8_t { delivery, get, probe, ttl, expiration, limit, cancel, redrive, purge };

struct ReadyRow {
  Ready kind;
  const char* name;
  const char* mark;  // the redelivered flag and the counter of its next delivery
  bool exempt_from_limits = false;
};
constexpr ReadyRow kReadyRows[] = {
    {Ready::fresh, "new", ""},
    {Ready::peeked, "new, and put back by a peek", ""},
    {Ready::unsent, "new, and put back from an undelivered batch", ""},
    {Ready::due_job, "a planned job that is due", ""},
    {Ready::due_retry, "a retry that is due", "/1"},
    {Ready::requeued, "requeued", "/1"},
    {Ready::suspect, "a suspect whose wait has ended", "/0"},
    {Ready::paced, "paced by a full disk", "/0", true},  // retry-spec 28
};
constexpr const char* kKeysNames[] = {"NoGroups", "NoKey", "OneKey"};
constexpr const char* kExitNames[] = {"Delivery",    "Get",    "Probe",   "Ttl",  "Expiration",
                                      "LengthLimit", "Cancel", "Redrive", "Purge"};

/// Each kind gets a queue with two neighbours of that kind, of which one leaves. The queue has only
/// the settings that it needs, because one without flow settings or ids takes other paths.
class Exits : public FlowWorld, public ::testing::WithParamInterface<std::tuple<Keys, Exit>> {
 protected:
  void try_every_kind(bool refused_first) {
    for (const ReadyRow& row : kReadyRows) {
      SCOPED_TRACE(std::string("The message is ") + row.name);
      row_ = row;
      declare_anew();
      make_ready();
      expect_counts(2, "at the start");
      if (refused_first) {
        EXPECT_EQ(redrive_one(DeadLetterResult::refused), RedriveEnd::stopped);
        expect_counts(2, "after the refusal");
      }
      leave();
      expect_counts(1, "after it has left");
      expect_only_the_neighbour();
    }
    expect_only_the_neighbours_after_a_restart();
  }

 private:
  struct Tried {
    const char* name;
    std::shared_ptr<QueueHandle> queue;
    QueueId id;
    QueueSettings settings;
    std::string stays;
  };

  static constexpr int64_t kPaceMs = 1001, kGapMs = 10'000, kDelayMs = 60'000, kTtlMs = 600'000;

  static std::string name_of(Names got) { return got.substr(0, got.find('/')); }

  void declare_anew() {
    queue_.reset();
    settings_.jobs.reset();
    sink_.confirms.clear();
    leaves_ = key_ + "1";
    stays_ = key_ + "2";
    if (keys_ != Keys::no_groups) use_groups();
    retry_queue(kDelayMs);
    flow_.isolate_suspects = row_.kind == Ready::suspect;
    if (exit_ == Exit::probe) flow_.breaker_failures = 3;
    if (exit_ == Exit::ttl) settings_.message_ttl_ms = kTtlMs;
    FlowSettings jobs;
    if (row_.kind == Ready::due_job) jobs.job_due_by = KeySource{KeySource::Kind::header, "at"};
    if (exit_ == Exit::cancel) jobs.job_id_by = KeySource{KeySource::Kind::correlation_id, ""};
    if (jobs != FlowSettings{}) settings_.jobs = std::make_shared<FlowSettings>(jobs);
    apply();
  }

  void send_both() {
    Message like;
    if (row_.kind == Ready::due_job) {
      const auto now_ms = static_cast<int64_t>(clock_.system_now().floor_ms());
      like.headers.set("at", FieldValue::int64(now_ms + kDelayMs));
    }
    Message first = like;
    first.correlation_id = "first";
    if (exit_ == Exit::expiration) first.expiration = std::to_string(kTtlMs);
    expires_ms_ = now() + kTtlMs;
    send(leaves_, first);
    if (exit_ == Exit::ttl) advance(kGapMs);
    like.correlation_id = "second";
    send(stays_, like);
  }

  void make_ready() {
    const std::string bad = exit_ == Exit::probe ? many(key_ + "9", 3) : "";
    send(bad);
    ASSERT_EQ(split(gets(3, 9)).size(), split(bad).size());
    send_both();
    const std::string both = leaves_ + " " + stays_;
    switch (row_.kind) {
      case Ready::fresh:
        break;
      case Ready::peeked:
        ASSERT_EQ(inspect(), both);
        break;
      case Ready::unsent:
        work(1);
        ASSERT_EQ(seen(), both);
        lose(1, Outcome::not_delivered);
        break;
      case Ready::due_job:
        ASSERT_EQ(figure(Figure::planned), 2u);
        advance(kDelayMs + 1);
        break;
      case Ready::due_retry:
        nack(gets());
        ASSERT_EQ(delayed(), 2u);
        advance(kDelayMs + 1);
        break;
      case Ready::requeued:
        recover(gets());
        break;
      case Ready::suspect:
        end(Outcome::channel_closed, gets());
        for (const uint64_t connection : {1, 2}) end(Outcome::channel_closed, gets(1, connection));
        ASSERT_EQ(delayed(), 2u);
        advance(1001);
        break;
      case Ready::paced:
        ASSERT_EQ(gets(), both);
        break;
    }
    if (exit_ == Exit::probe) nack(bad);  // They open the breaker, and then wait.
    failed_ = split(bad).size();
    if (row_.kind != Ready::paced) return;
    fill_disk();
    nack(both);
    advance(kPaceMs);
  }

  void leave() {
    switch (exit_) {
      case Exit::delivery:
        work(2, 1);
        cancel(2);
        return finish(seen());
      case Exit::get:
        return finish(gets(1));
      case Exit::probe: {
        EXPECT_EQ(figure(Figure::breaker_open) + figure(Figure::groups_breaker_open), 1u);
        advance(100);
        const std::string probe = gets();
        if (name_of(probe) == stays_) std::swap(leaves_, stays_);  // breaker_test.cc says which.
        return finish(probe);
      }
      case Exit::ttl:
      case Exit::expiration:
        advance(static_cast<int64_t>(expires_ms_ - now()) - 1);
        EXPECT_EQ(letters(), "");
        advance(2);
        EXPECT_EQ(letters(), leaves_ + " to dead as expired");
        return;
      case Exit::limit:
        limit_length(row_.exempt_from_limits ? 0 : 1);
        EXPECT_EQ(letters(), row_.exempt_from_limits ? "" : leaves_ + " to dead as maxlen");
        limit_length(std::nullopt);
        if (row_.exempt_from_limits) finish(gets(1));
        return;
      case Exit::cancel:
        on_shard([&] { queue_->cancel_job({"first", ++token_, 1, 1, here()}); });
        wait_until([&] { return !sink_.confirms.empty(); });
        turns();
        EXPECT_FALSE(sink_.confirms.at(0).refused || sink_.confirms.at(0).missed);
        EXPECT_EQ(figure(Figure::cancelled), 1u);
        return;
      case Exit::redrive:
        EXPECT_EQ(redrive_one(DeadLetterResult::stored), RedriveEnd::completed);
        return;
      case Exit::purge:  // It spares only what is out, so a get holds the neighbour meanwhile.
        std::swap(leaves_, stays_);
        ASSERT_EQ(gets(1), stays_ + row_.mark);
        EXPECT_EQ(purge(), 1u);
        end(Outcome::not_delivered, stays_);
        return;
    }
  }

  void finish(Names got) {
    EXPECT_EQ(got, leaves_ + row_.mark);
    EXPECT_EQ(figure(Figure::unacked), 1u);
    ack(got);
  }
  void limit_length(std::optional<uint64_t> messages) {
    settings_.max_length = messages;
    apply();
  }
  /// Offers the older message to the queue "other", which gives this answer.
  RedriveEnd redrive_one(DeadLetterResult answer) {
    letters_->answer = answer;
    const uint64_t id = ++token_;
    const auto progress = std::make_shared<RedriveProgress>();
    const RedriveEnd how = await<RedriveEnd>([&](auto done) {
      queue_->redrive(
          {.id = id, .target = "other", .limit = 1}, progress,
          {.planned = [&](const RedrivePlan&) { shard_->post([&] { queue_->go_redrive(id); }); },
           .ended = [done](RedriveEnd end, const std::string&) { done(end); }});
    });
    letters_->answer = DeadLetterResult::stored;
    EXPECT_EQ(letters(), leaves_ + " to other as rejected");
    EXPECT_EQ(progress->moved.load(), answer == DeadLetterResult::stored ? 1u : 0u);
    return how;
  }
  /// Lists what was sent to other queues since the last call.
  std::string letters() {
    std::string list;
    for (const auto& one : std::exchange(letters_->letters, {}))
      append(list,
             one.body + " to " + one.routing_keys.at(0) + " as " + death_reason_name(one.reason));
    return list;
  }

  void expect_counts(uint64_t count, const char* when) {
    SCOPED_TRACE(when);
    EXPECT_EQ(ready(), count);
    EXPECT_EQ(stat().messages, count);
    EXPECT_EQ(figure(Figure::ready_bytes), count * stays_.size());
    EXPECT_EQ(figure(Figure::suspects), row_.kind == Ready::suspect ? count : 0);
    EXPECT_EQ(delayed(), failed_);
    for (const Figure none :
         {Figure::unacked, Figure::unacked_bytes, Figure::planned, Figure::dead_lettering})
      EXPECT_EQ(figure(none), 0u) << kFigureTable[static_cast<size_t>(none)].help;
    if (keys_ != Keys::one_key) return;
    EXPECT_EQ(counts(key_), std::to_string(count) + " 0 " + std::to_string(failed_));
  }

  void expect_only_the_neighbour() {
    fill_disk(false);
    advance(kPaceMs);
    EXPECT_EQ(gets(), stays_ + row_.mark);
    EXPECT_EQ(seen() + letters(), "");
    EXPECT_EQ(act({WaitingAct::drop}), failed_);
    tried_.push_back({row_.name, queue_, queue_->id, settings_, stays_});
  }

  /// All queues share one restart, because opening the store takes most of the time.
  void expect_only_the_neighbours_after_a_restart() {
    await<bool>([&](auto done) { queues_->flush([done] { done(true); }); });
    for (Tried& one : tried_) one.queue.reset();
    shut();
    open();
    for (Tried& one : tried_) {
      SCOPED_TRACE(std::string("After the restart. The message was ") + one.name);
      one.settings.message_ttl_ms.reset();  // The neighbour has outlived it by now.
      queue_ = queues_->recover(one.id, identity_, one.settings, origins_);
      turns();
      EXPECT_EQ(ready(), 1u);
      EXPECT_EQ(delayed(), 0u);
      EXPECT_EQ(name_of(gets()), one.stays);
      EXPECT_EQ(letters(), "");
    }
  }

  const Keys keys_ = std::get<Keys>(GetParam());
  const Exit exit_ = std::get<Exit>(GetParam());
  const std::string key_ = keys_ == Keys::one_key ? "a" : "";
  ReadyRow row_{};
  std::string leaves_, stays_;
  uint64_t failed_ = 0, expires_ms_ = 0;
  std::vector<Tried> tried_;
};
INSTANTIATE_TEST_SUITE_P(
    OfReadyMessages, Exits,
    ::testing::Combine(::testing::Values(Keys::no_groups, Keys::no_key, Keys::one_key),
                       ::testing::Values(Exit::delivery, Exit::get, Exit::probe, Exit::ttl,
                                         Exit::expiration, Exit::limit, Exit::cancel, Exit::redrive,
                                         Exit::purge)),
    [](const auto& one) {
      return std::string(kKeysNames[static_cast<size_t>(std::get<Keys>(one.param))]) + "_" +
             kExitNames[static_cast<size_t>(std::get<Exit>(one.param))];
    });

TEST_P(Exits, EveryKindLeavesOnceAndItsNeighbourStays) { try_every_kind(false); }

TEST_P(Exits, ARefusedRedriveChangesNothingAboutThat) { try_every_kind(true); }

}  // namespace
}  // namespace tarry::test
