#pragma once

#include "tarrymq/broker/management.h"
#include "tarrymq/queue/stream_page.h"

namespace tarry {

/// Looks into streams and changes their places. Both answer 404 for a missing queue and 400 for one
/// that is no stream. A replay is a redrive (retries.h), and QueueLook has the readers.
class StreamOperations {
 public:
  virtual ~StreamOperations() = default;
  /// Needs the right to read the stream. The bodies in the answer are in memory.
  virtual void read(const Login& login, std::string vhost, std::string stream, StreamQuery query,
                    Answer<StreamPage> answer) = 0;
  /// Needs the right to read the stream, as a purge does, and to configure a fed queue that it
  /// moves.
  virtual void change(const Login& login, std::string vhost, std::string stream,
                      StreamChange change, Answer<StreamOutcome> answer) = 0;
};

}  // namespace tarry
