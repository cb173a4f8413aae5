// A request takes effect in one or more phases, between its sending and its answer.
#include <algorithm>

#include "sim/scenario/model.h"

namespace tarry::scenario {
namespace {

bool names_a_queue(Action action) {
  return action != Action::publish && (action <= Action::consume || action >= Action::list_waiting);
}

bool same_declaration(const Step& a, const Step& b) {
  return std::equal(a.options.begin(), a.options.begin() + static_cast<int>(Option::isolate) + 1,
                    b.options.begin());
}

/// See retry-spec 4 and 39.
bool lacks_min(const Step& step) {
  return !step.has_delay() && step[Option::type] != kDisabled &&
         (step.has(Option::multiplier) || step.has(Option::max) || step.has(Option::max_age) ||
          step.has(Option::type));
}

bool is_retry_publish(const Step& step) {
  return step.action == Action::settle &&
         (step.verdict() == Verdict::retry || step.verdict() == Verdict::permanent);
}

/// Returns true if the answer comes from the queues, and not from the channel.
bool waits_for_queues(const Step& step) {
  return step.actor == kOperator || step.action == Action::commit ||
         (step.actor < kTransactingClient &&
          (step.action == Action::publish || is_retry_publish(step)));
}

}  // namespace

/// What one actor sends to one queue arrives in order.
bool Model::has_traffic(int actor, int queue, int before_request) const {
  return std::any_of(copies_.begin(), copies_.end(), [&](const Copy& copy) {
    if (copy.request == kUnset || copy.request >= before_request ||
        request(copy.request).step.actor != actor)
      return false;
    return is_in(copy, queue, Place::settling) ||
           (copy.trip == Trip::publish && (copy.targets >> queue & 1) != 0);
  });
}

void Model::offer_request(int number, Events& events) const {
  const Step& step = request(number).step;
  const Progress& progress = progress_[number];
  if (progress.phase == Progress::kDone) return;
  for (int earlier = 0; earlier < number; ++earlier) {
    const int phase = progress_[earlier].phase;
    if ((request(number).after >> earlier & 1) != 0 && phase != Progress::kDone) return;
    if (request(earlier).step.actor == step.actor && phase == 0) return;
  }
  const bool asks_queue = names_a_queue(step.action) && step.action != Action::bind &&
                          step.action != Action::unbind && refusal(step).empty();
  if (asks_queue && has_traffic(step.actor, step.queue, number)) return;
  for (const Copy& copy : copies_) {
    if (copy.request == number && (alive(copy) || copy.queue == kUnset)) return;
  }
  events.push_back({&Model::advance, number, kUnset});
  for (int earlier = 0; earlier < number && step.action == Action::set_policy; ++earlier) {
    const Step& other = request(earlier).step;
    if (other.action == step.action && other.queue == step.queue)
      events.push_back({&Model::change_policy, number, 1});
  }
  if (step.action != Action::get || !asks_queue || progress.lost_queue || progress.phase > 1)
    return;
  for (const Offer& offer : offers_to_get(step)) {
    if (deliverable(copies_[offer.copy])) events.push_back({&Model::advance, number, offer.copy});
  }
}

/// See flow-spec 40 and 41.
Model::Offers Model::offers_to_get(const Step& step) const {
  if (step.verdict() != Verdict::put_back) return offers(step.queue, step.actor, now(), true);
  Offers found;
  for (int copy : heads(step.queue)) found.push_back({copy});
  return found;
}

bool Model::answer(int number, const std::string& text) {
  progress_[number] = {Progress::kDone};
  return request(number).answer.value_or(text) == text ||
         contradicts([&] { return describe(request(number).step) + " -> " + text; });
}

/// Returns the error code if the step may not use its queue.
std::string Model::refusal(const Step& step) const {
  if (!exists(step.queue)) return "404";
  const Step& declaration = declared(step.queue);
  return declaration.has(Option::exclusive) && declaration.actor != step.actor ? "405" : "";
}

void Model::promise(int number, int queue) {
  if (number == kUnset || !durable(queue)) return;
  const Step& step = request(number).step;
  if (!request(number).answer.value_or("").starts_with("ok")) return;
  promised_ = step.action == Action::get && step.verdict() == Verdict::put_back
                  ? false
                  : waits_for_queues(step) || step.action <= Action::unbind;
}

bool Model::advance(int number, int copy) {
  const Step& step = request(number).step;
  if (step.action >= Action::list_waiting) return operate(number);
  switch (step.action) {
    case Action::publish:
    case Action::settle:
    case Action::recover:
    case Action::commit:
      return transfer(number);
    case Action::rollback:
      return answer(number, "ok");
    case Action::close_channel:
    case Action::disconnect:
    case Action::cut:
      return close(number);
    case Action::cancel:
      return cancel(number);
    case Action::get:
      return get(number, copy);
    case Action::declare:
    case Action::inspect:
      return declare(number);
    case Action::unbind:
      return unbind(number);
    case Action::purge:
    case Action::remove:
      return purge_or_remove(number);
    default:
      break;
  }
  if (const std::string code = refusal(step); !code.empty()) return answer(number, code);
  if (step.action == Action::consume) return consume(number);
  queues_[step.queue].definition.bindings |= 1 << step.get(Option::exchange, kFanout);
  promise(number, step.queue);
  return answer(number, "ok");
}

/// Sends the request's publishes, then its settlements, and then answers.
bool Model::transfer(int number) {
  const Request& sent = request(number);
  const Step& step = sent.step;
  Progress& progress = progress_[number];
  if (progress.phase == 0 && is_retry_publish(step) && step.has(Option::delay)) {
    const auto held = std::find_if(copies_.begin(), copies_.end(), [&](const Copy& copy) {
      return copy.actor == step.actor && copy.settlement.tag == sent.settlements[0].tag &&
             alive(copy);
    });
    if (held == copies_.end() ? sent.answer == "406" : !retries(held->queue))
      return answer(number, "406");
  }
  if (step.actor == kTransactingClient &&
      (step.action == Action::publish || step.action == Action::settle))
    return answer(number, "ok");

  const bool commit = step.action == Action::commit;
  if (progress.phase == 0 && !sent.publishes.empty()) {
    progress.phase = 1;
    return start_publishes(number) && (waits_for_queues(step) || answer(number, "ok"));
  }
  const std::string refused = commit ? "406" : "nack";
  const bool failed = step.actor == kOperator ? progress.succeeded == 0 : progress.failed > 0;
  const bool may_fail = progress.lost_queue && !(commit && progress.phase == 2);
  if (failed || (may_fail && sent.answer == refused)) return answer(number, refused);
  if (progress.phase == 2 || step.action == Action::publish) return answer(number, "ok");
  progress.phase = 2;
  return start_settlements(number) && (waits_for_queues(step) || answer(number, "ok"));
}

bool Model::start_publishes(int number) {
  for (const Publish& publish : request(number).publishes) {
    Copy copy;
    copy.message = catalog_->messages.add(publish.message);
    copy.order = publish.message.id;
    copy.place = Place::routed;
    copy.request = number;
    copy.destination = publish.destination;
    // Clients publish with the mandatory flag, which a delayed exchange checks at once.
    const bool mandatory = request(number).step.actor != kOperator,
               unroutable = targets_of(copy) == 0;
    const bool delayed = publish.destination == kDelayedFanout && publish.message.delay > 0 &&
                         !(mandatory && unroutable);
    copy.targets = delayed ? 1 << kHolding : targets_of(copy);
    progress_[number].queues |= copy.targets;
    if (copy.targets != 0) copies_.push_back(copy);
    if (!mandatory || !request(number).answer) continue;
    if (round().returned.contains(publish.message.id) != unroutable)
      return contradicts([&] { return unroutable ? "a basic.return" : "no basic.return"; });
  }
  return true;
}

bool Model::start_settlements(int number) {
  const Request& sent = request(number);
  size_t found = 0;
  for (Copy& copy : copies_) {
    if (copy.place != Place::out || copy.actor != sent.step.actor || !alive(copy)) continue;
    const auto settlement =
        std::find_if(sent.settlements.begin(), sent.settlements.end(),
                     [&](const Settlement& s) { return s.tag == copy.settlement.tag; });
    if (settlement == sent.settlements.end()) continue;
    copy.settlement = *settlement;
    copy.place = Place::settling;
    copy.request = number;
    progress_[number].queues |= 1 << copy.queue;
    ++found;
  }
  if (found < sent.settlements.size()) progress_[number].lost_queue = 1;
  return true;
}

/// Takes `copy`, or ends the request if there is none. The operator settles all at the end.
bool Model::get(int number, int copy) {
  const Request& sent = request(number);
  const Step& step = sent.step;
  Progress& progress = progress_[number];
  if (progress.phase == 2) return answer(number, "ok");
  if (const std::string code = refusal(step); progress.phase == 0 && !code.empty())
    return answer(number, code);
  const bool wants_more = progress.succeeded < step.get(Option::count, 1) && !progress.lost_queue;
  const bool saw_more = progress.succeeded < std::ssize(sent.got);
  if (wants_more) queues_[step.queue].last_use = now();
  if (had_flow(step.queue) && step.actor != kOperator)
    gate(step.queue, kWhole).workers[step.actor].is_known = 1;
  if (copy == kUnset) {
    const bool may_miss = grouped(step.queue) && gate(step.queue, kWhole).syncs_again &&
                          step.verdict() != Verdict::put_back;
    if (wants_more && !may_miss && strongest(offers_to_get(step)) == Leave::owed) return false;
    if (saw_more) return contradicts([] { return "a get to find nothing"; });
    if (step.actor != kOperator) return answer(number, "ok");
    progress.phase = 2;
    for (Copy& taken : copies_) {
      if (!is_in(taken, step.queue, Place::out) || taken.actor != kOperator) continue;
      taken.place = Place::settling;
      taken.request = number;
    }
    return true;
  }
  if (!wants_more) return false;
  if (!saw_more && sent.answer) return contradicts([] { return "a get to find a message"; });
  Copy& taken = copies_[copy];
  if (!hand_out(taken, step.actor, saw_more ? &sent.got[progress.succeeded] : nullptr,
                step.verdict() == Verdict::put_back))
    return false;
  if (step.actor == kOperator) {
    taken.settlement = {had_flow(step.queue) ? progress.succeeded : 0, step.verdict()};
    progress = {1, progress.succeeded + 1, 0, 0, 1 << step.queue};
    return true;
  }
  if (step.has(Option::no_ack)) taken.place = Place::settling;
  return answer(number, "ok");
}

bool Model::close(int number) {
  const Step& step = request(number).step;
  for (Consumer& consumer : consumers_) consumer.closed |= consumer.actor == step.actor;
  for (Copy& copy : copies_) {
    if (copy.place != Place::out || copy.actor != step.actor) continue;
    copy.settlement.verdict = Verdict::closed;
    copy.settlement.orderly = step.action != Action::cut && !request(number).by_error;
    copy.place = Place::settling;
    copy.request = number;
  }
  for (int queue = 0; queue < kQueues && step.action != Action::close_channel; ++queue) {
    if (!declared(queue).has(Option::exclusive) || declared(queue).actor != step.actor) continue;
    queues_[queue].abandoned_by = step.actor;
  }
  return answer(number, "ok");
}

bool Model::consume(int number) {
  const Step& step = request(number).step;
  const bool exclusive = step.has(Option::exclusive), no_ack = step.has(Option::no_ack);
  bool refused = exclusive && declared(step.queue).has(Option::single_active);
  for (const Consumer& other : consumers_)
    refused |= other.queue == step.queue && (exclusive || other.exclusive);
  if (refused) return answer(number, "403");
  consumers_.push_back({request(number).consumer, step.queue, step.actor,
                        step.get(Option::priority, 0), step.get(Option::prefetch, kNever), no_ack,
                        exclusive});
  queues_[step.queue].abandoned_by = kUnset;
  return answer(number, "ok");
}

bool Model::cancel(int number) {
  for (int i = 0; i < std::ssize(consumers_); ++i) {
    if (consumers_[i].id != request(number).consumer) continue;
    if (has_traffic(consumers_[i].actor, consumers_[i].queue, number) || !leave(i, 0)) return false;
  }
  return answer(number, "ok");
}

/// Until its deletion is answered, a queue may refuse a declaration with other arguments
/// (protocol-decisions.md, "When a request is answered").
bool Model::meets_deleted(int number) const {
  const Request& sent = request(number);
  const int deleted = queues_[sent.step.queue].deleted;
  if (deleted == 0 || same_declaration(sent.step, catalog_->steps[deleted])) return false;
  for (int other = 0; other < std::ssize(progress_); ++other) {
    const Step& step = request(other).step;
    if (step.action == Action::remove && step.queue == sent.step.queue &&
        (sent.after >> other & 1) == 0)
      return true;
  }
  return false;
}

bool Model::declare(int number) {
  const Step& step = request(number).step;
  Queue& queue = queues_[step.queue];
  const bool active = step.action == Action::declare;
  if (active && !exists(step.queue) && request(number).answer == "406" && meets_deleted(number))
    return answer(number, "406");
  if (active && !exists(step.queue)) {
    if (lacks_min(step)) return answer(number, "406");
    queue.definition.declaration = catalog_->steps.add(step);
    if (breaks_prerequisites(step, step.has_delay() && step[Option::type] != kDisabled)) {
      queue.definition.declaration = 0;
      return answer(number, "406");
    }
    queue.definition.life = queue.definition.declaration;
    queue.definition.had_flow = step.has_flow();
    adopt_rule(step.queue, 0);
    promise(number, step.queue);
  }
  if (const std::string code = refusal(step); !code.empty()) return answer(number, code);
  if (active && step[Option::exclusive] != declared(step.queue)[Option::exclusive])
    return answer(number, "405");
  if (active && !same_declaration(step, declared(step.queue))) return answer(number, "406");
  queue.last_use = now();
  return answer(number, step.actor == kOperator
                            ? "ok"
                            : ok(count(step.queue, Place::ready), consumer_count(step.queue)));
}

bool Model::unbind(int number) {
  const Step& step = request(number).step;
  const int bit = 1 << step.get(Option::exchange, kFanout);
  // Over HTTP this is 404, unless the binding went while the request was under way.
  if ((definition(step.queue).bindings & bit) == 0) {
    const bool raced = progress_[number].lost_queue || round().requests.size() > 1;
    return answer(number, step.actor != kOperator || (raced && request(number).answer == "ok")
                              ? "ok"
                              : "404");
  }
  if (const std::string code = refusal(step); !code.empty()) return answer(number, code);
  queues_[step.queue].definition.bindings &= ~bit;
  promise(number, step.queue);
  return answer(number, "ok");
}

bool Model::is_under_way(Action action, int queue) const {
  for (int number = 0; number < std::ssize(progress_); ++number) {
    const Step& step = request(number).step;
    if (step.action == action && step.queue == queue && progress_[number].phase != Progress::kDone)
      return true;
  }
  return false;
}

/// See retry-spec 22.
bool Model::purge_or_remove(int number) {
  const Step& step = request(number).step;
  const int queue = step.queue;
  const bool remove = step.action == Action::remove;
  // A deletion succeeds if its queue expires or is deleted meanwhile (protocol-decisions.md, "When
  // a request is answered").
  const bool existed = round_ > 0 && catalog_->history.rounds[round_ - 1].gauges[queue].exists;
  const bool raced = (existed || round().requests.size() > 1) && request(number).answer == ok(0);
  if (remove && !exists(queue) && (step.actor != kOperator || raced)) return answer(number, ok(0));
  if (const std::string code = refusal(step); !code.empty()) return answer(number, code);
  const int taken = count(queue, Place::ready) + count(queue, Place::waiting);
  const int letters =
      count(queue, Place::held) + count(queue, Place::leaving) + count(queue, Place::routed);
  const bool empty = taken == 0 && (letters == 0 || !declared(queue).has(Option::at_least_once));
  if ((step.has(Option::if_unused) && consumer_count(queue) > 0) ||
      (step.has(Option::if_empty) && !empty))
    return answer(number, "406");
  promise(number, queue);
  for (const Copy& copy : copies_) {
    // What has moved into a deleted queue must not be back in its source after a crash.
    if (remove && request(number).answer && copy.queue == queue && alive(copy)) keep_copy(copy);
  }
  // A rejection that is purged while its record is being read is not counted as scheduled.
  int& scheduled = queues_[queue].counters.scheduled;
  scheduled = std::min(scheduled, round().counters[queue].scheduled);
  if (grouped(queue)) forget_groups(queue);
  if (remove) remove_queue(queue, 0);
  std::erase_if(copies_, [&](const Copy& copy) {
    return is_in(copy, queue, Place::ready) || is_in(copy, queue, Place::waiting);
  });
  return answer(number, ok(taken));
}

}  // namespace tarry::scenario
