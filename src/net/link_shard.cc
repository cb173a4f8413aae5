#include "net/link_shard.h"

#include <fcntl.h>
#include <sys/socket.h>
#include <unistd.h>

#include <boost/asio/io_context.hpp>

#include "net/greeting.h"
#include "net/tcp_link.h"
#include "tarrymq/runtime/log.h"

namespace tarry {

Connection::Peer peer_of(const boost::asio::ip::tcp::socket& socket) {
  Connection::Peer peer;
  boost::system::error_code ec;
  if (auto remote = socket.remote_endpoint(ec); !ec) {
    const auto address = unmapped(remote.address());
    peer.host = address.to_string();
    peer.port = remote.port();
    peer.loopback = address.is_loopback();
  }
  if (auto local = socket.local_endpoint(ec); !ec) {
    peer.local_host = unmapped(local.address()).to_string();
    peer.local_port = local.port();
  }
  return peer;
}

LinkShard::LinkShard(ConnectionHome& home, AccessPort& access, ConnectionList& list,
                     const SessionSettings& settings, LinkShards& shared, bool has_tls)
    : home_(home),
      access_(access),
      list_(list),
      settings_(settings),
      shared_(shared),
      poller_(home.shard()),
      buffer_(kReceiveBytes + kCopiedBytes),
      handshakes_(has_tls ? std::make_unique<HandshakeLine>(home.shard()) : nullptr) {}

LinkShard::~LinkShard() { abort_all(); }

void LinkShard::adopt(int fd, const ListenerKind& kind, std::optional<Connection::Peer> passed) {
  using boost::asio::ip::tcp;
  sockaddr_storage address{};
  socklen_t length = sizeof address;
  // Gone already: nothing was promised to it.
  if (::getsockname(fd, reinterpret_cast<sockaddr*>(&address), &length) != 0) {
    ::close(fd);
    shared_.open_links.fetch_sub(1, std::memory_order_relaxed);
    return;
  }
  tcp::socket socket(home_.shard().io());
  boost::system::error_code ec;
  socket.assign(address.ss_family == AF_INET6 ? tcp::v6() : tcp::v4(), fd, ec);
  if (ec) {
    log_for("net")->warn("closed a new connection: {}", ec.message());
    ::close(fd);
    shared_.open_links.fetch_sub(1, std::memory_order_relaxed);
    return;
  }
  Connection::Peer peer = passed ? *passed : peer_of(socket);
  if (kind.tls == nullptr && (kind.proxy_sources == nullptr || kind.proxy_sources->empty()))
    return begin(std::move(socket), std::move(peer), nullptr);
  auto greeting = std::make_shared<Greeting>(*this, std::move(socket), kind, std::move(peer));
  greetings_.emplace(greeting.get(), greeting);
  greeting->start(passed.has_value());
}

void LinkShard::begin(boost::asio::ip::tcp::socket socket, Connection::Peer peer,
                      std::unique_ptr<TlsStream> tls) {
  auto link = std::make_shared<TcpLink>(*this, Descriptor(socket.release()), std::move(tls));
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
