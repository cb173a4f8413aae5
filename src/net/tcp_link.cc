#include "net/tcp_link.h"

#include <netinet/tcp.h>
#include <sys/epoll.h>
#include <sys/socket.h>

#include "net/socket_state.h"
#include "tarrymq/runtime/invariant.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

// How long a peer may take to read our last bytes, and to close its side afterwards.
constexpr int64_t kFlushMs = 5'000;
constexpr int64_t kDrainMs = 2'000;
constexpr int64_t kSocketCloseSteps = 32;

bool would_block(int error) { return error == EAGAIN || error == EWOULDBLOCK || error == EINTR; }

}  // namespace

TcpLink::TcpLink(LinkShard& links, Descriptor socket, std::unique_ptr<TlsStream> tls)
    : links_(&links),
      socket_(std::move(socket), [this](uint32_t events) { on_ready(events); }),
      tls_(std::move(tls)),
      close_timer_([this] { finish(); }) {}

TcpLink::~TcpLink() = default;

void TcpLink::start(Connection::Peer peer) {
  const int on = 1;  // The link also works without these options.
  (void)::setsockopt(socket_.get(), IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
  (void)::setsockopt(socket_.get(), SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
  via_node_ = peer.via_node;
  connection_ = Connection::create(links_->home(), links_->access(), links_->settings(),
                                   std::move(peer), *this, links_->list());
  more_there_ = tls_ != nullptr;  // came with the end of the handshake, perhaps
  read_on();
}

void TcpLink::watch(uint32_t events) {
  if (state_ == State::closed) events = 0;
  if (!socket_.watch(links_->shard(), events) && !failed_) {
    log_for("net")->warn("closed a connection, because the kernel cannot watch its socket");
    abort();
  }
}

void TcpLink::on_ready(uint32_t events) {
  const auto self = shared_from_this();
  if ((events & ~EPOLLIN) != 0 && (socket_.watched() & EPOLLOUT) != 0) {
    watch(socket_.watched() & ~EPOLLOUT);
    request_flush();
  }
  if (events != EPOLLOUT) on_readable();
}

void TcpLink::on_readable() {
  if (state_ == State::draining) return drain();
  if (state_ != State::open || !reading_) return watch(socket_.watched() & ~EPOLLIN);
  const uint64_t turn = links_->shard().turn_number();
  if (std::exchange(read_in_turn_, turn) == turn) return;
  more_there_ = receive();
  read_wanted_ = true;
  request_flush();
}

/// One bite of a connection in a turn: what it brought is handed on before there is more, or a
/// publisher that knows no pause would leave the consumers of its shard nothing.
void TcpLink::read_on() {
  read_wanted_ = false;
  if (state_ != State::open || !reading_) return;
  watch(socket_.watched() | EPOLLIN);
  // The kernel does not know of the bytes that TLS has read ahead.
  if (!more_there_ || std::exchange(read_posted_, true)) return;
  links_->shard().post([self = shared_from_this()] {
    self->read_posted_ = false;
    self->on_readable();
  });
}

/// True if there is probably more to receive.
bool TcpLink::receive() {
  std::byte* at;
  // A large partial frame is not copied back and forth: it goes on growing where it is.
  const bool in_place = pending_.size() > LinkShard::kCopiedBytes;
  const size_t kept = pending_.size();
  // Half a large frame here: the rest of it, and more of its kind, is worth a larger bite.
  // So are publishes for many queues, or each of their consumers would get only a few in a send.
  const size_t width = std::min(connection_->publish_width(), LinkShard::kWidthMax);
  size_t wanted = kept > LinkShard::kSmallFrameBytes ? LinkShard::kReceiveBytes
                                                     : LinkShard::kSmallReceiveBytes * width;
  if (connection_memory.input.tight()) wanted = LinkShard::kTightReceiveBytes;
  if (in_place) {
    pending_.resize(kept + wanted);
    at = pending_.data();
  } else {
    at = links_->buffer();
    if (kept > 0) std::memcpy(at, pending_.data(), kept);
  }
  ssize_t n = tls_ ? tls_->read({at + kept, wanted})
                   : ::recv(socket_.get(), at + kept, wanted, MSG_DONTWAIT);
  if (n <= 0) {
    const int error = errno;
    pending_.resize(kept);
    if (n < 0 && would_block(error)) return false;
    // The end can be read again, after the input that has waited has had its turn.
    if (!offer_wanted_ || kept == 0) finish();
    return false;
  }
  if (catch_up_) [[unlikely]] {
    catch_up_bytes_ -= std::min(catch_up_bytes_, static_cast<size_t>(n));
    ++catch_up_->reads;
  }
  socket_.note_read(static_cast<size_t>(n));
  links_->shard().refresh_now();
  if (in_place) {
    pending_.resize(kept + static_cast<size_t>(n));
    offer_pending();
  } else {
    pending_.clear();
    take(at, kept + static_cast<size_t>(n));
  }
  input_charge_.set_whole_kib(std::max(pending_.capacity(), static_cast<size_t>(n)));
  return static_cast<size_t>(n) == wanted;
}

void TcpLink::take(const std::byte* data, size_t size) {
  const size_t used = connection_->on_bytes({data, size});
  TARRY_INVARIANT(used <= size);
  if (used < size) pending_.assign(data + used, data + size);
  if (pending_.empty() && pending_.capacity() > LinkShard::kCopiedBytes) pending_.shrink_to_fit();
}

void TcpLink::offer_pending() {
  offer_wanted_ = false;
  if (pending_.empty()) return;
  std::vector<std::byte> bytes;
  bytes.swap(pending_);
  const size_t used = connection_->on_bytes(bytes);
  if (used == bytes.size()) return;
  bytes.erase(bytes.begin(), bytes.begin() + static_cast<std::ptrdiff_t>(used));
  pending_ = std::move(bytes);
}

void TcpLink::trim_pending() {
  if (pending_.capacity() > pending_.size() && !connection_memory.input.ample())
    pending_.shrink_to_fit();
  input_charge_.set_whole_kib(pending_.capacity());
}

void TcpLink::request_flush() {
  if (state_ != State::closed) links_->shard().at_turn_end(TurnStage::connections, *this);
}

void TcpLink::set_reading(bool on) {
  if (reading_ == on || state_ != State::open || failed_) return;
  reading_ = on;
  if (!on) return;
  // Not from here: this may be called from deep inside another connection's bytes.
  offer_wanted_ = true;
  request_flush();
}

void TcpLink::offer_input() {
  if (state_ != State::open || failed_ || !reading_ || !offer_wanted_) return;
  offer_pending();
  read_wanted_ = true;
}

void TcpLink::close_after_flush() {
  if (state_ != State::open) return;
  state_ = State::flushing;
  reading_ = false;
  links_->shard().timers().schedule(close_timer_, links_->shard().steady_now().plus_ms(kFlushMs));
  request_flush();
}

void TcpLink::close_after_peer() {
  peer_closes_first_ = true;
  close_after_flush();
}

void TcpLink::abort() {
  if (state_ == State::closed) return;
  failed_ = true;
  reading_ = false;
  request_flush();
}

void TcpLink::send_and_abort() {
  const ByteSpan bytes = outbound_.unsent();
  if (state_ == State::open && !failed_ && !bytes.empty()) (void)write(bytes);  // it may not fit
  abort();
}

/// The kernel keeps what has arrived, also after a reset, and reports the end behind it. The
/// shutdown lets a node that has passed the client on free its place.
void TcpLink::hang_up() {
  if (state_ != State::open || failed_) return abort();
  if (std::exchange(hung_up_, true)) return;
  links_->shard().refresh_now();
  if (!connection_->outlive_peer()) return abort();
  (void)::shutdown(socket_.get(), SHUT_RDWR);  // It may have been reset already.
  request_flush();
}

void TcpLink::catch_up(const std::shared_ptr<CatchUp>& progress) {
  if (catch_up_ || state_ != State::open || failed_) return;
  const size_t unread = socket_unread_bytes(socket_.get());
  if (unread == 0 && reading_ && !offer_wanted_ && !more_there_) return;
  if (!connection_->ignore_alarms(true)) return;
  catch_up_ = progress;
  ++progress->left;
  catch_up_bytes_ = unread + (tls_ ? LinkShard::kReceiveBytes : 0);  // TLS reads ahead.
  more_there_ = read_wanted_ = true;
  request_flush();
}

void TcpLink::end_catch_up() {
  if (!catch_up_) return;
  if (connection_) connection_->ignore_alarms(false);
  std::exchange(catch_up_, nullptr)->end_one();
}

bool TcpLink::closed_by_peer() { return socket_closed_by_peer(socket_.get()); }

int64_t TcpLink::unanswered_ms() { return socket_unanswered_ms(socket_.get()); }

bool TcpLink::leave_shard() {
  if (state_ != State::open || failed_ || read_posted_ || hung_up_) return false;
  socket_.unwatch();
  leave_turn();
  travelling_ = links_->see_off(*this);
  return true;
}

/// It sends what is left, and watches the socket again when the connection resumes reading.
void TcpLink::join_shard(Shard& shard) {
  links_ = &links_->shared().of(shard);
  links_->welcome(std::move(travelling_));
  read_in_turn_ = 0;
  request_flush();
}

void TcpLink::on_turn_end() {
  auto self = shared_from_this();
  if (failed_) return finish();
  offer_input();
  if (state_ == State::open || state_ == State::flushing) send();
  trim_pending();
  if (catch_up_ && reading_ && !offer_wanted_ && (!more_there_ || catch_up_bytes_ == 0))
    end_catch_up();
  if (read_wanted_) read_on();
}

ssize_t TcpLink::write(ByteSpan bytes) {
  if (hung_up_) return std::ssize(bytes);
  socket_.note_sent();
  if (tls_) return tls_->write(bytes);
  return ::send(socket_.get(), bytes.data(), bytes.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
}

void TcpLink::send() {
  ByteSpan bytes = outbound_.unsent();
  if (!bytes.empty() && (socket_.watched() & EPOLLOUT) == 0) {
    ssize_t n = write(bytes);
    if (n < 0 && !would_block(errno)) return state_ == State::open ? hang_up() : finish();
    if (n > 0) {
      outbound_.consume(static_cast<size_t>(n));
      connection_->on_sent();
    }
    if (n < 0 || static_cast<size_t>(n) < bytes.size()) return watch(socket_.watched() | EPOLLOUT);
  }
  if (state_ == State::flushing && outbound_.unsent_bytes() == 0) begin_drain();
}

void TcpLink::begin_drain() {
  state_ = State::draining;
  pending_ = {};
  if (!peer_closes_first_) {
    if (tls_) tls_->end_writing();
    (void)::shutdown(socket_.get(), SHUT_WR);  // The peer may be gone already.
  }
  links_->shard().timers().schedule(close_timer_, links_->shard().steady_now().plus_ms(kDrainMs));
  end_connection();
  watch(socket_.watched() | EPOLLIN);
}

void TcpLink::drain() {
  ssize_t n = ::recv(socket_.get(), links_->buffer(), LinkShard::kReceiveBytes, MSG_DONTWAIT);
  if (n == 0 || (n < 0 && !would_block(errno))) finish();
}

void TcpLink::end_connection() {
  end_catch_up();
  if (!connection_) return;
  // The peer may have left after the clock was read, and retry delays and x-expires start here.
  links_->shard().refresh_now();
  // Moved out first: what the connection does on its way out finds no way back in.
  auto connection = std::move(connection_);
  connection->on_closed();
}

void TcpLink::finish() {
  if (!connection_) {
    // Only the socket is left. A crowd of those is closed in slices too.
    Shard& shard = links_->shard();
    const auto close = [&shard, weak = weak_from_this()] {
      shard.spend(kSocketCloseSteps);
      if (const auto self = weak.lock()) self->finish_now();
    };
    if (shard.has_room()) return close();
    shard.note_postponed();
    return shard.post_slice(close);
  }
  // The connection begins to give its deliveries back here, and their retry delays start with that.
  links_->shard().refresh_now();
  if (connection_->ready_to_end()) return finish_now();
  failed_ = true;  // The connection calls abort() when it is ready.
  reading_ = false;
}

void TcpLink::finish_now() {
  if (state_ == State::closed) return;
  auto self = shared_from_this();
  state_ = State::closed;
  close_timer_.cancel();
  socket_.close();
  // The place is free before the connection leaves the list, or a waiting client might see neither.
  links_->remove(*this);
  end_connection();
}

}  // namespace tarry
