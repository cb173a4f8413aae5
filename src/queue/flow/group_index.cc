#include "queue/flow/group_index.h"

#include <algorithm>
#include <cstring>
#include <utility>

namespace tarry {

[[gnu::noinline]] void GroupIndex::clear() {
  members_.clear();
  for (Cells* cells : {&group_cells_, &key_cells_}) {
    const size_t used = cells->pages.size() == 1 ? cells->taken : kPageCells;
    for (const ScratchPages::Id page : cells->pages) pages_.remove(page, used * kCellBytes);
    cells->pages.clear();
    cells->free = 0;
    if (cells->pages.capacity() > 1) cells->pages.shrink_to_fit();
  }
  keys_.clear();
}

Ref GroupIndex::allocate(Cells& cells, uint32_t bytes) {
  if (const Ref ref = cells.free) {
    cells.free = read<Ref>(ref);
    return ref;
  }
  const uint32_t size = bytes / kCellBytes;
  if (cells.pages.empty() || cells.taken + size > kPageCells) {
    cells.pages.push_back(pages_.add());
    cells.taken = 0;
  }
  return cells.pages.back() * kPageCells + std::exchange(cells.taken, cells.taken + size);
}

void GroupIndex::release(Cells& cells, Ref ref) {
  const Ref next = std::exchange(cells.free, ref);
  std::memcpy(&edit<std::byte>(ref), &next, sizeof next);
}

// -- Members

Ref GroupIndex::find_member(uint64_t message) {
  const Ref ref = members_.find(message);
  return ref == 0 || read<Member>(ref).state == Member::absent ? 0 : ref;
}

void GroupIndex::remove_member(Ref ref) {
  unlink(ref);
  members_.remove(ref);
}

/// Returns the pointer to the list of the member's rank, or to the list before which it belongs.
Ref& GroupIndex::list_of(const Member& one) {
  Ref* list = &group(one.group).first;
  while (*list != 0 && member(*list).rank < one.rank) list = &member(*list).next_list;
  return *list;
}

void GroupIndex::link(Ref ref, uint16_t rank, bool at_end) {
  constexpr int kSearchedMax = 256;  // A member that belongs further back goes ahead of some.
  Member& one = member(ref);
  one.rank = rank;
  Ref& list = list_of(one);
  if (list == 0 || member(list).rank != rank) {
    one.next = one.previous = ref;
    one.next_list = std::exchange(list, ref);
    return;
  }
  Ref before = list;
  if (!at_end && message_of(ref) < message_of(member(list).previous)) {
    for (int n = 0; n < kSearchedMax && message_of(before) < message_of(ref); ++n)
      before = member(before).next;
    if (before == list) one.next_list = member(std::exchange(list, ref)).next_list;
  }
  one.next = before;
  one.previous = std::exchange(member(before).previous, ref);
  member(one.previous).next = ref;
}

void GroupIndex::unlink(Ref ref) {
  Member& one = member(ref);
  if (one.next == 0) return;
  if (Ref& list = list_of(one); list == ref) {
    list = one.next == ref ? one.next_list : one.next;
    if (one.next != ref) member(list).next_list = one.next_list;
  }
  if (one.next != ref) {
    member(one.previous).next = one.next;
    member(one.next).previous = one.previous;
  }
  one.next = one.previous = 0;
}

// -- Groups

Ref GroupIndex::find_group(std::string_view key, uint64_t hash) {
  return keys_.find(static_cast<uint32_t>(hash), [&](Ref ref) {
    const Group& found = see_group(ref);
    if (found.key_rest != 0) return key_of(found) == key;
    return std::string_view(found.key.data(), found.key_bytes) == key;
  });
}

Ref GroupIndex::add_group(std::string_view key, uint64_t hash) {
  const bool reused = group_cells_.free != 0;  // A new place has zeros.
  const Ref ref = allocate(group_cells_, sizeof(Group));
  Group& added = group(ref);
  if (reused) added = {};
  added.hash = hash;
  added.in_use = true;
  added.key_bytes = static_cast<uint8_t>(key.size());
  key.remove_prefix(key.copy(added.key.data(), added.key.size()));
  for (Ref* rest = &added.key_rest; !key.empty();) {
    *rest = allocate(key_cells_, sizeof(KeyPart));
    KeyPart& part = edit<KeyPart>(*rest) = {};
    key.remove_prefix(key.copy(part.text.data(), part.text.size()));
    rest = &part.next;
  }
  keys_.add(static_cast<uint32_t>(hash), ref);
  ++group_count_;
  return ref;
}

[[gnu::noinline, gnu::flatten]] void GroupIndex::remove_group(Ref ref) {
  Group& removed = group(ref);
  keys_.erase(static_cast<uint32_t>(removed.hash), ref);
  if (--group_count_ == 0) return clear();
  for (Ref rest = removed.key_rest; rest != 0;)
    release(key_cells_, std::exchange(rest, read<KeyPart>(rest).next));
  removed.in_use = false;
  release(group_cells_, ref);
}

[[gnu::noinline]] std::string GroupIndex::key_of(const Group& of) {
  std::string key(of.key.data(), of.key.size());
  for (Ref rest = of.key_rest; rest != 0; rest = read<KeyPart>(rest).next)
    key.append(read<KeyPart>(rest).text.data(), sizeof(KeyPart::text));
  key.resize(of.key_bytes);
  return key;
}

// -- Lines, which are rings too

void GroupIndex::send_to_back(Ref ref) {
  Ref& first = firsts_[static_cast<size_t>(Line::fresh)];
  if (first != ref) return stand_in(ref, Line::none);
  first = see_group(ref).next;
}

void GroupIndex::move(Ref ref, Line line) {
  Group& one = group(ref);
  if (one.line != Line::none) {
    Ref& first = firsts_[static_cast<size_t>(one.line)];
    if (first == ref) first = one.next == ref ? 0 : one.next;
    group(one.previous).next = one.next;
    group(one.next).previous = one.previous;
  }
  one.next = one.previous = ref;
  one.line = line;
  if (line == Line::none) return;
  Ref& first = firsts_[static_cast<size_t>(line)];
  if (first == 0) first = ref;
  one.next = first;
  one.previous = std::exchange(group(first).previous, ref);
  group(one.previous).next = ref;
}

}  // namespace tarry
