// Watches the free space, and keeps the disk alarm up to date.
#include <algorithm>
#include <latch>
#include <utility>

#include "storage/commit/barrier.h"
#include "tarrymq/runtime/log.h"

namespace tarry {

void Barrier::finish_repairs(Repairs repairs) {
  (void)run([this, left = std::move(repairs)]() mutable {  // or else the next start makes them
    repairs_.take_over(std::move(left));
    repairs_failure_ = repairs_.apply(files_);
    update_alarm();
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
  if (free) {  // after an error the last answer stands
    free_bytes_ = *free;
    low_space_ = *free < options_.disk_free_min_bytes;
    no_space_ = *free < (options_.disk_free_min_bytes + 1) / 2;
  }
  if (cleans_) {
    cleaner_.set_space(free_bytes_, scarce);
    if (!any_failing_ && !no_space_) journal_.keep_reserve();
  }
  update_alarm();
}

std::string Barrier::alarm_reason() {
  std::lock_guard lock(mutex_);
  return alarm_reason_;
}

void Barrier::set_definitions_failure(const std::string& failure) {
  (void)run([this, failure] {  // after finish() nobody asks for the alarm
    definitions_failure_ = failure;
    update_alarm();
  });
}

void Barrier::update_alarm() {
  std::string why = repairs_failure_.empty() ? definitions_failure_ : repairs_failure_;
  const bool on = low_space_ || any_failing_ || !why.empty();
  if (any_failing_) {
    why = failure_;
  } else if (low_space_) {
    why = std::to_string(free_bytes_) + " bytes are free on the disk of " + options_.data_dir +
          ", but disk_free_min_bytes is " + std::to_string(options_.disk_free_min_bytes);
  }
  {
    std::lock_guard lock(mutex_);
    alarm_reason_ = why;
  }
  // Publishers stop at the first mark. What was under way then, dead letters and retries go on
  // below it: to refuse those while there is room would lose them.
  bool refuses = no_space_ || any_failing_ || !repairs_failure_.empty();
  // The backlog must fit above the second mark. Below it, writing early would only fill the disk.
  const uint64_t margin = options_.disk_free_min_bytes;
  const uint64_t fits = free_bytes_ - std::min(free_bytes_, margin) + margin / 4;
  backlog_bytes_max_ = refuses ? UINT64_MAX : std::max(fits, kBytesPerSpaceCheck);
  if (refuses_.exchange(refuses) != refuses && refuses) {
    log_for("storage")->error("durable queues refuse new messages until the disk recovers: {}",
                              why);
  }
  if (alarm_.exchange(on) == on) return;
  if (on) {
    log_for("storage")->error("disk alarm: {}", why);
  } else {
    log_for("storage")->warn("disk alarm is over");
  }
  std::function<void(bool, const std::string&)> listener;
  {
    std::lock_guard lock(mutex_);
    listener = listener_;
  }
  if (listener) listener(on, why);
}

}  // namespace tarry
