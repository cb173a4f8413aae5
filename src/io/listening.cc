#include "tarrymq/io/listening.h"

#include <netdb.h>
#include <netinet/tcp.h>

#include <algorithm>
#include <boost/asio/ip/tcp.hpp>
#include <cerrno>
#include <cstring>
#include <system_error>

#include "tarrymq/io/networks.h"

namespace tarry {
namespace {

using IpAddress = boost::asio::ip::address;
using TcpEndpoint = boost::asio::ip::tcp::endpoint;

/// Returns 0 or the errno. `where` gets the port that was taken.
int bind_socket(Descriptor& socket, TcpEndpoint& where) {
  const int family = where.protocol().family(), on = 1;
  auto size = static_cast<socklen_t>(where.size());
  socket = Descriptor(::socket(family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
  const bool bound = socket &&
                     ::setsockopt(socket.get(), SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) == 0 &&
                     (family != AF_INET6 ||
                      ::setsockopt(socket.get(), IPPROTO_IPV6, IPV6_V6ONLY, &on, sizeof on) == 0) &&
                     ::bind(socket.get(), where.data(), size) == 0 &&
                     ::getsockname(socket.get(), where.data(), &size) == 0;
  return bound ? 0 : errno;
}

/// A segment on loopback may have 64 KiB. If a client's receive buffer is about as small, Linux can
/// hold a segment back for 200 ms because it does not fit the window, although the client has read
/// everything. Accepted connections inherit this limit. Ethernet's segments are far below it.
void limit_segment_size(int listener) {
  // Two of these fit one 64 KiB packet of the kernel's, which two of 32 KiB would not.
  constexpr int kSegmentBytes = 32'000;
  // Connections also work without this option.
  (void)::setsockopt(listener, IPPROTO_TCP, TCP_MAXSEG, &kSegmentBytes, sizeof kSegmentBytes);
}

bool is_foreign_address(const IpAddress& address) {
  Descriptor socket;
  TcpEndpoint where(address, 0);
  const int error = bind_socket(socket, where);
  return error != 0 && error != EADDRINUSE && error != EMFILE && error != ENFILE;
}

Result<std::vector<IpAddress>, std::string> own_addresses_of(const std::string& name) {
  std::vector<IpAddress> addresses;
  if (name == "localhost") {
    addresses = {boost::asio::ip::address_v4::loopback(), boost::asio::ip::address_v6::loopback()};
  } else {
    addrinfo hints{}, *found = nullptr;
    hints.ai_socktype = SOCK_STREAM;
    if (const int error = ::getaddrinfo(name.c_str(), nullptr, &hints, &found))
      return "cannot find the address of " + name + ": " + ::gai_strerror(error);
    for (const addrinfo* one = found; one != nullptr; one = one->ai_next) {
      TcpEndpoint where;
      std::memcpy(where.data(), one->ai_addr, std::min<size_t>(one->ai_addrlen, where.capacity()));
      addresses.push_back(unmapped(where.address()));
    }
    ::freeaddrinfo(found);
  }
  std::sort(addresses.begin(), addresses.end());
  const std::string first = addresses.front().to_string();
  std::erase_if(addresses, is_foreign_address);
  if (addresses.empty())
    return name + " has the address " + first + ", which is not this machine's";
  return {kAsValue, std::move(addresses)};
}

}  // namespace

std::string host_and_port(const std::string& host, uint64_t port) {
  const bool ipv6 = host.find(':') != std::string::npos;
  return (ipv6 ? "[" + host + "]" : host) + ":" + std::to_string(port);
}

Result<std::vector<std::string>, std::string> addresses_to_listen_on(
    const std::vector<std::string>& hosts) {
  std::vector<IpAddress> all;
  for (const std::string& host : hosts) {
    boost::system::error_code is_name;
    const IpAddress address = boost::asio::ip::make_address(host, is_name);
    const auto own = is_name ? own_addresses_of(host) : std::vector{unmapped(address)};
    if (!own) return own.error();
    all.insert(all.end(), own->begin(), own->end());
  }
  const IpAddress any_v4 = boost::asio::ip::address_v4(), any_v6 = boost::asio::ip::address_v6();
  if (std::ranges::count(all, any_v6) != 0) {
    if (std::ranges::none_of(all, &IpAddress::is_v4)) all.insert(all.begin(), any_v4);
    if (is_foreign_address(any_v6)) std::erase(all, any_v6);
  }
  std::vector<std::string> texts;
  for (const IpAddress& address : all) {
    const IpAddress& any = address.is_v4() ? any_v4 : any_v6;
    std::string text = (std::ranges::count(all, any) != 0 ? any : address).to_string();
    if (std::ranges::count(texts, text) == 0) texts.push_back(std::move(text));
  }
  return {kAsValue, std::move(texts)};
}

Result<OpenPort, std::string> open_port(const std::vector<std::string>& addresses, uint16_t port,
                                        std::string_view setting) {
  int further_tries = port == 0 ? 16 : 0;  // A port that is free on one address may not be on all.
  OpenPort open{port, {}};
  while (open.sockets.size() < addresses.size()) {
    const std::string& address = addresses[open.sockets.size()];
    boost::system::error_code malformed;
    TcpEndpoint where(boost::asio::ip::make_address(address, malformed), open.number);
    Descriptor& socket = open.sockets.emplace_back();
    int error = malformed ? EINVAL : bind_socket(socket, where);
    if (error == 0) limit_segment_size(socket.get());
    if (error == 0 && ::listen(socket.get(), SOMAXCONN) != 0) error = errno;
    if (error == 0) {
      open.number = where.port();
    } else if (error == EADDRINUSE && further_tries-- > 0) {
      open = {};
    } else {
      return "cannot listen on " + host_and_port(address, open.number) + " (" +
             std::string(setting) + "): " + std::generic_category().message(error);
    }
  }
  return open;
}

}  // namespace tarry
