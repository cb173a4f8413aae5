#include "http/server/transport.h"

#include <unistd.h>

#include <algorithm>
#include <boost/asio/executor_work_guard.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/post.hpp>
#include <boost/asio/steady_timer.hpp>
#include <optional>
#include <utility>

#include "http/server/http_connection.h"
#include "http/server/server_loop.h"
#include "tarrymq/io/listening.h"
#include "tarrymq/runtime/limit_hits.h"
#include "tarrymq/runtime/log.h"

namespace tarry::http {

namespace asio = boost::asio;
using asio::ip::tcp;
using boost::system::error_code;

namespace {
constexpr auto kAcceptPause =
    std::chrono::milliseconds(100);                   // after a failed accept (out of descriptors)
/// Each check of the time limits visits every connection.
constexpr auto kCheckPause = std::chrono::milliseconds(5);
constexpr auto kSayAgain = std::chrono::seconds(10);  // that there are too many

/// Once a server's thread has ended, its workers and the stopping thread may all delete
/// connections.
std::recursive_mutex& after_stop_mutex() {
  static std::recursive_mutex mutex;
  return mutex;
}

/// Closes a passed client's socket unless a connection has taken it, even if the work that was to
/// do so is dropped at a stop.
struct ClientInTransit {
  explicit ClientInTransit(PassedClient passed) : client(std::move(passed)) {}
  ClientInTransit(const ClientInTransit&) = delete;
  ClientInTransit& operator=(const ClientInTransit&) = delete;
  ~ClientInTransit() {
    if (client.socket >= 0) ::close(client.socket);
  }
  PassedClient client;
};
}  // namespace

void Core::post(std::function<void()> work) {
  std::lock_guard lock(mutex_);
  if (!closed_) asio::post(io, std::move(work));
}

void Core::post_step(Task step) {
  const std::lock_guard lock(mutex_);
  if (!closed_) ServerLoop::post_step(io, std::move(step));
}

void Core::dispose(HttpConnection* connection) {
  {
    std::lock_guard lock(mutex_);
    if (!closed_) {
      return ServerLoop::post_step(io, [this, connection] {
        connections.erase(connection);
        delete connection;
      });
    }
  }
  const std::lock_guard lock(after_stop_mutex());
  connections.erase(connection);
  delete connection;
}

void Core::check_at(Time due) {
  if (due >= next_check_) return;
  next_check_ = due;
  check_timer_.expires_at(due);
  check_timer_.async_wait([this](error_code ec) {
    if (ec || next_check_ == Time::min()) return;
    const Time now = Time::clock::now();
    Time next = next_check_ = Time::max();
    for (HttpConnection* connection : connections) next = std::min(next, connection->check(now));
    check_at(std::max(next, now + kCheckPause));
  });
}

void Core::end_checks() {
  next_check_ = Time::min();
  check_timer_.cancel();
}

void Core::close() {
  std::lock_guard lock(mutex_);
  closed_ = true;
}

struct Transport::Impl {
  struct Listener {
    Listener(asio::io_context& io, const TlsContext* context)
        : acceptor(io), pause(io), tls(context) {}
    tcp::acceptor acceptor;
    asio::steady_timer pause;
    const TlsContext* tls;  // null: none
    bool failing = false;   // the last accept failed, and the log says so
  };

  Impl(const HttpSettings& settings, Api& api)
      : core(std::make_shared<Core>(settings, api)),
        until_stop(core->io.get_executor()),
        patience(core->io) {}

  /// Returns the port, which is any free one if 0 is wanted.
  Result<uint16_t, std::string> listen(uint16_t wanted, const char* setting, const TlsContext* tls);
  void accept(Listener& listener);
  void adopt(PassedClient& client);
  bool make_room();
  void stop_on_thread();
  void wait_for_connections(std::chrono::steady_clock::time_point deadline);

