#include "queue/ids/id_index.h"

#include <algorithm>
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
  return {cells_.message_of(ref), cell.arrived_ms, cell.body_bytes, cell.persistent,
          cell.is_imported};
}

Ref IdIndex::make_cell(const IdHash& id, const Entry& entry) {
  constexpr uint64_t kTimeMask = (uint64_t{1} << 56) - 1;
  const Ref ref = cells_.add(entry.message);
  edit(ref) = {id.check,         id.place, entry.body_bytes, 0, 0, entry.arrived_ms & kTimeMask,
               entry.persistent, true,     entry.is_imported};
  ++counts_[entry.persistent];
  return ref;
}

/// This reads the cell only if another one has its place.
void IdIndex::link(Unlinked one) {
  const Ref first = firsts_.find(one.place, [&](Ref other) {
    return see(other).check == see(one.ref).check &&
           see(other).persistent == see(one.ref).persistent;
  });
  if (first == 0) return firsts_.add(one.place, one.ref);
  Cell& cell = edit(one.ref);
  cell.previous = first;
  cell.next = std::exchange(edit(first).next, one.ref);
  if (cell.next != 0) edit(cell.next).previous = one.ref;
}

bool IdIndex::link_next(bool last) {
  constexpr uint64_t kShare = 16, kBatchMax = 256 << 10;
  if (!linking_) {
    if (batch_.size() <= (last ? 0 : std::min(size() / kShare, kBatchMax - 1))) return false;
    std::ranges::sort(batch_, {}, &Unlinked::place);
  }
  link(batch_.back());
  batch_.pop_back();
  linking_ = !batch_.empty();
  if (!linking_) batch_.shrink_to_fit();
  return true;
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
  batch_ = std::vector<Unlinked>();
  linking_ = false;
  pages_.trim();
}

}  // namespace tarry
