#pragma once

#include <functional>
#include <optional>
#include <vector>

#include "tarrymq/io/event_loop.h"
#include "tarrymq/io/link_end.h"
#include "tarrymq/io/name_lookup.h"
#include "tarrymq/runtime/descriptor.h"

namespace tarry {

/// Resolves a host and tries its addresses in order, each for `timeout_ms`. The cause of a failure
/// is `refused` only if every address that this machine has a route to has refused.
class Connector {
 public:
  using Done = std::function<void(Result<Descriptor, LinkEnd>)>;
  /// Returns "" or why an address must not be tried.
  using AddressCheck = std::function<std::string(const SocketAddress&)>;
  Connector(EventLoop& loop, const HostPort& where, int64_t timeout_ms, Done done,
            AddressCheck check = {});

 private:
  void try_next_address();
  void on_answer(int error);
  void finish(Result<Descriptor, LinkEnd> result);

  EventLoop& loop_;
  const int64_t timeout_ms_;
  Done done_;
  std::optional<NameLookup> lookup_;
  std::vector<SocketAddress> addresses_;
  size_t next_ = 0;
  Descriptor socket_;
  std::optional<SocketWatch> watch_;
  LoopTimer deadline_;
  int error_ = 0;        // of the attempts that left this machine
  int local_error_ = 0;  // of the others
};

}  // namespace tarry
