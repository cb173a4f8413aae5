#include "tarrymq/io/connector.h"

#include <algorithm>
#include <atomic>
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

/// Lets IPv4 and IPv6 take turns, since a network often loses all packets of one of them.
void alternate_families(std::vector<SocketAddress>& addresses) {
  for (auto at = addresses.begin(); at != addresses.end(); ++at) {
    const auto other = std::find_if(at + 1, addresses.end(), [at](const SocketAddress& address) {
      return address.storage.ss_family != at->storage.ss_family;
    });
    if (other == addresses.end()) return;
    std::rotate(at + 1, other, other + 1);
  }
}

/// The owners of connectors count one socket for each, so all others share a small allowance.
constexpr int kExtraSocketsMax = 16;
std::atomic<int> extra_sockets{0};

}  // namespace

Connector::Attempt::Attempt(EventLoop& loop, Descriptor connecting, bool is_extra)
    : socket(std::move(connecting)),
      watch(std::in_place, loop, socket.get()),
      deadline(loop),
      extra(is_extra) {
  if (extra) ++extra_sockets;
}

Connector::Attempt::~Attempt() {
  if (extra) --extra_sockets;
}

Connector::Connector(EventLoop& loop, const HostPort& where, int64_t timeout_ms, Done done,
                     AddressCheck check)
    : loop_(loop), timeout_ms_(timeout_ms), done_(std::move(done)), timer_(loop) {
  timer_.set(kLookupTimeoutMs, [this] {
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
    alternate_families(addresses_);
    try_next_address();
  });
}

void Connector::try_next_address() {
  constexpr int64_t kHeadStartMs = 250;
  constexpr size_t kAtOnce = 3;
  while (next_ < addresses_.size()) {
    timer_.set(kHeadStartMs, [this] { try_next_address(); });
    // The first address keeps its whole time, and the others make room for those after them.
    if (attempts_.size() >= (extra_sockets < kExtraSocketsMax ? kAtOnce : 2)) {
      attempts_.erase(std::next(attempts_.begin()));
      error_ = ETIMEDOUT;
    }
    if (!attempts_.empty() && extra_sockets >= kExtraSocketsMax) return;
    const SocketAddress& address = addresses_[next_++];
    Descriptor socket(
        ::socket(address.storage.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
    if (socket &&
        (::connect(socket.get(), address.get(), address.size) == 0 || errno == EINPROGRESS)) {
      const auto at =
          attempts_.emplace(attempts_.end(), loop_, std::move(socket), !attempts_.empty());
      at->watch->when(SocketWatch::Event::writable,
                      [this, at] { on_answer(at, connect_error(at->socket.get())); });
      return at->deadline.set(timeout_ms_, [this, at] { on_answer(at, ETIMEDOUT); });
    }
    if (errno != ECONNREFUSED) local_error_ = errno;
    if (errno == ECONNREFUSED && error_ == 0) error_ = ECONNREFUSED;
  }
  if (!attempts_.empty()) return;
  const int error = error_ != 0 ? error_ : local_error_;
  const auto cause = error == ECONNREFUSED                   ? LinkEnd::Cause::refused
                     : error == ECONNRESET || error == EPIPE ? LinkEnd::Cause::closed_by_peer
                                                             : LinkEnd::Cause::unreachable;
  finish(LinkEnd{cause, "cannot connect: " + error_text(error)});
}

void Connector::on_answer(std::list<Attempt>::iterator attempt, int error) {
  attempt->watch.reset();
  if (error == 0) return finish(std::move(attempt->socket));
  attempts_.erase(attempt);
  if (error_ == 0 || error != ECONNREFUSED) error_ = error;
  try_next_address();
}

void Connector::finish(Result<Descriptor, LinkEnd> result) {
  timer_.cancel();
  lookup_.reset();
  attempts_.clear();
  std::exchange(done_, nullptr)(std::move(result));
}

}  // namespace tarry
