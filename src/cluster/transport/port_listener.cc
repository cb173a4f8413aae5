#include "cluster/transport/port_listener.h"

#include <netinet/in.h>

#include <cerrno>

#include "cluster/transport/texts.h"

namespace tarry::transport {

Result<Descriptor, std::string> open_port(const HostPort& where, bool ipv6_only) {
  // The client ports give "localhost" this meaning too.
  const auto addresses =
      resolve(where.host == "localhost" ? HostPort{"127.0.0.1", where.port} : where, false);
  if (!addresses) return addresses.error();
  int error = 0;
  for (const SocketAddress& address : *addresses) {
    const int family = address.storage.ss_family, on = 1, only = ipv6_only ? 1 : 0;
    Descriptor port(::socket(family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
    if (port && ::setsockopt(port.get(), SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) == 0 &&
        (family != AF_INET6 ||
         ::setsockopt(port.get(), IPPROTO_IPV6, IPV6_V6ONLY, &only, sizeof only) == 0) &&
        ::bind(port.get(), address.get(), address.size) == 0 &&
        ::listen(port.get(), SOMAXCONN) == 0)
      return port;
    error = errno;
    if (error == EADDRINUSE) break;  // Another address would hide the conflict.
  }
  return error_text(error);
}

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

}  // namespace tarry::transport
