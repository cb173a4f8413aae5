#include "main/node_requests.h"

#include <poll.h>
#include <sys/eventfd.h>
#include <sys/signalfd.h>
#include <unistd.h>

#include <cerrno>
#include <system_error>

#include "main/process_steps.h"

namespace tarry {

Result<std::unique_ptr<NodeRequests>, std::string> NodeRequests::open() {
  const sigset_t awaited = awaited_signals();
  const int signals = ::signalfd(-1, &awaited, SFD_NONBLOCK | SFD_CLOEXEC);
  const int event = signals < 0 ? -1 : ::eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
  if (event >= 0) return std::unique_ptr<NodeRequests>(new NodeRequests(signals, event));
  const std::string line = "cannot start: " + std::generic_category().message(errno);
  if (signals >= 0) ::close(signals);
  return line;
}

NodeRequests::~NodeRequests() {
  ::close(signals_);
  ::close(event_);
}

void NodeRequests::change(const std::function<void(Open&)>& edit) {
  std::lock_guard lock(mutex_);
  edit(open_);
}

NodeRequests::Open NodeRequests::peek() const {
  std::lock_guard lock(mutex_);
  return open_;
}

void NodeRequests::wake() const { ::eventfd_write(event_, 1); }

int NodeRequests::wait() const {
  pollfd awaited[] = {{signals_, POLLIN, 0}, {event_, POLLIN, 0}};
  ::poll(awaited, 2, 1000);
  signalfd_siginfo signal{};
  if (::read(signals_, &signal, sizeof signal) == sizeof signal)
    return static_cast<int>(signal.ssi_signo);
  eventfd_t count = 0;
  ::eventfd_read(event_, &count);
  return 0;
}

}  // namespace tarry
