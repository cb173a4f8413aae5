#include "tarrymq/net/listener.h"

#include <poll.h>
#include <sys/epoll.h>
#include <sys/socket.h>

#include <algorithm>
#include <atomic>
#include <deque>
#include <functional>
#include <memory>
#include <optional>

#include "net/link_shard.h"
#include "tarrymq/io/listening.h"
#include "tarrymq/io/socket_address.h"
#include "tarrymq/runtime/invariant.h"
#include "tarrymq/runtime/limit_hits.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/runtime/shard_socket.h"
#include "tarrymq/runtime/slices.h"
#include "tarrymq/session/shard_loads.h"

namespace tarry {
namespace {

/// One listening socket. Each accepted socket goes to `on_socket`. When the process is out of
/// descriptors it waits and tries again, longer each time.
/// Belongs to one shard, but may be made elsewhere before start() is posted.
class Acceptor : public std::enable_shared_from_this<Acceptor> {
 public:
  /// When `full` is true and a client waits, `make_room` is called. If it returns true, a place is
  /// being freed, and the client stays in the kernel's backlog until then.
  struct Places {
    std::function<bool()> full, make_room;
  };
  Acceptor(Shard& shard, Descriptor socket, Places places,
           std::function<void(Descriptor)> on_socket);
  void start() { wait(); }
  void stop();

 private:
  void wait();
  void accept_some();
  bool client_waits();
  void pause(int64_t ms);
  void back_off(int error);

  Shard& shard_;
  ShardSocket socket_;
  Places places_;
  std::function<void(Descriptor)> on_socket_;
  Timer retry_;
  int64_t back_off_ms_ = 0;
  bool stopped_ = false;
};

constexpr int kAcceptsPerTurn = 32;
constexpr int64_t kAcceptSteps = Slice::kSteps / kAcceptsPerTurn;  // with the work of its own shard
constexpr int64_t kFirstBackOffMs = 50;
constexpr int64_t kLongestBackOffMs = 1'000;

Acceptor::Acceptor(Shard& shard, Descriptor socket, Places places,
                   std::function<void(Descriptor)> on_socket)
    : shard_(shard),
      socket_(std::move(socket), [this](uint32_t) { accept_some(); }),
      places_(std::move(places)),
      on_socket_(std::move(on_socket)),
      retry_([this] { wait(); }) {}

void Acceptor::stop() {
  stopped_ = true;
  retry_.cancel();
  socket_.close();
}

void Acceptor::wait() {
  if (!stopped_ && !socket_.watch(shard_, EPOLLIN)) back_off(errno);
}

void Acceptor::accept_some() {
  for (int n = 0; n < kAcceptsPerTurn; ++n) {
    const bool full = places_.full();
    // An accept that finds nobody costs more than the question, because it makes a socket first.
    if ((n > 0 || full) && !client_waits()) return wait();
    if (full && places_.make_room()) return pause(1);
    Descriptor client(::accept4(socket_.get(), nullptr, nullptr, SOCK_NONBLOCK | SOCK_CLOEXEC));
    if (client) {
      back_off_ms_ = 0;
      shard_.spend(kAcceptSteps);
      on_socket_(std::move(client));
      continue;
    }
    switch (errno) {
      case EAGAIN:
        return wait();
      case EMFILE:
      case ENFILE:
      case ENOBUFS:
      case ENOMEM:
        return back_off(errno);
      default:  // the peer gave up before we came, or an error of its network: on to the next
        break;
    }
  }
  // The line waits for the other shards, so new sockets do not pile up in their mail.
  socket_.unwatch();
  shard_.post_slice([weak = weak_from_this()] {
    if (const auto self = weak.lock(); self && !self->stopped_) self->accept_some();
  });
}

bool Acceptor::client_waits() {
  pollfd watched{socket_.get(), POLLIN, 0};
  return ::poll(&watched, 1, 0) > 0;
}

void Acceptor::pause(int64_t ms) {
  socket_.unwatch();
  shard_.timers().schedule(retry_, shard_.steady_now().plus_ms(ms));
}

void Acceptor::back_off(int error) {
  if (back_off_ms_ == 0) {
    log_for("net")->warn(
        "cannot accept new connections: {}; raise the open file limit or close some connections",
        boost::system::error_code(error, boost::system::system_category()).message());
  }
  back_off_ms_ = std::clamp(back_off_ms_ * 2, kFirstBackOffMs, kLongestBackOffMs);
  pause(back_off_ms_);
}

Connection::Peer peer_of_passed(const PassedClient& client) {
  Connection::Peer peer;
  peer.host = client.peer_address;
  peer.port = client.peer_port;
  peer.local_host = client.local_address;
  peer.local_port = client.local_port;
  peer.via_node = client.via_node;
  boost::system::error_code ec;
  const auto address = boost::asio::ip::make_address(client.peer_address, ec);
  peer.loopback = !ec && unmapped(address).is_loopback();
  return peer;
}

}  // namespace

struct AmqpListener::Impl {
  SessionSettings settings;
  std::optional<ShardLoads> loads;
  LinkShards links;
  std::vector<std::shared_ptr<Acceptor>> acceptors;
  std::vector<std::unique_ptr<ListenerKind>> kinds;
  std::vector<uint16_t> ports;
  size_t next_shard = 0;  // the accepting shard's
  std::atomic<size_t> connections_max{SIZE_MAX};
  std::atomic<size_t> outgoing{0};       // the places of connections_max that links hold
  std::atomic<uint16_t> link_number{0};  // It stands for a port, so that names differ.
  SteadyTime said_full{};  // the accepting shard's: when a refusal was last logged

