#include "cluster/transport/client_origin.h"

#include "tarrymq/io/proxy_header.h"

namespace tarry::transport {
namespace {

constexpr size_t kViaNodeBytesMax = 255;

/// Returns the unspecified address for a text that is none, which never counts as loopback.
boost::asio::ip::address origin_address(const std::string& text) {
  boost::system::error_code ignored;
  return boost::asio::ip::make_address(text, ignored);
}

void append_address(std::string& out, const boost::asio::ip::address& address, bool as_v6) {
  const auto append = [&out](const auto& bytes) { out.append(bytes.begin(), bytes.end()); };
  if (address.is_v6()) return append(address.to_v6().to_bytes());
  if (as_v6) out.append(10, '\0').append(2, '\xff');
  append(address.to_v4().to_bytes());
}

void append_u16(std::string& out, uint16_t value) {
  out += static_cast<char>(value >> 8);
  out += static_cast<char>(value);
}

}  // namespace

std::string encode_origin(const PassedClient& client) {
  const auto source = origin_address(client.peer_address);
  const auto destination = origin_address(client.local_address);
  const bool v6 = source.is_v6() || destination.is_v6();
  std::string out(1, static_cast<char>(client.port));
  out.append("\r\n\r\n\0\r\nQUIT\n", 12);
  out += '\x21';                // version 2, command PROXY
  out += v6 ? '\x21' : '\x11';  // TCP over IPv6 or IPv4
  append_u16(out, v6 ? 36 : 12);
  append_address(out, source, v6);
  append_address(out, destination, v6);
  append_u16(out, client.peer_port);
  append_u16(out, client.local_port);
  return out + client.via_node.substr(0, kViaNodeBytesMax);
}

std::optional<PassedClient> decode_origin(std::string_view bytes) {
  if (bytes.empty()) return std::nullopt;
  PassedClient client;
  client.port = static_cast<ClientPort>(bytes.front());
  if (client.port < ClientPort::amqp || client.port > ClientPort::https) return std::nullopt;
  const ProxyHeader header = parse_proxy_header(as_bytes(bytes.substr(1)));
  if (!header.connection) return std::nullopt;
  client.via_node = bytes.substr(1 + header.size);
  take_addresses(client, *header.connection);
  return client;
}

void take_addresses(PassedClient& client, const ProxiedConnection& connection) {
  client.peer_address = unmapped(connection.source.address).to_string();
  client.peer_port = connection.source.port;
  client.local_address = unmapped(connection.destination.address).to_string();
  client.local_port = connection.destination.port;
}

}  // namespace tarry::transport
