#include "perf/link.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <openssl/ssl.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <vector>

#include "perf/wire.h"
#include "tarrymq/io/socket_address.h"
#include "tarrymq/runtime/printable.h"

namespace tarry::perf {
namespace {

constexpr size_t kInputBytes = 512 * 1024;

int connect_to(const std::string& host, uint16_t port) {
  const SocketAddresses found = resolve({host, port}, false);
  if (!found) die("unknown host " + host);
  int fd = -1;
  for (const SocketAddress& address : *found) {
    fd = ::socket(address.storage.ss_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0) continue;
    if (::connect(fd, address.get(), address.size) == 0) break;
    ::close(std::exchange(fd, -1));
  }
  if (fd < 0)
    die("cannot connect to " + host + ":" + std::to_string(port) + ": " + std::strerror(errno));
  int one = 1;
  ::setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
  timeval patience{30, 0};
  ::setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience);
  return fd;
}

/// Shakes hands on a socket that still blocks. `name` is the broker's, for its choice of a
/// certificate. The certificate is not checked: this loads a broker, it does not trust it.
std::unique_ptr<TlsStream> connect_tls(int fd, const std::string& name) {
  static SSL_CTX* const context = SSL_CTX_new(TLS_client_method());
  auto tls = TlsStream::begin(TlsHandle(SSL_new(context)), fd);
  if (!tls) die("cannot initialize TLS");
  SSL_set_options(tls->session(), SSL_OP_IGNORE_UNEXPECTED_EOF);
  SSL_set_tlsext_host_name(tls->session(), name.c_str());
  SSL_set_connect_state(tls->session());
  if (tls->shake_hands() == TlsStream::Step::done) return tls;
  const std::string& why = tls->failure().text;
  die("TLS handshake: " + (why.empty() ? "the broker closed the socket" : why));
}

std::string fed_name(const Options& options, uint32_t index) {
  return queue_name(options, index) + ".fed";
}

}  // namespace

void warn(const std::string& line) {
  std::fprintf(stderr, "tarrymqperf: %s\n", printable(line).c_str());
}

void die(const std::string& line) {
  warn(line);
  std::fflush(stdout);
  ::_exit(1);
}

std::string queue_name(const Options& options, uint32_t index) {
  return options.queue_prefix + "." + std::to_string(index);
}

Link::Link(const Options& options) : Link(options, Idle{}) { in_.resize(kInputBytes); }

Link::Link(const Options& options, Idle) : fd_(connect_to(options.host, options.port)) {
  if (options.tls) tls_ = connect_tls(fd_, options.host);
  log_in(options);
}

ssize_t Link::send_bytes(std::string_view bytes) {
  return tls_ ? tls_->write(as_bytes(bytes))
              : ::send(fd_, bytes.data(), bytes.size(), MSG_NOSIGNAL);
}

ssize_t Link::receive_bytes(char* at, size_t size) {
  return tls_ ? tls_->read(std::as_writable_bytes(std::span(at, size))) : ::recv(fd_, at, size, 0);
}

void Link::log_in(const Options& options) {
  tell(std::string_view("AMQP\0\0\x09\x01", 8));
  read_method(0, 10, 10);
  Encoder start_ok;
  start_ok.raw(encode_table({{"product", "tarrymqperf"}}))
      .short_string("PLAIN")
      .long_string(std::string(1, '\0') + options.user + std::string(1, '\0') + options.password)
      .short_string("en_US");
  tell(method_frame(0, 10, 11, start_ok.bytes));
  std::string tune = read_method(0, 10, 30);
  uint32_t offered = load32(tune.data() + 2);
  if (offered != 0) frame_max_ = std::min(frame_max_, offered);
  tell(method_frame(0, 10, 31, Encoder().u16(load16(tune.data())).u32(frame_max_).u16(0).bytes));
  tell(method_frame(0, 10, 40, Encoder().short_string(options.vhost).short_string("").u8(0).bytes));
  read_method(0, 10, 41);
  call(20, 10, Encoder().short_string("").bytes, 11);
}

Link::~Link() {
  if (fd_ >= 0) ::close(fd_);
}

void Link::tell(std::string_view bytes) {
  while (!bytes.empty()) {
    ssize_t sent = send_bytes(bytes);
    if (sent <= 0) die(std::string("send: ") + std::strerror(errno));
    bytes.remove_prefix(static_cast<size_t>(sent));
  }
}

std::string Link::read_exactly(size_t size) {
  std::string bytes(size, '\0');
  size_t got = 0;
  while (got < size) {
    ssize_t n = receive_bytes(bytes.data() + got, size - got);
    if (n <= 0)
      die(n == 0 ? "the broker closed the socket" : std::string("recv: ") + std::strerror(errno));
    got += static_cast<size_t>(n);
  }
  return bytes;
}

