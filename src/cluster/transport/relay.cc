#include "cluster/transport/relay.h"

#include "tarrymq/io/socket_address.h"

namespace tarry::transport {
namespace {

constexpr size_t kRelayReadBytes = size_t{64} << 10;
constexpr int kRelayReadsPerTurn = 4;
constexpr int64_t kRelayLingerMs = 10'000;
constexpr size_t kRelayDroppedBytesMax = size_t{1} << 20;

/// All relays of a thread read into the same buffer, so that an idle one has none.
std::span<std::byte> relay_buffer() {
  thread_local std::vector<std::byte> buffer(kRelayReadBytes);
  return buffer;
}

}  // namespace

Relay::Relay(EventLoop& loop, SocketStream client, SocketStream server, std::function<void()> done)
    : client_(loop, std::move(client)),
      server_(loop, std::move(server)),
      done_(std::move(done)),
      idle_(loop) {
  client_.watch.when(SocketWatch::Event::turn, [this] { pump(client_, server_); });
  server_.watch.when(SocketWatch::Event::turn, [this] { pump(server_, client_); });
  // A direction that waits for room does not read, so it would not notice a dead connection.
  client_.watch.when(SocketWatch::Event::broken, [this] { end_when_idle(); });
  server_.watch.when(SocketWatch::Event::broken, [this] { end_when_idle(); });
}

void Relay::pump(Side& from, Side& to) {
  const auto again = [this, &from, &to] { pump(from, to); };
  if (!to.unsent.empty()) {
    const size_t left = deliver(to, to.unsent).size();
    to.unsent.erase(to.unsent.begin(), to.unsent.end() - static_cast<ptrdiff_t>(left));
    if (left > 0) return to.watch.when(SocketWatch::Event::writable, again);
    to.unsent.shrink_to_fit();
  }
  const std::span<std::byte> room = relay_buffer();
  for (int n = 0; n < kRelayReadsPerTurn; ++n) {
    if (&to == &client_ && to.dropped_bytes >= kRelayDroppedBytesMax) return reset_server();
    const Transfer got = from.stream.read(room);
    if (got.end) {
      from.ended = true;
      to.stream.end_writing();
      if (to.ended) return std::exchange(done_, nullptr)();
      if (&from == &server_) end_when_idle();
      return;
    }
    if (const ByteSpan left = deliver(to, room.first(got.bytes)); !left.empty()) {
      to.unsent.assign(left.begin(), left.end());
      return to.watch.when(SocketWatch::Event::writable, again);
    }
    if (got.bytes < room.size()) return from.watch.when(SocketWatch::Event::readable, again);
  }
  from.watch.when(SocketWatch::Event::turn, again);
}

// Bytes for a deaf side are dropped, so that what it has sent before still reaches the other.
ByteSpan Relay::deliver(Side& to, ByteSpan bytes) {
  if (to.deaf) to.dropped_bytes += bytes.size();
  if (bytes.empty() || to.deaf) return {};
  const Transfer sent = to.stream.write(bytes);
  if (sent.bytes > 0) active_ms_ = monotonic_ms();
  to.deaf = sent.end.has_value();
  return to.deaf ? ByteSpan() : bytes.subspan(sent.bytes);
}

void Relay::end_when_idle() {
  idle_.set(kRelayLingerMs, [this, seen_ms = active_ms_] {
    if (active_ms_ != seen_ms) return end_when_idle();
    reset_server();
  });
}

// A server that does not read, as during an alarm, would never see an orderly end.
void Relay::reset_server() {
  reset_on_close(server_.stream.socket());
  std::exchange(done_, nullptr)();
}

void Relay::cut() {
  if (!deliver(client_, client_.unsent).empty()) return;
  const std::span<std::byte> room = relay_buffer();
  for (int n = 0; n < kRelayReadsPerTurn && !server_.ended; ++n) {
    const size_t got = server_.stream.read(room).bytes;
    if (!deliver(client_, room.first(got)).empty() || got < room.size()) break;
  }
  client_.stream.discard_input();
}

}  // namespace tarry::transport
