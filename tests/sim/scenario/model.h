#pragma once

#include <functional>
#include <optional>
#include <utility>

#include "sim/scenario/state.h"

namespace tarry::scenario {

/// Returns the indexes of the wanted values that have the smallest key.
template <class T, class Wanted, class Key>
std::vector<int> smallest(const std::vector<T>& values, Wanted wanted, Key key) {
  std::vector<int> best;
  for (int i = 0; i < std::ssize(values); ++i) {
    if (!wanted(values[i])) continue;
    if (!best.empty() && key(values[i]) < key(values[best[0]])) best.clear();
    if (best.empty() || key(values[i]) == key(values[best[0]])) best.push_back(i);
  }
  return best;
}

/// Follows a history by the retry and flow specifications, without any of the broker's code.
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
  /// Leaves only those orders of this round in which each queue works first in, first out. They are
  /// far fewer, and the broker's is usually among them.
  void keep_order() { in_order_ = true; }
  /// Leaves only those orders of this round in which messages arrive as the queues hold them later.
  void follow_guide() { guided_ = true; }
  /// Returns true if this round has several moves, and the history says what the queues then hold.
  bool has_guide() const;
  size_t hash() const;
  /// Calls `visit` with each possible next state until it returns true.
  bool any_successor(const Visit& visit) const;

 private:
  using Events = std::vector<Event>;
  using Position = std::array<int, 7>;  // the smallest is delivered first
  struct Offer {
    int copy = 0;
    Leave leave = Leave::owed;
  };
  using Offers = std::vector<Offer>;
  using Awaited = std::vector<const Message*>;
  /// A group's line follows from the message that it would give without the queue's breaker.
  /// `early` is for what may go before the next probe is due.
  enum class Asked { next, line, early };
  /// These are the decisions that an event has taken where the model accepts several.
  struct Choices {
    std::vector<std::pair<int, int>> taken_of;
    size_t used = 0;
    /// Returns false if all combinations have been tried.
    bool advance();
  };
  struct Outcome {
    bool succeeds = false, fails = false, at_limit = false, is_blameless_crash = false;
  };
  struct Blame {
    bool counts = false, stands_for_crash = false;
    int wait = 0;
  };
  struct Return {
    bool free = false, delayed = false;
    int wait = 0;
  };

  // model.cc: the order of events, and the end of a round
  /// Returns nothing if the guide rules this state out.
  std::optional<Events> events() const;
  bool apply(const Event& event, Choices& choices);
  /// The search runs the current event with each result, from 0 to `count` - 1.
  int choose(int count);
  bool either() { return choose(2) == 1; }
  bool all_seen_is_explained() const;
  bool figures_match() const;
  bool contents_match() const;
  bool can_reach_figures() const;
  bool is_unsent(const Message& later) const;
  bool may_become(const Copy& copy, const Message& later) const;
  bool may_become(const Message& later) const;
  Gauges gauges(int queue) const;
  bool begin_next_round();
  int next_deadline() const;
  bool contradicts(const std::function<std::string()>& expectation) const;

  // model_guide.cc: which orders are worth trying first
  const Round& guide() const;
  std::optional<Awaited> awaited(int queue) const;
  bool expires_in_time(const Copy& copy, const Message& letter) const;
  bool has_source(const Message& letter) const;
  bool awaits_plan(int queue) const;
  bool may_be_redriven(const Copy& copy) const;
  bool may_pass_through(int queue, const Message& letter) const;
  bool follow_contents(Events& events) const;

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
  Offers offers_to_get(const Step& step) const;
  bool get(int number, int copy);
  bool close(int number);
  bool consume(int number);
  bool cancel(int number);
  bool meets_deleted(int number) const;
  bool declare(int number);
  bool unbind(int number);
  bool is_under_way(Action action, int queue) const;
  bool is_removal_under_way(int queue) const {
    return is_under_way(Action::purge, queue) || is_under_way(Action::remove, queue);
  }
  bool purge_or_remove(int number);