void Link::check_close(uint32_t key, std::string_view arguments) {
  if (key != kConnectionClose && key != kChannelClose && key != kBasicCancel) return;
  if (key == kBasicCancel) die("the broker cancelled the consumer");
  size_t length = static_cast<uint8_t>(arguments[2]);
  die("the broker closed the " + std::string(key == kChannelClose ? "channel: " : "connection: ") +
      std::to_string(load16(arguments.data())) + " " + std::string(arguments.substr(3, length)));
}

std::string Link::read_method(uint16_t channel, uint16_t class_id, uint16_t method_id) {
  for (;;) {
    std::string head = read_exactly(kFrameHead);
    std::string payload = read_exactly(load32(head.data() + 3) + 1);
    if (payload.back() != kFrameEnd) die("received a frame without its end octet");
    payload.pop_back();
    if (head[0] != kMethodFrame) continue;  // a heartbeat, or contents that nobody waits for
    uint32_t key = load32(payload.data());
    check_close(key, std::string_view(payload).substr(4));
    if (load16(head.data() + 1) == channel && key == method_key(class_id, method_id))
      return payload.substr(4);
  }
}

std::string Link::call(uint16_t class_id, uint16_t method_id, std::string_view arguments,
                       uint16_t answer_id) {
  return call_on(1, class_id, method_id, arguments, answer_id);
}

std::string Link::call_on(uint16_t channel, uint16_t class_id, uint16_t method_id,
                          std::string_view arguments, uint16_t answer_id) {
  tell(method_frame(channel, class_id, method_id, arguments));
  return read_method(channel, class_id, answer_id);
}

void Link::close() {
  tell(method_frame(0, 10, 50, Encoder().u16(200).short_string("").u16(0).u16(0).bytes));
  read_method(0, 10, 51);
}

bool Link::confirmed() {
  for (;;) {
    std::string head = read_exactly(kFrameHead);
    std::string payload = read_exactly(load32(head.data() + 3) + 1);
    if (head[0] != kMethodFrame) continue;
    uint32_t key = load32(payload.data());
    check_close(key, std::string_view(payload).substr(4));
    if (key == kBasicAck || key == kBasicNack) return key == kBasicAck;
  }
}

void Link::make_asynchronous() { ::fcntl(fd_, F_SETFL, ::fcntl(fd_, F_GETFL) | O_NONBLOCK); }

void Link::finish() {
  (void)send_some(method_frame(0, 10, 50, Encoder().u16(200).short_string("").u16(0).u16(0).bytes));
}

void Link::settle(uint32_t key, uint64_t tag, uint8_t bits) {
  static const std::string kBlank = method_frame(1, 0, 0, std::string(9, '\0'));
  out += kBlank;
  char* payload = out.data() + out.size() - kBlank.size() + kFrameHead;
  store64(payload, uint64_t{key} << 32);
  store64(payload + 4, tag);
  payload[12] = static_cast<char>(bits);
}

void Link::settle_by_message(uint64_t tag, const Arguments& headers) {
  constexpr uint16_t kHeaders = 1 << 13;
  Encoder publish, header;
  publish.u16(0).short_string("amq.retry").short_string(std::to_string(tag)).u8(0);
  header.u16(60).u16(0).u64(0).u16(kHeaders).raw(encode_table(headers));
  out += method_frame(1, 60, 40, publish.bytes);
  out += frame(kHeaderFrame, 1, header.bytes);
}

bool Link::flush() {
  while (out_begin_ < out.size()) {
    const size_t sent = send_some(std::string_view(out).substr(out_begin_));
    if (sent == 0) return false;
    out_begin_ += sent;
  }
  out.clear();
  out_begin_ = 0;
  return true;
}

size_t Link::send_some(std::string_view bytes) {
  ssize_t sent = send_bytes(bytes);
  if (sent >= 0) return static_cast<size_t>(sent);
  if (errno != EAGAIN) die(std::string("send: ") + std::strerror(errno));
  return 0;
}

size_t Link::receive() {
  if (in_.empty()) in_.resize(kInputBytes);
  if (in_begin_ == in_end_) {
    in_begin_ = in_end_ = 0;
  } else if (in_.size() - in_end_ < in_.size() / 4) {
    std::memmove(in_.data(), in_.data() + in_begin_, in_end_ - in_begin_);
    in_end_ -= in_begin_;
    in_begin_ = 0;
  }
  const size_t room = in_.size() - in_end_;
  ssize_t got = receive_bytes(in_.data() + in_end_, room);
  drained_ = got < 0 || static_cast<size_t>(got) < room;
  if (got < 0 && errno == EAGAIN) return 0;
  if (got <= 0)
    die(got == 0 ? "the broker closed the socket" : std::string("recv: ") + std::strerror(errno));
  in_end_ += static_cast<size_t>(got);
  return static_cast<size_t>(got);
}

