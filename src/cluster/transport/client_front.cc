#include "tarrymq/cluster/client_front.h"

#include <set>

#include "cluster/transport/greeter.h"
#include "cluster/transport/relay.h"
#include "tarrymq/io/port_listener.h"
#include "tarrymq/io/proxy_header.h"
#include "tarrymq/io/texts.h"
#include "tarrymq/runtime/limit_hits.h"

namespace tarry::transport {
namespace {

constexpr int64_t kFrontConnectMs = 1'500, kFrontGreetingMs = 5'000;
constexpr int64_t kFrontRetryMs = 25, kFrontRetryRejectedMs = 500;
constexpr size_t kFrontAttemptsMax = 32;  // The leader limits the greetings of all nodes together.
constexpr int64_t kIdleHttpClientMs = 1'000;
constexpr int kClientSilenceS = 600;

bool is_http_port(ClientPort port) { return port == ClientPort::http || port == ClientPort::https; }

const char* setting_of_port(ClientPort port) {
  if (is_http_port(port)) return port == ClientPort::http ? "http_port" : "https_port";
  return port == ClientPort::amqp ? "amqp_port" : "amqps_port";
}

struct FrontSetup {
  ClientFrontOptions options;
  Networks amqp_proxies, http_proxies;
  std::map<ClientPort, OpenPort> ports;
};

/// A client first has its PROXY header read if it comes from a load balancer. It is then held until
/// an attempt to reach the leader succeeds, and relayed from there on. None of its own bytes are
/// read while it is held, so any number of attempts may fail.
class PassingFront final : public ClientFront {
 public:
  PassingFront(FrontSetup setup, std::unique_ptr<EventLoop> loop)
      : loop_(std::move(loop)),
        options_(std::move(setup.options)),
        amqp_proxies_(std::move(setup.amqp_proxies)),
        http_proxies_(std::move(setup.http_proxies)),
        retry_(*loop_) {
    loop_->run_and_wait([&] {
      for (auto& [which, port] : setup.ports) {
        ports_[which] = port.number;
        for (Descriptor& socket : port.sockets) {
          listeners_.push_back(std::make_unique<PortListener>(
              *loop_, std::move(socket),
              [this, kind = which](Descriptor accepted) { admit(kind, std::move(accepted)); }));
        }
      }
    });
  }

  ~PassingFront() override { loop_->stop(); }

  uint16_t port(ClientPort which) const override {
    const auto found = ports_.find(which);
    return found == ports_.end() ? 0 : found->second;
  }

  void set_leader(std::optional<std::string> address) override {
    loop_->post([this, address = std::move(address)] { change_leader(address); });
  }

  void stop_listening() override {
    loop_->run_and_wait([this] {
      for (auto& listener : listeners_) {
        listener->accept_backlog();
        listener.reset();
      }
      listeners_.clear();
    });
  }

  void release_clients(std::function<void(PassedClient)> take) override {
    loop_->run_and_wait([&] {
      change_leader(std::nullopt);
      take_ = std::move(take);
      while (!waiting_.empty()) give_away(*waiting_.begin(), take_);
    });
  }

 private:
  struct Client {
    explicit Client(EventLoop& loop) : deadline(loop) {}
    PassedClient origin;
    SocketStream stream;
    LoopTimer deadline;
    std::string proxy_header;
    std::optional<SocketWatch> header_watch;
    int64_t held_since_ms = 0;
    std::unique_ptr<Greeter> attempt;
    std::unique_ptr<Relay> relay;
  };

  void admit(ClientPort which, Descriptor socket) {
    const bool http = is_http_port(which);
    const HostPort peer = remote_end(socket.get()), local = local_end(socket.get());
    if (peer.host.empty() || !make_room(http)) return;
    tune_connection(socket.get(), kClientSilenceS);
    const uint64_t id = next_id_++;
    Client& client = clients_.try_emplace(id, *loop_).first->second;
    ++count_of(http);
    client.origin = {-1, which, peer.host, local.host, peer.port, local.port, options_.node};
    client.stream = SocketStream(std::move(socket));
    boost::system::error_code ec;
    const auto address = boost::asio::ip::make_address(peer.host, ec);
    if (ec || !(http ? http_proxies_ : amqp_proxies_).contains(address)) return hold(id);
    client.header_watch.emplace(*loop_, client.stream.socket());
    client.deadline.set(options_.handshake_timeout_ms,
                        [this, id] { refuse(id, "its PROXY header did not arrive in time"); });
    read_proxy_header(id);
  }

