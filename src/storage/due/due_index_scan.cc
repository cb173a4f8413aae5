#include <algorithm>
#include <utility>

#include "storage/due/due_index_impl.h"
#include "tarrymq/runtime/invariant.h"
#include "tarrymq/runtime/log.h"

// Looking at a due index without taking from it, and taking entries out wherever they lie
// (retry-spec 37).

namespace tarry {
namespace {

constexpr auto by_key = [](const DueItem& a, const DueItem& b) {
  return a.due_ms != b.due_ms ? a.due_ms < b.due_ms : a.sequence < b.sequence;
};

/// One comparison, whose result is easy to predict, rejects most of a heap.
inline bool is_between(const DueItem& item, DueKey first, DueKey last) {
  return item.due_ms - first.due_ms <= last.due_ms - first.due_ms && first <= item.key() &&
         item.key() <= last;
}

std::vector<DueFound> found_in(const std::vector<DueItem>& items, size_t skip, size_t count) {
  std::vector<DueFound> found;
  const size_t end = std::min(items.size(), skip + count);
  found.reserve(end - std::min(end, skip));
  for (size_t i = skip; i < end; ++i)
    found.push_back({items[i].unpack(), items[i].key().sequence, false});
  return found;
}

/// In a sequence that is in order: the place of `key`, or null.
DueItem* find_in(std::deque<DueItem>& items, DueKey key) {
  auto at = std::ranges::lower_bound(items, key, {}, &DueItem::key);
  return at != items.end() && at->key() == key && !at->dead() ? &*at : nullptr;
}

}  // namespace

/// The first `most` entries in memory at or behind `from`, in order.
std::vector<DueItem> DueIndexImpl::held_from(DueKey from, size_t most) {
  std::vector<DueItem> held;
  if (most == 0) return held;
  DueKey last = kDueKeyMax;  // Nothing behind it is among the first.
  const auto keep_first = [&] {
    std::ranges::nth_element(held, held.begin() + static_cast<ptrdiff_t>(most - 1), by_key);
    held.resize(most);
    last = held.back().key();
  };
  const auto offer = [&](const DueItem& item) {
    if (item.dead()) return;
    held.push_back(item);
    if (held.size() / 2 == most) keep_first();
  };
  const auto add_from = [&](const std::deque<DueItem>& items) {
    auto at = std::ranges::lower_bound(items, from, {}, &DueItem::key);
    for (; at != items.end() && at->key() <= last; ++at) offer(*at);
  };
  for (const Lane& lane : lanes_) add_from(lane.fifo);
  add_from(page_);
  heap_.for_each_between(from, last, [&](const DueItem& item) {
    if (is_between(item, from, last)) offer(item);
  });
  if (held.size() > most) keep_first();
  std::ranges::sort(held, by_key);
  return held;
}

void DueIndexImpl::scan(DueKey from, size_t skip, size_t count, Scanned done,
                        std::shared_ptr<DueChoice> choice) {
  if (cold_.empty()) return scan_held(from, skip, count, std::move(done));
  scan_with_cold(from, skip, count, std::move(done), choice);
}

void DueIndexImpl::scan_held(DueKey from, size_t skip, size_t count, Scanned done) {
  scan_taken_ = {};
  const size_t most = skip + count;
  std::vector<DueItem> held = held_from(from, most);
  scanned_first_ms_ = held.empty() ? 0 : held.front().due_ms;
  scanned_last_ms_ = held.empty() ? 0 : held.back().due_ms;
  if (table_count_ == 0) return done(found_in(held, skip, count), true);
  // What is before the cursor was read already. What moves between memory and table from now on is
  // seen at least once: puts that were given before are there, and nothing is erased before a page
  // has been read. Twice is once by key.
  core_->run([core = core_, self = self_, shard = &shard_, generation = generation_, from,
              first = std::max(from, cursor_), erased = erasing_.size(), refused = refused_puts_,
              most, skip, count, held = std::move(held), done = std::move(done)]() mutable {
    DuePage page;
    const uint64_t until_ms = most > 0 && held.size() == most ? held.back().due_ms : UINT64_MAX;
    // Entries whose removal failed are still in the table and must not use up the count.
    const bool good = core->table().read(generation, first, until_ms, most + erased, page);
    if (!good)
      log_for("storage")->warn("a listing of waiting messages is incomplete: {}", page.failure);
    const auto read = held.insert(held.end(), page.items.begin(), page.items.end());
    std::inplace_merge(held.begin(), read, held.end(), by_key);
    shard->post([self, from, refused, skip, count, most, good, held = std::move(held),
                 done = std::move(done)]() mutable {
      if (!*self) return;
      // Entries that the table refused meanwhile were in neither place when it was looked at.
      if (good && (*self)->refused_puts_ != refused)
        return (*self)->scan_held(from, skip, count, std::move(done));
      const auto& erasing = (*self)->erasing_;
      std::erase_if(held,
                    [&](const DueItem& item) { return erasing.contains(item.key().sequence); });
      held.erase(std::unique(held.begin(), held.end(),
                             [](const DueItem& a, const DueItem& b) { return a.key() == b.key(); }),
                 held.end());
      if (held.size() > most) held.resize(most);
      done(found_in(held, skip, count), good);
    });
  });
}

/// In the lanes and the page, which are in order.
bool DueIndexImpl::erase_in_order(const DueFound& found) {
  DueItem* item = find_in(page_, found.key());
  for (size_t i = 0; i < lanes_.size() && !item; ++i) {
    if (lanes_[i].delay_ms == found.entry.delay_ms) item = find_in(lanes_[i].fifo, found.key());
  }
  if (!item) return false;
  item->kill();
  return true;
}

/// Takes those that are there out of `wanted`.
void DueIndexImpl::erase_in_heap(std::vector<DueFound*>& wanted) {
  if (wanted.empty() || heap_.empty()) return;
  std::ranges::sort(wanted, {}, &DueFound::key);
  const DueKey first = wanted.front()->key(), last = wanted.back()->key();
  std::vector<bool> seen(wanted.size());
  heap_.for_each_between(first, last, [&](DueItem& item) {
    if (!is_between(item, first, last) || item.dead()) return;
    const DueKey key = item.key();
    auto at = std::ranges::lower_bound(wanted, key, {}, &DueFound::key);
    if (at == wanted.end() || (*at)->key() != key) return;
    item.kill();
    seen[static_cast<size_t>(at - wanted.begin())] = true;
  });
  size_t kept = 0;
  for (size_t i = 0; i < wanted.size(); ++i) {
    if (!seen[i]) wanted[kept++] = wanted[i];
  }
  wanted.resize(kept);
}

/// Finds the table's first due time after its entry was erased. Until then the old one is reported.
void DueIndexImpl::refresh_table_min() {
  if (refreshes_++ == 0) spilled_min_ms_ = UINT64_MAX;
  core_->run([core = core_, self = self_, shard = &shard_, generation = generation_,
              from = std::max(cursor_, DueKey{table_min_ms_, 0})] {
    DuePage page;
    const bool found =
        core->table().read(generation, from, UINT64_MAX, 1, page) && !page.items.empty();
    shard->post([self, generation, first_ms = found ? page.items.front().due_ms : 0] {
      DueIndexImpl* index = *self;
      if (!index) return;
      --index->refreshes_;
      if (index->generation_ != generation) return;
      index->table_min_ms_ =
          std::max(index->table_min_ms_, std::min(first_ms, index->spilled_min_ms_));
      if (index->corrected_) index->corrected_();
    });
  });
}

void DueIndexImpl::erase_in_table(std::span<DueFound* const> found) {
  if (found.empty()) return;
  TARRY_INVARIANT(found.size() <= table_count_);
  table_count_ -= found.size();
  std::vector<DueKey> keys;
  for (const DueFound* one : found) {
    keys.push_back(one->key());
    erasing_.insert(one->sequence);
  }
  core_->run([core = core_, self = self_, shard = &shard_, generation = generation_,
              keys = std::move(keys)]() mutable {
    // If it fails they are passed over as long as this generation lives.
    if (!core->table().erase_keys(generation, keys)) return;
    shard->post([self, generation, keys = std::move(keys)] {
      if (!*self || (*self)->generation_ != generation) return;
      for (const DueKey& key : keys) (*self)->erasing_.erase(key.sequence);
    });
  });
  if (table_count_ > 0) {
    if (std::ranges::any_of(
            found, [this](const DueFound* one) { return one->entry.due_ms <= table_min_ms_; }))
      refresh_table_min();
    return;
  }
  end_generation();
  if (wake_wanted_) arm(now_ms());  // not from here: this is the owner's call
}

void DueIndexImpl::erase(std::span<DueFound> found) {
  std::vector<DueFound*> elsewhere;
  size_t erased = 0;
  for (DueFound& one : found) {
    // Entries are taken in order of their keys, so all of the scan up to the latest that was taken
    // are gone.
    if (one.key() <= scan_taken_) {
      one.gone = true;
      continue;
    }
    ++erased;
    if (!erase_in_order(one)) elsewhere.push_back(&one);
  }
  erase_in_heap(elsewhere);
  erase_in_table(elsewhere);
  size_ -= erased;
  for (size_t source = 0; source < lanes_.size() + 2; ++source) drop_dead(source);
}

}  // namespace tarry
