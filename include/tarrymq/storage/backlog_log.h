#pragma once

#include <cstdint>
#include <string>

#include "tarrymq/storage/message_log.h"

namespace tarry {

struct KeepProgress {
  bool done = false;
  std::string failure{};  // why the copy of a body has failed; the next call tries again
};

/// The side of a MessageLog that a queue needs when its settings change. Nothing here blocks.
class BacklogLog {
 public:
  explicit BacklogLog(MessageLog& log) : log_(*log.state_) {}

  /// All segments that the log has had have lower numbers.
  uint32_t next_segment() const;
  /// Puts later records into new segments with at least this number. So does every log that the
  /// store opens afterwards.
  void continue_from(uint32_t segment) const;
  /// Makes the transient records of a durable log persistent. Call it until it is done; the ticket
  /// taken then covers them. Unless it has failed, the waker says when to call it again.
  KeepProgress keep_transient() const;

 private:
  LogState& log_;
};

}  // namespace tarry