  // model_queue.cc: what happens within a queue
  void offer_queue(int queue, Events& events) const;
  bool offer_deliveries(int queue, int at, Events& events) const;
  Position position(const Copy& copy, bool requeued, bool preferred = false) const;
  std::vector<int> heads(int queue) const;
  std::vector<int> victims(int queue) const;
  std::vector<int> takers(int queue) const;
  bool is_active(const Consumer& consumer) const;
  int capacity(const Consumer& consumer) const;
  int being_committed(const Consumer& consumer) const;
  bool exceeds_limit(int queue, const Copy* added = nullptr) const;
  bool deliverable(const Copy& copy) const;
  void fix_rank(Copy& copy);
  Message as_delivered(const Copy& copy) const;
  bool hand_out(Copy& copy, int actor, const Received* seen, bool inspects = false);
  bool deliver(int copy, int consumer);
  bool apply_settlements(int request, int queue);
  bool apply_before_sorting(int request, int queue);
  void note_delivery(Copy& copy) const;
  void settle(Copy& copy);
  bool is_too_old(const Copy& copy) const;
  void park(Copy& copy);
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
  bool has_lost_its_way(const Copy& copy) const;
  bool forget_last_count(int copy, int);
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
  bool keeps_jobs(int queue) const;  // retry-spec 50
  /// Merges the override, the declaration, the rule and the policy. Returns kNever if it is unset.
  int setting(int queue, Option option) const;
  const Step& delay_source(int queue) const;
  bool has_companion(int queue) const;
  int winning_rule(int queue) const;
  bool adopt_rule(int queue, int);
  bool change_rule(int number);
  bool change_override(int number);
  bool is_retry_change_under_way() const;
  /// With `overtakes`, the queue has not seen the policy before this one.
  bool change_policy(int number, int overtakes);
  const std::vector<int>& earlier_ttls(int queue) const {
    return catalog_->ttls[definition(queue).earlier_ttls];
  }
  void keep_backlogs();
  void promise_backlogs();
  void forget_uncounted();

  // model_flow.cc: groups, order, rates, probes and pauses
  bool has_effect(Option option, const Step& flow, int queue, bool has_retries) const;
  Step merged_flow(int queue, const Step& overriding) const;
  /// Returns kUnset if the setting is not in effect. The exception of the key takes precedence.
  int flow_setting(int queue, Option option, int key = 0) const;
  bool breaks_prerequisites(const Step& step, bool has_retries) const;
  bool operate_flow(int number);
  int key_of(const Copy& copy) const;
  bool is_member(const Copy& copy, int queue, int slot) const;
  bool is_new(const Copy& copy) const;
  Leave probe_leave(int queue, int slot, int at) const;
  Offers group_offers(int queue, int group, int at, Asked asked) const;
  Offers offers_in_turn(int queue, int at, Asked asked) const;
  Offers early_offers(int queue, int at, bool by_get) const;
  Offers offers(int queue, int actor, int at, bool by_get = false) const;
  void note_flow_delivery(Copy& copy, bool seen);
  void stand_in(int queue, int group, int line);
  void doubt_place(int queue, int group);
  void note_sync(const Copy& copy, bool ends);
  void update_gates(int queue, bool round_ends = false);
  void forget_groups(int queue);
  bool halts(int queue) const;
  void give_up(Copy& copy, int reason);
  FlowGauges flow_gauges(int queue) const;

  // model_breakers.cc: the breakers of queues and groups
  bool has_members(int queue, int slot) const;
  int group_count(int queue) const;
  int keyless_count(int queue) const {
    const auto is_keyless = [&](const Copy& copy) { return is_member(copy, queue, 0); };
    return grouped(queue) ? int(std::ranges::count_if(copies_, is_keyless)) : 0;
  }
  void end_streak(int queue, int slot);
  void close_breaker(int queue, int slot);
  bool forget_streak(int queue, int slot);
  bool forget_past(int queue, int group);
  void offer_flow(int queue, Events& events) const;
  bool has_new_probe(int queue) const;
  bool is_untried(const Copy& copy) const;
  void note_probe(Copy& copy, int slot);
  void note_success(int queue, int slot);
  void open_breaker(int queue, int slot);
  bool fail_group(Copy& copy, const Outcome& outcome);
  bool fail_queue(Copy& copy, const Outcome& outcome, bool had_failed);
  bool tell_breakers(Copy& copy, Outcome outcome);

