#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <map>
#include <string>
#include <string_view>

#include "tarrymq/runtime/fair_share.h"
#include "tarrymq/storage/trash_id.h"

namespace tarry {

class Store;

/// In the order in which they get room.
inline constexpr std::array kTrashKinds{TrashKind::dropped, TrashKind::discarded,
                                        TrashKind::duplicate};

/// Divides the bytes that all trashes may have: first among the vhosts, and then among the trashes
/// of each. Discarded messages get only what the dropped ones leave, and duplicates what both
/// leave. Its owner guards it, except for total().
class TrashRoom {
 public:
  TrashRoom(Store& store, uint64_t bytes_max)
      : store_(store), bytes_max_(bytes_max), room_(bytes_max) {}

  /// It is less than the bound while the disk is nearly full.
  uint64_t total() const { return room_; }
  uint64_t used() const;

  /// Notes the size of a trash. The size 0 forgets it.
  void set(QueueId trash, TrashKind which, const std::string& vhost, uint64_t bytes);
  /// Returns what a trash may keep at present.
  uint64_t bound_of(QueueId trash, TrashKind which, std::string_view vhost) const;
  /// Returns what it could keep if it grew as far as it can. The trash need not exist.
  uint64_t potential_of(QueueId trash, TrashKind which, std::string_view vhost) const;

  /// Looks at the disk and divides the room anew. Returns true if that is not urgent again soon.
  bool divide();

 private:
  struct Size {
    uint64_t bytes = 0;
    uint64_t share = UINT64_MAX;  // It gives way to others of its vhost only above this size.
  };
  struct Kind {
    std::map<std::string, std::map<uint64_t, Size>, std::less<>> sizes;  // by vhost and id
    Holdings used;
    uint64_t share = UINT64_MAX;  // A vhost gives way to others only above this size.
  };

  static Size size_of(QueueId trash, const Kind& kind, std::string_view vhost);
  uint64_t room_of(TrashKind kind, uint64_t room) const;
  uint64_t reserved_disk_bytes() const;
  uint64_t room_on(uint64_t free_bytes) const;

  Store& store_;
  const uint64_t bytes_max_;
  std::atomic<uint64_t> room_;
  std::array<Kind, kTrashKinds.size()> kinds_;
  std::array<uint64_t, 3> used_lately_{};  // at the last divisions, the latest first
};

/// To remove this much would end no alarm, and it may be all that there is to lose.
inline constexpr uint64_t kTrashRoomBytesMin = uint64_t{1} << 20;

}  // namespace tarry
