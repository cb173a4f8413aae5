#pragma once

#include <cstdint>
#include <string>

namespace tarry {

/// Why a connection has ended, or could not be made.
struct LinkEnd {
  enum class Cause : uint8_t {
    closed_here,
    closed_by_peer,  // The peer closed or reset it, so its machine is alive.
    refused,         // The peer's machine answered that nothing listens there.
    unreachable,     // The attempt to connect timed out or found no route.
    rejected,        // The secret, the certificate, the cluster's name or a checksum was wrong.
  };
  Cause cause = Cause::closed_here;
  std::string text;  // for the log
};

}  // namespace tarry
