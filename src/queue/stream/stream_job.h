#pragma once

#include <cstdint>
#include <memory>
#include <unordered_map>

#include "queue/core/work_share.h"
#include "queue/stream/places.h"

namespace tarry {

class Copier;

/// The parts of a stream that its jobs use.
struct StreamParts {
  QueueContext& queue;
  WorkShare& work;
  StreamContents& contents;
  StreamPlaces& places;
  /// Each Copier enters itself under the upper half of its tokens.
  std::unordered_map<uint32_t, Copier*> copiers{};
  uint32_t last_copier = 0, last_adopted = 0;
};

/// Reads a stream in the background, in one bounded step at the end of each turn.
class StreamJob : public std::enable_shared_from_this<StreamJob> {
 public:
  explicit StreamJob(StreamParts& parts) : parts_(parts) {}
  virtual ~StreamJob() = default;
  StreamJob(const StreamJob&) = delete;
  StreamJob& operator=(const StreamJob&) = delete;

  /// Returns true once the job has ended and answered.
  virtual bool step() = 0;
  /// The stream has ended, and the job must answer now.
  virtual void stream_gone() {}

 protected:
  /// Reads the next message within the shard's budget. After Fetch::pending a turn follows, and
  /// Fetch::none means that the cursor has reached `end`.
  Fetch read(StreamCursor& cursor, uint64_t end, StreamRecord& out) {
    constexpr uint64_t kStepsPerMessage = 4;
    if (cursor.offset >= end) return Fetch::none;
    if (cursor.offset < parts_.contents.readable_end() && !parts_.work.may_step())
      return Fetch::pending;
    cursor.expected = UINT16_MAX;
    const Fetch fetch = parts_.contents.next(cursor, out, end);
    if (fetch == Fetch::ok)
      parts_.work.count_steps(kStepsPerMessage,
                              out.record.header.size() + out.record.body.bytes().size());
    if (fetch != Fetch::none || cursor.offset >= end) return fetch;
    parts_.contents.await_more();
    return Fetch::pending;
  }

  StreamParts& parts_;
};

}  // namespace tarry
