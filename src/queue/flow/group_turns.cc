#include "queue/flow/group_turns.h"

#include <algorithm>
#include <array>
#include <tuple>
#include <utility>

#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

constexpr Rate kPaceOnFullDisk{100, 1000, 1};
// A TTL or a length limit may remove messages of a group during every sync, and must not stop it.
constexpr uint8_t kGateRoundsMax = 4;

}  // namespace

void GroupTurns::configure() {
  ordered_ = settings().group_order != GroupOrder::none;
  limited_ = ordered_ || settings().group_limit || settings().group_rate;
  if (settings().breaker_failures == 0) close_breakers();
  reviewed_ = 0;
  if (exceptions_ == settings().exceptions) return;
  exceptions_ = settings().exceptions;
  exceptions_by_hash_.clear();
  if (!exceptions_) return;
  for (const auto& [key, exception] : *exceptions_)
    exceptions_by_hash_[index_.hash_of(key)] = &exception;
}

[[gnu::noinline]] const GroupException* GroupTurns::exception_of(const Group& group) const {
  if (exceptions_by_hash_.empty() || group.key_bytes == 0) return nullptr;
  const auto found = exceptions_by_hash_.find(group.hash);
  return found == exceptions_by_hash_.end() ? nullptr : found->second;
}

const std::optional<Rate>& GroupTurns::rate_of(const Group& group) const {
  static constexpr std::optional<Rate> kNoRate;
  const GroupException* exception = exception_of(group);
  if (exception && exception->rate) return exception->rate;
  return group.key_bytes > 0 ? settings().group_rate : kNoRate;
}

[[gnu::flatten]] Ref GroupTurns::group_for(std::string_view key, Ticket ticket) {
  const uint64_t hash = index_.hash_of(key);
  Ref ref = index_.find_group(key, hash);
  if (ref == 0) ref = index_.add_group(key, hash);
  // A group with messages waits when the one before the new one ends.
  if (ordered_ && !key.empty() && !queue_.store.passed(ticket) &&
      index_.see_group(ref).messages() == 0)
    wait_for_sync(ref);
  return ref;
}

void GroupTurns::set_state(Group& group, Member& member, Member::State state) {
  const Member::State before = std::exchange(member.state, state);
  const bool keyed = group.key_bytes > 0;
  counts_.deliverable -= group.deliverable();
  if (before != Member::absent) {
    --group.count(before);
    if (before == Member::halted && keyed && group.count(before) == 0) --counts_.halted;
  } else if (!keyed || group.messages() == 0) {
    ++(keyed ? counts_.groups : counts_.without_key);
  }
  if (state != Member::absent) {
    if (state == Member::halted && keyed && group.count(state) == 0) ++counts_.halted;
    ++group.count(state);
  } else if (!keyed || group.messages() == 0) {
    --(keyed ? counts_.groups : counts_.without_key);
  }
  counts_.deliverable += group.deliverable();
}

// -- Where a group stands

bool GroupTurns::begins_with_plan(const Group& group) {
  return group.count(Member::planned) > 0 && is_ordered(group) && group.first != 0 &&
         index_.see_member(group.first).state == Member::planned;
}

