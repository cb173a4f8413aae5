#include "tarrymq/runtime/memory_pool.h"

#include <map>
#include <mutex>
#include <string>

#include "tarrymq/runtime/fair_share.h"
#include "tarrymq/runtime/process_memory.h"
#include "tarrymq/runtime/sandbox_thread.h"

namespace tarry {

MemoryClaim& MemoryClaim::operator=(MemoryClaim&& other) noexcept {
  const uint64_t bytes = std::exchange(other.bytes_, 0);
  set(0);
  pool_ = other.pool_;
  bytes_ = bytes;
  return *this;
}

void MemoryClaim::change(uint64_t bytes) {
  if (bytes_ == 0 && pool_ == &process_memory.definitions) pool_ = &SandboxThread::definitions();
  pool_->used_.fetch_add(bytes - bytes_, std::memory_order_relaxed);  // wraps when it shrinks
  bytes_ = bytes;
}

struct VhostClaim::Part {
  std::atomic<uint64_t> used{0}, holders{0};
};

void VhostClaim::join(std::string_view vhost) {
  using Key = std::pair<const MemoryPool*, std::string>;
  struct Parts {
    std::mutex mutex;
    std::map<Key, std::weak_ptr<Part>> all;
    size_t sweep_at = 0;
  };
  static auto* const parts = new Parts;  // It outlives the threads that run while the process ends.
  const uint64_t bytes = claim_.bytes_;
  claim_.set(0);
  {
    const std::lock_guard lock(parts->mutex);
    if (parts->all.size() > parts->sweep_at) {
      std::erase_if(parts->all, [](const auto& one) { return one.second.expired(); });
      parts->sweep_at = 2 * parts->all.size() + 16;
    }
    std::weak_ptr<Part>& known = parts->all[Key(claim_.pool_, vhost)];
    part_ = known.lock();
    if (!part_) known = part_ = std::make_shared<Part>();
  }
  set(bytes);
}

void VhostClaim::change(uint64_t bytes) {
  if (part_) {
    if (claim_.bytes_ == 0 && part_->holders++ == 0) ++claim_.pool_->vhosts_;
    if (bytes == 0 && --part_->holders == 0) --claim_.pool_->vhosts_;
    part_->used.fetch_add(bytes - claim_.bytes_, std::memory_order_relaxed);
  }
  claim_.change(bytes);
}

bool VhostClaim::vhost_is_full() const {
  const MemoryPool& pool = *claim_.pool_;
  return pool.full() && part_ &&
         part_->used >= assured_share(pool.size(), pool.used(), pool.vhosts_);
}

bool VhostClaim::exceeds_fair_part() const {
  const MemoryPool& pool = *claim_.pool_;
  return vhost_is_full() && claim_.bytes_ * part_->holders * pool.vhosts_ > pool.size() / 4;
}

}  // namespace tarry
