#include "tarrymq/io/networks.h"

#include <algorithm>
#include <cstring>

#include "tarrymq/io/socket_address.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry {

namespace ip = boost::asio::ip;

ip::address unmapped(const ip::address& address) {
  if (!address.is_v6() || !address.to_v6().is_v4_mapped()) return address;
  return ip::make_address_v4(ip::v4_mapped, address.to_v6());
}

ip::address ip_of(const SocketAddress& address) {
  sockaddr_in v4{};
  sockaddr_in6 v6{};
  std::memcpy(&v4, &address.storage, sizeof v4);
  std::memcpy(&v6, &address.storage, sizeof v6);
  if (v4.sin_family == AF_INET) return ip::address_v4(ntohl(v4.sin_addr.s_addr));
  return unmapped(ip::address_v6(std::to_array(v6.sin6_addr.s6_addr)));
}

std::string neighbourhood_of(const std::string& text) {
  boost::system::error_code ec;
  const auto address = ip::make_address(text, ec);
  if (ec) return text;
  const auto plain = unmapped(address);
  return plain.is_v4() ? plain.to_string()
                       : ip::make_network_v6(plain.to_v6(), 64).canonical().to_string();
}

std::string Networks::add(std::string_view part) {
  const size_t slash = std::min(part.find('/'), part.size());
  boost::system::error_code ec;
  const auto address = ip::make_address(std::string(part.substr(0, slash)), ec);
  if (ec) return "'" + std::string(part) + "' is not a numeric IP address";
  const unsigned longest = address.is_v4() ? 32 : 128;
  const unsigned length = slash < part.size()
                              ? whole_number<unsigned>(part.substr(slash + 1)).value_or(longest + 1)
                              : longest;
  if (length > longest) {
    return "'" + std::string(part) + "': the prefix length must be from 0 to " +
           std::to_string(longest);
  }
  if (address.is_v4())
    v4_.push_back(ip::make_network_v4(address.to_v4(), static_cast<unsigned short>(length)));
  else
    v6_.push_back(ip::make_network_v6(address.to_v6(), static_cast<unsigned short>(length)));
  return {};
}

Result<Networks, std::string> Networks::parse(std::string_view text) {
  Networks networks;
  for (const std::string_view part : items_of(text, ",")) {
    if (std::string error = networks.add(part); !error.empty()) return error;
  }
  return networks;
}

bool Networks::contains(const ip::address& any) const {
  const ip::address address = unmapped(any);
  if (address.is_v4()) {
    return std::any_of(v4_.begin(), v4_.end(), [&](const ip::network_v4& network) {
      return (address.to_v4().to_uint() & network.netmask().to_uint()) ==
             network.network().to_uint();
    });
  }
  return std::any_of(v6_.begin(), v6_.end(), [&](const ip::network_v6& network) {
    return ip::make_network_v6(address.to_v6(), network.prefix_length()).network() ==
           network.network();
  });
}

}  // namespace tarry