GroupTurns::Hold GroupTurns::hold_of(const Group& group) {
  const GroupException* exception = exception_of(group);
  if (exception && exception->paused) return {GroupState::paused};
  const uint32_t unacked = group.count(Member::unacked);
  uint64_t allowance = UINT64_MAX;
  if (is_ordered(group)) {
    if (group.first && index_.see_member(group.first).state >= Member::waiting)
      return {begins_with_plan(group) ? GroupState::planned : GroupState::retrying};
    if (unacked > 0) return {GroupState::busy};
    allowance = 1;
  } else if (group.key_bytes > 0) {
    const auto& limit = exception && exception->limit ? exception->limit : settings().group_limit;
    if (limit && unacked >= *limit) return {GroupState::busy};
    if (limit) allowance = *limit - unacked;
  }
  if (group.first == 0 || purging_.contains(group.hash)) return {GroupState::idle};
  const auto& rate = rate_of(group);
  uint64_t until_ms = rate ? group.bucket.wait_until_ms(*rate, queue_.time()) : 0;
  if (rate) allowance = std::min<uint64_t>(allowance, rate->burst);
  if (breaker_is_open(group)) {
    allowance = 1;
    const Ref probe = next_of(group, Want::usual);
    auto best = Breaker::Candidate::old;
    if (probe == ready_newcomer(group.breaker)) best = Breaker::Candidate::newcomer;
    if (index_.see_member(probe).is_new) best = Breaker::Candidate::fresh;
    until_ms = std::max(until_ms, group.breaker.wait_until_ms(settings(), queue_.now_ms(), best));
  }
  return {until_ms == 0 ? GroupState::ready : GroupState::rate, until_ms, allowance};
}

void GroupTurns::allow(Group& group, uint64_t deliveries) {
  counts_.deliverable -= group.deliverable();
  group.allowance = static_cast<uint16_t>(std::min<uint64_t>(deliveries, UINT16_MAX));
  counts_.deliverable += group.deliverable();
}

/// Returns the member that a group gives for `want`. Nothing may hold the group back.
Ref GroupTurns::next_of(const Group& group, Want want) {
  const Ref next = group.first;
  if (is_ordered(group)) return next;
  const bool probe = is_probe(want) || breaker_is_open(group);
  if (breaker_is_open(group)) {
    want = group.breaker.probes_newest() ? Want::newest_new : Want::oldest_new;
  } else if (group.key_bytes > 0 && (want != Want::usual || group.streak != 0)) {
    want = probe ? Want::oldest_new : Want::new_first;
  }
  if (want == Want::usual) return next;
  const int priority = index_.see_member(next).rank / 4;
  for (Ref list = next; list != 0; list = index_.see_member(list).next_list) {
    const Member& first = index_.see_member(list);
    if (want == Want::new_first && first.rank / 4 != priority) break;
    if (is_rank_of_new(first.rank)) return want == Want::newest_new ? first.previous : list;
  }
  const Ref newcomer = breaker_is_open(group) ? ready_newcomer(group.breaker) : 0;
  return newcomer ? newcomer : probe ? list_to_probe(group, next) : next;
}

[[gnu::noinline]] Ref GroupTurns::ready_newcomer(const Breaker& breaker) {
  const Ref ref = breaker.newcomer() ? index_.find_member(*breaker.newcomer()) : 0;
  if (ref == 0) return 0;
  const Member& member = index_.see_member(ref);
  return member.state == Member::ready && !member.paced && !member.away ? ref : 0;
}

Ref GroupTurns::queue_newcomer() {
  const Ref ref = ready_newcomer(queue_breaker_);
  if (ref == 0) return 0;
  const Group& group = index_.see_group(index_.see_member(ref).group);
  return group.line == Line::again && (!is_ordered(group) || group.first == ref) ? ref : 0;
}

/// The lists from `first` on take turns, or a bad message in the first would be every probe.
[[gnu::noinline]] Ref GroupTurns::list_to_probe(const Group& group, Ref first) {
  const auto after = [this](Ref list) { return index_.see_member(list).next_list; };
  size_t lists = 1;
  for (Ref list = after(first); list != 0; list = after(list)) ++lists;
  for (size_t n = group.breaker.kind_to_probe(lists); n > 0; --n) first = after(first);
  return first;
}

/// It runs three times for each message, so it knows the results for a free group that has nothing
/// ready, or a new message in front.
void GroupTurns::review(Ref ref, Group& group) {
  if (!is_free(group) || group.line > Line::fresh) return review_fully(ref);
  if (group.first != 0) {
    const Member& next = index_.see_member(group.first);
    if (!is_rank_of_new(next.rank) || next.away) return review_fully(ref);
    if (group.allowance != UINT16_MAX) allow(group, UINT64_MAX);
    if (group.line == Line::none) index_.stand_in(ref, Line::fresh);
    return;
  }
  if (wake_ups_) return review_fully(ref);
  if (group.allowance != 0) allow(group, 0);
  if (group.line != Line::none) index_.stand_in(ref, Line::none);
  if (group.messages() == 0) index_.remove_group(ref);
}

