#include "net/acceptor.h"

#include <poll.h>
#include <sys/socket.h>

#include <algorithm>

#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shard_handler.h"
#include "tarrymq/runtime/slices.h"

namespace tarry {
namespace {

constexpr int kAcceptsPerTurn = 32;
constexpr int64_t kAcceptSteps = Slice::kSteps / kAcceptsPerTurn;  // with the work of its own shard
constexpr int64_t kFirstBackOffMs = 50;
constexpr int64_t kLongestBackOffMs = 1'000;

}  // namespace

Acceptor::Acceptor(Shard& shard, boost::asio::ip::tcp::acceptor acceptor, Places places,
                   std::function<void(int)> on_socket)
    : shard_(shard),
      acceptor_(std::move(acceptor)),
      places_(std::move(places)),
      on_socket_(std::move(on_socket)),
      retry_([this] { wait(); }) {}

void Acceptor::start() { wait(); }

void Acceptor::stop() {
  stopped_ = true;
  retry_.cancel();
  boost::system::error_code ignored;  // closing what may be closed already
  acceptor_.close(ignored);
}

void Acceptor::wait() {
  if (stopped_) return;
  acceptor_.async_wait(
      boost::asio::ip::tcp::acceptor::wait_read,
      shard_handler([self = shared_from_this()](const boost::system::error_code& ec) {
        if (!ec && !self->stopped_) self->accept_some();
      }));
}

void Acceptor::accept_some() {
  for (int n = 0; n < kAcceptsPerTurn; ++n) {
    if (places_.full()) {
      if (!client_waits()) return wait();
      if (places_.make_room())
        return shard_.timers().schedule(retry_, shard_.steady_now().plus_ms(1));
    }
    int fd = ::accept4(acceptor_.native_handle(), nullptr, nullptr, SOCK_NONBLOCK | SOCK_CLOEXEC);
    if (fd >= 0) {
      back_off_ms_ = 0;
      shard_.spend(kAcceptSteps);
      on_socket_(fd);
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
  shard_.post_slice([weak = weak_from_this()] {
    if (const auto self = weak.lock(); self && !self->stopped_) self->accept_some();
  });
}

bool Acceptor::client_waits() {
  pollfd watched{acceptor_.native_handle(), POLLIN, 0};
  return ::poll(&watched, 1, 0) > 0;
}

void Acceptor::back_off(int error) {
  if (back_off_ms_ == 0) {
    log_for("net")->warn(
        "cannot accept new connections: {}; raise the open file limit or close some connections",
        boost::system::error_code(error, boost::system::system_category()).message());
  }
  back_off_ms_ = std::clamp(back_off_ms_ * 2, kFirstBackOffMs, kLongestBackOffMs);
  shard_.timers().schedule(retry_, shard_.steady_now().plus_ms(back_off_ms_));
}

}  // namespace tarry