  /// A client of another node. It waits here while a blocked publisher is closed to make room.
  struct Passed {
    Descriptor socket;
    const ListenerKind* kind = nullptr;
    Connection::Peer peer;
  };
  // These belong to the accepting shard.
  std::deque<Passed> passed;
  Timer room_made{[this] { admit_passed(); }};
  bool accepting = true;

  Shard& first() { return links.all.front()->shard(); }

  void note_refusal() {
    constexpr int64_t kSayAgainMs = 10'000;
    count_limit_hit(Limit::connections);
    const SteadyTime now = first().steady_now();
    if (said_full.ns != 0 && now < said_full.plus_ms(kSayAgainMs)) return;
    said_full = now;
    const size_t held = outgoing;
    log_for("net")->warn(
        "closed a new connection: {} connections are already open and connections_max is {}{}",
        links.open_links.load(), connections_max.load(),
        held == 0
            ? ""
            : "; links hold the other " + std::to_string(held) +
                  ", and each of their ends on this broker is among the open connections too");
  }

  bool full() const {
    return links.open_links.load(std::memory_order_relaxed) +
               outgoing.load(std::memory_order_relaxed) >=
           connections_max.load(std::memory_order_relaxed);
  }

  /// Runs `step` on every shard, and then `done` on the accepting one. It does so again if a link
  /// may have slipped through by moving.
  void on_each_shard(const std::function<void(LinkShard&)>& step,
                     const std::function<void()>& done) {
    // This is behind the sockets that the accepting shard has handed out.
    first().post([this, step, done] {
      const auto end = [this, step, done, arrived = links.arrivals.load()] {
        links.departures == arrived ? done() : on_each_shard(step, done);
      };
      const auto left = std::make_shared<std::atomic<size_t>>(links.all.size());
      for (auto& one : links.all) {
        one->shard().post([this, &one, step, left, end] {
          step(*one);
          if (left->fetch_sub(1) == 1) first().post(end);
        });
      }
    });
  }

  void pass(Passed client) {
    first().post([this, client = std::move(client)]() mutable {
      if (!accepting) return;
      passed.push_back(std::move(client));
      if (passed.size() == 1) admit_passed();
    });
  }

  void admit_passed() {
    for (; !passed.empty(); passed.pop_front()) {
      if (full() && links.all.front()->list().close_a_stopped_publisher())
        return first().timers().schedule(room_made, first().steady_now().plus_ms(1));
      Passed& next = passed.front();
      hand_out(std::move(next.socket), next.kind, std::move(next.peer));
    }
  }

