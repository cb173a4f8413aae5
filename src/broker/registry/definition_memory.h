#pragma once

#include <string>

#include "tarrymq/amqp/peer_error.h"
#include "tarrymq/runtime/process_memory.h"
#include "tarrymq/runtime/sandbox_thread.h"

namespace tarry {

/// Definitions stay until somebody deletes them, so they must stop growing well below the alarm.
/// Their claims are estimates, so the measured level counts too.
inline bool definitions_may_grow() {
  return SandboxThread::definitions().left() > 0 && !process_memory.reached(MemoryLevel::refusing);
}

/// The setting comes first, because a long name cuts off the end of a reply text.
inline PeerError no_memory_for(const std::string& what) {
  return PeerError::precondition_failed("memory_limit_bytes leaves no room for a new " + what +
                                        ": delete unused definitions or raise the limit");
}

}  // namespace tarry
