#include "tarrymq/io/port_listener.h"

#include <cerrno>

#include "tarrymq/io/texts.h"

namespace tarry {

PortListener::PortListener(EventLoop& loop, Descriptor socket,
                           std::function<void(Descriptor)> on_socket)
    : socket_(std::move(socket)),
      watch_(loop, socket_.get()),
      pause_(loop),
      on_socket_(std::move(on_socket)) {
  watch_.when(SocketWatch::Event::readable, [this] { accept_and_wait(); });
}

void PortListener::accept_backlog() { accept_up_to(SOMAXCONN); }

int PortListener::accept_up_to(int count) {
  for (int n = 0; n < count; ++n) {
    Descriptor accepted(::accept4(socket_.get(), nullptr, nullptr, SOCK_NONBLOCK | SOCK_CLOEXEC));
    if (accepted) {
      on_socket_(std::move(accepted));
    } else if (errno != ECONNABORTED && errno != EINTR) {
      return errno;
    }
  }
  return 0;
}

void PortListener::accept_and_wait() {
  constexpr int kAcceptBatch = 16;
  constexpr int64_t kAcceptPauseMs = 100;
  const int error = accept_up_to(kAcceptBatch);
  if (error == 0 || error == EAGAIN)
    return watch_.when(SocketWatch::Event::readable, [this] { accept_and_wait(); });
  log_.warn("cannot accept connections on " + local_end(socket_.get()).text() + ": " +
            error_text(error) + "; trying again");
  pause_.set(kAcceptPauseMs, [this] { accept_and_wait(); });
}

}  // namespace tarry
