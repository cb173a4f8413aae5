#include "sim/mix/ledger.h"

#include <algorithm>

namespace tarry::sim::mix {
namespace {

constexpr uint64_t kStoredAfterMs = 240;

}  // namespace

void Ledger::fault(const CopyId& id, const std::string& text) {
  report_.fault(plan_.queues[id.first].name + "/" + std::to_string(id.second) + " with the key " +
                std::to_string(message_of(id).key) + " " + text);
}

void Ledger::change(Copy& copy, State state) const {
  if (copy.acked_late && state == State::present) state = State::unknown;
  if (std::exchange(copy.state, state) == state) return;
  copy.durable = false;
  copy.changed_ms = now_ms();
}

void Ledger::published(const Message& message) {
  messages_.push_back(message);
  for (size_t i = 0; i < plan_.queues.size(); ++i) {
    if (message.queue ? message.queue == i : plan_.queues[i].fed) expect({i, message.number});
  }
}

void Ledger::answered(uint64_t number, Answer answer) {
  const Message& message = messages_.at(number);
  if (message.queue) publish_answered({*message.queue, number}, answer);
  if (answer != Answer::confirmed) return;
  if (!message.queue && !offsets_.contains(number)) unread_.insert(number);
  for (size_t i = 0; i < plan_.queues.size(); ++i) {
    if (message.queue ? message.queue == i : plan_.queues[i].fed) promised({i, number});
  }
}

void Ledger::expect(const CopyId& id) {
  Copy& copy = copies_[id];
  copy.arrived = message_of(id).queue.has_value();
  copy.due_ms = plan_.queues[id.first].due_times ? message_of(id).due_ms : 0;
  copy.departures_before = departures_[id.first];
  const Message& message = message_of(id);
  const QueuePlan& queue = plan_.queues[id.first];
  copy.arrival = {id.first, message.publisher, message.ids, {moment()}};
  copy.arrival.persistent =
      message.persistent || !message.queue || queue.quorum || queue.keeps_jobs();
  // What a quorum queue stores while it has no order keeps its priority (flow-spec 8).
  copy.may_be_late |= queue.quorum && plan_.has(Feature::priorities) &&
                      (!queue.flow.ordered || doubts(Doubt::flow, id));
  if (!message.queue) copy.arrival.way = queue.fed ? Way::fed : Way::moved;
  if (message.through_wait_queue) copy.arrival.way = Way::moved;
}

void Ledger::promised(const CopyId& id) {
  Copy& copy = copies_.at(id);
  if (copy.state == State::expected) copy.state = State::present;
  if (copy.state == State::present) copy.durable = true;
}

void Ledger::read_from_stream(uint64_t offset, uint64_t number) {
  if (stream_.emplace(offset, number).first->second != number)
    report_.fault("the offset " + std::to_string(offset) + " names two messages");
  if (offsets_.emplace(number, offset).first->second != offset)
    report_.fault("the stream has the message " + std::to_string(number) + " twice");
  unread_.erase(number);
}

void Ledger::trimmed(uint64_t offset) {
  for (auto& [id, copy] : copies_) {
    const auto found = offsets_.find(id.second);
    if (found != offsets_.end() && found->second < offset && copy.state != State::gone)
      change(copy, State::unknown);
  }
}

bool Ledger::may_be_overdue(const Delivery& delivery) const {
  const uint64_t deadline_ms = plan_.queues[delivery.id.first].deadline_ms;
  return deadline_ms > 0 && now_ms() >= delivery.at_ms + deadline_ms;
}

/// Such a failure goes back at once (flow-spec 49 and 50). It takes a breaker and a second worker.
bool Ledger::may_blame_worker(const Delivery& delivery) const {
  const size_t queue = delivery.id.first;
  return (plan_.queues[queue].flow.breaker_failures > 0 || doubts(Doubt::flow, delivery.id)) &&
         workers_.contains(queue) && workers_.at(queue).size() > 1;
}

void Ledger::delivered(const Delivery& delivery, bool worker_hangs) {
  const CopyId& id = delivery.id;
  if (!copies_.contains(id)) return fault(id, "was never sent to this queue");
  Copy& copy = copies_[id];
  ++copy.attempts;
  seen_stored(id);
  seen_live(id, delivery.round);
  if (copy.acked_late && copy.acked_late->life == life_ && !may_have_died(copy) &&
      delivery.round > copy.acked_late->round + kRoundsUnderWay && !doubts(Doubt::presence, id))
    fault(id, "is delivered after its late acknowledgement");
  if (may_be_overdue(delivery)) return;  // It has been so long on its way that it proves nothing.
  if (copy.state == State::gone) fault(id, "is delivered after its end");
  if (copy.held && !may_be_overdue(*copy.held)) fault(id, "is with two workers");
  if (now_ms() < copy.not_before_ms && !doubts(Doubt::delays, id)) fault(id, "is retried early");
  if (now_ms() < copy.due_ms && !doubts(Doubt::due_times, id)) fault(id, "is not due yet");
  // One worker may have been leaving when the message was published.
  if (delivery.count > copy.attempts + departures_[id.first] - copy.departures_before)
    fault(id, "has spent more attempts than it has had");
  if (!doubts(Doubt::flow, id)) check_flow(delivery);

  report_.count("deliveries");
  if (copy.held) report_.count("overdue deliveries");
  if (copy.due_ms > 0) report_.count("deliveries with a due time");
  if (delivery.offset) report_.count(plan_.queues[id.first].fed ? "fed copies" : "replayed copies");
  const bool nears_limit = plan_.has(Feature::rates) && delivery.count > copy.count;
  // Probes take due retries in turn, so this one may have stood before a healthy one.
  const QueuePlan& queue = plan_.queues[id.first];
  if (worker_hangs) hung_ms_ = now_ms();
  const uint64_t healthy_due_ms =
      std::max(watch_began_ms_, hung_ms_) + queue.deadline_ms + 3 * kDelayMaxMs;
  const bool stood_ahead = queue.flow.breaker_failures > 0 && copy.delivered_ms <= healthy_due_ms;
  if (copy.watch != watches_ || worker_hangs || nears_limit || stood_ahead) progress_ms_ = now_ms();
  copy.delivered_ms = now_ms();
  change(copy, State::present);
  copy.watch = watches_;
  copy.count = delivery.count;
  copy.arrived = true;
  copy.held = delivery;
  copy.not_before_ms = 0;
}

void Ledger::check_flow(const Delivery& delivery) {
  const CopyId& id = delivery.id;
  const QueuePlan& queue = plan_.queues[id.first];
  const Message& message = message_of(id);
  if (queue.pauses(message.key, now_ms())) fault(id, "is delivered during a pause");
  const uint64_t limit = queue.flow.ordered ? 1 : queue.flow.group_limit;
  if (message.key == 0 || limit == 0) return;
  uint64_t out = 0;
  for (const auto& [other, copy] : copies_of(id.first)) {
    if (copy.held && message_of(other).key == message.key && !may_be_overdue(*copy.held)) ++out;
  }
  if (out >= limit) fault(id, "exceeds the limit of its group");
  if (!queue.flow.ordered || delivery.has_died || copies_[id].may_be_late) return;
  const uint64_t position = delivery.offset.value_or(message.number);
  uint64_t& last = positions_[{id.first, message.key, delivery.offset ? 0 : message.publisher}];
  if (position < std::exchange(last, position)) fault(id, "has been overtaken");
}

void Ledger::settled(const Delivery& delivery, Reply reply, uint64_t snooze_ms) {
  Copy& copy = copies_[delivery.id];
  const bool late = may_be_overdue(delivery);
  copy.rejected |= reply == Reply::reject;
  copy.accounted |= reply == Reply::ack;
  if (copy.held == delivery) copy.held.reset();
  if (copy.state == State::gone) return;
  if (reply == Reply::ack) {
    if (late && !copy.acked_late) copy.acked_late = moment();
    if (late) report_.count("late acknowledgements");
    progress_ms_ = now_ms();
    if (!late) copy.ended = moment();
    return change(copy, late ? State::unknown : State::gone);
  }
  if (late || reply == Reply::reject) return;
  const bool free = reply == Reply::snooze;
  if (free) --copy.attempts;
  if (!free && may_blame_worker(delivery)) return;
  copy.not_before_ms = now_ms() + (free ? snooze_ms : plan_.queues[delivery.id.first].delay_ms);
}

void Ledger::worker_left(size_t queue, uint64_t worker) {
  ++departures_[queue];
  for (auto& [id, copy] : copies_) {
    if (copy.held && copy.held->worker == worker) copy.held.reset();
  }
}

bool Ledger::doubts(Doubt what, const CopyId& id) const {
  return doubts_.contains({what, id.first, std::nullopt}) ||
         doubts_.contains({what, id.first, message_of(id).key});
}

void Ledger::discarding(size_t queue) {
  discarding_.insert(queue);
  doubt(Doubt::deaths, queue);
  if (disk_trouble_) doubt(Doubt::presence, queue);
}

void Ledger::restoring(size_t queue) {
  // What comes back is a new arrival (flow-spec 41), and nothing tells which copies a feed or a
  // replay had made before the purge.
  for (auto& [id, copy] : copies_) copy.may_be_late |= id.first == queue;
}

void Ledger::set_disk_trouble(bool trouble) {
  disk_trouble_ = trouble;
  has_had_disk_trouble_ |= trouble;
  if (!trouble) return discarding_.clear();
  for (const size_t queue : discarding_) doubt(Doubt::presence, queue);
}

void Ledger::end_doubts(bool redrives_run) {
  if (doubts_.empty()) return;
  for (auto& [id, copy] : copies_) {
    if (copy.state != State::gone && doubts(Doubt::presence, id)) change(copy, State::unknown);
    if (doubts(Doubt::delays, id)) copy.not_before_ms = 0;
    if (doubts(Doubt::due_times, id)) copy.due_ms = 0;
    copy.accounted |= doubts(Doubt::presence, id);
    copy.rejected |= doubts(Doubt::deaths, id);
    copy.redriven = std::min(redriven_until(copy), moment());
  }
  std::erase_if(positions_, [this](const auto& entry) {
    return doubts_.contains({Doubt::flow, std::get<0>(entry.first), std::nullopt});
  });
  std::erase_if(doubts_, [redrives_run](const auto& doubt) {
    const Doubt what = std::get<Doubt>(doubt);
    return !redrives_run || (what != Doubt::delays && what != Doubt::redrives);
  });
}

void Ledger::broker_ended() {
  end_requests();
  ++life_;
  workers_.clear();
  for (uint64_t& departures : departures_) ++departures;
  for (auto& [id, copy] : copies_) {
    const Message& message = message_of(id);
    copy.held.reset();
    copy.not_before_ms = 0;
    copy.arrived = message.queue.has_value();
    const bool is_stored =
        message.persistent || (plan_.queues[id.first].keeps_jobs() && !message.through_wait_queue);
    const bool transient = copy.state == State::present && message.queue && !is_stored;
    if (copy.state != State::expected && (!copy.durable || transient)) change(copy, State::unknown);
    if (copy.state != State::gone && !copy.withdrawn_for_good) copy.ended = kNotYet;
    if (copy.arrival.way != Way::direct) copy.arrival.period.until = kNotYet;
  }
  // A crash can bring back what a TTL or a length limit has removed (flow-spec 14).
  std::erase_if(positions_, [this](const auto& entry) {
    return plan_.queues[std::get<0>(entry.first)].removes_by_itself();
  });
}

/// A copy from the stream that the disk has lost comes again, perhaps behind later ones.
void Ledger::lost_power() {
  for (auto& [id, copy] : copies_)
    copy.may_be_late |= !message_of(id).queue && !copy.stored_in_queue;
}

void Ledger::stored() {
  rounds_ += kRoundsUnderWay + 1;
  for (auto& [id, copy] : copies_) {
    copy.durable |= copy.changed_ms + kStoredAfterMs <= now_ms();
    copy.stored_in_queue |= copy.arrived && copy.delivered_ms + kStoredAfterMs <= now_ms();
  }
}

}  // namespace tarry::sim::mix
