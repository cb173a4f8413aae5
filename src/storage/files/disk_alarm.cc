#include "storage/files/disk_alarm.h"

#include <algorithm>

#include "tarrymq/runtime/log.h"

namespace tarry {

std::string DiskAlarm::reason() {
  std::lock_guard lock(mutex_);
  return reason_;
}

std::string DiskAlarm::failure() {
  std::lock_guard lock(mutex_);
  return failure_;
}

void DiskAlarm::listen(Listener listener) {
  std::lock_guard lock(mutex_);
  listener_ = std::move(listener);
}

void DiskAlarm::update(const Causes& causes) {
  const uint64_t free_bytes = causes.free_bytes, margin = free_bytes_min_;
  free_bytes_ = free_bytes;
  const bool failing = !causes.write_failure.empty();
  const std::string& failure = failing                          ? causes.write_failure
                               : causes.repairs_failure.empty() ? causes.definitions_failure
                                                                : causes.repairs_failure;
  std::string why = failure;
  if (!failing && free_bytes < margin) {
    why = std::to_string(free_bytes) + " bytes are free on the disk of " + data_dir_ +
          ", but disk_free_min_bytes is " + std::to_string(margin);
  }
  std::unique_lock lock(mutex_);
  reason_ = why;
  failure_ = failure;
  lock.unlock();
  // Publishers stop at the first mark. What was under way then, dead letters and retries go on
  // below it: to refuse those while there is room would lose them.
  const bool refuses = leaves_no_space(free_bytes) || failing || !causes.repairs_failure.empty();
  // The backlog must fit above the second mark. Below it, writing early would only fill the disk.
  const uint64_t fits = free_bytes - std::min(free_bytes, margin) + margin / 4;
  backlog_bytes_max_ = refuses ? UINT64_MAX : std::max(fits, kBytesPerSpaceCheck);
  if (refuses_.exchange(refuses) != refuses && refuses) {
    log_for("storage")->error("durable queues refuse new messages until the disk recovers: {}",
                              why);
  }
  const bool is_on = !why.empty();
  if (on_.exchange(is_on) == is_on) return;
  if (is_on) {
    log_for("storage")->error("disk alarm: {}", why);
  } else {
    log_for("storage")->warn("disk alarm is over");
  }
  lock.lock();
  const Listener listener = listener_;
  lock.unlock();
  if (listener) listener(is_on, why);
}

}  // namespace tarry
