#include "main/memory_watch.h"

#include <malloc.h>

#include <algorithm>
#include <ctime>
#include <utility>

#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

// The pause between checks assumes that memory grows no faster than this.
constexpr uint64_t kGrowthBytesPerMs = 2 << 20;
constexpr std::chrono::milliseconds kCheckPauseMin{5}, kCheckPauseMax{1000};
constexpr std::chrono::milliseconds kReliefPause{100}, kRoutineTrimPause{5000};

std::chrono::nanoseconds thread_cpu_time() {
  timespec time{};
  ::clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time);
  return std::chrono::seconds(time.tv_sec) + std::chrono::nanoseconds(time.tv_nsec);
}

}  // namespace

void trim_heap() {
#ifdef __GLIBC__
  ::malloc_trim(0);
#endif
}

MemoryWatch::MemoryWatch(const MemoryBudget& budget, Hooks hooks)
    : alarm_bytes_(budget.alarm_bytes),
      shed_bytes_(budget.limit_bytes / 10 * 7),
      refuse_bytes_(budget.limit_bytes / 10 * 8),
      hooks_(std::move(hooks)) {}

void MemoryWatch::start() {
  trimmed_at_ = Time::clock::now();  // The first clients should not wait for a routine trim.
  thread_.emplace(WorkerThread::AtStop::drop);
  keep_checking();
}

void MemoryWatch::keep_checking() {
  thread_->run_after(check(Time::clock::now()), [this] { keep_checking(); });
}

std::chrono::milliseconds MemoryWatch::check(Time now) {
  uint64_t used = hooks_.measure();
  if (trim_is_due(used, now)) {
    const auto before = thread_cpu_time();
    hooks_.trim();
    trim_cost_ = thread_cpu_time() - before;
    trimmed_at_ = now;
    used = used_after_trim_ = hooks_.measure();
  }
  MemoryLevel level = MemoryLevel::normal;
  if (used > shed_bytes_) level = MemoryLevel::shedding;
  if (used > refuse_bytes_) level = MemoryLevel::refusing;
  process_memory.level.store(level, std::memory_order_relaxed);
  update_alarm(used);
  if (used > shed_bytes_ && now - shed_at_ >= kReliefPause) {
    shed_at_ = now;
    hooks_.shed();
  }
  const uint64_t next_bytes = std::min(shed_bytes_, alarm_bytes_);
  const uint64_t room = next_bytes - std::min(next_bytes, used);
  return std::clamp(std::chrono::milliseconds(room / kGrowthBytesPerMs), kCheckPauseMin,
                    kCheckPauseMax);
}

/// A trim locks the heaps one after the other, so the pauses grow with the time that it takes.
bool MemoryWatch::trim_is_due(uint64_t used, Time now) const {
  // Freed memory must not be the reason for blocking or refusing a client.
  if (used > alarm_bytes_ && !alarm_) return true;
  const auto passed = now - trimmed_at_;
  if (used > refuse_bytes_ && used_after_trim_ <= refuse_bytes_) return true;
  if (alarm_ || used > shed_bytes_) return passed >= kReliefPause + 20 * trim_cost_;
  return passed >= kRoutineTrimPause + 1000 * trim_cost_;
}

/// The alarm ends a tenth below the limit, so that it does not flap.
void MemoryWatch::update_alarm(uint64_t used) {
  const bool over = used > (alarm_ ? alarm_bytes_ / 10 * 9 : alarm_bytes_);
  if (over == alarm_) return;
  alarm_ = over;
  hooks_.set_alarm(over);
  if (over) {
    log_for("main")->warn(
        "memory alarm: {} bytes in use, memory_limit_bytes is {}; publishers are blocked", used,
        alarm_bytes_);
  } else {
    log_for("main")->info("memory alarm is over: {} bytes in use", used);
  }
}

}  // namespace tarry
