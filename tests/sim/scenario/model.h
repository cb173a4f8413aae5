#pragma once

#include <functional>
#include <utility>

#include "sim/scenario/state.h"

namespace tarry::scenario {

/// Follows a history by the rules of the retry specification, without any of the broker's code.
/// Where the rules leave the order of events open, it offers each of them, and the checker searches
/// for an order that explains what was seen. A model is a value that the checker copies freely.
class Model {
 public:
  struct Event {
    bool (Model::*run)(int, int) = nullptr;  // returns false if the history contradicts it
    int first = 0, second = 0;
    bool required = true;  // the broker cannot come to rest without it
    uint64_t group = 0;    // tells the work of different queues apart
  };
  using Visit = std::function<bool(Model&)>;

  explicit Model(Catalog& catalog);

  size_t round_number() const { return round_; }
  size_t hash() const;
  /// Calls `visit` with each possible next state until it returns true.
  bool any_successor(const Visit& visit) const;

 private:
  using Events = std::vector<Event>;

  // model.cc: the order of events, and the end of a round
  Events events() const;
  bool apply(const Event& event);
  bool all_seen_is_explained() const;
  bool figures_match() const;
  bool contents_match() const;
  bool can_reach_figures() const;
  bool may_become(const Message& later) const;
  Gauges gauges(int queue) const;
  bool begin_next_round();
  int next_deadline() const;
  bool contradicts(const std::function<std::string()>& expectation) const;

  // model_requests.cc: what clients ask for
  void offer_request(int number, Events& events) const;
  bool has_traffic(int actor, int queue, int before_request) const;
  void promise(int request, int queue);
  bool advance(int number, int copy);
  bool answer(int number, const std::string& text);
  std::string refusal(const Step& step) const;
  bool transfer(int number);
  bool start_publishes(int number);
  bool start_settlements(int number);
  bool get(int number, int copy);
  bool close(int number);
  bool consume(int number);
  bool cancel(int number);
  bool declare(int number);
  bool unbind(int number);
  bool purge_or_remove(int number);

  // model_queue.cc: what happens within a queue
  void offer_queue(int queue, Events& events) const;
  std::vector<int> heads(int queue) const;
  std::vector<int> victims(int queue) const;
  std::vector<int> takers(int queue) const;
  int capacity(const Consumer& consumer) const;
  bool exceeds_limit(int queue, const Copy* added = nullptr) const;
  bool deliverable(const Copy& copy) const;
  void fix_rank(Copy& copy);
  bool hand_out(Copy& copy, int actor, const Received* seen);
  bool deliver(int copy, int consumer);
  bool apply_settlements(int request, int queue);
  void note_delivery(Copy& copy) const;
  void settle(Copy& copy);
  int retry_delay(const Copy& copy, int attempt) const;
  bool come_due(int copy, int);
  bool die(int copy, int reason);
  bool leave(int consumer, int);
  void choose_active_consumer(int queue);
  bool remove_queue(int queue, int);

  // model_moves.cc: publishes, dead letters and other moves between queues
  void offer_move(int copy, Events& events) const;
  void kill(Copy& copy, int reason, Trip trip = Trip::dead_letter);
  int targets_of(const Copy& copy) const;
  bool may_refuse(int queue, const Copy& copy) const;
  bool may_accept(int queue, const Copy& copy) const;
  bool some_target_takes(const Copy& copy) const;
  bool route(int copy, int);
  bool retry_held(int copy, int queue);
  Message rewritten(const Copy& copy) const;
  Copy arrival(const Copy& from, int queue);
  bool accept(int copy, int queue);
  bool refuse(int copy, int queue);
  bool end_move(int copy, int);

  // model_operator.cc: what only the operator does
  bool operate(int number);
  bool list_waiting(int number);
  bool act_on_waiting(int number);
  bool act_on(int copy, int);
  int redrive_target(const Copy& copy, const Step& order) const;
  RedrivePlan find_for_redrive(int queue, int step) const;
  void offer_redrive(int queue, Events& events) const;
  bool redrive_covers(int queue, const Copy& copy) const;
  bool plan_redrive(int queue, int);
  bool redrive(int copy, int);
  bool end_redrive(int queue, int);

  // model_settings.cc: policies, overrides and retry rules
  bool retries_without_override(int queue) const;
  bool retries(int queue) const;
  /// Merges the override, the declaration, the rule and the policy. Returns kNever if it is unset.
  int setting(int queue, Option option) const;
  bool has_companion(int queue) const;
  int winning_rule(int queue) const;
  bool adopt_rule(int queue, int);
  bool change_rule(int number);
  bool change_override(int number);
  bool change_policy(int number);
  void store_counters();

  // model_restart.cc: what a stop or a crash leaves
  bool crash_is_near() const;
  void keep_counter(const Copy& seen);
  void keep_copy(const Copy& kept);
  void allow_version(int lineage);
  void note_unwritten(const Model& before);
  std::vector<Copy> on_disk(int lineage) const;
  bool any_restart(const Visit& visit, size_t combinations_max) const;
  void restart();

  const Round& round() const { return catalog_->history.rounds[round_]; }
  int now() const { return round().now; }
  const Request& request(int number) const { return round().requests[number]; }
  const Message& message(const Copy& copy) const { return catalog_->messages[copy.message]; }
  const Definition& definition(int queue) const { return queues_[queue].definition; }
  const Step& declared(int queue) const { return catalog_->steps[definition(queue).declaration]; }
  bool exists(int queue) const { return definition(queue).life != 0; }
  bool durable(int queue) const { return exists(queue) && declared(queue).durable(); }
  bool counts(int queue) const { return setting(queue, Option::limit) != kNever; }
  bool rejects_when_full(int queue) const { return declared(queue)[Option::overflow] > kDropHead; }
  bool passes_on(int queue) const {
    return declared(queue)[Option::overflow] == kRejectPublishDlx &&
           declared(queue).has(Option::dead_letter);
  }
  bool alive(const Copy& copy) const {
    return copy.queue != kUnset && copy.life == definition(copy.queue).life;
  }
  bool is_in(const Copy& copy, int queue, Place place) const {
    return copy.queue == queue && copy.place == place && alive(copy);
  }
  static bool moving(const Copy& copy) {
    return copy.place == Place::leaving || copy.place == Place::routed;
  }
  int count(int queue, Place place) const;
  int consumer_count(int queue) const;
  int expiry(const Copy& copy) const;
  int unused_until(int queue) const;

  Catalog* catalog_;
  size_t round_ = 0;
  std::array<Queue, kQueues + 1> queues_;
  // These name steps. The two differ until a change is answered, and a crash may leave either.
  std::array<int, kRules> rules_{}, stored_rules_{};
  std::vector<Copy> copies_;
  std::vector<Consumer> consumers_;
  std::vector<Progress> progress_;  // of the round's requests
  int deliveries_left_ = 0;         // that the round has and the model has not made yet
  // These are kept only shortly before a crash.
  bool at_risk_ = false;
  std::vector<Version> unwritten_;
  std::vector<Definition> unwritten_definitions_;
  bool promised_ = false;  // an answer says that the current event is on the disk
};

}  // namespace tarry::scenario
