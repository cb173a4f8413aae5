#include "session/consume/deadlines.h"

#include <algorithm>
#include <utility>

#include "session/connection_impl.h"

namespace tarry {
namespace {

constexpr int64_t kDeadlineCheckMs = 500;
constexpr size_t kTakenBackAtOnce = 128;
constexpr int64_t kDeadlinesOfGrace = 10;

bool is_get(ConsumerId consumer) { return consumer == ConsumerId{}; }

}  // namespace

void Deadlines::review(ConnectionImpl& connection) {
  if (connection.released()) return;
  auto numbers = connection.channels_.numbers();
  connection.start_job([&connection, numbers](Slice& slice) mutable {
    for (; !numbers.empty() && slice.has_room(); numbers.pop_back()) {
      Channel* c = connection.channel(numbers.back());
      if (!c || !c->open()) continue;
      slice.spend(static_cast<int64_t>(c->unacked_.count()) + 1);
      c->unacked_.each([c](const UnackedRun& run) { c->watch_deadlines(run); });
    }
    return numbers.empty();
  });
}

void Deadlines::watch(const UnackedRun& run, uint32_t deadline_ms) {
  const SettleRun& settle = run.settle;
  const bool is_kept_on_purpose = settle.role == MessageRole::held ||
                                  (settle.role == MessageRole::letter && is_get(settle.consumer));
  if (connection_.login().of_link || is_kept_on_purpose) return;
  auto& clocks = holders_[settle.consumer].clocks;
  const SteadyTime now = connection_.shard().steady_now();
  const Countdown fresh{now, now, deadline_ms};
  for (uint64_t tag = run.first_tag; tag < run.end_tag(); ++tag) {
    if (overdue_.contains(tag)) continue;
    Countdown& clock = clocks.emplace_hint(clocks.end(), tag, fresh)->second;
    clock.deadline_ms = std::min(clock.deadline_ms, deadline_ms);
  }
  if (!timer_.scheduled()) timer_.schedule_in(kDeadlineCheckMs);
}

bool Deadlines::is_hung(ConsumerId consumer) const {
  const auto holder = holders_.find(consumer);
  return holder != holders_.end() && holder->second.overdue.hung;
}

bool Deadlines::postpone_credit(ConsumerId consumer) {
  if (!is_hung(consumer)) return false;
  wanting_credit_.push_back(consumer);
  return true;
}

// -- The client's answers

bool Deadlines::extend(const UnackedRun& run, uint64_t tag, uint32_t extension_ms) {
  note_answer(run, tag - 1);
  const auto holder = holders_.find(run.settle.consumer);
  if (holder != holders_.end() && holder->second.clocks.contains(tag)) {
    SteadyTime& until = holder->second.clocks[tag].extended_until;
    until = std::max(until, connection_.shard().steady_now().plus_ms(extension_ms));
  }
  return !overdue_.contains(tag);
}

void Deadlines::stop_clocks(const UnackedRun& run) {
  const ConsumerId consumer = run.settle.consumer;
  const SteadyTime now = connection_.shard().steady_now();
  if (const auto holder = holders_.find(consumer); holder != holders_.end()) {
    auto& clocks = holder->second.clocks;
    const auto next =
        clocks.erase(clocks.lower_bound(run.first_tag), clocks.lower_bound(run.end_tag()));
    if (next != clocks.end() && !is_get(consumer)) next->second.since = now;
  }
  if (!is_get(consumer)) settled_ = {run.end_tag() - 1, now};
  note_answer(run, run.end_tag() - 1);
}

void Deadlines::settle(const UnackedRun& run, Outcome outcome) {
  stop_clocks(run);
  for (uint32_t done = 0; done < run.count();) {
    const uint64_t tag = run.first_tag + done;
    const auto late = overdue_.lower_bound(tag);
    const auto in_time = static_cast<uint32_t>(
        std::min(late == overdue_.end() ? UINT64_MAX : *late, run.end_tag()) - tag);
    if (in_time == 0) {
      answer_late(part_of(run, done++, 1), outcome == Outcome::ack);
    } else {
      connection_.queues().settle(*run.queue, outcome, part_of(run, done, in_time).settle);
      done += in_time;
    }
  }
}

bool Deadlines::end(const UnackedRun& one) {
  stop_clocks(one);
  if (!overdue_.contains(one.first_tag)) return true;
  answer_late(one, false);
  return false;
}

/// The answer shows that the worker is alive, and that it has got past `passed_tag`.
void Deadlines::note_answer(const UnackedRun& run, uint64_t passed_tag) {
  if (is_get(run.settle.consumer)) return;
  passed_tag_ = passed_tag;
  stalled_ = false;
  if (is_hung(run.settle.consumer)) tell_queue(run, 0);
}

void Deadlines::answer_late(const UnackedRun& one, bool acked) {
  overdue_.erase(one.first_tag);
  graces_.erase(one.first_tag);
  if (overdue_.empty()) blamed_.clear();
  connection_.queues().flush();  // what was settled before it
  one.queue->handle->settle_late({one.settle, full_tag(one.first_tag),
                                  acked ? LateAnswer::Kind::ack : LateAnswer::Kind::other});
  tell_queue(one, -1);
}

/// `change` is what the run's consumer has gained in overdue tags.
void Deadlines::tell_queue(const UnackedRun& run, int change) {
  if (is_get(run.settle.consumer)) return;
  OverdueTags& overdue = holders_[run.settle.consumer].overdue;
  overdue = {overdue.count + static_cast<uint32_t>(change), change > 0};
  run.queue->handle->set_overdue(run.settle.consumer, overdue);
}

// -- The passing of time

void Deadlines::check() {
  if (!channel_.open() || connection_.released()) return;
  for (const ConsumerId id : std::exchange(wanting_credit_, {})) {
    ChannelConsumer* consumer = connection_.find_consumer(id);
    if (consumer && consumer->channel) channel_.credit_wanted(*consumer);
  }
  // An alarm may hold the worker up on another connection, on which it publishes.
  if (connection_.blocked().alarm_is_on() || connection_.waits_for_ids())
    alarm_until_ = connection_.shard().steady_now().plus_ms(kDeadlineCheckMs);
  // A job may be in the middle of settlements that came in time.
  if (connection_.has_jobs()) return timer_.schedule_in(kDeadlineCheckMs);
  std::erase_if(holders_, [](const auto& entry) {
    return entry.second.clocks.empty() && entry.second.overdue.count == 0;
  });
  if (holders_.empty() && graces_.empty()) return;
  Expired tags;
  for (auto& [consumer, holder] : holders_) find_overdue(consumer, holder, tags);
  std::ranges::sort(tags);
  connection_.queues().flush();
  for (const auto& [tag, deadline_ms] : tags) take_back(tag, deadline_ms);
  const size_t commands = tags.size() + end_graces();
  timer_.schedule_in(commands >= kTakenBackAtOnce ? 1 : kDeadlineCheckMs);
  connection_.shard().spend(static_cast<int64_t>(commands) * Slice::kStepsOfCommand);
}

/// Lets the queues stop waiting for workers that seem to hang for ever. Returns for how many.
size_t Deadlines::end_graces() {
  const SteadyTime now = connection_.shard().steady_now();
  size_t count = 0;
  std::erase_if(graces_, [&](const auto& entry) {
    const auto& [one, since, deadline_ms] = entry.second;
    if (count == kTakenBackAtOnce ||
        now < std::max(since, alarm_until_).plus_ms(kDeadlinesOfGrace * deadline_ms))
      return false;
    one.queue->handle->settle_late({one.settle, full_tag(one.first_tag), LateAnswer::Kind::none});
    ++count;
    return true;
  });
  return count;
}

/// Moves the tags whose time is up from the holder's clocks to `tags`.
void Deadlines::find_overdue(ConsumerId consumer, Holder& holder, Expired& tags) const {
  const SteadyTime now = connection_.shard().steady_now();
  auto& clocks = holder.clocks;
  for (auto at = clocks.begin(); at != clocks.end() && tags.size() < kTakenBackAtOnce;) {
    auto& [tag, clock] = *at;
    // Many clients serve all the consumers of a channel with one thread.
    if (!is_get(consumer) && settled_.tag < tag) clock.since = std::max(clock.since, settled_.at);
    const SteadyTime since = std::max(clock.since, alarm_until_);
    if (now < since.plus_ms(clock.deadline_ms) || now < clock.extended_until) {
      if (!is_get(consumer)) return;
      ++at;
      continue;
    }
    tags.emplace_back(tag, clock.deadline_ms);
    at = clocks.erase(at);
    if (at != clocks.end() && !is_get(consumer))
      at->second.since = std::max(at->second.since, since);
  }
}

void Deadlines::take_back(uint64_t tag, uint32_t deadline_ms) {
  const UnackedRun one = delivery_of(tag);
  OwnWord word;
  word.delivery = one.settle;
  word.overdue = true;
  word.tag = full_tag(tag);
  word.free = !is_get(one.settle.consumer) && !is_to_blame(tag);
  if (word.free) {
    word.delay_ms = 0;
  } else {
    word.error = "The deadline has passed";
  }
  overdue_.insert(tag);
  graces_[tag] = {one, connection_.shard().steady_now(), deadline_ms};
  tell_queue(one, 1);  // This comes first, or the queue would fill the place in the prefetch.
  one.queue->handle->settle_by_word(std::move(word));
}

/// A worker is taken to hang on the first delivery after its latest answer, which may be one that
/// was taken back before. The blame stays with that message, or it would never reach its limit on
/// a worker that runs several jobs at once and has nothing else to do (job-spec 23).
bool Deadlines::is_to_blame(uint64_t tag) {
  if (!std::exchange(stalled_, true)) {
    if (blamed_.size() >= OverdueTags::kCountMax) blamed_.clear();
    blamed_.insert(message_of(std::min(tag, unacked_.first_consumed_after(passed_tag_))));
  }
  return blamed_.contains(message_of(tag));
}

DeliveryTag Deadlines::full_tag(uint64_t tag) const {
  return {connection_.requester().connection, channel_.serial, tag};
}

UnackedRun Deadlines::delivery_of(uint64_t tag) const {
  const UnackedRun* run = unacked_.find_run(tag);
  TARRY_INVARIANT(run != nullptr);
  return part_of(*run, static_cast<uint32_t>(tag - run->first_tag), 1);
}

Deadlines::Message Deadlines::message_of(uint64_t tag) const {
  const UnackedRun one = delivery_of(tag);
  const Position& position = one.settle.run.first;
  return {one.queue->handle->id.value, one.settle.lane, position.segment, position.ordinal};
}

}  // namespace tarry
