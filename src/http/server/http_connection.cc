#include "http/server/http_connection.h"

#include <poll.h>

#include <algorithm>

#include "http/server/header_fields.h"
#include "tarrymq/io/proxy_header.h"
#include "tarrymq/runtime/limit_hits.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/process_memory.h"
#include "tarrymq/runtime/utf8.h"

namespace tarry::http {

namespace asio = boost::asio;
namespace beast = boost::beast;
namespace bhttp = boost::beast::http;
using boost::system::error_code;
using Milliseconds = std::chrono::milliseconds;

namespace {

constexpr uint64_t kDrainedBodyMax =
    64 << 10;  // of a refused request; more of it closes the connection

/// After a failure to read a request: its line is still there if it was that.
bool holds_proxy_header(const beast::flat_buffer& buffer) {
  constexpr size_t kTelling = 12;
  const ByteSpan bytes(static_cast<const std::byte*>(buffer.cdata().data()), buffer.size());
  return bytes.size() >= kTelling && begins_like_proxy_header(bytes);
}

}  // namespace

/// Answers may come from any thread and after the connection is gone.
struct HttpConnection::Reply final : Responder::Sink {
  explicit Reply(std::shared_ptr<HttpConnection> c) : connection(std::move(c)) {}
  void deliver(Response response) override {
    auto& core = *connection->core_;
    core.post_step([to = std::move(connection), r = std::move(response)]() mutable {
      to->respond(std::move(r));
    });
  }
  void run_later(std::function<void()> work) override { connection->core_->post(std::move(work)); }
  bool abandoned() const override { return connection->abandoned_; }
  void hold(std::shared_ptr<void> place) override {
    connection->held_place_ = std::move(place);
    connection->watch_for_hang_up();
  }
  std::shared_ptr<HttpConnection> connection;
};

HttpConnection::HttpConnection(Socket socket, std::shared_ptr<Core> core, const TlsContext* tls)
    : core_(std::move(core)),
      stream_(std::move(socket), tls, core_->handshakes),
      buffer_(core_->settings.header_bytes_max + (64u << 10)),
      place_(core_->waited_for.end()) {
  error_code ignored;  // a peer that is gone already shows at the first read
  (void)stream_.socket().set_option(asio::ip::tcp::no_delay(true), ignored);
}

void HttpConnection::begin(Socket socket, std::shared_ptr<Core> core, const TlsContext* tls,
                           const PassedClient* passed) {
  auto* made = new HttpConnection(std::move(socket), core, tls);
  core->connections.insert(made);
  const std::shared_ptr<HttpConnection> connection(
      made, [core](HttpConnection* gone) { core->dispose(gone); });
  connection->start(passed);
}

void HttpConnection::start(const PassedClient* passed) {
  keeps_us_waiting();
  error_code gone;  // gone already: no address, not loopback
  const auto peer = passed == nullptr ? stream_.socket().remote_endpoint(gone).address()
                                      : asio::ip::make_address(passed->peer_address, gone);
  if (passed != nullptr) via_node_ = passed->via_node;
  if (gone) return begin_http();
  peer_host_ = unmapped(peer).to_string();
  peer_loopback_ = unmapped(peer).is_loopback();
  const Networks* sources = core_->settings.proxy_sources;
  // The node that accepted a passed client has already read its PROXY header.
  if (passed != nullptr || sources == nullptr || !sources->contains(peer)) return begin_http();
  expire_after(Milliseconds(core_->settings.header_timeout_ms));
  read_proxy_header();
}

/// Never more than surely belongs to it: what follows may be TLS' own.
void HttpConnection::read_proxy_header() {
  const auto so_far = buffer_.cdata();
  const ProxyHeader header =
      parse_proxy_header({static_cast<const std::byte*>(so_far.data()), so_far.size()});
  switch (header.status) {
    case ProxyHeader::Status::malformed: {  // Clang 14 needs the braces to end the log's temporary.
      log_for("http")->warn("{} refused: bad PROXY header: {}", peer_host_, header.fault);
      return abort();
    }
    case ProxyHeader::Status::complete:
      buffer_.consume(header.size);
      if (header.connection) {
        const auto source = unmapped(header.connection->source.address);
        peer_host_ = source.to_string();
        peer_loopback_ = source.is_loopback();
      }
      return begin_http();
    case ProxyHeader::Status::need_more:
      break;
  }
  stream_.async_read_raw(buffer_.prepare(header.size - so_far.size()),
                         [self = shared_from_this()](error_code ec, size_t n) {
                           if (ec) return self->abort();
                           self->buffer_.commit(n);
                           self->read_proxy_header();
                         });
}

void HttpConnection::begin_http() {
  // The header limit does not cover the trailer of a chunked body. Only the buffer bounds that.
  buffer_.max_size(kFieldBytesMax);
  if (stream_.has_tls()) return shake_hands();
  wait_for_request();
}

void HttpConnection::shake_hands() {
  expire_after(Milliseconds(core_->settings.header_timeout_ms));
  stream_.async_handshake([self = shared_from_this()](error_code ec) {
    if (!ec) return self->wait_for_request();
    // Clients that go away in the middle (a browser that asks its user first) are no news.
    log_for("http")->debug("{}: TLS handshake failed: {}",
                           self->peer_host_.empty() ? "a client" : self->peer_host_, ec.message());
    self->abort();
  });
}

void HttpConnection::wait_for_request() {
  busy_ = false;
  request_.reset();
  refusal_.reset();
  if (core_->stopping) return abort();
  keeps_us_waiting();
  if (buffer_.size() > 0) return read_head();
  expire_after(Milliseconds(core_->settings.idle_timeout_ms));
  stream_.async_read_some(buffer_.prepare(4096),
                          [self = shared_from_this()](error_code ec, size_t n) {
                            if (ec) return self->abort();
                            self->buffer_.commit(n);
                            self->read_head();
                          });
}

void HttpConnection::read_head() {
  busy_ = true;
  parser_.emplace();
  parser_->header_limit(core_->settings.header_bytes_max);
  parser_->body_limit(core_->settings.body_bytes_max);
  expire_after(Milliseconds(core_->settings.header_timeout_ms));
  parse_head(0);
}

/// Beast applies its limit to each piece of the header that arrives, so this adds them up.
void HttpConnection::parse_head(size_t parsed_bytes) {
  error_code ec;
  const size_t used = parser_->put(buffer_.data(), ec);
  buffer_.consume(used);
  parsed_bytes += used;
  if (parsed_bytes > core_->settings.header_bytes_max) ec = bhttp::error::header_limit;
  if (ec != bhttp::error::need_more) return on_head(ec);
  stream_.async_read_some(buffer_.prepare(4096),
                          [self = shared_from_this(), parsed_bytes](error_code failure, size_t n) {
                            if (failure) return self->on_head(failure);
                            self->buffer_.commit(n);
                            self->parse_head(parsed_bytes);
                          });
}

void HttpConnection::refuse_malformed(error_code ec) {
  keep_alive_ = false;
  if (ec == bhttp::error::header_limit) {
    count_limit_hit(Limit::http_header);
    return respond(Response::error(431, "header_too_large", "the request's header is too large"));
  }
  if (ec == bhttp::error::body_limit) {
    count_limit_hit(Limit::http_body);
    const bool lowered = body_bytes_max() == core_->settings.body_bytes_max &&
                         body_bytes_max() < HttpSettings().body_bytes_max;
    return respond(Response::error(
        413, "body_too_large",
        "the request's body is larger than " + std::to_string(body_bytes_max()) +
            (lowered ? " bytes, the most that memory_limit_bytes allows" : " bytes")));
  }
  if (ec.category() == bhttp::make_error_code(bhttp::error::bad_method).category() &&
      ec != bhttp::error::end_of_stream && ec != bhttp::error::partial_message) {
    return respond(Response::bad_request("malformed HTTP request: " + ec.message()));
  }
  abort();
}

void HttpConnection::on_head(error_code ec) {
  keeps_us_waiting_no_more();
  if (ec) {
    head_only_ = false;
    if (!holds_proxy_header(buffer_)) return refuse_malformed(ec);
    const char* const why =
        core_->settings.proxy_sources == nullptr
            ? "received a PROXY header, but the PROXY protocol is not enabled on this port"
            : "received a PROXY header from an address that is not in "
              "http_proxy_protocol_trusted_sources";
    log_for("http")->warn("{} refused: {}", peer_host_, why);
    keep_alive_ = false;
    return respond(Response::bad_request(why));
  }
  auto& message = parser_->get();
  keep_alive_ = message.keep_alive() && core_->settings.keep_alive && !core_->stopping;
  head_only_ = message.method() == bhttp::verb::head;
  knows_chunks_ = message.version() >= 11;
  if (const char* what = ambiguity_of(message)) {
    keep_alive_ = false;
    return respond(Response::bad_request(std::string("malformed HTTP request: ") + what));
  }
  request_ = std::make_shared<Request>();
  request_->method = method_of(message.method());
  request_->method_text = std::string(message.method_string());
  auto target = Target::parse(std::string_view(message.target()));
  if (!target) {
    keep_alive_ = false;
    return respond(
        Response::bad_request("malformed path: it must begin with / or http://HOST/, and each % "
                              "must be followed by two hex digits"));
  }
  if (request_->method == Method::put && !std::ranges::all_of(target->segments, is_utf8)) {
    // The answers are JSON: what is made under such a name could not be told apart, nor exported.
    keep_alive_ = false;
    return respond(Response::bad_request("malformed path: a name in it is not valid UTF-8"));
  }
  if (target->remove_prefix(core_->settings.path_prefix) && target->segments.empty() &&
      !target->ends_with_slash) {
    // The addresses in the pages are relative, so they need the slash.
    const std::string location = "./" + target->last_segment_as_sent + "/";
    return on_admitted(Response{302, "", "", {{"Location", location}}}, {});
  }
  request_->segments = std::move(target->segments);
  request_->query = std::move(target->query);
  request_->last_segment_as_sent = std::move(target->last_segment_as_sent);
  request_->peer_host = peer_host_;
  request_->peer_loopback = peer_loopback_;
  read_fields(message, *request_);
  // The host of an absolute URI takes the place of the Host header (RFC 9112, 3.2.2).
  if (!target->authority.empty()) request_->host = std::move(target->authority);
  request_->via_node = via_node_;
  deadline_ = Time::max();
  core_->api.admit(
      *request_, [self = shared_from_this()](std::optional<Response> refusal, Caller caller) {
        auto& core = *self->core_;
        core.post_step([self, refusal = std::move(refusal), caller = std::move(caller)]() mutable {
          self->on_admitted(std::move(refusal), std::move(caller));
        });
      });
}

void HttpConnection::on_admitted(std::optional<Response> refusal, Caller caller) {
  if (refusal) {
    refusal_ = std::move(refusal);
    if (parser_->is_done()) return respond(std::move(*refusal_));
    // Its body is read only if that is little; a client that waits for 100-continue sends none.
    const auto length = parser_->content_length();
    const bool waits =
        beast::iequals(std::string_view(parser_->get()[bhttp::field::expect]), "100-continue");
    if (waits || !length || *length > kDrainedBodyMax) {
      keep_alive_ = false;
      return respond(std::move(*refusal_));
    }
    return read_body();
  }
  request_->caller = std::move(caller);
  parser_->body_limit(body_bytes_max());
  if (parser_->content_length().value_or(0) > body_bytes_max())
    return refuse_malformed(bhttp::error::body_limit);
  if (!reserve_body()) {
    count_limit_hit(Limit::http_body);
    keep_alive_ = false;
    return respond(Response::error(
        503, "busy",
        "memory_limit_bytes leaves no room for another large request body; try again later"));
  }
  if (beast::iequals(std::string_view(parser_->get()[bhttp::field::expect]), "100-continue"))
    return send_continue();
  read_body();
}

/// Before the route is known: what the largest may have.
uint64_t HttpConnection::body_bytes_max() const {
  const HttpSettings& settings = core_->settings;
  if (!request_ || request_->may_be_large) return settings.body_bytes_max;
  return std::min(settings.body_bytes_max, settings.small_body_bytes_max);
}

bool HttpConnection::reserve_body() {
  if (parser_->is_done()) return true;
  const auto length = parser_->content_length();
  const uint64_t bytes = length ? *length : body_bytes_max();
  const MemorySizes& sizes = process_memory.sizes;
  if (bytes <= sizes.http_uncounted_body_bytes) return true;
  if (core_->body_bytes_reserved + bytes >
      std::max(sizes.http_bodies_bytes, core_->settings.body_bytes_max))
    return false;
  reserved_ = bytes;
  core_->body_bytes_reserved += bytes;
  return true;
}

void HttpConnection::release_body() { core_->body_bytes_reserved -= std::exchange(reserved_, 0); }

void HttpConnection::send_continue() {
  constexpr std::string_view kContinue = "HTTP/1.1 100 Continue\r\n\r\n";
  keeps_us_waiting();
  expire_after(Milliseconds(core_->settings.body_timeout_ms));
  stream_.async_write({asio::buffer(kContinue)},
                      [self = shared_from_this()](error_code ec, size_t) {
                        if (ec) return self->abort();
                        self->read_body();
                      });
}

void HttpConnection::read_body() {
  error_code ec;
  while (!parser_->is_done() && buffer_.size() > 0 && !ec)
    buffer_.consume(parser_->put(buffer_.data(), ec));
  if (ec && ec != bhttp::error::need_more) return on_body(ec);
  if (parser_->is_done()) return on_body({});
  const size_t room = buffer_.max_size() - buffer_.size();
  if (room == 0) return on_body(bhttp::error::buffer_overflow);
  keeps_us_waiting();
  expire_after(Milliseconds(core_->settings.body_timeout_ms));
  const uint64_t wanted =
      std::max<uint64_t>(parser_->content_length_remaining().value_or(room), 512);
  stream_.async_read_some(buffer_.prepare(std::min<uint64_t>(room, wanted)),
                          [self = shared_from_this()](error_code failure, size_t n) {
                            if (failure) return self->abort();
                            self->buffer_.commit(n);
                            self->read_body();
                          });
}

void HttpConnection::on_body(error_code ec) {
  keeps_us_waiting_no_more();
  if (ec) return refuse_malformed(ec);
  deadline_ = Time::max();
  if (refusal_) return respond(std::move(*refusal_));
  request_->body = std::move(parser_->get().body());
  core_->api.serve(request_, Responder(std::make_shared<Reply>(shared_from_this())));
}

void HttpConnection::respond_after_delay(Response response) {
  deadline_ = Time::max();
  keeps_us_waiting();  // so that it makes room for a new connection if there are too many
  delay_.emplace(core_->io, Milliseconds(std::exchange(response.delay_ms, 0)));
  delay_->async_wait(
      [self = shared_from_this(), delayed = std::move(response)](error_code ec) mutable {
        if (!ec) self->respond(std::move(delayed));
      });
}

void HttpConnection::respond(Response response) {
  if (in_pieces_) return response.status == 200 ? write_piece(std::move(response)) : abort();
  if (response.delay_ms > 0 && stream_.socket().is_open())
    return respond_after_delay(std::move(response));
  request_.reset();
  release_body();
  keep_alive_ = keep_alive_ && !core_->stopping && (knows_chunks_ || !response.rest);
  write_time_left_ = Milliseconds(core_->settings.body_timeout_ms);
  before_body_ = header_of(response, stream_.has_tls() ? core_->settings.hsts_s : 0);
  if (!keep_alive_) before_body_ += "Connection: close\r\n";
  if (response.rest && knows_chunks_) before_body_ += "Transfer-Encoding: chunked\r\n";
  if (!response.rest && response.status != 204)
    before_body_.append("Content-Length: ").append(std::to_string(response.body.size())) += "\r\n";
  before_body_ += "\r\n";
  in_pieces_ = response.rest && !head_only_;
  write_piece(head_only_ ? Response() : std::move(response));
}

/// The client has body_timeout_ms for all pieces together, not counting the time to make them.
void HttpConnection::write_piece(Response piece) {
  rest_ = std::move(piece.rest);
  body_ = std::move(piece.body);
  std::string_view after_body;
  if (in_pieces_ && knows_chunks_) {
    after_body = rest_ ? "\r\n" : "\r\n0\r\n\r\n";
    if (body_.empty())
      after_body.remove_prefix(2);
    else
      before_body_ += fmt::format("{:x}\r\n", body_.size());
  }
  keeps_us_waiting();
  expire_after(write_time_left_);
  stream_.async_write(
      {asio::buffer(before_body_), asio::buffer(body_), asio::buffer(after_body)},
      [self = shared_from_this()](error_code ec, size_t) { self->on_piece_written(ec); });
}

/// Each piece is made only when the socket has taken the one before it.
void HttpConnection::on_piece_written(error_code ec) {
  before_body_.clear();
  std::string().swap(body_);  // An idle connection must not keep its last answer.
  const auto rest = std::exchange(rest_, nullptr);
  if (ec) return abort();
  if (!rest) return on_written();
  write_time_left_ = std::exchange(deadline_, Time::max()) - Time::clock::now();
  keeps_us_waiting_no_more();
  rest(Responder(std::make_shared<Reply>(shared_from_this())));
}

void HttpConnection::on_written() {
  in_pieces_ = false;
  give_up_place();
  if (!keep_alive_) return close_gently();
  wait_for_request();
}

// -- How a connection ends, and which one does when there are too many

HttpConnection::~HttpConnection() {
  release_body();
  keeps_us_waiting_no_more();
}

void HttpConnection::finish() {
  keep_alive_ = false;
  if (!busy_) abort();
}

void HttpConnection::abort() {
  keeps_us_waiting_no_more();
  error_code ignored;  // closing what is closed is no news
  (void)stream_.socket().shutdown(asio::ip::tcp::socket::shutdown_both, ignored);
  (void)stream_.socket().close(ignored);
  if (delay_) delay_->cancel();
  if (held_place_) abandoned_ = true;
  give_up_place();
}

void HttpConnection::give_up_place() {
  hang_up_check_ = Time::max();
  held_place_.reset();
}

/// A client that has only ended its own direction looks like one that has left. The first check
/// therefore comes late enough for most answers.
void HttpConnection::watch_for_hang_up() {
  hang_up_check_ = Time::clock::now() + Milliseconds(core_->settings.hang_up_check_ms);
  core_->check_at(hang_up_check_);
}

void HttpConnection::expire_after(Time::duration time) {
  deadline_ = Time::clock::now() + time;
  core_->check_at(deadline_);
}

Time HttpConnection::check(Time now) {
  if (deadline_ <= now) {
    deadline_ = Time::max();
    abort();
  } else if (hang_up_check_ <= now) {
    hang_up_check_ = now + Milliseconds(core_->settings.hang_up_check_ms);
    // Once the answer has begun, a client that has left resets the connection.
    const bool begun = !request_;
    pollfd state{stream_.socket().native_handle(), begun ? short{0} : short{POLLRDHUP}, 0};
    if (state.fd < 0 || ::poll(&state, 1, 0) > 0) abort();
  }
  return std::min(deadline_, hang_up_check_);
}

void HttpConnection::keeps_us_waiting() {
  keeps_us_waiting_no_more();
  // Closing it a second time would free no descriptor for a new connection.
  if (!stream_.socket().is_open()) return;
  place_ = core_->waited_for.insert(core_->waited_for.end(), this);
}

void HttpConnection::keeps_us_waiting_no_more() {
  if (place_ == core_->waited_for.end()) return;
  core_->waited_for.erase(place_);
  place_ = core_->waited_for.end();
}

void HttpConnection::close_gently() {
  if (!stream_.has_tls()) return end_gently();
  expire_after(Milliseconds(1000));
  stream_.async_shutdown([self = shared_from_this()](error_code) {
    self->end_gently();
  });  // an answer is not owed to us
}

/// The peer may still be sending a body that nobody reads: closing at once would reset the
/// connection and could take the answer with it. So: no more from us, and what comes is thrown away
/// for a moment, however much that is.
void HttpConnection::end_gently() {
  error_code ec;
  (void)stream_.socket().shutdown(asio::ip::tcp::socket::shutdown_send, ec);
  if (ec) return abort();
  expire_after(Milliseconds(1000));
  throw_away();
}

void HttpConnection::throw_away() {
  if (core_->stopping) return abort();
  busy_ = false;
  buffer_.consume(buffer_.size());
  stream_.async_read_raw(buffer_.prepare(16384),
                         [self = shared_from_this()](error_code read_error, size_t) {
                           if (read_error) return self->abort();
                           self->throw_away();
                         });
}

}  // namespace tarry::http
