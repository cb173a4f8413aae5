#include "queue/dead_letters/letter_set.h"

#include <algorithm>
#include <bit>

#include "queue/ready/lane.h"

namespace tarry {
namespace {

std::pair<uint8_t, uint64_t> block_place(uint8_t lane, const Position& position) {
  return {lane, position_key(position) / 64 * 64};
}

uint64_t member_bit(const Position& position) { return uint64_t{1} << position.ordinal % 64; }

}  // namespace

void LetterSet::add(const LoggedLetter& letter, uint32_t count) {
  count_ += count;
  for (LoggedLetter part = letter; count > 0;) {
    const uint32_t index = part.position.ordinal % 64, in_block = std::min(count, 64 - index);
    add_members(part, UINT64_MAX >> (64 - in_block) << index);
    part.position.ordinal += in_block;
    count -= in_block;
  }
}

void LetterSet::add_members(const LoggedLetter& letter, uint64_t members) {
  const auto place = block_place(letter.lane, letter.position);
  // Letters mostly come in the order of their log.
  const auto end = blocks_.empty() || blocks_.back().place() <= place
                       ? blocks_.end()
                       : std::ranges::upper_bound(blocks_, place, {}, &Block::place);
  for (auto it = end; it != blocks_.begin() && (--it)->place() == place;) {
    if (it->reason != letter.reason || it->delivery_count != letter.delivery_count ||
        it->dropped != letter.dropped || it->discarded != letter.discarded ||
        it->removed_ms != letter.removed_ms)
      continue;
    it->members |= members;
    return;
  }
  blocks_.insert(end, {place.second, members, letter.removed_ms, letter.delivery_count, letter.lane,
                       letter.reason, letter.dropped, letter.discarded});
}

std::optional<LoggedLetter> LetterSet::take(uint8_t lane, const Position& position) {
  const auto place = block_place(lane, position);
  for (auto it = std::ranges::lower_bound(blocks_, place, {}, &Block::place);
       it != blocks_.end() && it->place() == place; ++it) {
    Block& block = *it;
    if ((block.members & member_bit(position)) == 0) continue;
    block.members &= ~member_bit(position);
    --count_;
    const LoggedLetter letter{lane, position,      block.reason,    block.delivery_count,
                              true, block.dropped, block.discarded, block.removed_ms};
    while (!blocks_.empty() && blocks_.front().members == 0) blocks_.pop_front();
    return letter;
  }
  return std::nullopt;
}

LoggedLetter LetterSet::take_first() {
  const auto place = blocks_.front().place();
  uint64_t members = 0;
  for (auto it = blocks_.begin(); it != blocks_.end() && it->place() == place; ++it)
    members |= it->members;
  const auto index = static_cast<uint64_t>(std::countr_zero(members));
  return *take(place.first, position_of(place.second + index));
}

}  // namespace tarry
