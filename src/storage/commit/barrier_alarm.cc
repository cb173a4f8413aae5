// Watches the free space, and keeps the disk alarm up to date.
#include <latch>
#include <utility>

#include "storage/commit/barrier.h"

namespace tarry {

void Barrier::finish_repairs(Repairs repairs) {
  (void)run([this, left = std::move(repairs)]() mutable {  // or else the next start makes them
    repairs_.take_over(std::move(left));
    causes_.repairs_failure = repairs_.apply(files_);
    alarm_.update(causes_);
  });
}

void Barrier::check_free_space_soon() {
  std::lock_guard lock(mutex_);
  if (!std::exchange(space_check_wanted_, true)) wake_.notify_one();
}

void Barrier::check_free_space_now() {
  if (options_.manual) return check_free_space();
  const auto checked = std::make_shared<std::latch>(1);
  const bool queued = run([this, checked] {
    check_free_space();
    checked->count_down();
  });
  if (queued) checked->wait();
}

void Barrier::check_free_space() {
  bytes_since_check_ = 0;
  auto free = files_.free_bytes(options_.data_dir);
  // What is kept for later must not be what is missing.
  const bool scarce = any_failing_ || (free && *free < options_.disk_free_min_bytes +
                                                           options_.pool->bytes_kept_max());
  options_.pool->set_off(scarce);
  if (scarce) free = files_.free_bytes(options_.data_dir);
  if (free) causes_.free_bytes = *free;  // after an error the last answer stands
  if (cleans_) {
    cleaner_.set_space(causes_.free_bytes, scarce);
    if (!any_failing_ && !alarm_.leaves_no_space(causes_.free_bytes) && journal_.keep_reserve())
      return check_free_space();  // The reserve has taken some of that space.
  }
  alarm_.update(causes_);
}

void Barrier::set_definitions_failure(const std::string& failure) {
  (void)run([this, failure] {  // after finish() nobody asks for the alarm
    causes_.definitions_failure = failure;
    alarm_.update(causes_);
  });
}

}  // namespace tarry
