#include "http/server/local_names.h"

#include <ifaddrs.h>
#include <netdb.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <fstream>

#include "tarrymq/io/networks.h"
#include "tarrymq/runtime/text.h"

namespace tarry::http {
namespace {

/// Returns the host in lower case, without a port, brackets or a final dot.
std::string bare_host(std::string_view host) {
  const size_t last = host.find_last_not_of("0123456789");
  if (last != host.npos && host[last] == ':' && (last == host.find(':') || host[last - 1] == ']'))
    host = host.substr(0, last);
  if (host.starts_with('[') && host.ends_with(']')) host = host.substr(1, host.size() - 2);
  if (host.size() > 1 && host.ends_with('.')) host.remove_suffix(1);
  return in_lower_case(host);
}

bool is_loopback_text(const std::string& text) {
  boost::system::error_code error;
  const auto address = boost::asio::ip::make_address(text, error);
  return !error && unmapped(address).is_loopback();
}

}  // namespace

LocalNames::LocalNames(const std::vector<std::string>& allowed) {
  std::array<char, NI_MAXHOST> text{};
  if (::gethostname(text.data(), text.size() - 1) == 0) {
    const std::string name = bare_host(text.data());
    names_.insert({name, name.substr(0, name.find('.'))});
  }
  if (ifaddrs* interfaces = nullptr; ::getifaddrs(&interfaces) == 0) {
    for (const ifaddrs* at = interfaces; at != nullptr; at = at->ifa_next) {
      if (at->ifa_addr == nullptr) continue;
      const socklen_t size =
          at->ifa_addr->sa_family == AF_INET ? sizeof(sockaddr_in) : sizeof(sockaddr_in6);
      if (::getnameinfo(at->ifa_addr, size, text.data(), text.size(), nullptr, 0, NI_NUMERICHOST) ==
          0)
        names_.insert(text.data());
    }
    ::freeifaddrs(interfaces);
  }
  add_names_of_hosts_file();
  for (const std::string& name : allowed) {
    if (name.starts_with('*'))
      endings_.push_back(bare_host(name.substr(1)));
    else
      names_.insert(bare_host(name));
  }
}

void LocalNames::add_names_of_hosts_file() {
  constexpr size_t kNamesMax = 1'000;  // An ad blocker's list has a hundred thousand.
  std::ifstream file("/etc/hosts");
  for (std::string line; std::getline(file, line);) {
    const auto words = items_of(std::string_view(line).substr(0, line.find('#')), kWhiteSpace);
    if (words.empty() || !contains(words[0])) continue;
    for (const std::string_view word : std::span(words).subspan(1)) {
      if (names_.size() >= kNamesMax) return;
      names_.insert(bare_host(word));
    }
  }
}

bool LocalNames::contains(std::string_view host, std::string_view via_node) const {
  if (host.empty()) return true;  // A browser always sends one.
  const std::string name = bare_host(host);
  if (!via_node.empty() && name == bare_host(via_node)) return true;
  return names_.contains(name) || is_loopback_text(name) ||
         std::ranges::any_of(endings_, [&](const std::string& end) { return name.ends_with(end); });
}

}  // namespace tarry::http
