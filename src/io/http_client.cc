#include "tarrymq/io/http_client.h"

#include <array>

#include "io/http_answer.h"

namespace tarry {
namespace {

constexpr size_t kSmallBodyBytes = 64 << 10;

}  // namespace

HttpClient::HttpClient(EventLoop& loop, DialTarget server)
    : loop_(loop), server_(std::move(server)) {}

HttpClient::~HttpClient() = default;

void HttpClient::post(Post request) {
  request_ = std::move(request);
  may_have_sent_ = keep_alive_ = heard_ = was_stale_ = false;
  fault_.clear();
  reader_ = std::make_unique<HttpAnswerReader>(
      request_.status_only ? kSmallBodyBytes : request_.answer_bytes_max,
      std::move(request_.on_field));
  if (watch_) return watch_->when(SocketWatch::Event::turn, [this] { begin_request(); });
  dialer_.emplace(loop_, server_, [this](Result<SocketStream, std::string> stream) {
    if (!stream) return finish(stream.error());
    stream_ = std::move(*stream);
    watch_.emplace(loop_, stream_.socket());
    begin_request();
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
  dialer_.reset();
  request_.status_only && reader_->has_header() ? finish(reader_->take()) : finish(why);
}

void HttpClient::begin_request() {
  std::string host = server_.where.text();
  if (server_.where.port == (server_.tls ? 443 : 80)) host.erase(host.rfind(':'));
  const bool to_proxy = dialer_->ends_at_proxy();
  const std::string length = "Content-Length: " + std::to_string(request_.body.size()) + "\r\n";
  const bool has_body =
      !request_.body.empty() || request_.method == "POST" || request_.method == "PUT";
  unsent_ = request_.method + " " + (to_proxy ? "http://" + host : "") + request_.path +
            " HTTP/1.1\r\nHost: " + host + "\r\n" + (has_body ? length : "") +
            (to_proxy ? server_.proxy->login : "") + request_.headers + "\r\n";
  if (request_.body.size() <= kSmallBodyBytes) unsent_ += std::exchange(request_.body, {});
  sent_bytes_ = 0;
  may_have_sent_ = writing_ = true;
  answered_early_ = false;
  write_request();
  // A server may answer before it has read the whole request, and then read no further.
  watch_->when(SocketWatch::Event::readable, [this] { read_answer(); });
}

void HttpClient::write_request() {
  const Transfer sent = stream_.write(as_bytes(unsent_).subspan(sent_bytes_));
  sent_bytes_ += sent.bytes;
  if (request_.on_progress && sent.bytes > 0) request_.on_progress(sent_bytes_, unsent_.size());
  if (sent_bytes_ == unsent_.size()) {
    std::string(std::exchange(request_.body, {})).swap(unsent_);
    sent_bytes_ = 0;
  }
  // After a failed write, the read tells the cause, or finds an early answer.
  writing_ = !sent.end && !unsent_.empty();
  if (writing_) return watch_->when(SocketWatch::Event::writable, [this] { write_request(); });
  if (answered_early_) finish_if_answered();
}

void HttpClient::read_answer() {
  std::array<std::byte, 16 << 10> room;
  const Transfer got = stream_.read(room);
  if (got.bytes > 0) ever_heard_ = heard_ = true;
  fault_ = reader_->feed(as_text({room.data(), got.bytes}));
  if (got.end) {
    reader_->feed_end();
    was_stale_ = ever_heard_ && !heard_;
    // With TLS 1.3, a server refuses a client's certificate only after the handshake.
    const char* advice = server_.tls ? server_.advice.untrusted_client : server_.advice.needs_tls;
    if (!reader_->done()) fault_ = got.end->text + (ever_heard_ ? "" : advice);
  } else if (request_.on_line && fault_.empty() && !reader_->pass_lines(request_.on_line)) {
    return give_up("the server has ended the stream");
  }
  if (request_.on_bytes && !reader_->pass_bytes(request_.on_bytes))
    return give_up("the body of the answer was not taken");
  if (request_.on_progress && got.bytes > 0)
    request_.on_progress(reader_->body_bytes(), reader_->announced_bytes());
  if (writing_ && reader_->status() != 0) answered_early_ = true;
  if (!got.end && (writing_ || (!reader_->done() && fault_.empty()))) {
    const bool more = got.bytes == room.size();
    watch_->when(more ? SocketWatch::Event::turn : SocketWatch::Event::readable,
                 [this] { read_answer(); });
  }
  finish_if_answered();
}

void HttpClient::finish_if_answered() {
  constexpr int64_t kBodyPatienceMs = 1000;
  // A server that accepts early still wants the rest.
  if (writing_ && reader_->status() / 100 == 2) return;
  if (reader_->done() && fault_.empty()) {
    keep_alive_ = reader_->keeps_alive() && unsent_.empty() && !answered_early_;
    return finish(reader_->take());
  }
  if (!fault_.empty()) return give_up(std::string(fault_));
  if (request_.status_only && reader_->has_header() && !body_deadline_)
    body_deadline_.emplace(loop_).set(kBodyPatienceMs, [this] { give_up({}); });
}

void HttpClient::finish(Result<Answer, std::string> result) {
  if (!keep_alive_) watch_.reset();
  body_deadline_.reset();
  reader_.reset();
  std::exchange(request_, {}).done(std::move(result));
}

}  // namespace tarry
