#include "tarrymq/cluster/tcp_network.h"

#include <pthread.h>
#include <sys/eventfd.h>

#include <list>
#include <map>
#include <mutex>

#include "cluster/transport/greeter.h"
#include "cluster/transport/relay.h"
#include "cluster/transport/socket_link.h"
#include "tarrymq/io/port_listener.h"
#include "tarrymq/io/texts.h"
#include "tarrymq/runtime/start_thread.h"

namespace tarry::transport {
namespace {

/// Its loop accepts, dials and greets, and runs the tunnels. An open link moves to its own thread.
class SocketNetwork final : public TcpNetwork {
 public:
  SocketNetwork(TcpNetworkOptions options, std::shared_ptr<NodeCredentials> credentials,
                std::unique_ptr<EventLoop> loop, OpenPort port)
      : options_(std::move(options)),
        credentials_(std::move(credentials)),
        loop_(std::move(loop)),
        port_(port.number) {
    loop_->run_and_wait([&] {
      for (Descriptor& listening : port.sockets) {
        listeners_.emplace_back(*loop_, std::move(listening),
                                [this](Descriptor socket) { greet(std::move(socket)); });
      }
    });
  }

  ~SocketNetwork() override {
    loop_->run_and_wait([this] { close_everything(); });
    loop_->stop();
    for (auto& [id, running] : links_) running.thread.join();
  }

  void accept(Acceptor acceptor) override {
    const std::lock_guard lock(acceptor_mutex_);
    acceptor_ = std::move(acceptor);
  }

  void dial(const std::string& address, std::shared_ptr<LinkReceiver> receiver) override {
    loop_->post([this, address, receiver = std::move(receiver)] { begin_dial(address, receiver); });
  }

  uint16_t port() const override { return port_; }

  void take_clients(std::function<void(PassedClient)> take) override {
    loop_->run_and_wait([&] { take_client_ = std::move(take); });
  }

  Result<void, std::string> reload_tls(const TlsSettings& settings) override {
    if (!options_.tls) return {};
    return credentials_->load_tls(settings);
  }

  void set_secrets(std::vector<std::string> secrets) override {
    credentials_->set_secrets(std::move(secrets));
  }

  std::shared_ptr<const NodeCredentials> credentials() const override { return credentials_; }

 private:
  struct Dial {
    std::shared_ptr<LinkReceiver> receiver;
    std::unique_ptr<Greeter> greeter;
  };
  struct Running {
    std::shared_ptr<SocketLink> link;  // null if the thread only reports a failure
    std::thread thread;
  };

  Acceptor acceptor() {
    const std::lock_guard lock(acceptor_mutex_);
    return acceptor_;
  }

  void greet(Descriptor socket) {
    if (!greetings_.empty() && greetings_.size() >= options_.greetings_max) {
      greetings_.erase(greetings_.begin());
      log_.warn("closed a connection to the cluster port because " +
                std::to_string(options_.greetings_max) + " have not proved the secret yet");
    }
    const uint64_t id = next_id_++;
    auto& greeter = greetings_[id] = std::make_unique<Greeter>(
        *loop_, *credentials_, options_.greeting_timeout_ms,
        [this, id, peer = remote_end(socket.get())](Result<Greeted, LinkEnd> greeted) {
          greetings_.erase(id);
          on_greeted(peer, std::move(greeted));
        });
    greeter->answer(std::move(socket), [this](bool client) {
      return client ? has_room_for_client() : acceptor() != nullptr;
    });
  }

  bool has_room_for_client() {
    if (!take_client_) return false;
    if (!options_.tls || tunnels_.size() < options_.tunnels_max) return true;
    log_.warn("other nodes have passed on " + std::to_string(tunnels_.size()) +
              " clients, which is the most that the limit of open files allows with cluster_tls");
    return false;
  }

  void on_greeted(const HostPort& peer, Result<Greeted, LinkEnd> greeted) {
    if (greeted && greeted->client) return admit_client(std::move(*greeted));
    if (greeted) return start_link(peer.text(), std::move(greeted->stream), nullptr);
    // Health checks connect and close without a word, which is not worth a line.
    const LinkEnd end = greeted.error();
    if (end.cause == LinkEnd::Cause::rejected || end.cause == LinkEnd::Cause::unreachable)
      log_.warn("refused a connection from " + peer.host + " to the cluster port: " + end.text);
  }

  void admit_client(Greeted greeted) {
    if (!take_client_) return;
    PassedClient& client = *greeted.client;
    if (greeted.stream.tls() == nullptr) {
      client.socket = greeted.stream.release().release();
      return take_client_(std::move(client));
    }
    int ends[2] = {-1, -1};
    if (::socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, ends) != 0)
      return log_.warn("cannot take a client from another node: " + error_text(errno));
    const uint64_t id = next_id_++;
    tunnels_[id] = std::make_unique<Relay>(*loop_, std::move(greeted.stream),
                                           SocketStream(Descriptor(ends[0])),
                                           [this, id] { tunnels_.erase(id); });
    client.socket = ends[1];
    take_client_(std::move(client));
  }

