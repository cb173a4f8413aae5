#pragma once

#include <cstdint>
#include <string>

namespace tarry {

/// Puts an IPv6 address in brackets.
std::string host_and_port(const std::string& host, uint64_t port);

/// Returns "" if a listener could bind there now, or else an error line that names `setting` and
/// the cause. The probe releases the port at once.
std::string probe_port(const std::string& host, uint16_t port, const char* setting);

}  // namespace tarry
