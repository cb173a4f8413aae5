#include "queue/ids/id_index.h"

#include <utility>

namespace tarry {

Ref IdIndex::first_of(const IdHash& id, bool persistent) {
  if (counts_[persistent] == 0) return 0;
  return firsts_.find(id.place, [&](Ref ref) {
    const Cell& cell = see(ref);
    return cell.check == id.check && cell.persistent == persistent;
  });
}

IdIndex::Entry IdIndex::entry_at(Ref ref) {
  const Cell& cell = see(ref);
  return {cells_.message_of(ref), cell.arrived_ms, cell.body_bytes, cell.persistent};
}

void IdIndex::add(const IdHash& id, const Entry& entry) {
  constexpr uint64_t kTimeMask = (uint64_t{1} << 56) - 1;
  const Ref first = first_of(id, entry.persistent), ref = cells_.add(entry.message);
  const Ref next = first != 0 ? std::exchange(edit(first).next, ref) : 0;
  edit(ref) = {.check = id.check,
               .place = id.place,
               .body_bytes = entry.body_bytes,
               .next = next,
               .previous = first,
               .arrived_ms = entry.arrived_ms & kTimeMask,
               .persistent = entry.persistent,
               .in_use = true};
  if (next != 0) edit(next).previous = ref;
  if (first == 0) firsts_.add(id.place, ref);
  ++counts_[entry.persistent];
}

/// A list may be as long as the queue, so each step returns to the budget.
bool IdIndex::obey(Ref ref, Verdict verdict) {
  if (verdict == Verdict::remove) remove(ref);
  pages_.trim();
  return verdict == Verdict::stop;
}

void IdIndex::remove(Ref ref) {
  const Cell cell = see(ref);
  if (cell.next != 0) edit(cell.next).previous = cell.previous;
  if (cell.previous != 0) {
    edit(cell.previous).next = cell.next;
  } else {
    firsts_.erase(cell.place, ref);
    if (cell.next != 0) firsts_.add(cell.place, cell.next);
  }
  cells_.remove(ref);
  --counts_[cell.persistent];
  if (size() == 0) firsts_.clear();
}

void IdIndex::clear() {
  cells_.clear();
  firsts_.clear();
  counts_ = {};
  pages_.trim();
}

}  // namespace tarry
