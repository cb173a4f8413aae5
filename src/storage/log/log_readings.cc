#include "storage/log/log_readings.h"

#include <algorithm>

#include "storage/log/ack_rewrite.h"
#include "storage/log/log_context.h"

namespace tarry {

LogReadings::~LogReadings() {
  for (const auto& reading : pending_) reading->owner_ = nullptr;
  if (failure_) log_.store().read_alarm.clear(this);
}

void LogReadings::start(std::shared_ptr<LogReading> reading, bool nothing_to_read) {
  reading->owner_ = this;
  reading->failed_ = false;
  pending_.push_back(reading);
  if (!nothing_to_read) return send(reading);
  log_.shard.shard().post([reading = std::move(reading)] {
    if (reading->owner_) reading->owner_->take_back(reading, {});
  });
}

bool LogReadings::has(LogReading::Kind kind, const Segment& segment, uint64_t start) const {
  return std::ranges::any_of(pending_, [&](const auto& one) {
    return one->kind == kind && one->segment == segment.number && one->start == start;
  });
}

const std::string& LogReadings::failure() const {
  static const std::string none;
  return failure_ ? failure_->text : none;
}

void LogReadings::send(const std::shared_ptr<LogReading>& reading) {
  reading->running_ = true;
  log_.store().store_thread.run([reading, &shard = log_.shard.shard()] {
    shard.post([reading, failure = reading->run()] {
      if (reading->owner_) reading->owner_->take_back(reading, failure);
    });
  });
}

void LogReadings::take_back(const std::shared_ptr<LogReading>& reading,
                            const std::string& failure) {
  reading->running_ = false;
  Segment* segment = log_.first_stored_from(reading->segment);
  if (segment != nullptr && segment->number != reading->segment) segment = nullptr;
  if (segment != nullptr) adopt_ack_log(*segment, log_.shard);
  if (reading->outdated) segment = nullptr;
  reading->acks_replaced = segment != nullptr && reading->ack_replacements &&
                           *reading->ack_replacements != segment->ack_replacements;
  if (!failure.empty() && segment != nullptr && !reading->acks_replaced)
    return fail(*reading, failure);
  std::erase(pending_, reading);
  if (failure_ && std::ranges::none_of(pending_, &LogReading::failed_)) {
    failure_.reset();
    log_.store().read_alarm.clear(this);
  }
  reading->finish(log_, segment);
}

void LogReadings::fail(LogReading& reading, const std::string& failure) {
  if (!failure_) {
    failure_ = std::make_unique<Failure>([this] {
      for (const auto& one : pending_) {
        if (one->failed_ && !one->running_) send(one);
      }
    });
  }
  if (!failure_->timer.scheduled()) {
    Shard& shard = log_.shard.shard();
    shard.timers().schedule(failure_->timer,
                            shard.steady_now().plus_ms(retry_pause_ms(++failure_->attempts)));
  }
  reading.failed_ = true;
  reading.release_memory();
  failure_->text = failure;
  log_.store().read_alarm.raise(this, log_.options.label() + ": " + failure);
  log_.wake();
}

}  // namespace tarry
