#include "net/link_shard.h"

#include <sys/socket.h>

#include <boost/asio/ip/tcp.hpp>

#include "net/greeting.h"
#include "net/tcp_link.h"

namespace tarry {
namespace {

/// Asio would call sprintf(), which is the dearest step of taking a new socket over.
std::string host_text(const boost::asio::ip::address& address) {
  if (!address.is_v4()) return address.to_string();
  std::string text;
  for (const unsigned byte : address.to_v4().to_bytes()) text.append(std::to_string(byte)) += '.';
  text.pop_back();
  return text;
}

/// Who is at the other end of a socket, as the kernel sees it.
Connection::Peer peer_of(int socket) {
  Connection::Peer peer;
  boost::asio::ip::tcp::endpoint end;
  const auto read_end = [&](auto ask) {
    auto size = static_cast<socklen_t>(end.capacity());
    return ask(socket, end.data(), &size) == 0;
  };
  if (read_end(::getpeername)) {
    const auto address = unmapped(end.address());
    peer.host = host_text(address);
    peer.port = end.port();
    peer.loopback = address.is_loopback();
  }
  if (read_end(::getsockname)) {
    peer.local_host = host_text(unmapped(end.address()));
    peer.local_port = end.port();
  }
  return peer;
}

}  // namespace

LinkShard::LinkShard(ConnectionHome& home, AccessPort& access, ConnectionList& list,
                     const SessionSettings& settings, LinkShards& shared, bool has_tls)
    : home_(home),
      access_(access),
      list_(list),
      settings_(settings),
      shared_(shared),
      buffer_(kReceiveBytes + kCopiedBytes),
      handshakes_(has_tls ? std::make_unique<HandshakeLine>(home.shard()) : nullptr) {}

LinkShard::~LinkShard() { abort_all(); }

void LinkShard::adopt(Descriptor socket, const ListenerKind& kind,
                      std::optional<Connection::Peer> passed) {
  Connection::Peer peer = passed ? *passed : peer_of(socket.get());
  if (kind.tls == nullptr && (kind.proxy_sources == nullptr || kind.proxy_sources->empty()))
    return begin(std::move(socket), std::move(peer), nullptr);
  auto greeting = std::make_shared<Greeting>(*this, std::move(socket), kind, std::move(peer));
  greetings_.emplace(greeting.get(), greeting);
  greeting->start(passed.has_value());
}

void LinkShard::begin(Descriptor socket, Connection::Peer peer, std::unique_ptr<TlsStream> tls) {
  auto link = std::make_shared<TcpLink>(*this, std::move(socket), std::move(tls));
  links_.emplace(link.get(), link);
  link->start(std::move(peer));
}

void LinkShard::catch_up(const std::shared_ptr<CatchUp>& progress) {
  for (const auto& [address, link] : links_) link->catch_up(progress);
}

void LinkShard::abort_all() {
  if (handshakes_) handshakes_->clear();
  while (!greetings_.empty()) {
    auto greeting = greetings_.begin()->second;
    greeting->finish();
  }
  while (!links_.empty()) {
    auto link = links_.begin()->second;
    link->finish_now();
  }
}

void LinkShard::abort_clients_of(const std::string& node) {
  for (const auto& [address, link] : links_) {
    if (link->via_node() == node) link->hang_up();
  }
}

std::shared_ptr<TcpLink> LinkShard::see_off(TcpLink& link) {
  ++shared_.departures;
  return std::move(links_.extract(&link).mapped());
}

void LinkShard::welcome(std::shared_ptr<TcpLink> link) {
  links_[link.get()] = link;
  ++shared_.arrivals;
}

void LinkShard::remove(TcpLink& link) {
  if (links_.erase(&link) > 0) shared_.open_links.fetch_sub(1, std::memory_order_relaxed);
}

/// Its socket is closed, or has become a link's.
void LinkShard::remove(Greeting& greeting) {
  if (greetings_.erase(&greeting) > 0 && !greeting.handed_over())
    shared_.open_links.fetch_sub(1, std::memory_order_relaxed);
}

}  // namespace tarry
