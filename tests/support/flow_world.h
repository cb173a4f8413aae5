#pragma once

#include <map>
#include <sstream>

#include "support/queue_world.h"
#include "tarrymq/queue/redrive.h"
#include "tarrymq/queue/waiting.h"

namespace tarry::test {

/// A queue with flow settings, and a short way to write about its messages.
///
/// A message is named by its body, and a list of them is one text, such as "a1 a2 b1". The letters
/// at the start of a name are its key, so "7" has none. In a list of deliveries, "a1/2" means that
/// a1 came with the redelivered flag and the counter 2.
class FlowWorld : public QueueWorld {
 protected:
  using Names = const std::string&;

  FlowWorld() { dead_letter_to("dead"); }

  // -- Settings

  void use_groups(GroupOrder order = GroupOrder::none) {
    flow_.group_by = GroupBy{{KeySource::Kind::header, "k"}};
    flow_.group_order = order;
  }
  void except(const std::string& key, const GroupException& exception) {
    GroupExceptions all = flow_.exceptions ? *flow_.exceptions : GroupExceptions{};
    all[key] = exception;
    flow_.exceptions = std::make_shared<GroupExceptions>(std::move(all));
  }
  /// Declares the queue with `flow_` and `settings_`, or gives them to the one that exists.
  void apply() {
    settings_.flow = flow_ == FlowSettings{} ? nullptr : std::make_shared<FlowSettings>(flow_);
    ++settings_.revision;
    queue_ ? on_shard([&] { queue_->apply(settings_); }) : declare();
  }
  void pause(bool paused = true) {
    flow_.paused_until_ms = paused ? UINT64_MAX : 0;
    apply();
  }
  void pause_group(const std::string& key, bool paused = true) {
    except(key, {.paused = paused});
    apply();
  }

  // -- Publishers and consumers

  static std::vector<std::string> split(Names names) {
    std::vector<std::string> out;
    std::istringstream in(names);
    for (std::string name; in >> name;) out.push_back(name);
    return out;
  }
  static void append(std::string& list, Names more) {
    list += (list.empty() || more.empty() ? "" : " ") + more;
  }
  /// Returns `count` names such as "a0 a1 a2".
  static std::string many(const std::string& key, int count) {
    std::string names;
    for (int n = 0; n < count; ++n) append(names, key + std::to_string(n));
    return names;
  }
  void send_here(Names names, Message like) {
    for (const std::string& name : split(names)) {
      like.body = name;
      like.headers.set("k", FieldValue::text(name.substr(0, name.find_first_of("0123456789"))));
      publish_here(like);
    }
  }
  void send(Names names, const Message& like) {
    on_shard([&] { send_here(names, like); });
  }
  void send(Names names) { send(names, Message{}); }

  Requester from(uint64_t connection) {
    const ConnectionId id{100 + connection};
    if (!queues_->find_sink(id)) queues_->add_sink(id, sink_);
    return {queues_.get(), id};
  }
  /// The consumer has a connection of its own, whose number is `id`.
  ConsumeRequest worker(uint64_t id, uint32_t prefetch = 0) {
    ConsumeRequest request = consumer(id, prefetch);
    request.from = from(id);
    return request;
  }
  void work(uint64_t id, uint32_t prefetch = 0) { consume(worker(id, prefetch)); }
  void cancel(uint64_t id) {
    on_shard([&] { queue_->cancel(ConsumerId(id), here(), ++token_); });
  }

  /// Lists the deliveries to consumers since the last call.
  std::string seen() {
    std::string list;
    for (const Got& got : sink_.take()) append(list, hold(got));
    return list;
  }
  std::string after(int64_t ms) {
    advance(ms);
    return seen();
  }
  /// Gets messages until there is none, or `most` of them, and leaves them unacknowledged.
  /// Without a host, the one who asks is no worker, like the HTTP API.
  std::string gets(int most = 1000, uint64_t connection = 0, std::string_view host = {}) {
    return ask(most, [&] { queue_->get(false, from(connection), ++token_, host); });
  }
  /// Gets and acknowledges one message after the other.
  std::string drain() {
    std::string list;
    for (std::string one; !(one = gets(1)).empty(); ack(one)) append(list, one);
    return list;
  }
  /// Peeks at all messages and puts them back.
  std::string inspect() {
    const std::string list = ask(1000, [&] { queue_->peek(here(), ++token_); });
    end(Outcome::put_back, list);
    return list;
  }

  // -- Settlements. A name may have its "/2".

