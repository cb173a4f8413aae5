#include "storage/files/open_files.h"

#include <utility>
#include <vector>

namespace tarry {

OpenFiles::Handle OpenFiles::Slot::get(uint32_t part) {
  idle_sweeps_.store(0, std::memory_order_relaxed);
  std::lock_guard lock(mutex_);
  return handle_.part == part ? handle_ : Handle{};
}

void OpenFiles::Slot::put(Handle handle) {
  std::shared_ptr<File> closing;
  std::lock_guard cache_lock(cache_->mutex_);
  const bool evicts = !handle_.file && cache_->filled_.size() >= cache_->limit_;
  closing = cache_->take_out(evicts ? *cache_->filled_.front() : *this);
  place_ = cache_->filled_.insert(cache_->filled_.end(), this);
  idle_sweeps_.store(0, std::memory_order_relaxed);
  std::lock_guard lock(mutex_);
  handle_ = std::move(handle);
}

void OpenFiles::Slot::clear() {
  std::shared_ptr<File> closing;
  std::lock_guard cache_lock(cache_->mutex_);
  closing = cache_->take_out(*this);
}

std::shared_ptr<File> OpenFiles::take_out(Slot& slot) {
  if (!slot.handle_.file) return {};
  filled_.erase(slot.place_);
  std::lock_guard lock(slot.mutex_);
  return std::exchange(slot.handle_, {}).file;
}

void OpenFiles::sweep() {
  constexpr uint32_t kIdleSweepsMax = 10;
  std::vector<std::shared_ptr<File>> closing;
  std::lock_guard lock(mutex_);
  for (auto next = filled_.begin(); next != filled_.end();) {
    Slot& slot = **next++;
    if (++slot.idle_sweeps_ > kIdleSweepsMax) closing.push_back(take_out(slot));
  }
}

}  // namespace tarry