std::string exchange_name(const Options& options) {
  return options.exchange_type.empty() ? "" : options.queue_prefix + ".exchange";
}

std::string routing_key(const Options& options, uint32_t queue) {
  if (options.exchange_type == "fanout") return "";
  if (options.exchange_type.empty()) return queue_name(options, queue);
  std::string key = "perf.00000000.00000000";
  store_topic(key.data() + key.size(), queue, 0);
  return key;
}

EncodedPublish encode_publish(const Options& options, uint32_t queue, uint32_t frame_max) {
  return encode_publish(exchange_name(options), routing_key(options, queue), options.persistent,
                        std::string(options.size_bytes, 'x'), frame_max, options.keys > 0,
                        options.bare, options.planned);
}

std::string declare_arguments(const std::string& name, bool durable, const Arguments& arguments,
                              bool passive) {
  constexpr uint8_t kPassive = 1, kDurable = 2;
  const uint8_t bits = (passive ? kPassive : 0) | (durable ? kDurable : 0);
  return Encoder().u16(0).short_string(name).u8(bits).raw(encode_table(arguments)).bytes;
}

void declare_queue(Link& link, const std::string& name, bool durable, const Arguments& arguments) {
  link.call(50, 10, declare_arguments(name, durable, arguments), 11);
}

void delete_queue(Link& link, const std::string& name) {
  link.call(50, 40, Encoder().u16(0).short_string(name).u8(0).bytes, 41);
}

void declare_queues(const Options& options, const Arguments& extra) {
  if (!options.keep_queues) delete_queues(options);
  Link link(options);
  auto arguments = options.queue_arguments;
  arguments.insert(arguments.end(), extra.begin(), extra.end());
  auto bind = [&](uint32_t queue, const std::string& pattern) {
    Encoder bound;
    bound.u16(0)
        .short_string(queue_name(options, queue))
        .short_string(exchange_name(options))
        .short_string(pattern);
    link.call(50, 20, bound.u8(0).raw(encode_table({})).bytes, 21);
  };
  if (!options.exchange_type.empty()) {
    Encoder declare;
    declare.u16(0)
        .short_string(exchange_name(options))
        .short_string(options.exchange_type)
        .u8(options.durable ? 2 : 0);
    link.call(40, 10, declare.raw(encode_table({})).bytes, 11);
  }
  for (uint32_t i = 0; i < options.queues; ++i) {
    declare_queue(link, queue_name(options, i), options.durable, arguments);
    if (options.fed)
      declare_queue(link, fed_name(options, i), true,
                    {{"x-stream-source", queue_name(options, i)}});
    if (options.exchange_type == "fanout") bind(i, "");
    if (options.exchange_type == "topic") {
      // One binding that matches, by `#`, and others that a matcher has to turn down.
      const std::string key = routing_key(options, i), stem = key.substr(0, key.rfind('.') + 1);
      const std::string others[] = {stem + "*.", "*.nobody.", "#.never.", stem};
      bind(i, stem + "#");
      for (uint32_t n = 1; n < options.bindings; ++n)
        bind(i, others[n % std::size(others)] + std::to_string(i) + "-" + std::to_string(n));
    }
  }
}

void delete_queues(const Options& options) {
  Link link(options);
  for (uint32_t i = 0; i < options.queues; ++i) {
    if (options.fed) delete_queue(link, fed_name(options, i));
    delete_queue(link, queue_name(options, i));
  }
  if (!options.exchange_type.empty()) {
    link.call(40, 20, Encoder().u16(0).short_string(exchange_name(options)).u8(0).bytes, 21);
  }
}

void start_consuming(Link& link, const Options& options, uint32_t queue, bool no_ack) {
  link.call(60, 10, Encoder().u32(0).u16(static_cast<uint16_t>(options.prefetch)).u8(0).bytes, 11);
  if (!options.reads_stream())
    return consume(link, options.fed ? fed_name(options, queue) : queue_name(options, queue),
                   no_ack);
  consume(link, queue_name(options, queue), no_ack, {{"x-stream-offset", options.offset}});
  link.await(60, 21);  // A reader at `next` would miss what is published before this answer.
}

void consume(Link& link, const std::string& queue, bool no_ack, const Arguments& arguments) {
  constexpr uint8_t kNoAck = 2;
  Encoder consume;
  consume.u16(0)
      .short_string(queue)
      .short_string("c")
      .u8(no_ack ? kNoAck : 0)
      .raw(encode_table(arguments));
  // The answer stays unread: deliveries may stand right behind it, and the asynchronous side skips
  // it.
  link.tell(method_frame(1, 60, 20, consume.bytes));
}

}  // namespace tarry::perf
