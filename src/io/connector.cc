#include "tarrymq/io/connector.h"

#include <cerrno>

#include "tarrymq/io/texts.h"

namespace tarry {
namespace {

constexpr int64_t kLookupTimeoutMs = 6'000;  // The resolver asks its second server after 5 s.

/// Returns the result of an attempt to connect that has ended.
int connect_error(int socket) {
  int error = 0;
  socklen_t size = sizeof error;
  if (::getsockopt(socket, SOL_SOCKET, SO_ERROR, &error, &size) != 0) return errno;
  if (error != 0 || local_end(socket) != remote_end(socket)) return error;
  // TCP has connected the socket to itself, which can happen when nothing listens on a local port.
  // A reset frees that port at once.
  reset_on_close(socket);
  return ECONNREFUSED;
}

}  // namespace

Connector::Connector(EventLoop& loop, const HostPort& where, int64_t timeout_ms, Done done,
                     AddressCheck check)
    : loop_(loop), timeout_ms_(timeout_ms), done_(std::move(done)), deadline_(loop) {
  deadline_.set(kLookupTimeoutMs, [this] {
    finish(LinkEnd{LinkEnd::Cause::unreachable, "cannot resolve the host name in time"});
  });
  lookup_.emplace(loop, where, [this, check = std::move(check)](const SocketAddresses& found) {
    if (!found) return finish(LinkEnd{LinkEnd::Cause::unreachable, found.error()});
    std::string refusal;
    for (const SocketAddress& address : *found) {
      std::string why = check ? check(address) : "";
      why.empty() ? addresses_.push_back(address) : refusal.swap(why);
    }
    if (addresses_.empty()) return finish(LinkEnd{LinkEnd::Cause::rejected, refusal});
    try_next_address();
  });
}

void Connector::try_next_address() {
  while (next_ < addresses_.size()) {
    const SocketAddress& address = addresses_[next_++];
    socket_ = Descriptor(
        ::socket(address.storage.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
    if (socket_ &&
        (::connect(socket_.get(), address.get(), address.size) == 0 || errno == EINPROGRESS)) {
      watch_.emplace(loop_, socket_.get());
      watch_->when(SocketWatch::Event::writable,
                   [this] { on_answer(connect_error(socket_.get())); });
      return deadline_.set(timeout_ms_, [this] { on_answer(ETIMEDOUT); });
    }
    if (errno == ECONNREFUSED) return on_answer(ECONNREFUSED);
    local_error_ = errno;
  }
  const int error = error_ != 0 ? error_ : local_error_;
  const auto cause = error == ECONNREFUSED                   ? LinkEnd::Cause::refused
                     : error == ECONNRESET || error == EPIPE ? LinkEnd::Cause::closed_by_peer
                                                             : LinkEnd::Cause::unreachable;
  finish(LinkEnd{cause, "cannot connect: " + error_text(error)});
}

void Connector::on_answer(int error) {
  watch_.reset();
  if (error == 0) return finish(std::move(socket_));
  socket_ = {};
  if (error_ == 0 || error != ECONNREFUSED) error_ = error;
  try_next_address();
}

void Connector::finish(Result<Descriptor, LinkEnd> result) {
  deadline_.cancel();
  lookup_.reset();
  std::exchange(done_, nullptr)(std::move(result));
}

}  // namespace tarry