[[gnu::noinline, gnu::flatten]] void GroupTurns::review_fully(Ref ref) {
  Group& group = index_.group(ref);
  if (group.streak != 0 &&
      (group.streak < closed_below_ || group.messages() == group.count(Member::planned)))
    close_breaker(group);
  if (group.messages() == 0) group.has_succeeded = false;
  counts_.behind_plans -= group.behind_plan;
  group.behind_plan = begins_with_plan(group) && group.count(Member::ready) > 0;
  counts_.behind_plans += group.behind_plan;
  if (group.line == Line::gated) {
    if (group.count(Member::ready) > 0) awaited_ = queue_.store.ticket();
    return allow(group, 0);
  }
  Hold hold = hold_of(group);
  Line line = Line::none;
  if (hold.state == GroupState::ready) {
    if (const Member& next = index_.see_member(next_of(group, Want::usual)); !next.away)
      line = next.paced ? Line::paced : next.is_new ? Line::fresh : Line::again;
    // A probe takes a new message from behind the others (flow-spec 23).
    if (line == Line::again && queue_breaker_.is_open() &&
        index_.see_member(next_of(group, Want::oldest_new)).is_new)
      line = Line::fresh;
  }
  if (line == Line::fresh &&
      (group.line == Line::failed || (group.has_failed && queue_breaker_.is_open())))
    line = Line::failed;
  index_.stand_in(ref, line);
  allow(group, line != Line::none ? hold.allowance : 0);
  if (group.messages() == 0) {
    const auto& rate = rate_of(group);
    hold.until_ms = rate ? group.bucket.needed_until_ms(*rate, queue_.time()) : 0;
    if (hold.until_ms == 0) index_.remove_group(ref);
    if (wake_ups_ && index_.slot_count() == 0) wake_ups_->clear();
  }
  if (hold.until_ms != 0) wake_at(ref, hold.until_ms);
}

// -- Waiting for a time or for a sync

/// A wake-up that comes too early does no harm, so a group seldom has more than one.
[[gnu::noinline]] void GroupTurns::wake_at(Ref ref, uint64_t time_ms) {
  Group& group = index_.group(ref);
  if (group.wake_ms != 0 && group.wake_ms <= time_ms) return;
  group.wake_ms = time_ms;
  if (!wake_ups_) {
    wake_ups_ = DueIndex::create(queue_.store.store().due(), queue_.shard);
    wake_ups_->set_waker([this] { queue_.schedule(); });
  }
  wake_ups_->add({.due_ms = time_ms, .position = {}, .counter = ref});
}

[[gnu::noinline]] bool GroupTurns::wait_for_sync(Ref ref) {
  const Ticket ticket = queue_.store.ticket();
  if (!queue_.identity.durable || queue_.store.passed(ticket) || queue_.disk_refuses())
    return false;
  Group& group = index_.group(ref);
  if (group.line == Line::gated) return group.gate_again = true;
  index_.stand_in(ref, Line::gated);
  if (gates_.empty() || gates_.back().ticket != ticket) gates_.push_back({ticket, 0});
  ++gates_.back().groups;
  return true;
}

void GroupTurns::open_gates() {
  while (!gates_.empty() && (queue_.store.passed(gates_.front().ticket) || queue_.disk_refuses())) {
    const Ref ref = index_.first_in(Line::gated);
    if (--gates_.front().groups == 0) gates_.pop_front();
    index_.stand_in(ref, Line::none);
    Group& group = index_.group(ref);
    const bool again = group.gate_again && ++group.gate_rounds < kGateRoundsMax;
    group.gate_again = false;
    if (!again || !wait_for_sync(ref)) group.gate_rounds = 0;
    review(ref);
    pages_.trim();
  }
}

