#include "storage/segment/failure_notes.h"

#include <algorithm>
#include <utility>

namespace tarry {

void ErrorPlaces::set(uint32_t ordinal, ErrorPlace place) {
  const size_t number = ordinal / kPageRecords;
  if (number >= pages_.size()) pages_.get().resize(number + 1);
  std::unique_ptr<Page>& page = pages_.get()[number];
  if (!page) {
    page = std::make_unique<Page>();
    held_bytes_ += sizeof(Page);
  }
  uint64_t& packed = page->at[ordinal % kPageRecords];
  text_bytes_ += place.bytes - packed % kLengths;
  page->used -= packed != 0 ? 1 : 0;
  packed = place.bytes == 0 ? 0 : place.offset * kLengths + place.bytes;
  page->used += packed != 0 ? 1 : 0;
  if (page->used > 0) return;
  page.reset();
  held_bytes_ -= sizeof(Page);
}

void ErrorPlaces::keep(uint32_t ordinal, std::string text) {
  erase({ordinal, 1});
  held_bytes_ += kKeptTextBytes + text.size();
  texts_.get()[ordinal] = std::move(text);
}

void ErrorPlaces::erase(OrdinalRun run) {
  for (uint32_t i = 0; i < run.count && !empty(); ++i) {
    const uint32_t ordinal = run.first + i;
    if (place(ordinal).bytes != 0) set(ordinal, {});
    if (texts_.empty()) continue;
    if (const auto node = texts_.get().extract(ordinal))
      held_bytes_ -= kKeptTextBytes + node.mapped().size();
  }
}

const std::string* ErrorPlaces::text(uint32_t ordinal) const {
  return texts_.contains(ordinal) ? &texts_.view().at(ordinal) : nullptr;
}

}  // namespace tarry
