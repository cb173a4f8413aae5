#include "queue/index/message_cells.h"

#include <cstring>
#include <utility>

namespace tarry {

Ref MessageCells::find(uint64_t message) const {
  const auto page = by_first_.find(message + 1 - cell_of(message));
  return page == by_first_.end() ? 0 : page->second * kPageCells + cell_of(message);
}

Ref MessageCells::add(uint64_t message) {
  const uint64_t first = message + 1 - cell_of(message);
  ScratchPages::Id& page = by_first_[first];
  if (page == 0) page = pages_.add();
  auto& head = edit_cell<PageHead>(pages_, page * kPageCells);
  head = {first, head.count + 1};
  return page * kPageCells + cell_of(message);
}

void MessageCells::remove(Ref ref) {
  std::memset(&edit_cell<std::byte>(pages_, ref), 0, kCellBytes);
  auto& head = edit_cell<PageHead>(pages_, ref - ref % kPageCells);
  if (--head.count > 0) return;
  by_first_.erase(head.first);
  pages_.remove(ref / kPageCells);
}

std::vector<uint64_t> MessageCells::page_starts() const {
  std::vector<uint64_t> starts;
  starts.reserve(by_first_.size());
  for (const auto& [first, page] : by_first_) starts.push_back(first);
  return starts;
}

void MessageCells::clear() {
  for (const auto& [first, page] : std::exchange(by_first_, {})) pages_.remove(page);
}

}  // namespace tarry
