#include "queue/ready/lane.h"

#include <algorithm>
#include <iterator>

#include "tarrymq/runtime/invariant.h"
#include "tarrymq/storage/job_log.h"

namespace tarry {
namespace {

bool has_passed(const StoreShard& store, Ticket ticket) {
  return ticket == 0 || store.passed(ticket);
}

}  // namespace

void RequeuedRuns::add(const Entry& entry) {
  TARRY_INVARIANT(entry.run.count > 0);
  by_position_.insert_or_assign(key_of(entry), entry);
  count_ += entry.run.count;
  body_bytes_ += entry.body_bytes;
}

uint64_t RequeuedRuns::take_front(std::optional<uint64_t> body_bytes) {
  if (packed_) [[unlikely]]
    return take(front().run.first, body_bytes)->body_bytes;
  auto it = by_position_.begin();
  Entry entry = it->second;
  uint64_t bytes =
      entry.run.count == 1
          ? entry.body_bytes
          : std::min(entry.body_bytes, body_bytes.value_or(entry.body_bytes / entry.run.count));
  --count_;
  body_bytes_ -= bytes;
  if (entry.run.count == 1) {
    by_position_.erase(it);
    return bytes;
  }
  // The key grows by one and stays below the next run's, so the node can be used again.
  auto node = by_position_.extract(it);
  Entry& rest = node.mapped();
  rest.body_bytes -= bytes;
  rest.run = {nth_of(entry.run, 1), entry.run.count - 1};
  node.key() = key_of(rest);
  by_position_.insert(by_position_.begin(), std::move(node));
  return bytes;
}

std::optional<RequeuedRuns::Entry> RequeuedRuns::find(const Position& position) const {
  for (const bool urgent : {false, true}) {
    const auto behind = by_position_.upper_bound({!urgent, position_key(position)});
    if (behind == by_position_.begin()) continue;
    const Entry& entry = std::prev(behind)->second;
    if (entry.run.first.segment == position.segment &&
        position.ordinal - entry.run.first.ordinal < entry.run.count)
      return entry;
  }
  return find_packed(position_key(position));
}

std::optional<RequeuedRuns::Entry> RequeuedRuns::find_packed(uint64_t key) const {
  if (!packed_) return std::nullopt;
  for (const bool normal : {true, false}) {
    const auto one = packed_->messages[normal].find(key);
    if (!one) continue;
    const Run run{position_of(key), 1};
    const Ticket ticket = one->counter > 0 ? packed_->ticket : 0;
    return Entry{run, one->counter, one->redelivered, one->body_bytes, ticket, !normal};
  }
  return std::nullopt;
}

std::optional<RequeuedRuns::Entry> RequeuedRuns::first_from(Key key) const {
  const auto it = by_position_.lower_bound(key);
  for (; packed_; key = {true, 0}) {
    const auto found = packed_->messages[key.first].key_from(key.second);
    if (found && (it == by_position_.end() || Key{key.first, *found} < it->first))
      return find_packed(*found);
    if (key.first) break;
  }
  return it == by_position_.end() ? std::nullopt : std::optional(it->second);
}

std::optional<RequeuedRuns::Entry> RequeuedRuns::first_that(
    const std::function<bool(const Entry&)>& wanted, bool backwards) const {
  size_t left = 128;
  if (backwards) {
    for (auto it = by_position_.rbegin(); it != by_position_.rend() && left > 0; ++it, --left) {
      if (wanted(it->second)) return it->second;
    }
    if (!packed_) return std::nullopt;
  }
  for (auto entry = first_from({}); entry && left > 0; --left) {
    if (wanted(*entry)) return entry;
    entry = first_from({!entry->urgent, position_key(entry->run.first) + 1});
  }
  return std::nullopt;
}

std::optional<RequeuedRuns::Entry> RequeuedRuns::take(const Position& position,
                                                      std::optional<uint64_t> body_bytes) {
  if (auto one = find_packed(position_key(position))) {
    auto& messages = packed_->messages;
    one->body_bytes =
        messages[!one->urgent].take(position_key(position), body_bytes.value_or(one->body_bytes));
    --count_;
    body_bytes_ -= one->body_bytes;
    if (messages[0].size() + messages[1].size() == 0) packed_.reset();
    return one;
  }
  const auto found = find(position);
  if (!found) return std::nullopt;
  const Entry whole = *found;
  const uint32_t index = position.ordinal - whole.run.first.ordinal;
  count_ -= whole.run.count;
  body_bytes_ -= whole.body_bytes;
  by_position_.erase(key_of(whole));

  const uint64_t each = whole.body_bytes / whole.run.count;
  Entry one = whole;
  one.run = {nth_of(whole.run, index), 1};
  one.body_bytes = whole.run.count == 1 ? whole.body_bytes : each;
  uint64_t left = whole.body_bytes - one.body_bytes;
  if (index > 0) {
    Entry before = whole;
    before.run.count = index;
    before.body_bytes = std::min(left, each * index);
    left -= before.body_bytes;
    add(before);
  }
  if (index + 1 < whole.run.count) {
    Entry behind = whole;
    behind.run = {nth_of(whole.run, index + 1), whole.run.count - index - 1};
    behind.body_bytes = left;
    add(behind);
  }
  return one;
}

std::vector<RequeuedRuns::Entry> RequeuedRuns::take_unstored(const StoreShard& store) {
  std::vector<Entry> taken;
  for (const auto& [key, entry] : by_position_) {
    if (!has_passed(store, entry.ticket)) taken.push_back(entry);
  }
  for (const Entry& entry : taken) {
    by_position_.erase(key_of(entry));
    count_ -= entry.run.count;
    body_bytes_ -= entry.body_bytes;
  }
  pack_after_ = 0;
  if (!packed_ || has_passed(store, packed_->ticket)) return taken;
  for (uint64_t key = 0; (key = packed_from(key)) != UINT64_MAX; ++key) {
    if (find_packed(key)->counter > 0) taken.push_back(*take(position_of(key)));
  }
  if (packed_) packed_->ticket = 0;
  return taken;
}

void RequeuedRuns::store_counters(const std::function<Ticket(const Run&, uint32_t)>& store) {
  for (auto& [key, entry] : by_position_) {
    if (entry.counter > 0) entry.ticket = store(entry.run, entry.counter);
  }
  for (uint64_t key = 0; (key = packed_from(key)) != UINT64_MAX;) {
    Entry entry = *find_packed(key);
    for (auto next = find_packed(++key); next && next->counter == entry.counter;
         next = find_packed(++key))
      ++entry.run.count;
    if (entry.counter > 0) pack_after_ = packed_->ticket = store(entry.run, entry.counter);
  }
}

RequeuedRuns::Entry RequeuedRuns::next_from(uint64_t key) const {
  const auto entry = first_from({true, key});
  return entry ? *entry : front();
}

size_t RequeuedRuns::pack(const StoreShard& store) {
  if (!has_passed(store, pack_after_)) return by_position_.size();
  for (auto it = by_position_.begin(); it != by_position_.end();) {
    const auto& [key, entry] = *it;
    if (!has_passed(store, entry.ticket)) {
      pack_after_ = std::max(pack_after_, entry.ticket);
      ++it;
      continue;
    }
    if (!packed_) packed_ = std::make_unique<Packed>();
    for (uint32_t i = 0; i < entry.run.count; ++i) {
      const uint64_t share = (entry.body_bytes + i) / entry.run.count;  // These add up exactly.
      packed_->messages[key.first].add(key.second + i, {entry.counter, entry.redelivered, share});
    }
    it = by_position_.erase(it);
  }
  return by_position_.size();
}

uint64_t RequeuedRuns::packed_from(uint64_t key) const {
  if (!packed_) return UINT64_MAX;
  return std::min(packed_->messages[0].key_from(key).value_or(UINT64_MAX),
                  packed_->messages[1].key_from(key).value_or(UINT64_MAX));
}

void PacedRuns::add(const RequeuedRuns::Entry& entry) {
  if (!pacing_) allow(0);
  runs_.add(entry);
}

void PacedRuns::allow(uint64_t count) {
  pacing_ = true;
  allowance_ = std::min(count, runs_.count());
}

void PacedRuns::allow_all() {
  pacing_ = false;
  cursor_ = 0;
}

void PacedRuns::take_next(uint64_t body_bytes) {
  const Position position = next().run.first;
  (void)runs_.take(position, body_bytes);
  out_.insert(position_key(position));
  if (!pacing_) return;
  --allowance_;
  cursor_ = position_key(position) + 1;
}

void PacedRuns::forget(const Run& run) {
  for (uint32_t i = 0; i < run.count && !out_.empty(); ++i)
    out_.erase(position_key(nth_of(run, i)));
}

bool PacedRuns::put_back(const RequeuedRuns::Entry& one) {
  if (out_.erase(position_key(one.run.first)) == 0) return false;
  runs_.add(one);
  ++allowance_;
  return true;
}

void Lane::add_requeued(RequeuedRuns::Entry entry) {
  while (entry.run.count > 0) {
    RequeuedRuns::Entry part = entry;
    part.urgent = log->is_urgent(entry.run.first);
    part.run.count = log->equally_urgent(entry.run);
    if (part.run.count < entry.run.count)
      part.body_bytes = entry.body_bytes / entry.run.count * part.run.count;
    requeued.add(part);
    entry.body_bytes -= part.body_bytes;
    entry.run = {nth_of(entry.run, part.run.count), entry.run.count - part.run.count};
  }
}

/// After a restart, the earlier requeues are behind the cursor again. A retry that has overtaken
/// them and is then requeued takes its old place among them (retry-spec 24).
bool Lane::requeued_comes_first(bool by_age) const {
  if (requeued.empty()) return false;
  const RequeuedRuns::Entry front = requeued.front();
  if (front.urgent) return true;
  const Position& first = front.run.first;
  if (log->fresh_count() == 0 || log->cursor_has_passed(first)) return true;
  Fetched next;
  const Fetch fetch = log->peek(next);
  if (fetch != Fetch::ok) return fetch == Fetch::none;
  return (!by_age && !next.redelivered) || position_key(first) < position_key(next.position);
}

std::optional<RequeuedRuns::Entry> Lane::take_requeued(const Position& position,
                                                       std::optional<uint64_t> body_bytes) {
  auto taken = requeued.take(position, body_bytes);
  return taken || !paced ? taken : paced->runs().take(position, body_bytes);
}

std::optional<RequeuedRuns::Entry> Lane::find_requeued(const Position& position) const {
  const auto found = requeued.find(position);
  return found || !paced ? found : paced->runs().find(position);
}

std::optional<DueReturns::Key> Lane::packed_from(uint64_t key) const {
  const uint64_t retry = returns.packed_from(key);
  const uint64_t first = std::min(
      {retry, requeued.packed_from(key), paced ? paced->runs().packed_from(key) : UINT64_MAX});
  if (first == UINT64_MAX) return std::nullopt;
  return DueReturns::Key{first == retry ? DueReturns::kByPosition : 0, first};
}

bool Lane::drop_ready(const Position& position, uint32_t body_bytes) {
  const bool taken = log->take_fresh(position, body_bytes) ||
                     returns.take(DueReturns::kByPosition, position, body_bytes) ||
                     take_requeued(position, body_bytes);
  if (taken) log->settle({position, 1});
  return taken;
}

void Lane::set_withdrawn(const Position& position, uint64_t reasons) {
  const bool live = log->live(position);
  if (reasons == 0 || !live) {
    if (!withdrawn.empty()) withdrawn.get().erase(position_key(position));
    if (live) log->settle({position, 1});
    return;
  }
  withdrawn.get().set(position_key(position), reasons);
  if (reasons == kOut) JobLog(*log).store_end(position);
  if (changes) changes->push_back({position, 1});
}

bool Lane::release_withdrawn(const Position& position, uint64_t reason) {
  const uint64_t reasons = withdrawal_of(position);
  if (reasons != 0) set_withdrawn(position, reasons & ~reason);
  return reasons != 0;
}

void Lane::forget_settled_withdrawals() {
  withdrawn.view().for_each([this](uint64_t key) {
    if (!log->live(position_of(key))) withdrawn.get().erase(key);
  });
}

void DueReturns::set_by_position(bool on) {
  all_by_position_ = on;
  if (!on || by_due_.empty()) return;
  while (!by_due_.empty()) {
    const Entry entry = entry_of(by_due_.front().first, by_due_.front().value);
    take_front_run(1);
    add(kByPosition, entry);
  }
}

void DueReturns::add(uint64_t due_ms, const Entry& entry, uint32_t count) {
  const uint64_t key = position_key(entry.position);
  if (all_by_position_ || due_ms == kByPosition) [[unlikely]] {
    if (!by_position_) by_position_ = std::make_unique<PackedMessages>();
    for (uint32_t i = 0; i < count; ++i)
      by_position_->add(key + i, {.counter = entry.counter, .body_bytes = entry.body_bytes});
  } else {
    by_due_.set(due_ms, key, {entry.position.offset, entry.counter, entry.body_bytes}, count);
    if (due_times_) [[unlikely]] {
      for (uint32_t i = 0; i < count; ++i) (*due_times_)[key + i] = due_ms;
      if (due_times_->size() > 2 * by_due_.size()) due_times_.reset();
    }
  }
  count_ = by_due_.size() + (by_position_ ? by_position_->size() : 0);
  body_bytes_ += uint64_t{count} * entry.body_bytes;
}

uint64_t DueReturns::due_ms_of(const Position& position) {
  if (!due_times_) {
    due_times_ = std::make_unique<std::unordered_map<uint64_t, uint64_t>>();
    for_each_unpacked([this](uint64_t due_ms, const Entry& entry) {
      (*due_times_)[position_key(entry.position)] = due_ms;
    });
  }
  const auto it = due_times_->find(position_key(position));
  return it == due_times_->end() ? kByPosition : it->second;
}

std::optional<DueReturns::Key> DueReturns::first_by_due() const {
  return by_due_.empty() ? std::nullopt
                         : std::optional(Key{by_due_.front().group, by_due_.front().first});
}

std::optional<DueReturns::Key> DueReturns::first_that(
    const std::function<bool(const Entry&)>& wanted, bool backwards) const {
  auto it = backwards ? by_due_.nodes().end() : by_due_.nodes().begin();
  for (size_t left = std::min<size_t>(by_due_.size(), 128); left > 0;) {
    const auto& node = *(backwards ? --it : it++);
    for (uint64_t i = 0; i < node.end - node.first && left > 0; ++i, --left) {
      const uint64_t key = backwards ? node.end - 1 - i : node.first + i;
      if (wanted(entry_of(key, node.value))) return Key{node.group, key};
    }
  }
  return std::nullopt;
}

void DueReturns::take_front(std::optional<uint64_t> body_bytes) {
  if (by_position_) [[unlikely]]
    return void(take(kByPosition, position_of(packed_from(0)), body_bytes));
  take_front_run(1);
}

void DueReturns::take_front_run(uint32_t count) {
  count_ -= count;
  body_bytes_ -= uint64_t{count} * by_due_.front().value.body_bytes;
  by_due_.erase_front(count);
}

std::optional<DueReturns::Entry> DueReturns::find(uint64_t due_ms, const Position& position) const {
  if (const auto one = by_position_ ? by_position_->find(position_key(position)) : std::nullopt)
    return Entry{position, one->counter, static_cast<uint32_t>(one->body_bytes)};
  const Facts* facts = by_due_.find(due_ms, position_key(position));
  return facts ? std::optional(entry_of(position_key(position), *facts)) : std::nullopt;
}

std::optional<DueReturns::Entry> DueReturns::take(uint64_t due_ms, const Position& position,
                                                  std::optional<uint64_t> body_bytes) {
  const auto entry = find(due_ms, position);
  if (!entry) return entry;
  --count_;
  if (by_due_.erase(due_ms, position_key(position))) {
    body_bytes_ -= entry->body_bytes;
    return entry;
  }
  body_bytes_ -= by_position_->take(position_key(position), body_bytes.value_or(entry->body_bytes));
  if (by_position_->size() == 0) by_position_.reset();
  return entry;
}

void DueReturns::for_each_unpacked(const std::function<void(uint64_t, const Entry&)>& see) const {
  for (const auto& node : by_due_.nodes()) {
    for (uint64_t key = node.first; key < node.end; ++key)
      see(node.group, entry_of(key, node.value));
  }
}

void DueReturns::clear() {
  by_due_ = {};
  due_times_.reset();
  by_position_.reset();
  count_ = body_bytes_ = 0;
}

}  // namespace tarry
