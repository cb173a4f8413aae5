#include "cluster/etcd/etcd_connection.h"

#include <openssl/ssl.h>
#include <openssl/x509v3.h>

#include <array>
#include <boost/beast/http/parser.hpp>
#include <boost/beast/http/string_body.hpp>

#include "tarrymq/io/texts.h"

namespace tarry::transport {
namespace {

constexpr size_t kEtcdAnswerBytesMax = size_t{8} << 20;
constexpr int kEtcdSilenceS = 6;
constexpr char kEtcdAnswerTooLarge[] = "the answer is too large";
constexpr char kClientCertificateAdvice[] =
    "; if etcd requires a client certificate, check etcd_cert_file";

/// Makes the session accept only a certificate for `host`.
bool expect_certificate_of(ssl_st* session, const std::string& host) {
  if (X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(session), host.c_str()) == 1) return true;
  return SSL_set1_host(session, host.c_str()) == 1 &&
         SSL_set_tlsext_host_name(session, host.c_str()) == 1;
}

}  // namespace

Result<TlsContext::Made, std::string> open_etcd_tls(const EtcdAccess& access) {
  const std::string& ca_file = access.ca_file;
  TlsContext::Made context(SSL_CTX_new(TLS_client_method()), SSL_CTX_free);
  if (!context) return "cannot initialize TLS: " + tls_error_text();
  SSL_CTX_set_min_proto_version(context.get(), TLS1_2_VERSION);
  SSL_CTX_set_options(context.get(), SSL_OP_NO_RENEGOTIATION | SSL_OP_IGNORE_UNEXPECTED_EOF);
  SSL_CTX_set_mode(context.get(),
                   SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
  SSL_CTX_set_verify(context.get(), SSL_VERIFY_PEER, nullptr);
  X509_VERIFY_PARAM_set_flags(SSL_CTX_get0_param(context.get()), X509_V_FLAG_PARTIAL_CHAIN);
  if (ca_file.empty()) {
    SSL_CTX_set_default_verify_paths(context.get());
  } else if (SSL_CTX_load_verify_file(context.get(), ca_file.c_str()) != 1) {
    return "etcd_ca_file = \"" + ca_file + "\": cannot read PEM certificates: " + tls_error_text();
  }
  if (access.cert_file.empty()) return context;
  const std::string error = use_certificate(context.get(), "etcd_cert_file", access.cert_file,
                                            "etcd_key_file", access.key_file);
  if (!error.empty()) return error;
  return context;
}

Result<std::string, EtcdError> etcd_result_of(Result<EtcdConnection::Answer, std::string> answer) {
  if (!answer) return EtcdError{EtcdError::Code::no_answer, answer.error()};
  if (auto error = etcd_error_in(answer->body)) return std::move(*error);
  if (answer->status == 200) return std::move(answer->body);
  const std::string first_line = answer->body.substr(0, answer->body.find_first_of("\r\n"));
  const char* advice =
      first_line.starts_with("CommonName")
          ? "while etcd's authentication is on, etcd_cert_file must have no common name (CN)"
          : "the URL must be a client URL of etcd 3.4 or later, and if etcd has a configuration "
            "file, that must say enable-grpc-gateway: true";
  return EtcdError{EtcdError::Code::no_answer, "HTTP status " + std::to_string(answer->status) +
                                                   " (" + printable(first_line) + "); " + advice};
}

struct EtcdConnection::Parser {
  boost::beast::http::response_parser<boost::beast::http::string_body> http;
};

EtcdConnection::EtcdConnection(EventLoop& loop, EtcdEndpoint endpoint, TlsContext::Made tls,
                               int64_t connect_timeout_ms)
    : loop_(loop),
      endpoint_(std::move(endpoint)),
      tls_(std::move(tls)),
      connect_timeout_ms_(connect_timeout_ms) {}

EtcdConnection::~EtcdConnection() = default;

void EtcdConnection::post(Post request) {
  request_ = std::move(request);
  // With the last header, a member that has no leader says so at once, and ends its watches.
  unsent_ = "POST " + request_.path + " HTTP/1.1\r\nHost: " + endpoint_.where.text() +
            "\r\nContent-Type: application/json\r\nContent-Length: " +
            std::to_string(request_.body.size()) + "\r\nGrpc-Metadata-Hasleader: true\r\n";
  if (!request_.token.empty()) unsent_ += "Authorization: " + request_.token + "\r\n";
  unsent_ += "\r\n" + request_.body;
  may_have_sent_ = keep_alive_ = false;
  parser_ = std::make_unique<Parser>();
  parser_->http.body_limit(UINT64_MAX);  // A stream has no end, so parse_received() sets limits.
  if (watch_) return watch_->when(SocketWatch::Event::turn, [this] { write_request(); });
  connector_.emplace(loop_, endpoint_.where, connect_timeout_ms_,
                     [this](Result<Descriptor, LinkEnd> socket) {
                       socket ? on_connected(std::move(*socket)) : finish(socket.error().text);
                     });
}

bool EtcdConnection::is_reusable() {
  if (!keep_alive_) return false;
  std::byte unexpected{};
  const Transfer got = stream_.read({&unexpected, 1});
  keep_alive_ = got.bytes == 0 && !got.end;
  return keep_alive_;
}

void EtcdConnection::on_connected(Descriptor socket) {
  tune_connection(socket.get(), kEtcdSilenceS);
  stream_ = SocketStream(std::move(socket));
  watch_.emplace(loop_, stream_.socket());
  if (!endpoint_.https) return write_request();
  if (!stream_.begin_tls(TlsHandle(SSL_new(tls_.get()))) ||
      !expect_certificate_of(stream_.tls(), endpoint_.where.host))
    return finish("cannot begin a TLS session: " + tls_error_text());
  SSL_set_connect_state(stream_.tls());
  go_on_with_tls();
}

void EtcdConnection::go_on_with_tls() {
  using Status = SocketStream::TlsStep::Status;
  const auto step = stream_.shake_hands();
  switch (step.status) {
    case Status::done:
      return write_request();
    case Status::want_read:
      return watch_->when(SocketWatch::Event::readable, [this] { go_on_with_tls(); });
    case Status::want_write:
      return watch_->when(SocketWatch::Event::writable, [this] { go_on_with_tls(); });
    case Status::failed:
      if (step.failure.cause != LinkEnd::Cause::rejected)
        return finish(step.failure.text + "; if etcd does not use TLS, write http://");
      return finish(step.failure.text + (SSL_get_verify_result(stream_.tls()) == X509_V_OK
                                             ? kClientCertificateAdvice
                                             : "; check etcd_ca_file and etcd's certificate"));
    case Status::peer_has_no_tls:
      return finish(std::string("the server does not use TLS; write http://"));
  }
}

void EtcdConnection::write_request() {
  may_have_sent_ = true;
  const Transfer sent = stream_.write(as_bytes(unsent_));
  // After a failed write, the read tells the cause, or finds an early answer.
  if (sent.end || sent.bytes == unsent_.size())
    return watch_->when(SocketWatch::Event::readable, [this] { read_answer(); });
  unsent_.erase(0, sent.bytes);
  watch_->when(SocketWatch::Event::writable, [this] { write_request(); });
}

void EtcdConnection::read_answer() {
  auto& http = parser_->http;
  std::array<std::byte, 16 << 10> room;
  const Transfer got = stream_.read(room);
  if (got.end) {
    boost::system::error_code ec;
    if (http.is_header_done() && http.need_eof()) http.put_eof(ec);
    // With TLS 1.3, a server refuses a client's certificate only after the handshake.
    const char* advice =
        endpoint_.https ? kClientCertificateAdvice : "; if etcd uses TLS, write https://";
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

std::string EtcdConnection::parse_received() {
  auto& http = parser_->http;
  while (!received_.empty() && !http.is_done()) {
    boost::system::error_code ec;
    received_.erase(0, http.put(boost::asio::const_buffer(received_.data(), received_.size()), ec));
    if (ec == boost::beast::http::error::need_more) break;
    if (ec) return "the answer is not HTTP (" + ec.message() + "); check the scheme and the port";
    // The parser stops after the header, before it reserves the announced length.
    if (http.is_header_done() && http.content_length().value_or(0) > kEtcdAnswerBytesMax)
      return kEtcdAnswerTooLarge;
  }
  const bool too_large = received_.size() + http.get().body().size() > kEtcdAnswerBytesMax;
  return too_large ? kEtcdAnswerTooLarge : "";
}

std::string EtcdConnection::pass_lines() {
  auto& http = parser_->http;
  if (!request_.on_line || !http.is_header_done() || http.get().result_int() != 200) return {};
  std::string& body = http.get().body();
  size_t begin = 0;
  for (size_t end = 0; (end = body.find('\n', begin)) != std::string::npos; begin = end + 1) {
    if (end > begin && !request_.on_line(std::string_view(body).substr(begin, end - begin)))
      return "etcd has ended the stream";
  }
  body.erase(0, begin);
  return {};
}

void EtcdConnection::finish(Result<Answer, std::string> result) {
  parser_.reset();
  std::exchange(request_, {}).done(std::move(result));
}

}  // namespace tarry::transport