  size_t& count_of(bool http) { return http ? http_count_ : amqp_count_; }

  bool make_room(bool http) {
    const size_t limit = http ? options_.http_connections_max : options_.amqp_connections_max;
    if (count_of(http) < limit) return true;
    count_limit_hit(http ? Limit::http_connections : Limit::connections);
    const bool made = http && close_idlest_http_client();
    log_.warn(std::string(made ? "closed an idle " : "closed a new ") + (http ? "HTTP" : "AMQP") +
              " connection because this node already passes on " + std::to_string(limit));
    return made;
  }

  bool close_idlest_http_client() {
    std::optional<uint64_t> idlest;
    int64_t oldest_ms = monotonic_ms() - kIdleHttpClientMs;
    for (const auto& [id, client] : clients_) {
      if (!client.relay || !is_http_port(client.origin.port)) continue;
      if (client.relay->active_ms() >= oldest_ms) continue;
      oldest_ms = client.relay->active_ms();
      idlest = id;
    }
    if (idlest) remove(*idlest);
    return idlest.has_value();
  }

  // It reads only as many bytes as the header is sure to have, because the rest is the leader's.
  void read_proxy_header(uint64_t id) {
    Client& client = clients_.at(id);
    std::string& bytes = client.proxy_header;
    ProxyHeader header = parse_proxy_header(as_bytes(bytes));
    while (header.status == ProxyHeader::Status::need_more) {
      std::vector<std::byte> room(header.size - bytes.size());
      const Transfer got = client.stream.read(room);
      if (got.end) return remove(id);
      if (got.bytes == 0) {
        return client.header_watch->when(SocketWatch::Event::readable,
                                         [this, id] { read_proxy_header(id); });
      }
      bytes += as_text({room.data(), got.bytes});
      header = parse_proxy_header(as_bytes(bytes));
    }
    if (header.status == ProxyHeader::Status::malformed)
      return refuse(id, "bad PROXY header: " + header.fault);
    if (header.connection) take_addresses(client.origin, *header.connection);
    std::string().swap(bytes);
    client.header_watch.reset();
    hold(id);
  }

  void hold(uint64_t id) {
    if (take_) return give_away(id, take_);
    clients_.at(id).held_since_ms = monotonic_ms();
    waiting_.insert(id);
    set_deadline(id);
    start_attempts();
  }

  void set_deadline(uint64_t id) {
    Client& client = clients_.at(id);
    const bool http = is_http_port(client.origin.port);
    const int64_t since_ms =
        http && !leader_ ? std::min(client.held_since_ms, leader_lost_ms_) : client.held_since_ms;
    client.deadline.set(since_ms + options_.hold_ms - monotonic_ms(), [this, id, http] {
      if (http) return give_away(id, options_.on_overdue_http);
      const std::string why = !leader_              ? "the cluster has no leader"
                              : last_error_.empty() ? "the leader does not answer"
                                                    : last_error_;
      refuse(id, "no leader took it within " + std::to_string(options_.hold_ms) + " ms: " + why);
    });
  }

  // Until the leader has taken a client, only the oldest one knocks.
  void start_attempts() {
    const size_t allowed = !leader_ || pausing_ ? 0 : serving_leader_ ? kFrontAttemptsMax : 1;
    while (attempts_ < allowed && !waiting_.empty()) {
      const uint64_t id = waiting_.extract(waiting_.begin()).value();
      Client& client = clients_.at(id);
      ++attempts_;
      client.attempt = std::make_unique<Greeter>(
          *loop_, *options_.credentials, kFrontGreetingMs,
          [this, id](Result<Greeted, LinkEnd> greeted) { on_attempt(id, std::move(greeted)); });
      client.attempt->dial(serving_leader_.value_or(*leader_), kFrontConnectMs, client.origin);
    }
  }

  void end_attempt(Client& client) {
    if (client.attempt) --attempts_;
    client.attempt.reset();
  }

  void on_attempt(uint64_t id, Result<Greeted, LinkEnd> greeted) {
    Client& client = clients_.at(id);
    end_attempt(client);
    if (!greeted) {
      waiting_.insert(id);
      return pause_after(greeted.error());
    }
    if (!serving_leader_) serving_leader_ = remote_end(greeted->stream.socket());
    last_error_.clear();
    client.deadline.cancel();
    client.relay = std::make_unique<Relay>(*loop_, std::move(client.stream),
                                           std::move(greeted->stream), [this, id] { remove(id); });
    start_attempts();
  }

