#include "tarrymq/links/blocking_client.h"

#include <poll.h>

#include <array>
#include <latch>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/io/dialer.h"

namespace tarry::links {
namespace {

constexpr int kBlockingWaitMs = 50;
constexpr int64_t kSilenceMs = 60'000;

Result<SocketStream, std::string> dial_and_wait(const LinkUri& uri) {
  DialTarget target{uri.where, nullptr, uri.connection_timeout_ms};
  target.advice.has_no_tls = "; leave out the s of the scheme";
  target.advice.untrusted_server = "; add ?cacertfile=FILE to the URI to trust the broker's CA";
  target.tls_name = uri.tls_name;
  target.silence_s = kSilenceMs / 1000;
  if (uri.tls) {
    const auto made = open_client_tls({"cacertfile", "certfile", "keyfile", uri.ca_file,
                                       uri.cert_file, uri.key_file, uri.key_password, uri.verify});
    if (!made) return made.error();
    target.tls = *made;
  }
  const auto loop = EventLoop::start("tarry-dialer");
  if (!loop) return loop.error();
  Result<SocketStream, std::string> stream = std::string("the server did not answer in time");
  std::latch ended(1);
  std::optional<Dialer> dialer;
  LoopTimer deadline(**loop);
  const auto end = [&] {
    dialer.reset();
    deadline.cancel();
    ended.count_down();
  };
  (*loop)->run_and_wait([&] {
    deadline.set(2 * uri.connection_timeout_ms, end);  // for connecting, and for TLS
    dialer.emplace(**loop, target, [&](Result<SocketStream, std::string> result) {
      stream = std::move(result);
      end();
    });
  });
  ended.wait();
  (*loop)->stop();
  return stream;
}

}  // namespace

void BlockingClient::open() {
  auto stream = dial_and_wait(uri_);
  if (!stream) return give_up(stream.error());
  stream_ = std::move(*stream);
  wait_for([this] { return client_.open() && !client_.awaits_reply(); });
}

void BlockingClient::close() {
  client_.close();
  wait_for([this] { return client_.ended(); });
}

MessagePtr BlockingClient::receive() {
  wait_for([this] { return !delivered_.empty(); });
  if (!failure_.empty()) return nullptr;
  MessagePtr message = std::move(delivered_.front());
  delivered_.pop_front();
  return message;
}

MessagePtr BlockingClient::get(std::string_view queue) {
  bool found = false;
  call(method::BasicGet{queue},
       [&](const Method& reply) { found = std::holds_alternative<method::BasicGetOk>(reply); });
  return found ? receive() : nullptr;
}

void BlockingClient::give_up(const std::string& why, uint16_t reply_code) {
  if (!failure_.empty()) return;
  failure_ = why;
  reply_code_ = reply_code;
}

std::optional<uint64_t> BlockingClient::admit(uint64_t message_bytes) {
  if (message_bytes <= INT32_MAX) return message_bytes;
  give_up("the server announced a message of more than 2 GiB");
  return std::nullopt;
}

void BlockingClient::wait_for(const std::function<bool()>& is_done) {
  // Counting the waits leaves out the time during which the process was suspended.
  for (int64_t silent_ms = 0; failure_.empty() && !is_done();) {
    const int64_t beat_ms = client_.heartbeat_s() * 1000;
    if (beat_ms > 0 && monotonic_ms() > sent_ms_ + beat_ms / 2 && !client_.has_output())
      client_.heartbeat();
    silent_ms = exchange_bytes() ? 0 : silent_ms + kBlockingWaitMs;
    if (client_.ended() && !client_.failure().empty())
      give_up(client_.failure(), client_.close_code());
    if (silent_ms >
        (client_.open() ? std::max(kSilenceMs, 2 * beat_ms) : uri_.connection_timeout_ms))
      give_up("the server has not answered for " + std::to_string(silent_ms / 1000) + " seconds");
    while_waiting(client_);
  }
}

bool BlockingClient::exchange_bytes() {
  // What is still to be read may hold the cause, so only the read reports the end.
  const ByteSpan output = client_.output();
  const size_t sent = output.empty() ? 0 : stream_.write(output).bytes;
  client_.sent(sent);
  if (sent > 0) sent_ms_ = monotonic_ms();
  std::array<std::byte, 32 << 10> room;
  const Transfer got = stream_.read(room);
  if (got.end) give_up(got.end->text + (uri_.tls || client_.replies() > 0 ? "" : kMayWantTls));
  unparsed_ += as_text({room.data(), got.bytes});
  unparsed_.erase(0, client_.feed(as_bytes(unparsed_)));
  if (got.bytes > 0 || got.end) return true;
  pollfd ready{stream_.socket(), POLLIN, 0};
  if (client_.has_output()) ready.events |= POLLOUT;
  return ::poll(&ready, 1, kBlockingWaitMs) != 0;
}

FieldTable headers_of(const Message& message) {
  const auto view = PropertiesView::parse(as_bytes(message.header));
  auto headers = FieldTable::decode(view ? view->headers : ByteSpan());
  return headers ? std::move(*headers) : FieldTable();
}

}  // namespace tarry::links
