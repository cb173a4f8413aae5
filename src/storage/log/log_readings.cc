// Runs a log's reads on the store's thread, and repeats those that fail. A failed read says nothing
// about the bytes on disk, so it stays pending until it succeeds or its records are gone.
#include <algorithm>

#include "storage/log/log_state.h"
#include "storage/log/log_readings.h"

namespace tarry {

void LogState::start_reading(const std::shared_ptr<LogReading>& reading) {
  reading->log = this;
  reading->running = true;
  shard_.store().on_store_thread([reading, &shard = shard_.shard()] {
    shard.post([reading, failure = reading->run()] {
      if (reading->log) reading->log->reading_back(reading, failure);
    });
  });
}

void LogState::reading_back(const std::shared_ptr<LogReading>& reading,
                            const std::string& failure) {
  reading->running = false;
  Segment* segment = find(reading->segment);
  reading->outdated |= segment == nullptr;
  if (segment != nullptr) adopt_ack_log(*segment);
  const bool again = !reading->outdated && reading->reads_acks() &&
                     reading->ack_replacements != segment->ack_replacements;
  if (!failure.empty() && !reading->outdated && !again) return reading_failed(reading, failure);
  if (failed_) {
    std::erase(failed_->readings, reading);
    if (failed_->readings.empty()) end_read_failure();
  }
  if (again) return reading->begin_again();
  reading->finish();
}

void LogState::reading_failed(const std::shared_ptr<LogReading>& reading,
                              const std::string& failure) {
  if (!failed_) {
    failed_ = std::make_unique<FailedReadings>([this] {
      for (const auto& failed : failed_->readings) {
        if (!failed->running) start_reading(failed);
      }
    });
  }
  if (std::ranges::count(failed_->readings, reading) == 0) failed_->readings.push_back(reading);
  if (!failed_->timer.scheduled()) {
    Shard& shard = shard_.shard();
    shard.timers().schedule(failed_->timer,
                            shard.steady_now().plus_ms(retry_pause_ms(++failed_->attempts)));
  }
  reading->release_memory();
  read_failure = failure;
  shard_.context().read_alarm.raise(this, options.label + ": " + failure);
  if (waker) waker();
}

void LogState::end_read_failure() {
  failed_.reset();
  read_failure.clear();
  shard_.context().read_alarm.clear(this);
}

}  // namespace tarry
