#include "net/greeting.h"

#include <sys/epoll.h>
#include <sys/socket.h>

#include <array>

#include "net/socket_state.h"
#include "net/tcp_link.h"
#include "tarrymq/io/proxy_header.h"
#include "tarrymq/io/texts.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr int64_t kRefusedMs = 2'000;  // for the peer to read why, and to close
constexpr size_t kPeekBytes = 512;
// A handshake has two or three steps, and a few more if its packets arrive apart. Further ones are
// not preferred and get no extra time, so a client gains nothing by sending single bytes.
constexpr uint64_t kUsualSteps = 6;
constexpr const char* kTooSlow = "the handshake did not finish within handshake_timeout_ms";

bool not_yet(ssize_t n) {
  return n < 0 && (errno == EAGAIN || errno == EWOULDBLOCK || errno == EINTR);
}

}  // namespace

Greeting::Greeting(LinkShard& links, Descriptor socket, const ListenerKind& kind,
                   Connection::Peer peer)
    : links_(links),
      kind_(kind),
      socket_(std::move(socket), [this](uint32_t) { go_on(); }),
      peer_(std::move(peer)),
      deadline_([this] {
        if (state_ == State::ending) return finish();
        refuse(kTooSlow);
      }) {}

Greeting::~Greeting() = default;

void Greeting::start(bool passed) {
  due_ = links_.shard().steady_now().plus_ms(links_.settings().handshake_timeout_ms);
  links_.shard().timers().schedule(deadline_, due_);
  if (kind_.proxy_sources == nullptr || kind_.proxy_sources->empty()) return begin_tls();
  boost::system::error_code ec;
  const auto from = boost::asio::ip::make_address(peer_.host, ec);
  const bool trusted = !passed && !ec && kind_.proxy_sources->contains(from);
  state_ = trusted ? State::proxy_header : State::looking_for_proxy;
  wait(EPOLLIN);
}

void Greeting::wait(uint32_t events) {
  if (socket_.watch(links_.shard(), events)) return;
  log_for("net")->warn("closed a new connection, because the kernel cannot watch its socket");
  finish();
}

void Greeting::go_on() {
  const auto self = shared_from_this();
  switch (state_) {
    case State::proxy_header:
      return read_proxy_header();
    case State::looking_for_proxy:
      return look_for_proxy_header();
    case State::tls:
      return join_line();
    case State::ending:
      return drain();
    case State::over:
      return;
  }
}

void Greeting::read_proxy_header() {
  // Looked at first and then taken, so that not a byte of what follows is.
  std::array<char, kPeekBytes> ahead;
  const ssize_t n = ::recv(socket_.get(), ahead.data(), ahead.size(), MSG_DONTWAIT | MSG_PEEK);
  if (not_yet(n)) return wait(EPOLLIN);
  if (n <= 0) return finish();
  const size_t before = header_.size();
  header_.append(ahead.data(), static_cast<size_t>(n));
  const ProxyHeader header = parse_proxy_header(as_bytes(header_));
  if (header.status == ProxyHeader::Status::malformed)
    return refuse("bad PROXY header: " + header.fault);
  const bool whole = header.status == ProxyHeader::Status::complete;
  const size_t taken = whole ? header.size - before : static_cast<size_t>(n);
  if (::recv(socket_.get(), ahead.data(), taken, MSG_DONTWAIT) != static_cast<ssize_t>(taken))
    return finish();
  if (!whole) return wait(EPOLLIN);
  if (header.connection) {
    const auto source = unmapped(header.connection->source.address);
    peer_.host = source.to_string();
    peer_.port = header.connection->source.port;
    peer_.local_host = unmapped(header.connection->destination.address).to_string();
    peer_.local_port = header.connection->destination.port;
    peer_.loopback = source.is_loopback();
  }
  header_ = {};
  begin_tls();
}

void Greeting::look_for_proxy_header() {
  std::array<std::byte, 12> ahead;
  const ssize_t n = ::recv(socket_.get(), ahead.data(), ahead.size(), MSG_DONTWAIT | MSG_PEEK);
  if (not_yet(n)) return wait(EPOLLIN);
  if (n <= 0) return finish();
  if (begins_like_proxy_header({ahead.data(), static_cast<size_t>(n)})) {
    return refuse(
        "received a PROXY header from an address that is not in proxy_protocol_trusted_sources");
  }
  begin_tls();
}

void Greeting::begin_tls() {
  if (kind_.tls == nullptr) return hand_over();
  state_ = State::tls;
  tls_ = TlsStream::begin(kind_.tls->new_session(), socket_.get());
  if (!tls_) return refuse("TLS handshake failed: not enough memory for a TLS session");
  wait(EPOLLIN);
}

/// Handshakes that have begun go first. Otherwise nobody of a crowd would get in before the last
/// one was answered, and all would hold the memory of a handshake at once.
void Greeting::join_line() {
  socket_.unwatch();
  deadline_.cancel();
  joined_ = links_.shard().steady_now();
  links_.handshakes().join(*this, steps_ > 0 && steps_ < kUsualSteps);
}

TlsStream::Step Greeting::shake_hands() {
  // Clients that give up and try again would fill the line with work for nobody.
  if (steps_ == 0 && socket_closed_by_peer(socket_.get())) return TlsStream::Step::failed;
  return tls_->shake_hands();
}

void Greeting::after_step(TlsStream::Step step) {
  const SteadyTime now = links_.shard().steady_now();
  if (steps_++ < kUsualSteps) due_.ns += now.ns - joined_.ns;  // The client was waiting for us.
  if (due_ < now && step != TlsStream::Step::done) return refuse(kTooSlow);
  links_.shard().timers().schedule(deadline_, due_);
  switch (step) {
    case TlsStream::Step::done:
      break;
    case TlsStream::Step::want_read:
      return wait(EPOLLIN);
    case TlsStream::Step::want_write:
      return wait(EPOLLOUT);
    case TlsStream::Step::failed:
      const int error = tls_->failure().error;
      return refuse("TLS handshake failed: " + (error == 0 ? "the client closed the connection"
                                                : error == EPROTO ? tls_->failure().text
                                                                  : error_text(error)));
  }
  peer_.tls = std::make_shared<const TlsFacts>(kind_.tls->facts_of(tls_->session()));
  hand_over();
}

void Greeting::hand_over() {
  auto self = shared_from_this();
  state_ = State::over;
  handed_over_ = true;
  deadline_.cancel();
  links_.begin(socket_.release(), std::move(peer_), std::move(tls_));
  links_.remove(*this);
}

void Greeting::refuse(const std::string& why) {
  log_for("net")->warn("{}:{} refused: {}", peer_.host, peer_.port, why);
  state_ = State::ending;
  (void)::shutdown(socket_.get(), SHUT_WR);  // The peer may be gone already.
  links_.shard().timers().schedule(deadline_, links_.shard().steady_now().plus_ms(kRefusedMs));
  drain();
}

/// What still comes is thrown away, so that no reset overtakes TLS' own word of why.
void Greeting::drain() {
  const ssize_t n = ::recv(socket_.get(), links_.buffer(), LinkShard::kReceiveBytes, MSG_DONTWAIT);
  if (n == 0 || (n < 0 && !not_yet(n))) return finish();
  wait(EPOLLIN);
}

void Greeting::finish() {
  if (state_ == State::over) return;
  auto self = shared_from_this();
  state_ = State::over;
  deadline_.cancel();
  socket_.close();
  links_.remove(*this);
}

}  // namespace tarry
