#include "cluster/transport/handshake.h"

#include <openssl/crypto.h>
#include <openssl/rand.h>

#include <algorithm>

#include "tarrymq/io/proxy_header.h"
#include "tarrymq/io/texts.h"

namespace tarry::transport {
namespace {

// The line feed makes an HTTP server answer at once, instead of waiting for the end of a line.
constexpr std::string_view kGreetingMagic = "TARRYMQ\n";
constexpr size_t kGreetingHeadBytes = kGreetingMagic.size() + 3;
constexpr size_t kTellingBytes = 5;  // They tell the protocols apart.
constexpr size_t kNonceBytes = 32, kNameAt = 4 + kNonceBytes, kNameBytesMax = 255;
constexpr size_t kViaNodeBytesMax = 255;
constexpr char kByDialer = 'D', kByAnswerer = 'A';
constexpr char kMalformedGreeting[] = "the peer sent a malformed greeting";
constexpr char kSecretsDiffer[] =
    "the peer has another secret; the files that cluster_secret_file names must have a secret in "
    "common, and a node of another cluster needs another cluster_name";

std::string u16_bytes(size_t value) {
  return {static_cast<char>(value), static_cast<char>(value >> 8)};
}

uint16_t u16_at(std::string_view bytes, size_t at) {
  return load_le<uint16_t>(as_bytes(bytes).data() + at);
}

std::string versions_text(ProtocolVersions versions) {
  const std::string oldest = std::to_string(versions.oldest);
  return versions.oldest == versions.newest ? oldest
                                            : oldest + " to " + std::to_string(versions.newest);
}

bool begins_like_http_request(std::string_view bytes) {
  for (const char* start : {"GET ", "HEAD ", "POST ", "PUT ", "DELET", "OPTIO", "PATCH", "PRI *"}) {
    if (bytes.starts_with(start)) return true;
  }
  return false;
}

std::string answer_to_http_client() {
  const std::string body = "This is the cluster port of a TarryMQ node. Use its http_port.\n";
  return "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n"
         "Content-Length: " +
         std::to_string(body.size()) + "\r\n\r\n" + body;
}

/// Returns the unspecified address for a text that is none, which never counts as loopback.
boost::asio::ip::address origin_address(const std::string& text) {
  boost::system::error_code ignored;
  return boost::asio::ip::make_address(text, ignored);
}

void append_address(std::string& out, const boost::asio::ip::address& address, bool as_v6) {
  const auto append = [&out](const auto& bytes) { out.append(bytes.begin(), bytes.end()); };
  if (address.is_v6()) return append(address.to_v6().to_bytes());
  if (as_v6) out.append(10, '\0').append(2, '\xff');
  append(address.to_v4().to_bytes());
}

void append_u16(std::string& out, uint16_t value) {
  out += static_cast<char>(value >> 8);
  out += static_cast<char>(value);
}

}  // namespace

std::string encode_origin(const PassedClient& client) {
  const auto source = origin_address(client.peer_address);
  const auto destination = origin_address(client.local_address);
  const bool v6 = source.is_v6() || destination.is_v6();
  std::string out(1, static_cast<char>(client.port));
  out.append("\r\n\r\n\0\r\nQUIT\n", 12);
  out += '\x21';                // version 2, command PROXY
  out += v6 ? '\x21' : '\x11';  // TCP over IPv6 or IPv4
  append_u16(out, v6 ? 36 : 12);
  append_address(out, source, v6);
  append_address(out, destination, v6);
  append_u16(out, client.peer_port);
  append_u16(out, client.local_port);
  return out + client.via_node.substr(0, kViaNodeBytesMax);
}

std::optional<PassedClient> decode_origin(std::string_view bytes) {
  if (bytes.empty()) return std::nullopt;
  PassedClient client;
  client.port = static_cast<ClientPort>(bytes.front());
  if (client.port < ClientPort::amqp || client.port > ClientPort::https) return std::nullopt;
  const ProxyHeader header = parse_proxy_header(as_bytes(bytes.substr(1)));
  if (!header.connection) return std::nullopt;
  client.via_node = bytes.substr(1 + header.size);
  take_addresses(client, *header.connection);
  return client;
}

void take_addresses(PassedClient& client, const ProxiedConnection& connection) {
  client.peer_address = unmapped(connection.source.address).to_string();
  client.peer_port = connection.source.port;
  client.local_address = unmapped(connection.destination.address).to_string();
  client.local_port = connection.destination.port;
}

std::string Handshake::fresh_nonce() {
  std::string nonce(kNonceBytes, '\0');
  const bool made = RAND_bytes(reinterpret_cast<unsigned char*>(nonce.data()), kNonceBytes) == 1;
  return made ? nonce : std::string();
}

Handshake Handshake::dial(Setup setup, const std::optional<PassedClient>& client,
                          bool first_secret_refused) {
  Handshake handshake(std::move(setup), true);
  const std::vector<std::string> secrets = handshake.setup_.credentials->secrets();
  handshake.secret_ = first_secret_refused ? secrets.back() : secrets.front();
  if (client) handshake.origin_ = encode_origin(*client);
  handshake.hello_ = handshake.introduction();
  handshake.send(Type::hello, handshake.hello_);
  handshake.expected_ = Type::challenge;
  return handshake;
}

Handshake Handshake::answer(Setup setup, Readiness ready) {
  Handshake handshake(std::move(setup), false);
  handshake.ready_ = std::move(ready);
  handshake.challenge_ = handshake.introduction();
  handshake.expected_ = Type::hello;
  return handshake;
}

size_t Handshake::wanted() const {
  if (expected_ == Type::none) return 0;
  if (input_.size() < kGreetingHeadBytes) return kGreetingHeadBytes - input_.size();
  return kGreetingHeadBytes + u16_at(input_, kGreetingHeadBytes - 2) - input_.size();
}

void Handshake::receive(std::string_view bytes) {
  input_ += bytes;
  if (input_.size() < kTellingBytes) return;
  if (!kGreetingMagic.starts_with(input_.substr(0, kGreetingMagic.size()))) return on_stranger();
  if (input_.size() < kGreetingHeadBytes) return;
  if (kGreetingHeadBytes + u16_at(input_, kGreetingHeadBytes - 2) > kMessageBytesMax)
    return fail(kMalformedGreeting);
  if (wanted() > 0) return;
  const std::string message = std::exchange(input_, {});
  on_message(static_cast<Type>(message[kGreetingMagic.size()]),
             std::string_view(message).substr(kGreetingHeadBytes));
}

void Handshake::send(Type type, std::string_view body) {
  output_.append(kGreetingMagic).append(1, static_cast<char>(type));
  output_.append(u16_bytes(body.size())).append(body);
}

std::string Handshake::introduction() const {
  return u16_bytes(setup_.versions.oldest) + u16_bytes(setup_.versions.newest) + setup_.nonce +
         setup_.credentials->cluster_name().substr(0, kNameBytesMax);
}

std::string Handshake::sign(char signer, std::string_view statement) const {
  std::string text(1, signer);
  for (const std::string_view part :
       {std::string_view(setup_.credentials->cluster_name()), std::string_view(hello_),
        std::string_view(challenge_), std::string_view(setup_.session), statement})
    text.append(u16_bytes(part.size())).append(part);
  return NodeCredentials::sign(secret_, text);
}

bool Handshake::is_signed(char signer, std::string_view body) const {
  if (body.size() < NodeCredentials::kProofBytes) return false;
  const std::string proof = sign(signer, body.substr(NodeCredentials::kProofBytes));
  return !proof.empty() && CRYPTO_memcmp(proof.data(), body.data(), proof.size()) == 0;
}

void Handshake::on_message(Type type, std::string_view body) {
  if (type == Type::refusal && dialing_) return on_refusal(body);
  if (type != expected_) return fail(kMalformedGreeting);
  if (type == Type::proof) return on_proof(body);
  if (type == Type::verdict) return on_verdict(body);
  on_introduction(body);
}

void Handshake::on_introduction(std::string_view body) {
  if (body.size() < kNameAt) return fail(kMalformedGreeting);
  if (setup_.credentials->has_tls() && setup_.session.empty()) {
    return refuse(Refusal::tls_required,
                  "the peer does not use TLS, but cluster_tls is set on this node");
  }
  (dialing_ ? challenge_ : hello_) = body;
  // The challenge goes out in any case, so that the dialer can also say what differs.
  if (!dialing_) send(Type::challenge, challenge_);
  const ProtocolVersions theirs{u16_at(body, 0), u16_at(body, 2)}, ours = setup_.versions;
  if (std::max(theirs.oldest, ours.oldest) > std::min(theirs.newest, ours.newest)) {
    return fail("the peer speaks version " + versions_text(theirs) +
                " of the cluster protocol, and this node speaks version " + versions_text(ours));
  }
  const std::string name = setup_.credentials->cluster_name().substr(0, kNameBytesMax);
  if (body.substr(kNameAt) != name) {
    return fail("the peer belongs to the cluster \"" + peer_text(body.substr(kNameAt)) +
                "\", but cluster_name is \"" + peer_text(name) + "\" on this node");
  }
  if (dialing_) send(Type::proof, sign(kByDialer, origin_) + origin_);
  expected_ = dialing_ ? Type::verdict : Type::proof;
}

void Handshake::on_proof(std::string_view body) {
  const auto has_signed = [&](const std::string& secret) {
    secret_ = secret;
    return is_signed(kByDialer, body);
  };
  if (std::ranges::none_of(setup_.credentials->secrets(), has_signed))
    return refuse(Refusal::wrong_secret, kSecretsDiffer);
  if (const std::string_view origin = body.substr(NodeCredentials::kProofBytes); !origin.empty()) {
    client_ = decode_origin(origin);
    if (!client_) return fail(kMalformedGreeting);
  }
  const bool welcome = ready_(client_.has_value());
  const std::string verdict(1, welcome ? '\1' : '\0');
  send(Type::verdict, sign(kByAnswerer, verdict) + verdict);
  if (!welcome) return fail("this node is not ready for it", LinkEnd::Cause::closed_here);
  expected_ = Type::none;
}

void Handshake::on_verdict(std::string_view body) {
  if (!is_signed(kByAnswerer, body)) return fail(kSecretsDiffer);
  if (body.substr(NodeCredentials::kProofBytes) != "\1") {
    return fail(origin_.empty() ? "the peer does not accept links yet"
                                : "the peer does not take clients at the moment",
                LinkEnd::Cause::closed_by_peer);
  }
  expected_ = Type::none;
}

void Handshake::on_refusal(std::string_view body) {
  switch (body.empty() ? Refusal{} : static_cast<Refusal>(body.front())) {
    case Refusal::wrong_secret:
      may_try_other_secret_ = secret_ != setup_.credentials->secrets().back();
      return fail(kSecretsDiffer);
    case Refusal::tls_required:
      return fail("the peer requires TLS, but cluster_tls is not set on this node");
    default:
      return fail("the peer refused the greeting");
  }
}

void Handshake::on_stranger() {
  const bool amqp = input_.starts_with("AMQP");
  const bool tls = input_.starts_with("\x16\x03") || input_.starts_with("\x15\x03");
  if (dialing_) {
    const std::string kind = amqp                          ? "an AMQP port"
                             : input_.starts_with("HTTP/") ? "an HTTP port"
                             : tls                         ? "a TLS port for clients"
                                                           : "the port of another protocol";
    return fail("the address is " + kind + ", not a cluster port; check cluster_advertise");
  }
  if (amqp) return fail("the peer is an AMQP client, which has to use amqp_port or amqps_port");
  if (tls) {
    return refuse(Refusal::tls_off, "the peer uses TLS, but cluster_tls is not set on this node");
  }
  if (!begins_like_http_request(input_)) return fail("the peer is not a node of a cluster");
  output_ += answer_to_http_client();
  fail("the peer is an HTTP client, which has to use http_port or https_port");
}

void Handshake::refuse(Refusal refusal, std::string text) {
  send(Type::refusal, std::string(1, static_cast<char>(refusal)));
  fail(std::move(text));
}

void Handshake::fail(std::string text, LinkEnd::Cause cause) {
  failure_ = LinkEnd{cause, std::move(text)};
  expected_ = Type::none;
}

}  // namespace tarry::transport
