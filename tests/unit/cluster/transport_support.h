#pragma once

#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <poll.h>
#include <sys/socket.h>

#include <condition_variable>
#include <csignal>
#include <deque>
#include <mutex>
#include <optional>
#include <string>

#include "support/tls_client.h"
#include "tarrymq/cluster/tcp_network.h"
#include "tarrymq/io/port_listener.h"

namespace tarry::transport::tests {

using ::testing::HasSubstr;

inline constexpr int kEventDeadlineMs = 30'000;

struct NodeCertificate : testing::CertificateFiles {
  NodeCertificate() : CertificateFiles(Key::elliptic) {}
};

/// Carries values from any thread to the test.
template <class T>
class Inbox {
 public:
  void put(T value) {
    const std::lock_guard lock(mutex_);
    values_.push_back(std::move(value));
    changed_.notify_all();
  }
  /// Throws after the deadline, which fails the test.
  T take() {
    std::unique_lock lock(mutex_);
    if (!changed_.wait_for(lock, std::chrono::milliseconds(kEventDeadlineMs),
                           [&] { return !values_.empty(); }))
      throw std::runtime_error("an expected event did not happen");
    T value = std::move(values_.front());
    values_.pop_front();
    return value;
  }
  size_t size() {
    const std::lock_guard lock(mutex_);
    return values_.size();
  }
  auto sink() {
    return [this](T value) { put(std::move(value)); };
  }

 private:
  std::mutex mutex_;
  std::condition_variable changed_;
  std::deque<T> values_;
};

template <class T>
T value_of(Result<T, std::string> result) {
  if (!result) throw std::runtime_error(result.error());
  return std::move(*result);
}

/// Repeats a check that no event announces.
inline bool comes_true(const std::function<bool()>& holds) {
  for (const int64_t end = monotonic_ms() + kEventDeadlineMs; monotonic_ms() < end;
       ::poll(nullptr, 0, 5)) {
    if (holds()) return true;
  }
  return false;
}

inline std::string on_loopback(uint16_t port) { return "127.0.0.1:" + std::to_string(port); }

inline bool becomes_ready(int fd, short events, int wait_ms = kEventDeadlineMs) {
  pollfd watched{fd, events, 0};
  return ::poll(&watched, 1, wait_ms) == 1;
}

/// A connection whose calls wait, up to the deadline.
class TestSocket {
 public:
  explicit TestSocket(int fd) : fd_(fd) {}
  /// The result has no descriptor if the connection is refused.
  static TestSocket connect(uint16_t port) {
    const SocketAddress address = resolve({"127.0.0.1", port}, true)->front();
    TestSocket socket(::socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0));
    return ::connect(socket.fd(), address.get(), address.size) == 0 ? std::move(socket)
                                                                    : TestSocket(-1);
  }

  int fd() const { return fd_.get(); }
  void close() { fd_ = {}; }
  void end_writing() { ::shutdown(fd(), SHUT_WR); }
  /// Returns how many bytes the socket took before it was full for `wait_ms`.
  size_t send(std::string_view bytes, int wait_ms = kEventDeadlineMs) {
    size_t sent = 0;
    while (sent < bytes.size() && becomes_ready(fd(), POLLOUT, wait_ms)) {
      const ssize_t n =
          ::send(fd(), bytes.data() + sent, bytes.size() - sent, MSG_NOSIGNAL | MSG_DONTWAIT);
      if (n <= 0) break;
      sent += static_cast<size_t>(n);
    }
    return sent;
  }
  /// Reads `count` bytes, or up to the end of the stream.
  std::string receive(size_t count = SIZE_MAX) {
    std::string got, room(std::min<size_t>(count, 1 << 18), '\0');
    while (got.size() < count) {
      if (!becomes_ready(fd(), POLLIN)) throw std::runtime_error("expected bytes did not arrive");
      const ssize_t n = ::recv(fd(), room.data(), std::min(room.size(), count - got.size()), 0);
      if (n <= 0) break;
      got.append(room, 0, static_cast<size_t>(n));
    }
    return got;
  }

 private:
  Descriptor fd_;
};

/// A listening socket. Until the test accepts, it looks like a server that hangs.
class TestPort {
 public:
  uint16_t number() const { return number_; }
  std::string address() const { return on_loopback(number_); }
  bool has_caller() const { return becomes_ready(fd_.get(), POLLIN, 0); }
  TestSocket accept() {
    if (!becomes_ready(fd_.get(), POLLIN)) throw std::runtime_error("nobody connected");
    return TestSocket(::accept4(fd_.get(), nullptr, nullptr, SOCK_CLOEXEC));
  }

 private:
  Descriptor fd_ = std::move(value_of(open_port({"127.0.0.1"}, 0, "")).sockets.front());
  uint16_t number_ = local_end(fd_.get()).port;
};

/// A port that refuses connections. No other test gets its number, but a server can listen on it.
class ReservedPort {
 public:
  ReservedPort() {
    const int on = 1;
    const SocketAddress any = resolve({"127.0.0.1", 0}, true)->front();
    EXPECT_EQ(::setsockopt(fd_.get(), SOL_SOCKET, SO_REUSEADDR, &on, sizeof on), 0);
    EXPECT_EQ(::bind(fd_.get(), any.get(), any.size), 0);
  }
  uint16_t number() const { return local_end(fd_.get()).port; }
  std::string address() const { return on_loopback(number()); }

 private:
  Descriptor fd_{::socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0)};
};

inline TcpNetworkOptions test_network_options() {
  std::signal(SIGPIPE, SIG_IGN);  // as the daemon does
  TcpNetworkOptions options;
  options.addresses = {"127.0.0.1"};
  options.cluster_name = "orders";
  options.secrets = {"a secret of the test"};
  options.connect_timeout_ms = options.greeting_timeout_ms = 2 * kEventDeadlineMs;
  return options;
}

/// Returns bytes in which no stretch repeats at a power of two.
inline std::string varied_bytes(size_t size, size_t seed = 0) {
  std::string bytes;
  for (size_t i = 0; i < 1021; ++i) bytes += static_cast<char>((i + seed) * (i + 7) / 3);
  while (bytes.size() < size) bytes += bytes;
  bytes.resize(size);
  return bytes;
}

}  // namespace tarry::transport::tests
