#include "tarrymq/io/socket_address.h"

#include <absl/strings/ascii.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <unistd.h>

#include <algorithm>
#include <cstring>

#include "tarrymq/io/listening.h"
#include "tarrymq/io/networks.h"
#include "tarrymq/io/texts.h"
#include "tarrymq/runtime/bytes.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry {
namespace {

bool may_be_in_host(char c) {
  return absl::ascii_isalnum(c) || std::string_view(".-_:%").find(c) != std::string_view::npos;
}

HostPort end_of_socket(int socket, int (*ask)(int, sockaddr*, socklen_t*)) {
  SocketAddress end{{}, sizeof(sockaddr_storage)};
  if (ask(socket, reinterpret_cast<sockaddr*>(&end.storage), &end.size) != 0) return {};
  if (end.storage.ss_family != AF_INET && end.storage.ss_family != AF_INET6) return {};
  return {ip_of(end).to_string(), end.port()};
}

}  // namespace

std::optional<HostPort> HostPort::parse(std::string_view text,
                                        std::optional<uint16_t> default_port) {
  std::string_view name = text, rest;
  if (text.starts_with('[')) {
    const size_t close = text.find(']');
    if (close == std::string_view::npos) return std::nullopt;
    name = text.substr(1, close - 1);
    rest = text.substr(close + 1);
  } else if (std::count(text.begin(), text.end(), ':') == 1) {
    name = text.substr(0, text.find(':'));
    rest = text.substr(name.size());
  }
  if (name.empty() || !std::all_of(name.begin(), name.end(), may_be_in_host)) return std::nullopt;
  HostPort parsed{std::string(name), default_port.value_or(0)};
  if (name.find(':') != std::string_view::npos && !resolve(parsed, true)) return std::nullopt;
  if (rest.empty()) return default_port ? std::optional(parsed) : std::nullopt;
  const auto port = whole_number<uint16_t>(rest.substr(1));
  if (rest.front() != ':' || !port) return std::nullopt;
  return HostPort{parsed.host, *port};
}

std::string HostPort::text() const { return host_and_port(host, port); }

uint16_t SocketAddress::port() const {
  // IPv6 has its port at the same place.
  return load_be<uint16_t>(reinterpret_cast<const std::byte*>(&storage) +
                           offsetof(sockaddr_in, sin_port));
}

SocketAddresses resolve(const HostPort& where, bool numeric) {
  addrinfo hints{};
  hints.ai_flags = AI_NUMERICSERV | (numeric ? AI_NUMERICHOST : 0);
  hints.ai_socktype = SOCK_STREAM;
  addrinfo* found = nullptr;
  const std::string service = std::to_string(where.port);
  int error = ::getaddrinfo(where.host.c_str(), service.c_str(), &hints, &found);
  // These names mean this machine even in a container without a hosts file (RFC 6761).
  if (error != 0 && !numeric && ("." + in_lower_case(where.host)).ends_with(".localhost"))
    error = ::getaddrinfo(nullptr, service.c_str(), &hints, &found);
  if (error != 0) {
    const std::string cause = error == EAI_SYSTEM ? error_text(errno) : ::gai_strerror(error);
    return "cannot resolve the host name: " + cause;
  }
  std::vector<SocketAddress> addresses;
  for (const addrinfo* one = found; one != nullptr; one = one->ai_next) {
    SocketAddress& address = addresses.emplace_back();
    address.size = one->ai_addrlen;
    std::memcpy(&address.storage, one->ai_addr, one->ai_addrlen);
  }
  ::freeaddrinfo(found);
  return {kAsValue, std::move(addresses)};
}

HostPort local_end(int socket) { return end_of_socket(socket, ::getsockname); }
HostPort remote_end(int socket) { return end_of_socket(socket, ::getpeername); }

void tune_connection(int socket, int silence_s) {
  constexpr int kKeepAliveProbes = 3;
  // The connection also works without these options.
  const auto set = [socket](int level, int option, int value) {
    (void)::setsockopt(socket, level, option, &value, sizeof value);
  };
  set(IPPROTO_TCP, TCP_NODELAY, 1);
  set(SOL_SOCKET, SO_KEEPALIVE, 1);
  set(IPPROTO_TCP, TCP_KEEPIDLE, std::max(1, silence_s / 2));
  set(IPPROTO_TCP, TCP_KEEPINTVL, std::max(1, silence_s / 2 / kKeepAliveProbes));
  set(IPPROTO_TCP, TCP_KEEPCNT, kKeepAliveProbes);
}

void limit_socket_buffers(int fd, size_t memory_limit, size_t connections) {
  constexpr size_t kConnectionsMin = 8, kSelfTunedFrom = 2 << 20;
  // A smaller buffer would drop data that the window of the TCP handshake has already allowed.
  constexpr size_t kReceiveBufferMin = 64 << 10, kUnsentMin = 4 << 10;
  static const auto host_memory =
      static_cast<size_t>(::sysconf(_SC_PHYS_PAGES) * ::sysconf(_SC_PAGESIZE));
  // The kernel keeps all sockets within a tenth of the host's memory (net.ipv4.tcp_mem).
  if (host_memory / 10 <= memory_limit / 4) return;
  const size_t bytes = memory_limit / 32 / std::max(connections, kConnectionsMin);
  if (bytes >= kSelfTunedFrom) return;
  const auto receive =
      static_cast<int>(std::max(bytes, kReceiveBufferMin) / 2);  // Linux doubles it
  // Unlike SO_SNDBUF, this does not limit the data in flight to a client that reads.
  const auto unsent = static_cast<int>(std::max(bytes, kUnsentMin));
  // The connection also works without these options.
  (void)::setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &receive, sizeof receive);
  (void)::setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &unsent, sizeof unsent);
}

void reset_on_close(int socket) {
  const linger at_once{1, 0};
  (void)::setsockopt(socket, SOL_SOCKET, SO_LINGER, &at_once, sizeof at_once);
}

}  // namespace tarry
