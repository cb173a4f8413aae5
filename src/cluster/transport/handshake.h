#pragma once

#include <functional>
#include <optional>
#include <string>
#include <string_view>

#include "cluster/transport/node_credentials.h"
#include "tarrymq/cluster/link.h"
#include "tarrymq/runtime/passed_client.h"

namespace tarry {
struct ProxiedConnection;
}

namespace tarry::transport {

struct ProtocolVersions {
  uint16_t oldest = 1, newest = 1;
};

/// Writes a client's port as one byte, its addresses as a header of the PROXY protocol 2, and the
/// name of the node that passes it on.
std::string encode_origin(const PassedClient& client);
/// The result has no socket. It is empty if `bytes` are malformed.
std::optional<PassedClient> decode_origin(std::string_view bytes);
void take_addresses(PassedClient& client, const ProxiedConnection& connection);

/// One side of the greeting in which two nodes prove that they know the secret (README.md). It does
/// no I/O, and never asks for a byte beyond the greeting.
class Handshake {
 public:
  /// Reports whether this node takes a passed client, or else a link, at the moment.
  using Readiness = std::function<bool(bool client)>;
  static constexpr size_t kMessageBytesMax = 512;

  struct Setup {
    const NodeCredentials* credentials = nullptr;  // They must outlive the handshake.
    std::string nonce;                             // from fresh_nonce()
    std::string session;                           // identifies the TLS session; "" without TLS
    ProtocolVersions versions;
  };
  /// Returns "" if the system has no random numbers.
  static std::string fresh_nonce();
  /// Begins as the side that has connected, for a link or to pass `client` on. It shows the
  /// first secret, or the last one if the peer has refused the first.
  static Handshake dial(Setup setup, const std::optional<PassedClient>& client,
                        bool first_secret_refused = false);
  static Handshake answer(Setup setup, Readiness ready);

  /// Returns the most bytes that receive() may get next, or 0 when the greeting is over.
  size_t wanted() const;
  void receive(std::string_view bytes);
  /// Returns the bytes to send, and forgets them. A failure may leave some too.
  std::string take_output() { return std::exchange(output_, {}); }

  bool succeeded() const { return expected_ == Type::none && !failure_; }
  const std::optional<LinkEnd>& failure() const { return failure_; }
  /// Reports whether the peer has refused the secret, and this node has another one to show.
  bool may_try_other_secret() const { return may_try_other_secret_; }
  /// On the answering side, this is the client that the peer passes on.
  const std::optional<PassedClient>& client() const { return client_; }

 private:
  enum class Type : uint8_t { none, hello, challenge, proof, verdict, refusal };
  enum class Refusal : uint8_t { wrong_secret = 1, tls_required = 2, tls_off = 3 };

  Handshake(Setup setup, bool dialing) : setup_(std::move(setup)), dialing_(dialing) {}
  void send(Type type, std::string_view body);
  std::string introduction() const;
  std::string sign(char signer, std::string_view statement) const;
  bool is_signed(char signer, std::string_view body) const;

  void on_message(Type type, std::string_view body);
  void on_introduction(std::string_view body);
  void on_proof(std::string_view body);
  void on_verdict(std::string_view body);
  void on_refusal(std::string_view body);
  void on_stranger();
  void refuse(Refusal refusal, std::string text);
  void fail(std::string text, LinkEnd::Cause cause = LinkEnd::Cause::rejected);

  Setup setup_;
  bool dialing_ = false, may_try_other_secret_ = false;
  std::string secret_;  // Both sides sign with the one that the dialer has chosen.
  Readiness ready_;
  Type expected_ = Type::none;
  std::string input_, output_;
  std::string hello_, challenge_, origin_;
  std::optional<PassedClient> client_;
  std::optional<LinkEnd> failure_;
};

}  // namespace tarry::transport
