#include "tarrymq/io/http_client.h"

#include <array>

#include "io/http_answer.h"

namespace tarry {

HttpClient::HttpClient(EventLoop& loop, DialTarget server)
    : loop_(loop), server_(std::move(server)) {}

HttpClient::~HttpClient() = default;

void HttpClient::post(Post request) {
  constexpr size_t kSmallBytes = 64 << 10, kAnswerBytesMax = size_t{8} << 20;
  request_ = std::move(request);
  std::string host = server_.where.text();
  if (server_.where.port == (server_.tls ? 443 : 80)) host.erase(host.rfind(':'));
  unsent_ = "POST " + request_.path + " HTTP/1.1\r\nHost: " + host +
            "\r\nContent-Length: " + std::to_string(request_.body.size()) + "\r\n" +
            request_.headers + "\r\n";
  if (request_.body.size() <= kSmallBytes) unsent_ += std::exchange(request_.body, {});
  sent_bytes_ = 0;
  may_have_sent_ = keep_alive_ = heard_ = false;
  reader_ =
      std::make_unique<HttpAnswerReader>(request_.status_only ? kSmallBytes : kAnswerBytesMax);
  if (watch_) return watch_->when(SocketWatch::Event::turn, [this] { write_request(); });
  dialer_.emplace(loop_, server_, [this](Result<SocketStream, std::string> stream) {
    if (!stream) return finish(stream.error());
    stream_ = std::move(*stream);
    watch_.emplace(loop_, stream_.socket());
    write_request();
  });
}

bool HttpClient::is_reusable() {
  if (!keep_alive_) return false;
  std::byte unexpected{};
  const Transfer got = stream_.read({&unexpected, 1});
  keep_alive_ = got.bytes == 0 && !got.end;
  return keep_alive_;
}

void HttpClient::give_up(const std::string& why) {
  watch_.reset();
  dialer_.reset();
  request_.status_only && reader_->has_header() ? finish(reader_->take()) : finish(why);
}

void HttpClient::write_request() {
  may_have_sent_ = true;
  const Transfer sent = stream_.write(as_bytes(unsent_).subspan(sent_bytes_));
  sent_bytes_ += sent.bytes;
  if (sent_bytes_ == unsent_.size()) {
    std::string(std::exchange(request_.body, {})).swap(unsent_);
    sent_bytes_ = 0;
  }
  // After a failed write, the read tells the cause, or finds an early answer.
  if (sent.end || unsent_.empty())
    return watch_->when(SocketWatch::Event::readable, [this] { read_answer(); });
  watch_->when(SocketWatch::Event::writable, [this] { write_request(); });
}

void HttpClient::read_answer() {
  std::array<std::byte, 16 << 10> room;
  const Transfer got = stream_.read(room);
  if (got.end) {
    reader_->feed_end();
    was_stale_ = ever_heard_ && !heard_;
    // With TLS 1.3, a server refuses a client's certificate only after the handshake.
    const char* advice = server_.tls ? server_.advice.untrusted_client : server_.advice.needs_tls;
    if (!reader_->done()) return give_up(got.end->text + (ever_heard_ ? "" : advice));
  }
  if (got.bytes > 0) ever_heard_ = heard_ = true;
  if (const std::string fault = reader_->feed(as_text({room.data(), got.bytes})); !fault.empty())
    return give_up(fault);
  if (request_.on_line && !reader_->pass_lines(request_.on_line))
    return give_up("the server has ended the stream");
  if (!reader_->done()) {
    const bool more = got.bytes == room.size();
    return watch_->when(more ? SocketWatch::Event::turn : SocketWatch::Event::readable,
                        [this] { read_answer(); });
  }
  keep_alive_ = reader_->keeps_alive() && unsent_.empty();
  finish(reader_->take());
}

void HttpClient::finish(Result<Answer, std::string> result) {
  reader_.reset();
  std::exchange(request_, {}).done(std::move(result));
}

}  // namespace tarry