void GroupTurns::wake() {
  open_gates();
  const auto visit = [this](Ref ref) {
    const uint64_t loads = pages_.loads();
    if (index_.slot_count() > 0 && index_.see_group(ref).in_use) {
      if (Group& group = index_.group(ref); group.wake_ms <= queue_.now_ms()) group.wake_ms = 0;
      review(ref);
    }
    work_.count_steps(1 + (pages_.loads() - loads) * kStepsPerScratchLoad);
    pages_.trim();
  };
  // The first few need no budget, so that a rate is kept on a busy shard.
  for (bool first = true; wake_ups_ && wake_ups_->next_due_ms() <= queue_.now_ms(); first = false) {
    if (wake_ups_->size() == 0 || (!first && !work_.may_step())) break;
    std::array<DueEntry, 32> due;
    const size_t count = wake_ups_->take_due(queue_.now_ms(), due);
    for (const DueEntry& entry : std::span(due).first(count)) visit(entry.counter);
    if (count == 0) break;  // The index is reading from the disk, and will ask for a turn.
  }
  while (reviewed_ < index_.slot_count() && work_.may_step()) visit(index_.slot(reviewed_++));
  if (reviewed_ >= index_.slot_count()) reviewed_ = SIZE_MAX;
}

uint64_t GroupTurns::end_turn() {
  if (!gates_.empty()) queue_.watch_disk();
  if (awaited_ticket() != 0) queue_.schedule_after_barrier();
  uint64_t next_ms = wake_ups_ ? wake_ups_->next_due_ms().value_or(UINT64_MAX) : UINT64_MAX;
  // wake() could not take that entry, and whatever it waits for asks for a turn.
  if (next_ms <= queue_.now_ms()) next_ms = queue_.now_ms() + kDiskCheckMs;
  const uint64_t pace_ms = pace_.wait_until_ms(kPaceOnFullDisk, queue_.time());
  return pace_ms != 0 && index_.first_in(Line::paced) ? std::min(next_ms, pace_ms) : next_ms;
}

// -- Turns

bool GroupTurns::has_turn() const {
  return has_new() || index_.first_in(Line::again) ||
         (index_.first_in(Line::paced) && pace_.wait_until_ms(kPaceOnFullDisk, queue_.time()) == 0);
}

/// Kinds take no turns, so this looks for the one whose next message the queue would deliver first.
/// A probe goes ahead of them. Returns its group, or 0.
[[gnu::noinline]] Ref GroupTurns::oldest_in_lines(Want want) {
  constexpr int kComparedMax = 256;  // Further kinds move up in their line with each delivery.
  Ref best = 0;
  std::tuple<int, bool, uint16_t, uint64_t> best_place;
  for (const Line line : {Line::fresh, Line::failed, Line::again}) {
    Ref ref = index_.first_in(line);
    for (int n = 0; ref != 0 && n < kComparedMax; ++n) {
      const Group& group = index_.see_group(ref);
      const Ref next = breaker_is_open(group) ? 0 : next_of(group, want);
      if (next == 0) return ref;
      const Member& member = index_.see_member(next);
      // Due messages go first within a priority, and the others go by their positions.
      const std::tuple place(member.rank / 4, want == Want::new_first && !member.is_new,
                             uint16_t(member.rank / 2), index_.message_of(next));
      if (best == 0 || place < best_place) std::tie(best, best_place) = std::pair(ref, place);
      ref = group.next == index_.first_in(line) ? 0 : group.next;
    }
  }
  return best;
}

Ref GroupTurns::next_with_new(Want want) {
  const Ref failed = index_.first_in(Line::failed);
  if (!has_untried() || (failed && !is_probe(want))) return failed;
  return want == Want::newest_new ? index_.last_in(Line::fresh) : index_.first_in(Line::fresh);
}

