#pragma once

#include <cstdint>
#include <memory>
#include <set>

#include "queue/stream/copier.h"

namespace tarry {

/// Keeps one queue filled from the stream. It asks the queue how much it wants, and sends that.
class StreamFeed final : public StreamJob {
 public:
  StreamFeed(StreamParts& parts, KeptPlace& place, FeedOrder order);

  bool step() override;
  void stream_gone() override {
    if (const auto target = queue()) target->note_feed_backlog(0, 0);
  }
  /// A start recognizes the copies that it finds by the stored place, so none is sent before that.
  void start_when_stored(Task then);
  /// Returns null once the queue has ended.
  std::shared_ptr<QueueHandle> queue() const {
    auto handle = order_.queue.lock();
    return handle && !handle->gone() ? handle : nullptr;
  }
  KeptPlace& place() const { return place_; }
  const FeedOrder& order() const { return order_; }

 private:
  void ask(QueueHandle& queue, uint64_t bytes);
  bool would_loop(const PropertiesView& letter);
  bool send_next(QueueHandle& queue);
  bool waits_after_failure();
  void report_backlog(QueueHandle& queue);

  KeptPlace& place_;
  const FeedOrder order_;
  Copier copier_;
  std::set<uint64_t> found_;  // offsets that the start has found in the queue
  QueueNeed need_;
  uint64_t need_ends_ms_ = 0;  // The queue may change, so its answer holds only for a while.
  bool waiting_ = true;  // for the first store, or for the queue's answer
  bool warned_ = false, warned_of_order_ = false;
  uint64_t retry_ms_ = 0;
  uint64_t unsent_since_ms_ = 0;  // when the message was stored at which it last had to ask
  uint64_t reported_ = UINT64_MAX, next_report_ms_ = 0;
  LazyTimer retry_timer_, report_timer_;
};

}  // namespace tarry
