#include "broker/registry/queue_index.h"

#include <algorithm>

namespace tarry {

QueueIndex::Walk::Walk(const QueueIndex& index, Reads reads)
    : index_(index), reads_(reads), left_(index.size()) {
  const std::lock_guard lock(index_.walks_mutex_);
  index_.walks_.push_back(this);
}

QueueIndex::Walk::~Walk() {
  const std::lock_guard lock(index_.walks_mutex_);
  std::erase(index_.walks_, this);
}

const QueueIndex::Item* QueueIndex::Walk::next() {
  const std::deque<Item>& items = index_.items_;
  while (left_ > 0) {
    const Item& item = items[--left_];
    if (left_ >= 2 * kAhead) {
      const Item& far = items[left_ - 2 * kAhead];
      if (reads_.name) prefetch(far.identity, offsetof(QueueIdentity, deduplication));
      if (reads_.figures) prefetch(far.figures, sizeof(QueueFigures));
    }
    // A long name is stored apart, and its address is known only once the identity has arrived.
    if (reads_.name && left_ >= kAhead)
      __builtin_prefetch(items[left_ - kAhead].identity->name.data());
    if (skipped_.empty() || skipped_.erase(item.id) == 0) return &item;
  }
  return nullptr;
}

void QueueIndex::Walk::before_removal(size_t position) {
  if (position >= left_) return;
  const std::deque<Item>& items = index_.items_;
  if (skipped_.erase(items[position].id) == 0)
    missed_.add_counters(items[position].figures->read());
  if (items.size() > left_)
    skipped_.insert(items.back().id);
  else
    --left_;
}

QueueEntry& QueueIndex::remove(uint32_t position) {
  {
    const std::lock_guard lock(walks_mutex_);
    for (Walk* walk : walks_) walk->before_removal(position);
  }
  QueueEntry& moved = *items_.back().entry;
  items_[position] = items_.back();
  items_.pop_back();
  return moved;
}

}  // namespace tarry
