#pragma once

#include <functional>
#include <list>
#include <optional>
#include <vector>

#include "tarrymq/io/event_loop.h"
#include "tarrymq/io/link_end.h"
#include "tarrymq/io/name_lookup.h"
#include "tarrymq/runtime/descriptor.h"

namespace tarry {

/// Resolves a host and tries its addresses, each for up to `timeout_ms`. While one is silent, the
/// next is tried beside it (RFC 8305). The cause of a failure is `refused` only if every address
/// that this machine has a route to has refused, and `rejected` if the check has allowed none.
class Connector {
 public:
  using Done = std::function<void(Result<Descriptor, LinkEnd>)>;
  /// Returns "" or why an address must not be tried.
  using AddressCheck = std::function<std::string(const SocketAddress&)>;
  Connector(EventLoop& loop, const HostPort& where, int64_t timeout_ms, Done done,
            AddressCheck check = {});

 private:
  struct Attempt {
    Attempt(EventLoop& loop, Descriptor connecting, bool is_extra);
    ~Attempt();
    Descriptor socket;
    std::optional<SocketWatch> watch;
    LoopTimer deadline;
    const bool extra;  // It began beside another.
  };

  void try_next_address();
  void on_answer(std::list<Attempt>::iterator attempt, int error);
  void finish(Result<Descriptor, LinkEnd> result);

  EventLoop& loop_;
  const int64_t timeout_ms_;
  Done done_;
  std::optional<NameLookup> lookup_;
  std::vector<SocketAddress> addresses_;
  size_t next_ = 0;
  std::list<Attempt> attempts_;  // the oldest first
  LoopTimer timer_;              // for the lookup, and then for the next address
  int error_ = 0;                // of the attempts that left this machine
  int local_error_ = 0;          // of the others
};

}  // namespace tarry
