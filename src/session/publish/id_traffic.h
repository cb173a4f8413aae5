#pragma once

#include <map>
#include <memory>
#include <set>
#include <string>

#include "session/connection_timers.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/queue/delivery_sink.h"
#include "tarrymq/queue/queue_handle.h"
#include "tarrymq/runtime/lead_check.h"
#include "tarrymq/runtime/process_memory.h"

namespace tarry {

class Channel;

/// A connection's dealings with queues that have job ids. It sends the cancels and answers them
/// (job-spec 16), and stops the input while such a queue is behind (job-spec 19). It belongs to the
/// connection's shard.
class IdTraffic {
 public:
  explicit IdTraffic(ConnectionImpl& connection) : connection_(connection) {}

  /// Handles a publish to amq.retry for which is_job_cancel() is true.
  void cancel(Channel& channel, const PublishRequest& publish, bool mandatory,
              const PropertiesView& view);
  /// Cancels have numbers of their own, on channel 0, because they need an answer in every mode.
  void on_confirm(const ConfirmRange& range);
  /// Sends the gathered settlements, and stops the input while the queue holds up its publishers.
  [[gnu::noinline]] void before_command(const std::shared_ptr<QueueHandle>& queue);
  bool stops_input() const { return stops_input_; }

 private:
  struct Cancel {
    uint16_t channel;
    uint32_t channel_serial;
    uint64_t publish_number;  // It is 0 if the channel expects no answer.
    LeadCheck::Mark mark;
    bool mandatory;
    std::string route, header;
    size_t bytes() const { return sizeof(Cancel) + route.size() + header.size(); }
  };

  void answer(uint64_t number, ConfirmRange result);
  void poll();
  void update_input();

  ConnectionImpl& connection_;
  std::map<uint64_t, Cancel> unanswered_;
  uint64_t last_number_ = 0, unanswered_bytes_ = 0;
  MemoryClaim charge_{process_memory.unfinished};
  std::set<std::shared_ptr<QueueHandle>> awaited_;
  bool stops_input_ = false;
  ConnectionTimer timer_{connection_, [this] { poll(); }};
};

}  // namespace tarry