  void begin_dial(const std::string& address, const std::shared_ptr<LinkReceiver>& receiver) {
    if (listeners_.empty()) return;  // The destructor has begun.
    const auto where = HostPort::parse(address);
    if (!where) {
      return report(receiver, peer_text(address),
                    {LinkEnd::Cause::unreachable, "the address is not of the form host:port"});
    }
    const uint64_t id = next_id_++;
    Dial& dialing = dials_[id];
    dialing.receiver = receiver;
    dialing.greeter = std::make_unique<Greeter>(
        *loop_, *credentials_, options_.greeting_timeout_ms,
        [this, id, address](Result<Greeted, LinkEnd> greeted) {
          auto taker = std::move(dials_.extract(id).mapped().receiver);
          if (!greeted) return report(taker, address, greeted.error());
          start_link(address, std::move(greeted->stream), taker);
        });
    dialing.greeter->dial(*where, options_.connect_timeout_ms, std::nullopt);
  }

  /// Without a receiver, the link asks the acceptor for one.
  void start_link(const std::string& peer, SocketStream stream,
                  const std::shared_ptr<LinkReceiver>& receiver) {
    Descriptor wake(::eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC));
    std::string error = wake ? "" : error_text(errno);
    if (wake) {
      auto link = std::make_shared<SocketLink>(std::move(stream), std::move(wake), peer);
      error = run_on_own_thread(link, [link, receiver, make = acceptor()] {
        const auto taker = receiver || !make ? receiver : make();
        if (taker) link->run(*taker);
      });
    }
    if (error.empty()) return;
    if (receiver) return report(receiver, peer, {LinkEnd::Cause::closed_here, error});
    log_.warn("cannot accept a link from another node: " + error);
  }

  /// Tells a receiver that its link could not be opened. That call may block, like any other.
  void report(const std::shared_ptr<LinkReceiver>& receiver, const std::string& peer, LinkEnd end) {
    end.text = peer + ": " + end.text;
    const auto tell = [receiver, end] { receiver->on_close(end); };
    if (!run_on_own_thread(nullptr, tell).empty()) tell();
  }

  /// Returns "" or why there is no thread.
  std::string run_on_own_thread(std::shared_ptr<SocketLink> link, std::function<void()> work) {
    const uint64_t id = next_id_++;
    auto thread = start_thread([this, id, work = std::move(work)]() mutable {
      ::pthread_setname_np(::pthread_self(), "tarry-link");
      std::exchange(work, nullptr)();
      loop_->post([this, id] { links_.extract(id).mapped().thread.join(); });
    });
    if (!thread) return thread.error();
    links_.emplace(id, Running{std::move(link), std::move(*thread)});
    return {};
  }

  // The port closes first, so that a peer whose link ends is refused when it dials again.
  void close_everything() {
    listeners_.clear();
    greetings_.clear();
    for (auto& [id, tunnel] : tunnels_) tunnel->cut();
    tunnels_.clear();
    for (auto& [id, running] : links_) {
      if (running.link) running.link->close();
    }
    for (auto& [id, dialing] : dials_) {
      report(dialing.receiver, "a new link",
             {LinkEnd::Cause::closed_here, "this node closed the connection"});
    }
    dials_.clear();
  }

  const TcpNetworkOptions options_;
  const std::shared_ptr<NodeCredentials> credentials_;
  const std::unique_ptr<EventLoop> loop_;
  const uint16_t port_;
  std::mutex acceptor_mutex_;
  Acceptor acceptor_;

  // The rest belongs to the loop.
  std::list<PortListener> listeners_;
  std::function<void(PassedClient)> take_client_;
  uint64_t next_id_ = 0;
  std::map<uint64_t, std::unique_ptr<Greeter>> greetings_;
  std::map<uint64_t, Dial> dials_;
  std::map<uint64_t, Running> links_;
  std::map<uint64_t, std::unique_ptr<Relay>> tunnels_;
  ThrottledLog log_;
};

}  // namespace
}  // namespace tarry::transport

namespace tarry {

Result<std::unique_ptr<TcpNetwork>, std::string> TcpNetwork::open(
    const TcpNetworkOptions& options) {
  if (options.secrets.empty()) return std::string("the secret in cluster_secret_file is empty");
  auto credentials = std::make_shared<NodeCredentials>(options.cluster_name, options.secrets);
  if (options.tls) {
    if (const auto loaded = credentials->load_tls(*options.tls); !loaded) return loaded.error();
  }
  auto port = open_port(options.addresses, options.port, "cluster_bind");
  if (!port) return port.error();
  auto loop = EventLoop::start("tarry-cluster");
  if (!loop) return loop.error();
  return std::unique_ptr<TcpNetwork>(std::make_unique<transport::SocketNetwork>(
      options, std::move(credentials), std::move(*loop), std::move(*port)));
}

}  // namespace tarry