Ref GroupTurns::next_in_line(Want want) {
  if (!has_turn()) return 0;
  // These would starve if they came last, and their pace leaves most turns to the others.
  const Ref paced = index_.first_in(Line::paced);
  if (paced && pace_.wait_until_ms(kPaceOnFullDisk, queue_.time()) == 0 && !queue_.disk_refuses())
    return paced;
  if (!settings().takes_turns && !is_probe(want)) {
    const Ref oldest = oldest_in_lines(want);
    return oldest ? oldest : paced;
  }
  const Ref again = index_.first_in(Line::again);
  const Ref fresh = next_with_new(want);
  // The backlogs of failing groups must not keep every probe from a group that has only retries.
  const bool alternates = want == Want::usual || (is_probe(want) && !index_.first_in(Line::fresh));
  if (again && (!fresh || (alternates && again_is_next_))) return again;
  return fresh ? fresh : paced;
}

Ref GroupTurns::next(Want want) {
  const Ref ref = index_.first_in(Line::fresh);
  if (ref == 0 || want != Want::usual || reviewed_ != SIZE_MAX || index_.first_in(Line::failed) ||
      index_.first_in(Line::again) || index_.first_in(Line::paced) || !settings().takes_turns)
    return choose(want);
  const Group& group = index_.see_group(ref);
  return group.streak == 0 ? group.first : choose(want);
}

[[gnu::noinline]] Ref GroupTurns::choose(Want want) {
  if (const Ref newcomer = is_probe(want) && !has_new() ? queue_newcomer() : 0) {
    review(index_.see_member(newcomer).group);
    if (queue_newcomer()) return newcomer;
  }
  while (const Ref ref = next_in_line(want)) {
    if (reviewed_ != SIZE_MAX) {  // The settings may have changed since the group joined its line.
      review(ref);
      if (ref != next_in_line(want)) continue;
    }
    const Group& group = index_.group(ref);
    const Ref next = next_of(group, want);
    return index_.see_member(next).away ? next_of(group, Want::usual) : next;
  }
  return 0;
}

void GroupTurns::note_delivery(Group& group, const Member& member, uint64_t message) {
  if (!is_free(group)) {
    if (const auto& rate = rate_of(group)) group.bucket.spend(*rate, queue_.time());
  }
  if (member.paced && queue_.disk_refuses()) pace_.spend(kPaceOnFullDisk, queue_.time());
  group.breaker.note_delivery(message, queue_.now_ceil_ms(), member.is_new, !member.is_new);
  group.has_failed |= queue_breaker_.is_open();
  again_is_next_ = member.is_new;
  index_.send_to_back(member.group);
  review(member.group, group);
}

// -- Breakers

bool GroupTurns::is_down(uint64_t message, bool certain) {
  const Ref ref = index_.find_member(message);
  if (ref == 0) return false;
  const Group& group = index_.see_group(index_.see_member(ref).group);
  return breaker_is_open(group) ||
         (!certain && group.key_bytes > 0 && group.has_failed && !group.has_succeeded);
}

GroupTurns::Standing GroupTurns::note_settled(uint64_t message, const Ending& ending,
                                              bool under_queue_breaker) {
  const Ref ref = index_.find_member(message);
  if (ref == 0) return {message};
  Member& member = index_.member(ref);
  Group& group = index_.group(member.group);
  const bool had_failed = group.has_failed && !group.has_succeeded;
  if (ending.success || ending.failure) group.has_failed = ending.failure;
  if (group.key_bytes == 0) return {message};
  group.has_succeeded |= ending.success;
  if (ending.success || group.streak < closed_below_) close_breaker(group, ending.success);
  Standing standing{group.hash, group.breaker.is_open(),
                    group.breaker.spares(settings(), queue_.now_ms()), had_failed};
  if (group.breaker.note_settled(message, queue_.now_ceil_ms()) && ending.failure)
    standing.failed_first_probe = index_.key_of(group);
  if (!ending.failure || standing.under_breaker || under_queue_breaker) return standing;
  if (group.streak == 0) group.streak = next_streak_++;
  if (next_streak_ == 0) {  // The numbers have wrapped, and every old streak was reviewed long ago.
    next_streak_ = 1;
    closed_below_ = 0;
  }
  const uint32_t enough = settings().breaker_failures;
  standing.spared = ending.at_limit && group.failures >= enough;
  if (std::exchange(member.streak, group.streak) != group.streak) {
    group.failures += group.failures < enough;
    group.fresh_failures += !ending.retried || !group.has_succeeded;
  }
  // A group that is often empty has no past, so it also goes by those of the others.
  const uint32_t most = std::max(group.breaker.threshold(settings()), usual_.threshold(settings()));
  group.in_a_row += group.in_a_row < most;
  if ((standing.spared || group.fresh_failures >= enough) && group.in_a_row >= most) {
    group.has_succeeded = false;
    group.breaker.open(queue_.now_ceil_ms());
    if (counts_.breakers_open++ == 0) counts_.breakers_since_ms = group.breaker.opened_ms();
  }
  review(member.group);
  return standing;
}