  void hand_out(Descriptor socket, const ListenerKind* kind,
                std::optional<Connection::Peer> peer = {}) {
    if (full()) return note_refusal();  // Before its header, AMQP has no word for that.
    // Here and not where it arrives, or a burst would be let in while its first sockets are on
    // their way.
    const size_t count = links.open_links.fetch_add(1, std::memory_order_relaxed) + 1;
    limit_socket_buffers(socket.get(), connection_memory.limit, count);
    LinkShard* to = links.all[next_shard++ % links.all.size()].get();
    if (&to->shard() == Shard::current())
      return to->adopt(std::move(socket), *kind, std::move(peer));
    to->shard().post([to, kind, socket = std::move(socket), peer = std::move(peer)]() mutable {
      to->adopt(std::move(socket), *kind, std::move(peer));
    });
  }
};

AmqpListener::AmqpListener(std::unique_ptr<Impl> impl) : impl_(std::move(impl)) {}
AmqpListener::~AmqpListener() = default;

Result<std::unique_ptr<AmqpListener>, std::string> AmqpListener::open(
    std::vector<ConnectionHome*> homes, AccessPort& access, ConnectionList& list,
    const SessionSettings& settings, const std::vector<ListenAddress>& addresses) {
  TARRY_INVARIANT(!homes.empty());
  auto impl = std::make_unique<Impl>();
  impl->settings = settings;
  if (homes.size() > 1) impl->settings.shard_loads = &impl->loads.emplace(homes);
  const bool has_tls =
      std::ranges::any_of(addresses, [](const auto& one) { return one.tls != nullptr; });
  for (ConnectionHome* home : homes) {
    impl->links.all.push_back(
        std::make_unique<LinkShard>(*home, access, list, impl->settings, impl->links, has_tls));
  }
  Shard& first = impl->first();
  const Acceptor::Places places{.full = [raw = impl.get()] { return raw->full(); },
                                .make_room = [&list] { return list.close_a_stopped_publisher(); }};
  for (const auto& address : addresses) {
    auto port = open_port(address.hosts, address.port, address.tls ? "amqps_port" : "amqp_port");
    if (!port) return port.error();
    impl->ports.push_back(port->number);
    impl->kinds.push_back(
        std::make_unique<ListenerKind>(ListenerKind{address.tls, address.proxy_sources}));
    for (Descriptor& socket : port->sockets) {
      impl->acceptors.push_back(std::make_shared<Acceptor>(
          first, std::move(socket), places,
          [raw = impl.get(), kind = impl->kinds.back().get()](Descriptor client) {
            raw->hand_out(std::move(client), kind);
          }));
    }
  }
  return std::unique_ptr<AmqpListener>(new AmqpListener(std::move(impl)));
}

const std::vector<uint16_t>& AmqpListener::ports() const { return impl_->ports; }

void AmqpListener::start() {
  for (auto& acceptor : impl_->acceptors) impl_->first().post([acceptor] { acceptor->start(); });
}

void AmqpListener::adopt(PassedClient client) {
  Descriptor socket(client.socket);
  if (client.port != ClientPort::amqp && client.port != ClientPort::amqps) return;
  const bool tls = client.port == ClientPort::amqps;
  const auto kind = std::find_if(impl_->kinds.begin(), impl_->kinds.end(),
                                 [&](const auto& one) { return (one->tls != nullptr) == tls; });
  if (kind == impl_->kinds.end()) {
    return log_for("net")->warn("{} refused: it connected to the {} of {}, but this node has none",
                                client.peer_address, tls ? "amqps_port" : "amqp_port",
                                client.via_node);
  }
  impl_->pass({std::move(socket), kind->get(), peer_of_passed(client)});
}

void AmqpListener::adopt_link(Descriptor socket, std::string owner) {
  static constexpr ListenerKind kPlain;
  Connection::Peer peer{.host = "link", .port = ++impl_->link_number, .loopback = true};
  peer.local_host = "local";
  peer.link_owner = std::move(owner);
  impl_->pass({std::move(socket), &kPlain, std::move(peer)});
}

void AmqpListener::abort_clients_of(const std::string& node) {
  impl_->on_each_shard([node](LinkShard& links) { links.abort_clients_of(node); }, [] {});
}

void AmqpListener::stop() {
  impl_->first().post([impl = impl_.get()] {
    impl->accepting = false;
    impl->room_made.cancel();
    impl->passed.clear();
  });
  for (auto& acceptor : impl_->acceptors) impl_->first().post([acceptor] { acceptor->stop(); });
}

std::shared_ptr<CatchUp> AmqpListener::catch_up() {
  auto progress = std::make_shared<CatchUp>();
  impl_->on_each_shard([progress](LinkShard& links) { links.catch_up(progress); },
                       [progress] { progress->end_one(); });
  return progress;
}

void AmqpListener::abort_all(std::function<void()> done) {
  impl_->on_each_shard([](LinkShard& links) { links.abort_all(); }, done);
}

void AmqpListener::set_connections_max(size_t count) { impl_->connections_max = count; }

void AmqpListener::set_outgoing(size_t count) { impl_->outgoing = count; }

size_t AmqpListener::open_links() const {
  return impl_->links.open_links.load(std::memory_order_relaxed);
}

}  // namespace tarry
