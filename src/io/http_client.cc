#include "tarrymq/io/http_client.h"

#include <openssl/ssl.h>
#include <openssl/x509v3.h>

#include <array>
#include <boost/beast/http/parser.hpp>
#include <boost/beast/http/string_body.hpp>

#include "tarrymq/io/texts.h"

namespace tarry {
namespace {

constexpr size_t kAnswerBytesMax = size_t{8} << 20;
constexpr int kSilenceS = 6;
constexpr char kAnswerTooLarge[] = "the answer is too large";

/// Makes the session accept only a certificate for `host`.
bool expect_certificate_of(ssl_st* session, const std::string& host) {
  if (X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(session), host.c_str()) == 1) return true;
  return SSL_set1_host(session, host.c_str()) == 1 &&
         SSL_set_tlsext_host_name(session, host.c_str()) == 1;
}

}  // namespace

struct HttpClient::Parser {
  boost::beast::http::response_parser<boost::beast::http::string_body> http;
};

HttpClient::HttpClient(EventLoop& loop, HostPort where, TlsContext::Made tls,
                       int64_t connect_timeout_ms, const Advice& advice)
    : loop_(loop),
      where_(std::move(where)),
      tls_(std::move(tls)),
      connect_timeout_ms_(connect_timeout_ms),
      advice_(advice) {}

HttpClient::~HttpClient() = default;

void HttpClient::post(Post request) {
  request_ = std::move(request);
  unsent_ = "POST " + request_.path + " HTTP/1.1\r\nHost: " + where_.text() +
            "\r\nContent-Length: " + std::to_string(request_.body.size()) + "\r\n" +
            request_.headers + "\r\n" + request_.body;
  may_have_sent_ = keep_alive_ = false;
  parser_ = std::make_unique<Parser>();
  parser_->http.body_limit(UINT64_MAX);  // A stream has no end, so parse_received() sets limits.
  if (watch_) return watch_->when(SocketWatch::Event::turn, [this] { write_request(); });
  connector_.emplace(loop_, where_, connect_timeout_ms_,
                     [this](Result<Descriptor, LinkEnd> socket) {
                       socket ? on_connected(std::move(*socket)) : finish(socket.error().text);
                     });
}

bool HttpClient::is_reusable() {
  if (!keep_alive_) return false;
  std::byte unexpected{};
  const Transfer got = stream_.read({&unexpected, 1});
  keep_alive_ = got.bytes == 0 && !got.end;
  return keep_alive_;
}

void HttpClient::on_connected(Descriptor socket) {
  tune_connection(socket.get(), kSilenceS);
  stream_ = SocketStream(std::move(socket));
  watch_.emplace(loop_, stream_.socket());
  if (!tls_) return write_request();
  if (!stream_.begin_tls(TlsHandle(SSL_new(tls_.get()))) ||
      !expect_certificate_of(stream_.tls()->session(), where_.host))
    return finish("cannot begin a TLS session: " + tls_error_text());
  SSL_set_connect_state(stream_.tls()->session());
  go_on_with_tls();
}

void HttpClient::go_on_with_tls() {
  switch (stream_.tls()->shake_hands()) {
    case TlsStream::Step::done:
      return write_request();
    case TlsStream::Step::want_read:
      return watch_->when(SocketWatch::Event::readable, [this] { go_on_with_tls(); });
    case TlsStream::Step::want_write:
      return watch_->when(SocketWatch::Event::writable, [this] { go_on_with_tls(); });
    case TlsStream::Step::failed:
      break;
  }
  if (stream_.tls()->failure().peer_has_no_tls)
    return finish(std::string("the server does not use TLS; write http://"));
  const LinkEnd end = stream_.tls_end();
  if (end.cause != LinkEnd::Cause::rejected) return finish(end.text + advice_.needs_no_tls);
  const bool trusted = SSL_get_verify_result(stream_.tls()->session()) == X509_V_OK;
  finish(end.text + (trusted ? advice_.untrusted_client : advice_.untrusted_server));
}

void HttpClient::write_request() {
  may_have_sent_ = true;
  const Transfer sent = stream_.write(as_bytes(unsent_));
  // After a failed write, the read tells the cause, or finds an early answer.
  if (sent.end || sent.bytes == unsent_.size())
    return watch_->when(SocketWatch::Event::readable, [this] { read_answer(); });
  unsent_.erase(0, sent.bytes);
  watch_->when(SocketWatch::Event::writable, [this] { write_request(); });
}

void HttpClient::read_answer() {
  auto& http = parser_->http;
  std::array<std::byte, 16 << 10> room;
  const Transfer got = stream_.read(room);
  if (got.end) {
    boost::system::error_code ec;
    if (http.is_header_done() && http.need_eof()) http.put_eof(ec);
    // With TLS 1.3, a server refuses a client's certificate only after the handshake.
    const char* advice = tls_ ? advice_.untrusted_client : advice_.needs_tls;
    if (ec || !http.is_done()) return finish(got.end->text + (ever_heard_ ? "" : advice));
  }
  ever_heard_ = ever_heard_ || got.bytes > 0;
  received_ += as_text({room.data(), got.bytes});
  std::string fault = parse_received();
  if (fault.empty()) fault = pass_lines();
  if (!fault.empty()) return finish(std::move(fault));
  if (!http.is_done()) {
    const bool more = got.bytes == room.size();
    return watch_->when(more ? SocketWatch::Event::turn : SocketWatch::Event::readable,
                        [this] { read_answer(); });
  }
  keep_alive_ = http.keep_alive() && received_.empty();
  finish(Answer{http.get().result_int(), std::move(http.get().body())});
}

std::string HttpClient::parse_received() {
  auto& http = parser_->http;
  while (!received_.empty() && !http.is_done()) {
    boost::system::error_code ec;
    received_.erase(0, http.put(boost::asio::const_buffer(received_.data(), received_.size()), ec));
    if (ec == boost::beast::http::error::need_more) break;
    if (ec) return "the answer is not HTTP (" + ec.message() + "); check the scheme and the port";
    // The parser stops after the header, before it reserves the announced length.
    if (http.is_header_done() && http.content_length().value_or(0) > kAnswerBytesMax)
      return kAnswerTooLarge;
  }
  const bool too_large = received_.size() + http.get().body().size() > kAnswerBytesMax;
  return too_large ? kAnswerTooLarge : "";
}

std::string HttpClient::pass_lines() {
  auto& http = parser_->http;
  if (!request_.on_line || !http.is_header_done() || http.get().result_int() != 200) return {};
  std::string& body = http.get().body();
  size_t begin = 0;
  for (size_t end = 0; (end = body.find('\n', begin)) != std::string::npos; begin = end + 1) {
    if (end > begin && !request_.on_line(std::string_view(body).substr(begin, end - begin)))
      return "the server has ended the stream";
  }
  body.erase(0, begin);
  return {};
}

void HttpClient::finish(Result<Answer, std::string> result) {
  parser_.reset();
  std::exchange(request_, {}).done(std::move(result));
}

}  // namespace tarry
