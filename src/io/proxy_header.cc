#include "tarrymq/io/proxy_header.h"

#include <algorithm>
#include <string_view>

#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry {
namespace {

namespace proxied_ip = boost::asio::ip;

constexpr std::string_view kTextStart = "PROXY ";
constexpr std::string_view kBinaryStart("\r\n\r\n\0\r\nQUIT\n", 12);
constexpr size_t kTextMin = 15, kTextMax = 107;  // with its CRLF
constexpr size_t kBinaryHead = 16;

ProxyHeader proxy_header_of_at_least(size_t size) { return {.size = size}; }

ProxyHeader malformed_proxy(std::string fault) {
  return {.status = ProxyHeader::Status::malformed, .fault = std::move(fault)};
}

bool may_begin(std::string_view text, std::string_view start) {
  const size_t n = std::min(text.size(), start.size());
  return text.substr(0, n) == start.substr(0, n);
}

/// Decimal, without a sign or zeros before it.
std::optional<uint16_t> port_in(std::string_view text) {
  if (text.size() > 1 && text.front() == '0') return std::nullopt;
  return whole_number<uint16_t>(text);
}

std::optional<proxied_ip::address> address_in(std::string_view text, bool v6) {
  boost::system::error_code ec;
  auto address = proxied_ip::make_address(std::string(text), ec);
  if (ec || address.is_v6() != v6 || text.find('%') != std::string_view::npos) return std::nullopt;
  return address;
}

/// "TCP4 192.0.2.1 198.51.100.1 5000 5672": what is between "PROXY " and CRLF.
ProxyHeader parse_proxy_line(std::string_view line, size_t size) {
  ProxyHeader header{ProxyHeader::Status::complete, size};
  if (line == "UNKNOWN" || line.starts_with("UNKNOWN ")) return header;
  constexpr size_t kFields = 5;
  const std::vector<std::string_view> words = split(line, " ");
  if (words.size() > kFields)
    return malformed_proxy("too many fields (expected a protocol, two addresses and two ports)");
  const bool v6 = words[0] == "TCP6";
  if (!v6 && words[0] != "TCP4")
    return malformed_proxy("the protocol is not TCP4, TCP6 or UNKNOWN");
  if (words.size() < kFields)
    return malformed_proxy("too few fields (expected a protocol, two addresses and two ports)");
  const auto source = address_in(words[1], v6), destination = address_in(words[2], v6);
  if (!source || !destination)
    return malformed_proxy("an address is not valid for " + std::string(words[0]));
  const auto from = port_in(words[3]), to = port_in(words[4]);
  if (!from || !to) return malformed_proxy("a port is not a number from 0 to 65535");
  header.connection = ProxiedConnection{{*source, *from}, {*destination, *to}};
  return header;
}

ProxyHeader parse_proxy_text(std::string_view text) {
  const size_t end = text.substr(0, kTextMax).find('\n');
  if (end == std::string_view::npos) {
    if (text.size() >= kTextMax) return malformed_proxy("the line is longer than 107 bytes");
    return proxy_header_of_at_least(
        std::max(kTextMin, text.size() + (text.back() == '\r' ? 1 : 2)));
  }
  if (text[end - 1] != '\r') return malformed_proxy("the line does not end with CRLF");
  return parse_proxy_line(text.substr(kTextStart.size(), end - 1 - kTextStart.size()), end + 1);
}

uint16_t port_at(std::string_view bytes, size_t at) {
  return load_be<uint16_t>(as_bytes(bytes).data() + at);
}

/// Reads two addresses and then their ports.
template <class Address>
ProxiedConnection connection_in(std::string_view bytes) {
  typename Address::bytes_type source, destination;
  constexpr size_t kSize = sizeof source;
  std::copy_n(bytes.data(), kSize, source.begin());
  std::copy_n(bytes.data() + kSize, kSize, destination.begin());
  return {{Address(source), port_at(bytes, 2 * kSize)},
          {Address(destination), port_at(bytes, 2 * kSize + 2)}};
}

/// Bytes 0-11 the signature, 12 version 2 and command, 13 family and protocol, 14-15 the length of
/// the rest (big endian); the rest: source and destination address, source and destination port,
/// then fields that are skipped.
ProxyHeader parse_proxy_binary(std::string_view bytes) {
  if (bytes.size() < kBinaryHead) return proxy_header_of_at_least(kBinaryHead);
  const auto command = static_cast<unsigned char>(bytes[12]),
             family = static_cast<unsigned char>(bytes[13]);
  const size_t length = port_at(bytes, 14);
  if (command >> 4 != 2) return malformed_proxy("the version is not 2");
  if ((command & 15) > 1) return malformed_proxy("the command is neither LOCAL nor PROXY");
  if (kBinaryHead + length > kProxyHeaderMax)
    return malformed_proxy("the header is longer than 4096 bytes");
  const bool local = (command & 15) == 0;
  const bool v4 = family == 0x11, v6 = family == 0x21;
  // The families end with UNIX sockets (3) and the transports with datagrams (2). Only TCP names a
  // client that the broker can use. For the others the specification says to use the real peer.
  if (!local && (family >> 4 > 3 || (family & 15) > 2))
    return malformed_proxy("the address family or the transport is unknown");
  const size_t needed = local ? 0 : v4 ? 12 : v6 ? 36 : 0;
  if (length < needed) return malformed_proxy("the header is too short for its addresses");
  if (bytes.size() < kBinaryHead + length) return proxy_header_of_at_least(kBinaryHead + length);
  ProxyHeader header{ProxyHeader::Status::complete, kBinaryHead + length};
  if (needed == 0) return header;
  const std::string_view rest = bytes.substr(kBinaryHead);
  header.connection = v4 ? connection_in<proxied_ip::address_v4>(rest)
                         : connection_in<proxied_ip::address_v6>(rest);
  return header;
}

}  // namespace

bool begins_like_proxy_header(ByteSpan bytes) {
  const std::string_view text = as_text(bytes);
  return may_begin(text, kTextStart) || may_begin(text, kBinaryStart);
}

ProxyHeader parse_proxy_header(ByteSpan bytes) {
  const std::string_view text = as_text(bytes);
  if (text.empty()) return proxy_header_of_at_least(kTextMin);
  if (!begins_like_proxy_header(bytes))
    return malformed_proxy("the connection does not start with a PROXY header");
  if (text.front() == kTextStart.front())
    return text.size() < kTextStart.size() ? proxy_header_of_at_least(kTextMin)
                                           : parse_proxy_text(text);
  return text.size() < kBinaryStart.size() ? proxy_header_of_at_least(kBinaryHead)
                                           : parse_proxy_binary(text);
}

}  // namespace tarry
