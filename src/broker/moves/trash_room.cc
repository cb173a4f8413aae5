#include "broker/moves/trash_room.h"

#include <algorithm>
#include <vector>

#include "tarrymq/runtime/disk_space.h"
#include "tarrymq/storage/store.h"

namespace tarry {

uint64_t TrashRoom::used() const {
  uint64_t bytes = 0;
  for (const Kind& kind : kinds_) bytes += kind.used.total();
  return bytes;
}

void TrashRoom::set(QueueId trash, TrashKind which, const std::string& vhost, uint64_t bytes) {
  Kind& kind = kinds_[size_t(which)];
  auto& sizes = kind.sizes[vhost];
  const uint64_t before = std::exchange(sizes[trash.value].bytes, bytes);
  kind.used.set(vhost, kind.used.of(vhost) - before + bytes);
  if (bytes == 0) sizes.erase(trash.value);
  if (sizes.empty()) kind.sizes.erase(vhost);
}

TrashRoom::Size TrashRoom::size_of(QueueId trash, const Kind& kind, std::string_view vhost) {
  const auto& all = kind.sizes;
  const auto sizes = all.find(vhost);
  if (sizes == all.end()) return {};
  const auto own = sizes->second.find(trash.value);
  return own == sizes->second.end() ? Size() : own->second;
}

uint64_t TrashRoom::room_of(TrashKind kind, uint64_t room) const {
  for (size_t i = 0; i < size_t(kind); ++i) room -= std::min(room, kinds_[i].used.total());
  return room;
}

uint64_t TrashRoom::bound_of(QueueId trash, TrashKind which, std::string_view vhost) const {
  const Kind& kind = kinds_[size_t(which)];
  const Size own = size_of(trash, kind, vhost);
  const uint64_t room = room_of(which, room_), share = std::min(kind.share, room);
  // The shares are as old as the last division, so room that is free by now counts too.
  const auto left_by = [&own](uint64_t all, uint64_t used) {
    return all - std::min(all, used - own.bytes);
  };
  return std::max({std::min(own.share, share), left_by(share, kind.used.of(vhost)),
                   left_by(room, kind.used.total())});
}

uint64_t TrashRoom::potential_of(QueueId trash, TrashKind which, std::string_view vhost) const {
  constexpr uint64_t kNearlyEmpty = 16;
  const Kind& kind = kinds_[size_t(which)];
  const uint64_t room = room_of(which, room_on(store_.poll_free_bytes()));
  const uint64_t others = kind.used.total() - size_of(trash, kind, vhost).bytes;
  if (others <= room / kNearlyEmpty) return room - others;
  std::vector<uint64_t> of_vhosts{room}, in_vhost{room};
  for (const auto& [name, sizes] : kind.sizes) {
    if (name != vhost) of_vhosts.push_back(kind.used.of(name));
    for (auto it = sizes.begin(); name == vhost && it != sizes.end(); ++it) {
      if (it->first != trash.value) in_vhost.push_back(it->second.bytes);
    }
  }
  return fair_share(std::move(in_vhost), fair_share(std::move(of_vhosts), room));
}

uint64_t TrashRoom::reserved_disk_bytes() const {
  constexpr uint64_t kMarginBytes = uint64_t{64} << 20;  // It gives way this long before the alarm.
  return store_.options().disk_free_min_bytes + std::min(kMarginBytes, 2 * bytes_max_);
}

uint64_t TrashRoom::room_on(uint64_t free_bytes) const {
  // What was removed a moment ago is not free yet, and must not be removed a second time.
  const uint64_t without_trash =
      std::min(free_bytes, kUnlimitedDiskBytes) + std::max(used(), std::ranges::max(used_lately_));
  const uint64_t spare = without_trash - std::min(without_trash, reserved_disk_bytes());
  return std::min(bytes_max_, std::max(spare, kTrashRoomBytesMin));
}

bool TrashRoom::divide() {
  // No disk loses this much space between two calm divisions.
  constexpr uint64_t kAmpleDiskBytes = uint64_t{4} << 30;
  const uint64_t free_bytes = used() == 0 ? kUnlimitedDiskBytes : store_.poll_free_bytes();
  used_lately_ = {used(), used_lately_[0], used_lately_[1]};
  if (used() == 0) used_lately_ = {};
  room_ = room_on(free_bytes);
  for (const TrashKind one : kTrashKinds) {
    Kind& kind = kinds_[size_t(one)];
    kind.share = kind.used.share_of(room_of(one, room_));
    for (auto& [vhost, sizes] : kind.sizes) {
      std::vector<uint64_t> bytes;
      bytes.reserve(sizes.size());
      for (const auto& [id, size] : sizes) bytes.push_back(size.bytes);
      const uint64_t share = fair_share(std::move(bytes), kind.share);
      for (auto& [id, size] : sizes) size.share = share;
    }
  }
  return free_bytes > reserved_disk_bytes() + kAmpleDiskBytes && used() == used_lately_[2];
}

}  // namespace tarry
