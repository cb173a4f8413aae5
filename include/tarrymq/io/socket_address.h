#pragma once

#include <sys/socket.h>

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/runtime/result.h"

namespace tarry {

/// A host's name or numeric address, without brackets, and a port.
struct HostPort {
  std::string host;
  uint16_t port = 0;

  /// Parses "host:port" or "[IPv6 address]:port". The port may be missing if there is a default.
  static std::optional<HostPort> parse(std::string_view text,
                                       std::optional<uint16_t> default_port = {});
  std::string text() const;
  bool operator==(const HostPort&) const = default;
};

struct SocketAddress {
  sockaddr_storage storage{};
  socklen_t size = 0;

  const sockaddr* get() const { return reinterpret_cast<const sockaddr*>(&storage); }
  uint16_t port() const;
};

using SocketAddresses = Result<std::vector<SocketAddress>, std::string>;

/// Looks a host up, which may block for seconds. With `numeric`, it fails for a name instead.
SocketAddresses resolve(const HostPort& where, bool numeric);

/// These return an empty host if the socket has no such end. An IPv4 address that came over an IPv6
/// socket is given as IPv4.
HostPort local_end(int socket);
HostPort remote_end(int socket);

/// What is one customer's: the IPv4 address itself, of an IPv6 address its first 64 bits.
/// `address`: as text; what is no address stays as it is.
std::string neighbourhood_of(const std::string& address);

/// Turns off Nagle's algorithm, and lets the kernel notice a dead peer after about `silence_s`.
void tune_connection(int socket, int silence_s);
/// Limits the kernel's buffers of a new socket, because they count towards a container's memory.
/// The more `connections` are open, the less it gets (docs/internals/budgets.md).
void limit_socket_buffers(int fd, size_t memory_limit, size_t connections);
/// Makes close() reset the connection and drop the bytes that are not sent yet.
void reset_on_close(int socket);

}  // namespace tarry
