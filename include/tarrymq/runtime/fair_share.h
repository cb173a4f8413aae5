#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>
#include <vector>

// How vhosts share a bound (docs/reference/operations.md). One vhost may use all of it. When it is
// full, the vhost that holds the most gives way, so one that is within an equal share loses
// nothing.
namespace tarry {

/// What deleted vhosts have left behind counts under this one name. Otherwise vhosts that come and
/// go would shrink the share of those that stay.
inline constexpr std::string_view kDeletedVhosts = "\xff";

/// Returns the largest size to which the largest of `sizes` can be cut, or grow, while all of them
/// together fit into `room`.
uint64_t fair_share(std::vector<uint64_t> sizes, uint64_t room);

/// Returns what each of `vhosts` may hold of a full bound whose holders cannot give way at once.
/// That overdraws the bound, so the share falls to a quarter once half as much again is `used`.
uint64_t assured_share(uint64_t room, uint64_t used, uint64_t vhosts);

/// Cuts a list to `count` items, and changes their order. A vhost loses the items of the lowest
/// rank first, and `outranks` also decides between vhosts that hold as many.
template <class Item, class VhostOf, class Outranks>
void keep_fairly(std::vector<Item>& items, size_t count, VhostOf vhost_of, Outranks outranks) {
  if (items.size() <= count) return;
  std::map<std::decay_t<std::invoke_result_t<VhostOf, Item&>>, std::vector<Item*>> by_vhost;
  for (Item& item : items) by_vhost[std::invoke(vhost_of, item)].push_back(&item);
  std::vector<uint64_t> sizes;
  sizes.reserve(by_vhost.size());
  for (const auto& [vhost, own] : by_vhost) sizes.push_back(own.size());
  const uint64_t share = fair_share(std::move(sizes), count);
  std::vector<Item> kept;
  kept.reserve(count);
  // Keeps the first `most` by rank, and returns the next one.
  const auto keep = [&](std::vector<Item*>& some, size_t most) -> Item* {
    const auto end = some.begin() + static_cast<std::ptrdiff_t>(std::min(most, some.size()));
    std::nth_element(some.begin(), end, some.end(),
                     [&](const Item* one, const Item* other) { return outranks(*one, *other); });
    for (auto one = some.begin(); one != end; ++one) kept.push_back(std::move(**one));
    return end == some.end() ? nullptr : *end;
  };
  std::vector<Item*> next;  // They get what is left when the room is divided.
  for (auto& [vhost, own] : by_vhost) {
    if (Item* one = keep(own, share)) next.push_back(one);
  }
  keep(next, count - kept.size());
  items = std::move(kept);
}

/// Counts what each vhost holds of a bound that fills item by item. Its owner guards it.
class Holdings {
 public:
  Holdings() = default;
  Holdings(const Holdings&) = delete;
  Holdings& operator=(const Holdings&) = delete;

  void add(std::string_view vhost, uint64_t amount = 1) { set(vhost, of(vhost) + amount); }
  void remove(std::string_view vhost, uint64_t amount = 1) { set(vhost, of(vhost) - amount); }
  void set(std::string_view vhost, uint64_t amount);

  uint64_t of(std::string_view vhost) const;
  uint64_t total() const { return total_; }
  /// Counts those that hold something.
  size_t vhosts() const { return places_.size(); }
  /// Returns the vhost that gives way, or "" if none holds anything. Of several that hold as much,
  /// it is the one that has done so for longest.
  std::string largest() const { return order_.empty() ? "" : order_.begin()->second; }
  /// Returns fair_share() of the holdings.
  uint64_t share_of(uint64_t room) const;

 private:
  using Order = std::multimap<uint64_t, std::string, std::greater<>>;
  Order order_;
  std::map<std::string_view, Order::iterator> places_;  // The keys refer to `order_`.
  uint64_t total_ = 0;
};

}  // namespace tarry