  // model_crashes.cc: crashes and workers
  Loss loss_of(const Copy& copy, const Settlement& settlement) const;
  void begin_loss(int number, int queue);
  Blame note_crash(Copy& copy);
  void end_row(Copy& copy);
  bool rests(int queue, int actor);
  bool spares_for_worker(const Copy& copy, bool at_limit);
  bool may_anybody_rest(int queue) const;
  void review_workers(int queue);
  Return note_flow_settlement(Copy& copy, const Settlement& settlement, bool fails);

  // model_restart.cc: what a stop or a crash leaves
  bool crash_is_near() const;
  void keep_counter(const Copy& seen);
  void keep_copy(const Copy& kept);
  void allow_version(int lineage, bool without_crash = false);
  void note_unwritten(const Model& before);
  std::vector<Copy> on_disk(int lineage) const;
  int likeness(const std::vector<Copy>& version) const;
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
  /// No queue makes room for what an operator moves (retry-spec 38).
  bool rejects_when_full(int queue, const Copy& copy) const {
    return rejects_when_full(queue) || copy.trip == Trip::redrive || copy.trip == Trip::forced;
  }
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
  static bool has_unsure_count(const Copy& copy) {
    return copy.was_uncounted && copy.last_shown > 0 && copy.last_shown == copy.counter;
  }
  bool had_flow(int queue) const { return definition(queue).had_flow != 0; }
  Gate& gate(int queue, int slot) { return gates_[queue * (kWhole + 1) + slot]; }
  const Gate& gate(int queue, int slot) const { return gates_[queue * (kWhole + 1) + slot]; }
  bool grouped(int queue) const { return had_flow(queue) && gate(queue, kWhole).source != kUnset; }
  bool is_unordered_retry(const Copy& copy) const {
    return copy.due != 0 && had_flow(copy.queue) && gate(copy.queue, kWhole).reorders;
  }
  bool ordered(int queue, int key) const {
    return key != 0 && gate(queue, kWhole).order != kNoOrder;
  }
  static bool is_borrowed(const Copy& copy) {
    return copy.place > Place::waiting && !copy.delivered;
  }
  /// What was requeued before a restart, or passed by a redrive, may count as requeued or as new.
  static constexpr int kReadings = 4;
  static bool is_requeued(const Copy& copy, int reading) {
    return copy.taken || ((reading & 1) != 0 && copy.redelivered) ||
           ((reading & 2) != 0 && copy.passed);
  }
  static int breaker_bit(int slot) { return slot == kWhole ? 2 : 1; }
  static Leave strongest(const Offers& offers) {
    Leave leave = Leave::held;
    for (const Offer& offer : offers) leave = std::max(leave, offer.leave);
    return leave;
  }
  int count(int queue, Place place) const;
  int consumer_count(int queue) const;
  Events first_in_line(const Events& events) const;
  void number_departures();
  int expiry(const Copy& copy) const;
  int unused_until(int queue) const;

  Catalog* catalog_;
  size_t round_ = 0;
  std::array<Queue, kQueues + 1> queues_;
  // These name steps. The two differ until a change is answered, and a crash may leave either.
  std::array<int, kRules> rules_{}, stored_rules_{};
  std::vector<Copy> copies_;
  std::vector<Consumer> consumers_;
  std::vector<Gate> gates_;         // stays empty until a queue has flow settings
  std::vector<Progress> progress_;  // of the round's requests
  int deliveries_left_ = 0;         // that the round has and the model has not made yet
  // These are kept only shortly before a crash.
  bool at_risk_ = false;
  std::vector<Version> unwritten_;
  std::vector<Definition> unwritten_definitions_;
  bool in_order_ = false, guided_ = false;
  bool promised_ = false;  // an answer says that the current event is on the disk
  bool before_sorting_ = false;  // the current event adds to no streak
  std::optional<bool> rests_;    // the worker of the current event does, once that is chosen
  Choices* choices_ = nullptr;   // of the current event
};

}  // namespace tarry::scenario