  std::shared_ptr<Core> core;
  asio::executor_work_guard<asio::io_context::executor_type> until_stop;
  asio::steady_timer patience;
  std::chrono::steady_clock::time_point say_again{};
  std::vector<std::unique_ptr<Listener>> listeners;
  uint16_t port = 0, tls_port = 0;
  std::optional<ServerLoop> loop;
};

Result<uint16_t, std::string> Transport::Impl::listen(uint16_t wanted, const char* setting,
                                                      const TlsContext* tls) {
  auto open = open_port(core->settings.binds, wanted, setting);
  if (!open) return open.error();
  for (Descriptor& socket : open->sockets) {
    listeners.push_back(std::make_unique<Listener>(core->io, tls));
    error_code ec;
    // The protocol does not matter, because the kernel tells the family of each address.
    (void)listeners.back()->acceptor.assign(tcp::v6(), socket.get(), ec);
    if (ec) return "cannot listen for HTTP: " + ec.message();
    socket.release();
  }
  return open->number;
}

void Transport::Impl::accept(Listener& listener) {
  listener.acceptor.async_accept(core->io, [this, &listener](error_code ec, Socket socket) {
    if (core->stopping || ec == asio::error::operation_aborted) return;
    if (ec) {
      if (!std::exchange(listener.failing, true))
        log_for("http")->warn("cannot accept a connection: {}; trying again", ec.message());
      listener.pause.expires_after(kAcceptPause);
      listener.pause.async_wait([this, &listener](error_code wait_error) {
        if (!wait_error && !core->stopping) accept(listener);
      });
      return;
    }
    listener.failing = false;
    accept(listener);  // first, so that an exception below does not end accepting
    if (make_room()) HttpConnection::begin(std::move(socket), core, listener.tls, nullptr);
  });
}

void Transport::Impl::adopt(PassedClient& client) {
  const TlsContext* tls = client.port == ClientPort::https ? core->settings.tls : nullptr;
  if (client.port == ClientPort::https && tls == nullptr) {
    log_for("http")->warn(
        "{} refused: it connected to the https_port of {}, but this node has none",
        client.peer_address, client.via_node.empty() ? "another node" : client.via_node);
    return;
  }
  if (core->stopping || !make_room()) return;
  Socket socket(core->io);
  error_code ec;
  // The protocol matters only for the socket's own addresses, which are not the client's.
  (void)socket.assign(tcp::v4(), client.socket, ec);
  if (ec) return log_for("http")->warn("cannot serve {}: {}", client.peer_address, ec.message());
  client.socket = -1;
  HttpConnection::begin(std::move(socket), core, tls, &client);
}

/// Those who let us wait shall not shut out those who would be served at once. False: there are
/// none, and the new connection is the one too many.
bool Transport::Impl::make_room() {
  if (core->connections.size() < core->settings.connections_max) return true;
  count_limit_hit(Limit::http_connections);
  const bool any = !core->waited_for.empty();
  if (any) core->waited_for.front()->abort();
  const auto now = std::chrono::steady_clock::now();
  if (now < say_again) return any;
  say_again = now + kSayAgain;
  log_for("http")->warn(
      "the limit of {} HTTP connections is reached; closed {}", core->connections.size(),
      any ? "the connection that had been idle or stalled the longest" : "the new connection");
  return any;
}

void Transport::Impl::stop_on_thread() {
  core->stopping = true;
  until_stop.reset();
  error_code ignored;  // a listener that is closed already is what we want
  for (auto& listener : listeners) {
    (void)listener->acceptor.close(ignored);
    listener->pause.cancel();
  }
  const std::vector<HttpConnection*> now(core->connections.begin(), core->connections.end());
  for (HttpConnection* connection : now) connection->finish();
  core->handshakes.let_all_go();
  wait_for_connections(std::chrono::steady_clock::now() +
                       std::chrono::milliseconds(core->settings.stop_patience_ms));
}

void Transport::Impl::wait_for_connections(std::chrono::steady_clock::time_point deadline) {
  if (core->connections.empty() || std::chrono::steady_clock::now() >= deadline) {
    core->end_checks();
    const std::vector<HttpConnection*> late(core->connections.begin(), core->connections.end());
    for (HttpConnection* connection : late) connection->abort();
    return;
  }
  patience.expires_after(std::chrono::milliseconds(2));
  patience.async_wait([this, deadline](error_code) { wait_for_connections(deadline); });
}

Transport::Transport(std::unique_ptr<Impl> impl) : impl_(std::move(impl)) {}

Result<std::unique_ptr<Transport>, std::string> Transport::start(const HttpSettings& settings,
                                                                 Api& api) {
  auto impl = std::make_unique<Impl>(settings, api);
  if (settings.plain) {
    const auto port = impl->listen(settings.port, settings.port_setting, nullptr);
    if (!port) return port.error();
    impl->port = *port;
  }
  if (settings.tls != nullptr) {
    const auto port = impl->listen(settings.tls_port, "https_port", settings.tls);
    if (!port) return port.error();
    impl->tls_port = *port;
  }
  if (impl->listeners.empty()) return std::string("HTTP: no address to listen on");
  for (auto& listener : impl->listeners) impl->accept(*listener);
  impl->loop.emplace(impl->core->io);
  return std::unique_ptr<Transport>(new Transport(std::move(impl)));
}

std::unique_ptr<Transport> Transport::start_without_listeners(const HttpSettings& settings,
                                                              Api& api) {
  auto impl = std::make_unique<Impl>(settings, api);
  impl->loop.emplace(impl->core->io);
  return std::unique_ptr<Transport>(new Transport(std::move(impl)));
}

Transport::~Transport() { stop(); }

void Transport::adopt(PassedClient client) {
  impl_->core->post([impl = impl_.get(), held = std::make_shared<ClientInTransit>(
                                             std::move(client))] { impl->adopt(held->client); });
}

void Transport::abort_clients_of(const std::string& node) {
  impl_->core->post([core = impl_->core.get(), node] {
    const std::vector<HttpConnection*> all(core->connections.begin(), core->connections.end());
    for (HttpConnection* connection : all) {
      if (connection->via_node() == node) connection->abort();
    }
  });
}

uint16_t Transport::port() const { return impl_->port; }
uint16_t Transport::tls_port() const { return impl_->tls_port; }

void Transport::stop() {
  if (!impl_->loop) return;
  impl_->core->post([impl = impl_.get()] { impl->stop_on_thread(); });
  impl_->loop.reset();
  const std::lock_guard lock(after_stop_mutex());
  impl_->core->close();
  impl_->core->io.restart();
  (void)impl_->core->io.poll();  // what was posted meanwhile lets go of its connection
}

}  // namespace tarry::http
