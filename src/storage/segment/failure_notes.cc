#include "storage/segment/failure_notes.h"

#include <algorithm>
#include <span>
#include <utility>

namespace tarry {

void ErrorPlaces::set(uint32_t ordinal, ErrorPlace place, uint32_t count, uint64_t stride) {
  auto& pages = pages_.get();
  if (place.bytes == 0) stride = 0;
  uint64_t next = place.bytes == 0 ? 0 : place.offset * kLengths + place.bytes;
  for (size_t i = ordinal, end = i + count; i < end; i += kPageRecords - i % kPageRecords) {
    const size_t number = i / kPageRecords, first = i % kPageRecords;
    if (number >= pages.size() || !pages[number]) {
      if (place.bytes == 0) continue;
      if (number >= pages.size()) pages.resize(number + 1);
      pages[number] = std::make_unique<Page>();
      held_bytes_ += sizeof(Page);
    }
    Page& page = *pages[number];
    const auto slots = std::span(page.at).subspan(first, std::min(end - i, kPageRecords - first));
    uint64_t old_bytes = 0;
    for (uint64_t& packed : slots) {
      old_bytes += packed % kLengths;
      page.used -= packed != 0 ? 1 : 0;
      packed = std::exchange(next, next + stride * kLengths);
    }
    text_bytes_ += slots.size() * place.bytes - old_bytes;
    if (place.bytes != 0) page.used += static_cast<uint32_t>(slots.size());
    if (page.used > 0) continue;
    pages[number].reset();
    held_bytes_ -= sizeof(Page);
  }
}

void ErrorPlaces::keep(uint32_t ordinal, std::string text) {
  erase({ordinal, 1});
  held_bytes_ += kKeptTextBytes + text.size();
  texts_.get()[ordinal] = std::move(text);
}

void ErrorPlaces::erase(OrdinalRun run) {
  if (text_bytes_ > 0) set(run.first, {}, run.count);
  for (uint32_t i = 0; i < run.count && !texts_.empty(); ++i) {
    if (const auto node = texts_.get().extract(run.first + i))
      held_bytes_ -= kKeptTextBytes + node.mapped().size();
  }
}

const std::string* ErrorPlaces::text(uint32_t ordinal) const {
  return texts_.contains(ordinal) ? &texts_.view().at(ordinal) : nullptr;
}

}  // namespace tarry
