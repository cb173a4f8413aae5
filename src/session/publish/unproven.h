#pragma once

#include <deque>
#include <memory>
#include <string>

#include "tarrymq/runtime/body.h"
#include "tarrymq/runtime/lead_check.h"
#include "tarrymq/runtime/process_memory.h"

namespace tarry {

/// The publishes of a confirm channel that wait for the LeadCheck of a cluster's leader. To
/// Confirms, the check is one more queue that has to answer. It belongs to the channel's shard.
struct Unproven {
  /// Clients take the confirm that follows a basic.return for the returned message's, so the two
  /// wait together.
  struct Return {
    std::string route, header, body;
    std::shared_ptr<BodyFile> file;
    MemoryClaim charge{process_memory.unfinished};
  };
  struct Publishes {
    uint64_t first, last;
    LeadCheck::Mark mark;
    std::unique_ptr<Return> returned = nullptr;  // of `first`
  };

  std::deque<Publishes> waiting;
  uint64_t answered = 0;  // the highest number that a queue has answered, or that needs no queue
  uint64_t last_returned = 0;
  bool asking = false;
  bool stops_input = false;
};

}  // namespace tarry
