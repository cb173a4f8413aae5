#pragma once

#include <functional>
#include <utility>

#include "queue/failures/message_facts.h"
#include "queue/stream/stream_job.h"
#include "tarrymq/queue/stream_page.h"

namespace tarry {

/// Answers a StreamQuery from the messages that the stream had when it was asked.
class PageReading final : public StreamJob {
 public:
  PageReading(StreamParts& parts, StreamQuery query, std::function<void(StreamPage)> done);

  bool step() override;
  void stream_gone() override { fail(parts_.queue.gone_error()); }

 private:
  void add(const StreamRecord& found);
  bool fail(PeerError error);

  const StreamQuery query_;
  const std::function<void(StreamPage)> done_;
  const uint64_t end_, deadline_ms_;
  StreamCursor cursor_;
  MessageFacts facts_{parts_.queue};
  StreamPage page_;
  uint64_t bytes_ = 0;
  bool has_read_ = false;
};

}  // namespace tarry
