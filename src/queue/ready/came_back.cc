#include "queue/ready/came_back.h"

#include <algorithm>
#include <memory>

#include "tarrymq/runtime/invariant.h"

namespace tarry {

void PackedMessages::add(uint64_t key, const Facts& facts) {
  const size_t before = size();
  values_.set(key, facts.counter);
  Sum& sum = sums_[key / SparseMap::kBlockKeys];
  sum.count += size() - before;
  sum.body_bytes += facts.body_bytes;
}

std::optional<PackedMessages::Facts> PackedMessages::find(uint64_t key) const {
  const auto value = values_.find(key);
  if (!value) return std::nullopt;
  const Sum& sum = sums_.at(key / SparseMap::kBlockKeys);
  return Facts{static_cast<uint32_t>(*value), sum.body_bytes / sum.count};
}

uint64_t PackedMessages::take(uint64_t key, uint64_t body_bytes) {
  values_.erase(key);
  Sum& sum = sums_.at(key / SparseMap::kBlockKeys);
  const uint64_t taken = --sum.count == 0 ? sum.body_bytes : std::min(sum.body_bytes, body_bytes);
  sum.body_bytes -= taken;
  if (sum.count == 0) sums_.erase(key / SparseMap::kBlockKeys);
  return taken;
}

/// Leaves out the messages before `from_key`.
inline ReadyRun CameBack::view(ReadyRun ready, uint64_t from_key) {
  if (from_key > ready.key()) ready.split(static_cast<uint32_t>(from_key - ready.key()));
  return ready;
}

std::optional<ReadyRun> CameBack::unpack(const Packed::value_type& packed,
                                         std::optional<uint64_t> key) const {
  const auto one = key ? packed.second.find(*key) : std::nullopt;
  if (!one) return std::nullopt;
  const auto [place, past, order] = packed.first;
  return view({{position_of(*key), 1}, one->counter, place, past, true, one->body_bytes, order});
}

CameBack::Runs& CameBack::by_position() const {
  while (!unsorted_.empty()) {
    Node& run = unsorted_.front();
    unsorted_.pop_front();
    const bool is_new = &*runs_.insert(runs_.end(), run) == &run;
    TARRY_INVARIANT(is_new);
  }
  return runs_;
}

void CameBack::clear() {
  runs_.clear();
  unsorted_.clear();
  for (Line& line : lines_) line.clear_and_dispose(std::default_delete<Node>());
  packed_.clear();
  by_place_ = {};
  by_past_ = {};
  unpacked_due_ = pack_after_ = 0;
}

std::optional<ReadyRun> CameBack::find(const Position& position) const {
  const uint64_t key = position_key(position);
  if (const auto it = by_position().lower_bound(key); it != runs_.end() && it->ready.key() <= key)
    return view(it->ready, key).split(1);
  for (const auto& packed : packed_) {
    if (const auto one = unpack(packed, key)) return one;
  }
  return std::nullopt;
}

/// Each redelivery calls this, and usually all messages have the same past.
std::optional<ReadyRun> CameBack::first(Place place, Pasts pasts) const {
  if (count(place) == 0) return std::nullopt;
  if (!packed_.empty() || count(Past::none) > 0 || pasts.second == Past::none)
    return first(place, pasts, {});
  return view(lines_[line_of(place, Past::delivered)].begin()->ready);
}

std::optional<ReadyRun> CameBack::first(Place place, Pasts pasts, Key from) const {
  std::optional<ReadyRun> best;
  const auto offer = [&](const std::optional<ReadyRun>& one) {
    if (one && (!best || Key{one->order, one->key()} < Key{best->order, best->key()})) best = one;
  };
  for (size_t n = line_of(place, pasts.first); n <= line_of(place, pasts.second); ++n) {
    const auto it = lines_[n].lower_bound(from);
    if (it != lines_[n].end())
      offer(view(it->ready, it->ready.order == from.first ? from.second : 0));
  }
  for (const auto& packed : packed_) {
    const auto [its_place, past, order] = packed.first;
    if (its_place == place && past >= pasts.first && past <= pasts.second && order >= from.first)
      offer(unpack(packed, packed.second.key_from(order == from.first ? from.second : 0)));
  }
  return best;
}

std::optional<ReadyRun> CameBack::last(Place place, Past past) const {
  const Line& line = lines_[line_of(place, past)];
  if (line.empty()) return first(place, {past, past});
  return view(line.rbegin()->ready, line.rbegin()->ready.end_key() - 1);
}

std::optional<ReadyRun> CameBack::from(uint64_t key, bool packed_too) const {
  const auto it = by_position().lower_bound(key);
  auto best = it == runs_.end() ? std::nullopt : std::optional(view(it->ready, key));
  for (auto packed = packed_.begin(); packed_too && packed != packed_.end(); ++packed) {
    const auto found = packed->second.key_from(key);
    if (found && (!best || *found < best->key())) best = unpack(*packed, found);
  }
  return best;
}

void CameBack::add(const ReadyRun& ready) {
  TARRY_INVARIANT(ready.run.count > 0 && ready.place != Place::fresh);
  ReadyRun added = ready;
  added.packed |= ready.place == Place::due && ready.order == ReadyRun::kByPosition;
  tally(added, 1);
  if (!added.packed) return link(added);
  PackedMessages& packed = packed_[{ready.place, ready.past, ready.order}];
  for (uint32_t i = 0; i < ready.run.count; ++i)  // These shares add up exactly.
    packed.add(ready.key() + i, {ready.counter, (ready.body_bytes + i) / ready.run.count});
}

/// Most messages leave from the front of a due line, or in the order of the log.
inline CameBack::Node* CameBack::run_with(uint64_t key) {
  for (size_t n = 0; !unsorted_.empty() && n <= line_of(Place::due, Past::delivered); ++n) {
    if (!lines_[n].empty() && lines_[n].begin()->ready.key() == key) return &*lines_[n].begin();
  }
  auto it = by_position().begin();
  if (it != runs_.end() && it->ready.end_key() <= key) it = runs_.lower_bound(key);
  return it != runs_.end() && it->ready.key() <= key ? &*it : nullptr;
}

std::optional<ReadyRun> CameBack::take(const Position& position, std::optional<uint64_t> body_bytes,
                                       uint32_t count) {
  const uint64_t key = position_key(position);
  std::optional<ReadyRun> taken;
  if (Node* run = run_with(key)) {
    ReadyRun& rest = run->ready;
    if (rest.key() < key) link(rest.split(static_cast<uint32_t>(key - rest.key())));
    taken = rest.split(count, body_bytes);
    if (rest.run.count == 0) unlink(*run);
  }
  for (auto packed = packed_.begin(); !taken && packed != packed_.end(); ++packed) {
    if (!(taken = unpack(*packed, key))) continue;
    taken->body_bytes = packed->second.take(key, body_bytes.value_or(taken->body_bytes));
    if (packed->second.size() == 0) packed_.erase(packed);
    break;
  }
  if (taken) tally(*taken, UINT64_MAX);
  return taken;
}

size_t CameBack::pack(const StoreShard& store) {
  if (unpacked_due_ == 0 && !store.passed(pack_after_)) return runs_.size();
  for (auto it = by_position().begin(); it != runs_.end();) {
    ReadyRun ready = it++->ready;
    pack_after_ = std::max(pack_after_, ready.ticket);
    if (!store.passed(ready.ticket)) continue;
    take(ready.run.first, {}, ready.run.count);
    ready.packed = true;
    ready.order = std::min(ready.order, ReadyRun::kByPosition);
    add(ready);
  }
  return runs_.size();
}

inline void CameBack::link(const ReadyRun& ready) {
  Node& run = *std::make_unique<Node>().release();
  run.ready = ready;
  Line& line = lines_[line_of(ready.place, ready.past)];
  if (line.empty() || LastKey()(*line.rbegin()) < LastKey()(run)) {
    line.push_back(run);
  } else {
    const bool is_new = line.insert(run).second;
    TARRY_INVARIANT(is_new);
  }
  unsorted_.push_back(run);
  if (ready.place != Place::due) by_position();
}

inline void CameBack::unlink(Node& run) {
  if (run.Hook<LastPosition>::is_linked()) {
    runs_.erase(Runs::s_iterator_to(run));
  } else {
    unsorted_.erase(unsorted_.iterator_to(run));
  }
  lines_[line_of(run.ready.place, run.ready.past)].erase_and_dispose(Line::s_iterator_to(run),
                                                                     std::default_delete<Node>());
}

/// `sign` is 1, or UINT64_MAX to subtract.
inline void CameBack::tally(const ReadyRun& ready, uint64_t sign) {
  by_place_[size_t(ready.place)].count += sign * ready.run.count;
  by_place_[size_t(ready.place)].body_bytes += sign * ready.body_bytes;
  by_past_[size_t(ready.past)] += sign * ready.run.count;
  if (ready.place == Place::due && !ready.packed) unpacked_due_ += sign * ready.run.count;
}

}  // namespace tarry
