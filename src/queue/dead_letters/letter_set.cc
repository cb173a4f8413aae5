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

void LetterSet::add(const LoggedLetter& letter) {
  ++count_;
  const auto place = block_place(letter.lane, letter.position);
  const uint64_t bit = member_bit(letter.position);
  const auto first = std::ranges::lower_bound(blocks_, place, {}, &Block::place);
  const auto end = std::ranges::upper_bound(blocks_, place, {}, &Block::place);
  const auto alike = std::find_if(first, end, [&](const Block& block) {
    return block.reason == letter.reason && block.delivery_count == letter.delivery_count &&
           block.dropped == letter.dropped;
  });
  if (alike == end) {
    blocks_.insert(end, {place.second, bit, letter.delivery_count, letter.lane, letter.reason,
                         letter.dropped});
  } else {
    alike->members |= bit;
  }
}

std::optional<LoggedLetter> LetterSet::take(uint8_t lane, const Position& position) {
  const auto place = block_place(lane, position);
  for (auto it = std::ranges::lower_bound(blocks_, place, {}, &Block::place);
       it != blocks_.end() && it->place() == place; ++it) {
    Block& block = *it;
    if ((block.members & member_bit(position)) == 0) continue;
    block.members &= ~member_bit(position);
    --count_;
    const LoggedLetter letter{lane, position,     block.reason, block.delivery_count,
                              true, block.dropped};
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
