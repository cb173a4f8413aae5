#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "tarrymq/runtime/passed_client.h"

namespace tarry {
struct ProxiedConnection;
}

namespace tarry::transport {

/// Writes a client's port as one byte, its addresses as a header of the PROXY protocol 2, and the
/// name of the node that passes it on.
std::string encode_origin(const PassedClient& client);
/// The result has no socket. It is empty if `bytes` are malformed.
std::optional<PassedClient> decode_origin(std::string_view bytes);
void take_addresses(PassedClient& client, const ProxiedConnection& connection);

}  // namespace tarry::transport
