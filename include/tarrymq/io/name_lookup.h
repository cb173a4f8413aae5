#pragma once

#include <functional>
#include <memory>

#include "tarrymq/io/event_loop.h"
#include "tarrymq/io/socket_address.h"

namespace tarry {

/// Resolves a host without blocking its loop. The system's resolver cannot be interrupted, so it
/// runs on a thread that may outlive this object. Lookups of the same host share that thread.
class NameLookup {
 public:
  NameLookup(EventLoop& loop, const HostPort& where, std::function<void(SocketAddresses)> done);
  ~NameLookup();
  NameLookup(const NameLookup&) = delete;
  NameLookup& operator=(const NameLookup&) = delete;

 private:
  struct Waiter;
  class Threads;
  std::shared_ptr<Waiter> waiter_;
};

}  // namespace tarry
