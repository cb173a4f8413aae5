#include "queue/index/message_cells.h"

#include <cstring>
#include <utility>

namespace tarry {

[[gnu::noinline, gnu::flatten]] Ref MessageCells::look_up(uint64_t message) const {
  const auto page = by_first_.find(message + 1 - cell_of(message));
  if (page == by_first_.end()) return 0;
  recent_first_ = page->first;
  recent_page_ = page->second;
  return recent_page_ * kPageCells + cell_of(message);
}

[[gnu::noinline]] Ref MessageCells::add_page(uint64_t message) {
  recent_first_ = message + 1 - cell_of(message);
  by_first_[recent_first_] = recent_page_ = pages_.add();
  edit_cell<PageHead>(pages_, recent_page_ * kPageCells).first = recent_first_;
  return find(message);
}

[[gnu::noinline]] void MessageCells::remove_page(uint64_t first, ScratchPages::Id page) {
  by_first_.erase(first);
  pages_.remove(page, sizeof(PageHead));
  recent_page_ = 0;
}

Ref MessageCells::add(uint64_t message) {
  Ref ref = find(message);
  if (ref == 0) ref = add_page(message);
  ++edit_cell<PageHead>(pages_, ref - ref % kPageCells).count;
  return ref;
}

void MessageCells::remove(Ref ref) {
  std::memset(&edit_cell<std::byte>(pages_, ref), 0, kCellBytes);
  auto& head = edit_cell<PageHead>(pages_, ref - ref % kPageCells);
  if (--head.count == 0) remove_page(head.first, ref / kPageCells);
}

std::vector<uint64_t> MessageCells::page_starts() const {
  std::vector<uint64_t> starts;
  starts.reserve(by_first_.size());
  for (const auto& [first, page] : by_first_) starts.push_back(first);
  return starts;
}

void MessageCells::clear() {
  constexpr size_t kBucketsKept = 32;
  recent_page_ = 0;
  if (by_first_.empty() && by_first_.bucket_count() <= kBucketsKept) return;
  for (const auto& [first, page] : std::exchange(by_first_, {})) pages_.remove(page);
}

}  // namespace tarry