  Got release(const std::string& name) {
    auto held = out_.extract(name.substr(0, name.find('/')));
    if (!held) throw std::logic_error(name + " is not unacknowledged");
    return held.mapped();
  }
  /// Joins neighbours into runs, as a session does.
  void end_here(Outcome outcome, Names names) {
    std::vector<SettleRun> runs;
    for (const std::string& name : split(names)) {
      ASSERT_TRUE(out_.contains(name.substr(0, name.find('/')))) << name;  // A turn must not throw.
      const SettleRun run = release(name).run();
      if (runs.empty() || !runs.back().join(run, false)) runs.push_back(run);
    }
    queue_->settle(outcome, runs);
  }
  /// Each of these returns what consumers have got as a result.
  std::string end(Outcome outcome, Names names) {
    on_shard([&] { end_here(outcome, names); });
    return seen();
  }
  std::string ack(Names names) { return end(Outcome::ack, names); }
  std::string nack(Names names) { return end(Outcome::nack_requeue, names); }
  std::string drop(Names names) { return end(Outcome::drop, names); }
  /// The message goes back at once, even in a queue with retries.
  std::string recover(Names names) { return end(Outcome::recovered, names); }
  std::string tell(const std::string& name, const OwnWord& word) {
    say(release(name), word);
    return seen();
  }
  static OwnWord word(const std::string& error, std::optional<uint64_t> delay_ms = std::nullopt,
                      bool permanent = false) {
    OwnWord word{};
    word.error = error;
    word.delay_ms = delay_ms;
    word.permanent = permanent;
    return word;
  }
  /// The consumer's channel ends, and gives back its oldest delivery first.
  std::string lose(uint64_t id, Outcome outcome = Outcome::channel_closed) {
    std::map<uint64_t, std::string> by_age;
    for (const auto& [name, got] : out_) {
      if (got.consumer.value == id) by_age[numbers_.at(name)] = name;
    }
    std::string names;
    for (const auto& [number, name] : by_age) append(names, name);
    on_shard([&] {
      queue_->cancel(ConsumerId(id), here(), ++token_);
      end_here(outcome, names);
    });
    return seen();
  }
  uint64_t holder(const std::string& name) { return out_.at(name).consumer.value; }

  // -- Operators

  /// Runs `call` with a callback on the shard, and returns what the callback gets.
  template <class Answer, class Call>
  Answer await(const Call& call) {
    std::optional<Answer> answer;
    on_shard([&] { call([&](Answer one) { answer = std::move(one); }); });
    wait_until([&] { return answer.has_value(); });
    turns();
    return answer.value();
  }
  GroupAnswer groups(const GroupQuery& query = {}) {
    return await<GroupAnswer>([&](auto done) { queue_->list_groups(query, done); });
  }
  GroupLook group(const std::string& key) { return groups({.key = key}).groups.at(0); }
  GroupState state(const std::string& key) { return group(key).state; }
  /// Returns the numbers of ready, unacknowledged and delayed messages, such as "2 1 0".
  std::string counts(const std::string& key) {
    const GroupLook look = group(key);
    return std::to_string(look.ready) + " " + std::to_string(look.unacked) + " " +
           std::to_string(look.delayed);
  }
  uint64_t purge_group(const std::string& key) {
    return await<GroupAnswer>([&](auto done) { queue_->purge_group(key, done); }).purged;
  }
  FlowLook look() {
    return await<QueueLook>([&](auto done) { queue_->look(done); }).flow;
  }
  WaitingPage waiting(const WaitingQuery& query = {.payload_bytes = 100}) {
    return await<WaitingPage>([&](auto done) { queue_->list_waiting(query, done); });
  }
  uint64_t act(const WaitingOrder& order) {
    return await<WaitingOutcome>([&](auto done) { queue_->act_on_waiting(order, done); }).affected;
  }
  uint64_t redrive() {
    const auto progress = std::make_shared<RedriveProgress>();
    const RedriveEnd end = await<RedriveEnd>([&](auto done) {
      const auto go = [this](const RedrivePlan&) {
        shard_->post([this] { queue_->go_redrive(1); });
      };
      queue_->redrive(
          {.id = 1, .target = "other"}, progress,
          {.planned = go, .ended = [done](RedriveEnd how, const std::string&) { done(how); }});
    });
    EXPECT_EQ(end, RedriveEnd::completed);
    return progress->moved;
  }

  // -- The rest

  /// Lists the dead letters since the last call, such as "a1:rejected".
  std::string dead() {
    std::string list;
    for (const auto& letter : std::exchange(letters_->letters, {}))
      append(list, letter.body + ":" + death_reason_name(letter.reason));
    return list;
  }
  void fill_disk(bool full = true) {
    files_.full = full;
    store_->poll_free_bytes();  // By itself, the store looks only once a second.
    wait_until([&] { return store_->refuses_appends() == full; });
  }
  /// The notes of deliveries are written lazily, and an earlier crash may lose a redelivered flag.
  void crash_after_a_second() {
    for (int tick = 0; tick < 4; ++tick) advance(250);
    crash();
  }
  uint64_t now() { return clock_.wall_now().floor_ms(); }
  /// Lets 50 ms pass, and returns true if the shard had little more to do than the store's timers.
  bool rests() {
    int busy = 0;
    for (int ms = 0; ms < 50; ++ms) {
      clock_.advance_ms(1);
      busy += shard_->run_turn_for_test();
    }
    return busy < 10;
  }

  FlowSettings flow_;
  std::map<std::string, Got> out_;  // the unacknowledged deliveries that the test has seen

 private:
  std::string hold(const Got& got) {
    out_[got.body] = got;
    numbers_[got.body] = ++delivered_;
    EXPECT_TRUE(got.redelivered || got.counter == 0) << got.body;
    return got.redelivered ? got.body + "/" + std::to_string(got.counter) : got.body;
  }
  std::string ask(int most, const std::function<void()>& request) {
    std::string list;
    while (most-- > 0) {
      on_shard(request);
      wait_until([&] { return last_reply().token == token_; });
      turns();
      if (!last_reply().got) break;
      append(list, hold(*last_reply().got));
    }
    return list;
  }

  std::map<std::string, uint64_t> numbers_;  // of the latest delivery of each message
  uint64_t delivered_ = 0;
};

}  // namespace tarry::test
