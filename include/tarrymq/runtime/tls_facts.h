#pragma once

#include <optional>
#include <string>

namespace tarry {

/// What came of a handshake. Immutable afterwards.
struct TlsFacts {
  std::string version, cipher;  // "TLSv1.3", "TLS_AES_256_GCM_SHA384"
  std::string server_name;      // that the client asked for (SNI), or ""
  std::string peer_subject, peer_issuer,
      peer_validity;  // of the client's certificate; "" without one
  std::optional<std::string>
      user;  // whom a checked certificate names, if that is wanted; "" if it names nobody
};

}  // namespace tarry