  void pause_after(const LinkEnd& failure) {
    serving_leader_.reset();
    last_error_ = leader_->text() + ": " + failure.text;
    const bool rejected = failure.cause == LinkEnd::Cause::rejected;
    if (rejected) log_.warn("cannot pass clients on to the leader at " + last_error_);
    pausing_ = true;
    retry_.set(rejected ? kFrontRetryRejectedMs : kFrontRetryMs, [this] {
      pausing_ = false;
      start_attempts();
    });
  }

  void change_leader(const std::optional<std::string>& address) {
    const auto leader = address ? HostPort::parse(*address) : std::nullopt;
    if (address && !leader)
      log_.warn("the leader's address \"" + peer_text(*address) + "\" is not host:port");
    if (leader == leader_) return;
    leader_ = leader;
    leader_lost_ms_ = monotonic_ms();
    serving_leader_.reset();
    last_error_.clear();
    retry_.cancel();
    pausing_ = false;
    std::vector<uint64_t> passed;
    for (auto& [id, client] : clients_) {
      if (client.attempt) waiting_.insert(id);
      end_attempt(client);
      if (!client.relay) continue;
      client.relay->cut();
      passed.push_back(id);
    }
    for (const uint64_t id : passed) remove(id);
    for (const uint64_t id : waiting_) set_deadline(id);
    start_attempts();
  }

  void give_away(uint64_t id, const std::function<void(PassedClient)>& take) {
    Client& client = clients_.at(id);
    PassedClient passed = client.origin;
    passed.via_node.clear();
    if (take) passed.socket = client.stream.release().release();
    remove(id);
    if (take) take(std::move(passed));
  }

  void refuse(uint64_t id, const std::string& why) {
    Client& client = clients_.at(id);
    log_.warn("closed a connection from " + client.origin.peer_address + ": " + why);
    client.stream.discard_input();
    remove(id);
  }

  void remove(uint64_t id) {
    Client& client = clients_.at(id);
    --count_of(is_http_port(client.origin.port));
    end_attempt(client);
    waiting_.erase(id);
    clients_.erase(id);
    start_attempts();
  }

  const std::unique_ptr<EventLoop> loop_;
  const ClientFrontOptions options_;
  const Networks amqp_proxies_, http_proxies_;
  std::map<ClientPort, uint16_t> ports_;  // It does not change after the constructor.

  // The rest belongs to the loop.
  std::vector<std::unique_ptr<PortListener>> listeners_;
  std::function<void(PassedClient)> take_;
  std::optional<HostPort> leader_;
  std::optional<HostPort> serving_leader_;  // its numeric address, while it takes clients
  int64_t leader_lost_ms_ = monotonic_ms();
  std::string last_error_;
  LoopTimer retry_;
  bool pausing_ = false;
  uint64_t next_id_ = 0;
  std::map<uint64_t, Client> clients_;
  std::set<uint64_t> waiting_;  // the held clients without an attempt, oldest first
  size_t attempts_ = 0, amqp_count_ = 0, http_count_ = 0;
  ThrottledLog log_;
};

}  // namespace
}  // namespace tarry::transport

namespace tarry {

Result<std::unique_ptr<ClientFront>, std::string> ClientFront::open(ClientFrontOptions options) {
  auto amqp_proxies = Networks::parse(options.amqp_proxy_sources);
  if (!amqp_proxies) return "proxy_protocol_trusted_sources: " + amqp_proxies.error();
  auto http_proxies = Networks::parse(options.http_proxy_sources);
  if (!http_proxies) return "http_proxy_protocol_trusted_sources: " + http_proxies.error();
  transport::FrontSetup setup{
      std::move(options), std::move(*amqp_proxies), std::move(*http_proxies), {}};
  for (const auto& [which, number] : setup.options.ports) {
    auto port = open_port(setup.options.addresses, number, transport::setting_of_port(which));
    if (!port) return port.error();
    setup.ports.emplace(which, std::move(*port));
  }
  auto loop = EventLoop::start("tarry-front");
  if (!loop) return loop.error();
  return std::unique_ptr<ClientFront>(
      std::make_unique<transport::PassingFront>(std::move(setup), std::move(*loop)));
}

}  // namespace tarry
