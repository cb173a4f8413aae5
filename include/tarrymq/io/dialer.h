#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "tarrymq/io/connector.h"
#include "tarrymq/io/http_proxy.h"
#include "tarrymq/io/socket_stream.h"
#include "tarrymq/io/tls.h"

namespace tarry {

class HttpAnswerReader;

/// A server, and how to connect to it.
struct DialTarget {
  /// What the caller adds to the text of a failure that has this likely cause.
  struct Advice {
    const char *has_no_tls = "", *needs_no_tls = "", *needs_tls = "", *untrusted_server = "",
               *untrusted_client = "";
  };
  HostPort where;
  TlsContext::Made tls;  // null without TLS
  int64_t timeout_ms = 0;
  Advice advice{};
  Connector::AddressCheck check{};
  std::string tls_name{};  // the name that the certificate must have, if it is not the host
  size_t sockets = 0;  // If it is not 0, the kernel's buffers are limited as for one of so many.
  int silence_s = 6;   // TCP keep-alive ends a connection after so much silence.
  std::optional<HttpProxy> proxy{};
};

/// Connects to a server and shakes hands if that uses TLS. Its owner limits the time.
class Dialer {
 public:
  using Done = std::function<void(Result<SocketStream, std::string>)>;
  /// `target` outlives the dialer.
  Dialer(EventLoop& loop, const DialTarget& target, Done done);
  ~Dialer();

  /// Reports whether it has failed because a check allows no address.
  bool was_forbidden() const { return forbidden_; }
  /// Reports whether the stream leads to a proxy that takes plain requests with a whole URL.
  bool ends_at_proxy() const { return target_.proxy && !tunnel_end_; }

 private:
  void check_behind_proxy(const SocketAddresses& found);
  void connect(const HostPort& where, const Connector::AddressCheck& check);
  void on_connected(Descriptor socket);
  void read_proxy_answer();
  void begin_tls();
  void go_on_with_tls();
  void finish(const std::string& fault);

  EventLoop& loop_;
  const DialTarget& target_;
  Done done_;
  std::optional<Connector> connector_;
  bool forbidden_ = false;
  SocketStream stream_;
  std::optional<SocketWatch> watch_;

  // With a proxy:
  std::optional<NameLookup> lookup_;
  std::optional<LoopTimer> lookup_deadline_;
  std::optional<HostPort> tunnel_end_;
  std::unique_ptr<HttpAnswerReader> proxy_answer_;
};

/// The files of the client's side of TLS. Errors call them by the three names.
struct ClientTlsFiles {
  const char *ca_name, *cert_name, *key_name;
  std::string ca, cert, key, passphrase{};  // Without `ca`, the system's authorities count.
  bool verify = true;
};
Result<TlsContext::Made, std::string> open_client_tls(const ClientTlsFiles& files);

}  // namespace tarry
