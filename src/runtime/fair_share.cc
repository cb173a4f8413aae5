#include "tarrymq/runtime/fair_share.h"

namespace tarry {

uint64_t fair_share(std::vector<uint64_t> sizes, uint64_t room) {
  std::ranges::sort(sizes);
  for (size_t i = 0; i + 1 < sizes.size(); ++i) {
    if (const uint64_t equal = room / (sizes.size() - i); sizes[i] > equal) return equal;
    room -= sizes[i];
  }
  return room;
}

uint64_t assured_share(uint64_t room, uint64_t used, uint64_t vhosts) {
  const uint64_t equal = room / std::max<uint64_t>(vhosts, 1);
  return used - std::min(used, room) < room / 2 ? equal : equal / 4;
}

void Holdings::set(std::string_view vhost, uint64_t amount) {
  std::string name(vhost);
  if (const auto place = places_.extract(vhost)) {
    total_ -= place.mapped()->first;
    order_.erase(place.mapped());
  }
  if (amount == 0) return;
  total_ += amount;
  const auto entry = order_.emplace(amount, std::move(name));
  places_.emplace(entry->second, entry);
}

uint64_t Holdings::of(std::string_view vhost) const {
  const auto place = places_.find(vhost);
  return place == places_.end() ? 0 : place->second->first;
}

uint64_t Holdings::share_of(uint64_t room) const {
  std::vector<uint64_t> sizes;
  sizes.reserve(order_.size());
  for (const auto& [amount, vhost] : order_) sizes.push_back(amount);
  return fair_share(std::move(sizes), room);
}

}  // namespace tarry
