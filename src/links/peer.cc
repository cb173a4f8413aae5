#include "links/peer.h"

#include <algorithm>
#include <array>
#include <random>

#include "tarrymq/io/texts.h"
#include "tarrymq/runtime/random.h"

namespace tarry::links {

Peer::Peer(Run& run, const char* role, const LinkDefinition::End& end, LinkStatus::End& shown)
    : run_(run), role_(role), shown_(shown) {
  for (const LinkUri& uri : end.uris) untried_.push_back(&uri);
  std::shuffle(untried_.begin(), untried_.end(), std::minstd_rand(random_seed()));
}

void Peer::connect() {
  uri_ = untried_.back();
  untried_.pop_back();
  shown_.uri = uri_->shown;
  dialed_ms_ = monotonic_ms();
  const bool is_local = uri_->scheme == LinkUri::Scheme::local;
  place_ = run_.take_socket(is_local);
  if (!place_) return drop(kNoSocket);
  if (is_local) {
    std::array<int, 2> ends{};
    if (::socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, ends.data()) != 0)
      return drop("cannot open a socket: " + error_text(errno));
    run_.shared.options.adopt(Descriptor(ends[0]), run_.link.record.owner);
    return begin(SocketStream(Descriptor(ends[1])));
  }
  auto target = run_.dial_target(*uri_);
  if (!target) return drop(target.error());
  target_ = std::move(*target);
  dialer_.emplace(run_.shared.loop, target_, [this](Result<SocketStream, std::string> stream) {
    stream ? begin(std::move(*stream)) : drop(stream.error());
  });
}

void Peer::begin(SocketStream stream) {
  stream_ = std::move(stream);
  watch_.emplace(run_.shared.loop, stream_.socket());
  client_.emplace(*uri_, run_.label(), static_cast<AmqpClient::Events&>(*this));
  heard_ms_ = sent_ms_ = replied_ms_ = monotonic_ms();
  flush();
  take({});
}

void Peer::drop(const std::string& why) {
  watch_.reset();
  dialer_.reset();
  client_.reset();
  stream_ = {};
  place_.reset();
  unparsed_.clear();
  flushing_ = reading_ = false;
  if (closing_) return run_.wake();
  was_open_ || untried_.empty() ? fail(why) : connect();
}

void Peer::fail(const std::string& why) {
  run_.fail(std::string(role_) + " " + uri_->shown + ": " + why);
}

void Peer::read() {
  // All peers share it. It is small, so the target can begin while the rest of a batch is read.
  static thread_local std::vector<std::byte> room(32 << 10);
  reading_ = false;
  const Transfer got = stream_.read(room);
  if (got.end) {
    const bool may_want_tls = !was_open_ && uri_->scheme == LinkUri::Scheme::amqp && !uri_->tls;
    return drop(got.end->text + (may_want_tls ? kMayWantTls : ""));
  }
  if (got.bytes > 0) heard_ms_ = monotonic_ms();
  // The kernel does not know of the bytes that TLS has decrypted ahead.
  more_to_read_ = got.bytes == room.size();
  take({room.data(), got.bytes});
}

void Peer::take(ByteSpan bytes) {
  if (unparsed_.empty()) {
    unparsed_ = as_text(bytes.subspan(client_->feed(bytes)));
  } else {
    unparsed_ += as_text(bytes);
    unparsed_.erase(0, client_->feed(as_bytes(unparsed_)));
  }
  if (unparsed_.empty()) unparsed_.shrink_to_fit();
  was_open_ = was_open_ || client_->open();
  if (client_->ended()) {
    if (closing_) on_closed();
    (void)stream_.write(client_->output());  // The server may wait for its close-ok.
    return drop(std::string(client_->failure()));
  }
  flush();
  if (client_->stalled() || std::exchange(reading_, true)) return;
  watch_->when(more_to_read_ ? SocketWatch::Event::turn : SocketWatch::Event::readable,
               [this] { read(); });
}

void Peer::resume() {
  if (!client_ || !client_->stalled() || std::exchange(reading_, true)) return;
  watch_->when(SocketWatch::Event::turn, [this] {
    reading_ = false;
    take({});
  });
}

void Peer::flush() {
  if (client_ && !std::exchange(flushing_, true))
    watch_->when(SocketWatch::Event::turn, [this] { write(); });
}

void Peer::write() {
  if (client_->open()) before_write();
  const ByteSpan bytes = client_->output();
  if (client_->ended()) return drop(std::string(client_->failure()));
  flushing_ = !bytes.empty();
  if (!flushing_) return;
  const Transfer sent = stream_.write(bytes);
  // What is still to be read may hold confirms and the cause, so the read reports the end.
  if (sent.end) return client_->stalled() ? drop(sent.end->text) : void();
  client_->sent(sent.bytes);
  if (sent.bytes > 0) sent_ms_ = monotonic_ms();
  watch_->when(sent.bytes < bytes.size() ? SocketWatch::Event::writable : SocketWatch::Event::turn,
               [this] { write(); });
}

void Peer::keep_alive(int64_t now_ms) {
  constexpr int64_t kReplyMs = 60'000;
  if (!place_ || closing_) return;
  if (!was_open_) {
    // The connector has its own time for each address.
    const int64_t since_ms = client_ ? replied_ms_ : dialed_ms_ + uri_->connection_timeout_ms;
    if (now_ms > since_ms + uri_->connection_timeout_ms)
      drop("the server did not finish the handshake in time");
    return;
  }
  client_->trim();
  if (client_->stalled()) heard_ms_ = now_ms;
  if (std::exchange(replies_, client_->replies()) != client_->replies() || client_->stalled() ||
      client_->blocked() || !client_->awaits_reply())
    replied_ms_ = now_ms;
  if (now_ms > replied_ms_ + kReplyMs) return drop("the server has not answered for a minute");
  const int64_t beat_ms = client_->heartbeat_s() * 1000;
  if (beat_ms == 0) return;
  if (now_ms > heard_ms_ + 2 * beat_ms) return drop("the server has missed two heartbeats");
  if (now_ms < sent_ms_ + beat_ms / 2 || client_->has_output()) return;
  client_->heartbeat();
  flush();
}

bool Peer::close() {
  if (!std::exchange(closing_, true)) {
    if (is_open()) {
      before_write();
      client_->close();
      flush();
      resume();
    } else {
      drop({});
    }
  }
  return !place_;
}

}  // namespace tarry::links