[[gnu::flatten]] void GroupTurns::note_successes(uint64_t first_message, uint32_t count) {
  for (uint32_t i = 0; i < count; ++i) {
    const Ref ref = index_.find_member(first_message + i);
    if (ref == 0) continue;
    Group& group = index_.group(index_.see_member(ref).group);
    group.has_failed = false;
    group.has_succeeded = true;
    if (group.key_bytes > 0) close_breaker(group, 1);
    pages_.trim();
  }
}

/// The message may stay with another consumer, so its end cannot be relied on for the review.
void GroupTurns::note_late_success(uint64_t message) {
  note_successes(message, 1);
  if (const Ref ref = index_.find_member(message)) review(index_.see_member(ref).group);
}

void GroupTurns::close_breaker(Group& group, uint32_t successes) {
  counts_.breakers_open -= breaker_is_open(group);
  for (Breaker* one : {&group.breaker, &usual_})
    one->note_successes(settings(), uint64_t{successes} * group.fresh_failures, successes);
  group.streak = 0;
  group.failures = group.fresh_failures = group.in_a_row = 0;
}

void GroupTurns::acquit(uint64_t message) {
  const Ref ref = index_.find_member(message);
  if (ref == 0) return;
  const Ref group = index_.see_member(ref).group;
  if (breaker_is_open(index_.see_group(group))) close_breaker(index_.group(group));
  review(group);
}

void GroupTurns::close_breakers() {
  closed_below_ = next_streak_;
  counts_.breakers_open = 0;
  reviewed_ = 0;
}

// -- For operators

void GroupTurns::set_purging(std::string_view key, bool purging) {
  const uint64_t hash = index_.hash_of(key);
  purging ? void(purging_.insert(hash)) : void(purging_.erase(hash));
  if (const Ref ref = index_.find_group(key, hash)) review(ref);
}

GroupLook GroupTurns::look_at(const Group& group, std::string key) {
  GroupLook look{std::move(key), group.count(Member::ready), group.count(Member::unacked),
                 group.delayed(), hold_of(group).state};
  if (const GroupException* exception = exception_of(group)) look.exception = *exception;
  if (breaker_is_open(group)) look.state = std::min(look.state, GroupState::breaker);
  if (group.count(Member::halted) > 0) look.state = std::min(look.state, GroupState::halted);
  return look;
}

GroupLook GroupTurns::look_at(std::string_view key) {
  Group unknown{};
  unknown.hash = index_.hash_of(key);
  unknown.key_bytes = static_cast<uint8_t>(key.size());
  const Ref ref = key.empty() ? 0 : index_.find_group(key, unknown.hash);
  return look_at(ref ? index_.see_group(ref) : unknown, std::string(key));
}

std::optional<GroupLook> GroupTurns::look_at_slot(size_t slot, uint64_t messages_min) {
  const Group& group = index_.see_group(index_.slot(slot));
  if (!group.in_use || group.key_bytes == 0 || group.messages() < messages_min) return std::nullopt;
  return look_at(group, index_.key_of(group));
}

}  // namespace tarry
