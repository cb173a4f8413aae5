#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/runtime/descriptor.h"
#include "tarrymq/runtime/result.h"

namespace tarry {

/// Puts an IPv6 address in brackets.
std::string host_and_port(const std::string& host, uint64_t port);

/// Turns addresses and host names into the numeric addresses to listen on, of which no two overlap.
/// It may block for seconds. The error names the host.
///
/// - A name stands for those of its addresses that this machine has, IPv4 first. "localhost" has
///   127.0.0.1 and ::1, whatever the resolver says.
/// - "::" includes 0.0.0.0 unless an IPv4 address is given, and is left out if there is no IPv6.
Result<std::vector<std::string>, std::string> addresses_to_listen_on(
    const std::vector<std::string>& hosts);

/// A port's listening sockets, one for each address. They do not block, and an exec closes them.
/// An IPv6 socket accepts only IPv6, so a client's address is never an IPv4-mapped one.
struct OpenPort {
  uint16_t number = 0;
  std::vector<Descriptor> sockets;
};

/// Listens on all of the numeric `addresses`. Port 0 takes one that is free on all of them. The
/// error is a line that names the address, the port's `setting` and the cause.
Result<OpenPort, std::string> open_port(const std::vector<std::string>& addresses, uint16_t port,
                                        std::string_view setting);

}  // namespace tarry
