#include <fcntl.h>

#include <filesystem>
#include <thread>

#include "cluster/transport/handshake.h"
#include "cluster/transport/link_frames.h"
#include "tarrymq/runtime/log.h"
#include "unit/cluster/transport_support.h"

namespace tarry::transport::tests {
namespace {

using Cause = LinkEnd::Cause;

struct LinkRecorder : LinkReceiver {
  void on_open(std::shared_ptr<Link> link) override { opened.put(std::move(link)); }
  void on_frame(FrameKind kind, ByteSpan payload) override {
    if (as_text(payload) == "block") {
      blocked.put(true);
      resume.take();
      return;
    }
    since_idle += payload.size();
    most_between_idles = std::max(most_between_idles.load(), since_idle.load());
    frames.put({kind, std::string(as_text(payload))});
  }
  int64_t on_idle() override {
    since_idle = 0;
    ++idles;
    return idle_ms;
  }
  void on_close(const LinkEnd& end) override { ended.put(end); }

  Inbox<std::shared_ptr<Link>> opened;
  Inbox<std::pair<FrameKind, std::string>> frames;
  Inbox<LinkEnd> ended;
  Inbox<bool> blocked, resume;
  std::atomic<int64_t> idle_ms{3'600'000}, idles{0};
  std::atomic<size_t> since_idle{0};  // Several links may share a recorder.
  std::atomic<size_t> most_between_idles{0};
};

class TcpLinks : public ::testing::Test {
 protected:
  void open() {
    dialer = value_of(TcpNetwork::open(dialer_options));
    answerer = value_of(TcpNetwork::open(answerer_options));
    answerer->accept([this] { return answering; });
  }
  void connect(const std::string& host = "127.0.0.1") {
    if (!dialer) open();
    dialer->dial(host + ":" + std::to_string(answerer->port()), dialing);
    out = dialing->opened.take();
    in = answering->opened.take();
  }
  /// Dials where no link can be made.
  LinkEnd fail_to_dial(const std::string& address = "") {
    if (!dialer) open();
    dialer->dial(address.empty() ? on_loopback(answerer->port()) : address, dialing);
    LinkEnd end = dialing->ended.take();
    EXPECT_EQ(dialing->opened.size() + answering->opened.size(), 0u);
    return end;
  }
  void expect_rejection(const std::string& dialers_words, const std::string& answerers_words) {
    const LinkEnd end = fail_to_dial();
    EXPECT_EQ(end.cause, Cause::rejected);
    EXPECT_THAT(end.text, HasSubstr(dialers_words));
    EXPECT_TRUE(comes_true([&] { return lines_with(answerers_words) == 1; }));
  }
  size_t lines_with(const std::string& words) const {
    size_t count = 0;
    for (const LogLine& line : recent_log_lines(first_line, 1'000, ""))
      count += line.text.find(words) != std::string::npos;
    return count;
  }
  void block_the_answerer() {
    out->send_control(as_bytes("block"));
    answering->blocked.take();
  }
  /// Greets the answerer by hand, so that the test can send it any bytes.
  TestSocket greeted_socket() {
    TestSocket socket = TestSocket::connect(answerer->port());
    const auto credentials = dialer->credentials();
    auto handshake =
        Handshake::dial({credentials.get(), Handshake::fresh_nonce(), "", {}}, std::nullopt);
    while (handshake.wanted() > 0) {
      socket.send(handshake.take_output());
      handshake.receive(socket.receive(handshake.wanted()));
    }
    in = answering->opened.take();
    return socket;
  }

  const uint64_t first_line = last_log_line();
  TcpNetworkOptions dialer_options = test_network_options(), answerer_options = dialer_options;
  std::shared_ptr<LinkRecorder> dialing = std::make_shared<LinkRecorder>(),
                                answering = std::make_shared<LinkRecorder>();
  std::unique_ptr<TcpNetwork> dialer, answerer;
  std::shared_ptr<Link> out, in;
};

/// The parameter turns TLS on.
class OpenLinks : public TcpLinks, public ::testing::WithParamInterface<bool> {
 protected:
  void SetUp() override {
    if (GetParam()) dialer_options.tls = answerer_options.tls = files.emplace().settings;
    connect();
  }
  std::optional<NodeCertificate> files;
};
INSTANTIATE_TEST_SUITE_P(PlainAndTls, OpenLinks, ::testing::Bool());

TEST_P(OpenLinks, FramesOfAllSizesArriveWholeAndInOrder) {
  for (const size_t size : {size_t{0}, size_t{1}, size_t{65'524}, size_t{65'536}, size_t{300'000},
                            kChangeFrameBytesMax}) {
    const std::string bytes = varied_bytes(size, size);
    std::vector<ByteSpan> pieces{ByteSpan()};  // Large frames have more of them than IOV_MAX.
    for (size_t at = 0; at < size; at += 100)
      pieces.push_back(as_bytes(std::string_view(bytes).substr(at, 100)));
    out->send_changes(pieces);
    out->send_control(as_bytes("next"));
    in->send_control(as_bytes(bytes));
    EXPECT_TRUE(answering->frames.take() == std::pair(FrameKind::changes, bytes)) << size;
    EXPECT_EQ(answering->frames.take(), std::pair(FrameKind::control, std::string("next")));
    EXPECT_TRUE(dialing->frames.take() == std::pair(FrameKind::control, bytes)) << size;
  }
}

TEST_P(OpenLinks, ABlockedReceiverDoesNotBlockTheSenders) {
  constexpr size_t kFrames = 80, kFrameBytes = 333'333;
  block_the_answerer();
  const auto send_all = [&](size_t seed) {
    const std::string bytes = varied_bytes(kFrameBytes, seed);
    for (size_t n = 0; n < kFrames; ++n) out->send_control(as_bytes(bytes));
  };
  std::thread other(send_all, 1);
  send_all(2);
  other.join();
  EXPECT_GT(out->queued_bytes(), 0u);
  EXPECT_TRUE(comes_true([&] { return in->silent_ms() == 0; }));
  in->send_control(as_bytes("ping"));
  EXPECT_EQ(dialing->frames.take().second, "ping");
  answering->resume.put(true);
  std::map<std::string, size_t> counts;
  for (size_t n = 0; n < 2 * kFrames; ++n) ++counts[answering->frames.take().second];
  EXPECT_EQ(counts[varied_bytes(kFrameBytes, 1)], kFrames);
  EXPECT_EQ(counts[varied_bytes(kFrameBytes, 2)], kFrames);
  EXPECT_LE(answering->most_between_idles, (size_t{4} << 20) + 2 * kFrameBytes);
  EXPECT_TRUE(comes_true([&] { return out->queued_bytes() == 0 && in->silent_ms() > 20; }));
}

TEST_P(OpenLinks, AClosedLinkDeliversItsLastFrameEvenIfItsThreadHangs) {
  block_the_answerer();
  in->send_control(as_bytes("goodbye"));
  in->close();
  in->send_control(as_bytes("too late"));
  EXPECT_EQ(dialing->ended.take().cause, Cause::closed_by_peer);
  ASSERT_EQ(dialing->frames.size(), 1u);
  EXPECT_EQ(dialing->frames.take().second, "goodbye");
  answering->resume.put(true);
  EXPECT_EQ(answering->ended.take().cause, Cause::closed_here);
}

TEST_P(OpenLinks, ANodeThatHasEndedClosesItsLinksAndThenRefuses) {
  const std::string address = on_loopback(answerer->port());
  answerer.reset();
  EXPECT_EQ(answering->ended.size(), 1u);
  EXPECT_EQ(dialing->ended.take().cause, Cause::closed_by_peer);
  EXPECT_EQ(fail_to_dial(address).cause, Cause::refused);
  in->send_control(as_bytes("dropped"));
  in->close();
  EXPECT_GE(in->silent_ms(), 0);
  answerer_options.port = HostPort::parse(address)->port;
  EXPECT_TRUE(TcpNetwork::open(answerer_options));
}

TEST_F(TcpLinks, OnIdleRunsAfterFramesAndWhenItsTimeHasPassed) {
  connect("localhost");
  EXPECT_TRUE(comes_true([&] { return answering->idles == 1; }));
  answering->idle_ms = 1;
  out->send_control(as_bytes("x"));
  EXPECT_TRUE(comes_true([&] { return answering->idles > 5; }));
}

TEST_F(TcpLinks, Ipv6Works) {
  if (!open_port({"::1"}, 0, "")) GTEST_SKIP() << "this machine has no IPv6 loopback";
  answerer_options.addresses = {"127.0.0.1", "::1"};
  connect("[::1]");
}

TEST_F(TcpLinks, NoDescriptorSurvivesAnExec) {
  const auto inheritable = [] {
    size_t count = 0;
    for (const auto& entry : std::filesystem::directory_iterator("/proc/self/fd"))
      count += ::fcntl(std::stoi(entry.path().filename()), F_GETFD) == 0;
    return count;
  };
  const size_t before = inheritable();
  connect();
  EXPECT_EQ(inheritable(), before);
}

TEST_F(TcpLinks, AResetCountsAsClosedByThePeer) {
  open();
  TestSocket socket = greeted_socket();
  in->send_control(as_bytes("unread, so that the close resets"));
  ASSERT_TRUE(becomes_ready(socket.fd(), POLLIN));
  socket.close();
  EXPECT_EQ(answering->ended.take().cause, Cause::closed_by_peer);
}

TEST_F(TcpLinks, ADamagedFrameIsRejected) {
  open();
  const ByteSpan payload = as_bytes("payload");
  const std::string frame =
      std::string(as_text(link_frame_header(FrameKind::changes, {&payload, 1}))) + "payload";
  for (const auto& [at, words] :
       {std::pair{3, "too large"}, {5, "unknown kind"}, {9, "checksum"}, {14, "checksum"}}) {
    std::string damaged = frame;
    damaged[at] ^= 0x40;
    TestSocket socket = greeted_socket();
    socket.send(frame + damaged + frame);
    const LinkEnd end = answering->ended.take();
    EXPECT_EQ(end.cause, Cause::rejected);
    EXPECT_THAT(end.text, HasSubstr(words));
    ASSERT_EQ(answering->frames.size(), 1u);
    EXPECT_EQ(answering->frames.take().second, "payload");
  }
}

TEST_F(TcpLinks, AFrameAboveTheLimitEndsTheLink) {
  connect();
  out->send_control(as_bytes(std::string(kChangeFrameBytesMax + 1, 'x')));
  EXPECT_THAT(dialing->ended.take().text, HasSubstr("too large to send"));
}

TEST_F(TcpLinks, AWrongSecretIsNamedAndLoggedOnce) {
  dialer_options.secrets = {"another"};
  for (int n = 0; n < 3; ++n) expect_rejection("another secret", "another secret");
}

TEST_F(TcpLinks, OneSecretInCommonIsEnough) {
  using Secrets = std::vector<std::string>;
  open();
  for (const auto& [shown, accepted] : {std::pair<Secrets, Secrets>{{"new"}, {"old", "new"}},
                                        {{"new", "old"}, {"old"}},
                                        {{"old", "new"}, {"newer", "new"}}}) {
    dialer->set_secrets(shown);
    answerer->set_secrets(accepted);
    connect();
  }
  answerer->set_secrets({"third", "fourth"});
  EXPECT_THAT(fail_to_dial().text, HasSubstr("another secret"));
}

TEST_F(TcpLinks, AnotherClusterIsNamed) {
  dialer_options.cluster_name = "bills\n";
  expect_rejection("the cluster \"orders\"", "the cluster \"bills\\x0a\"");
}

TEST_F(TcpLinks, TlsOnTheDialerOnlyIsNamed) {
  const NodeCertificate files;
  dialer_options.tls = files.settings;
  expect_rejection("cluster_tls is set on this node", "cluster_tls is not set on this node");
}

TEST_F(TcpLinks, TlsOnTheAnswererOnlyIsNamed) {
  const NodeCertificate files;
  answerer_options.tls = files.settings;
  expect_rejection("cluster_tls is not set on this node", "cluster_tls is set on this node");
}

TEST_F(TcpLinks, BothSidesCheckCertificatesAgainstTheCa) {
  const NodeCertificate trusted, foreign;
  TlsSettings checking = trusted.settings;
  checking.ca = trusted.settings.cert;
  dialer_options.tls = foreign.settings;
  answerer_options.tls = checking;
  expect_rejection("rejected the TLS session", "certificate verify failed");
  ASSERT_TRUE(dialer->reload_tls(checking));
  ASSERT_TRUE(answerer->reload_tls(foreign.settings));
  expect_rejection("certificate verify failed", "rejected the TLS session");
  ASSERT_TRUE(answerer->reload_tls(checking));
  checking.ca += ".missing";
  EXPECT_THAT(answerer->reload_tls(checking).error(), HasSubstr("tls_ca"));
  connect();
}

TEST_F(TcpLinks, ClientsOnTheClusterPortAreToldApart) {
  open();
  TestSocket amqp = TestSocket::connect(answerer->port()),
             http = TestSocket::connect(answerer->port());
  amqp.send(std::string("AMQP\0\0\x09\x01", 8));
  http.send("GET /api/overview HTTP/1.1\r\nHost: a\r\n\r\n");
  EXPECT_EQ(amqp.receive(), "");
  EXPECT_THAT(http.receive(), HasSubstr("This is the cluster port"));
  EXPECT_TRUE(comes_true(
      [&] { return lines_with("an AMQP client") == 1 && lines_with("an HTTP client") == 1; }));
}

TEST_F(TcpLinks, AnAddressOfAnotherProtocolIsNamed) {
  open();
  for (const auto& [answer, words] :
       {std::pair{"AMQP....", "an AMQP port"}, {"HTTP/1.1 400 Bad", "an HTTP port"}}) {
    TestPort port;
    dialer->dial(port.address(), dialing);
    TestSocket server = port.accept();
    server.send(answer);
    const LinkEnd end = dialing->ended.take();
    EXPECT_EQ(end.cause, Cause::rejected);
    EXPECT_THAT(end.text, HasSubstr(words));
  }
}

TEST_F(TcpLinks, APausedPeerIsUnreachableAndNotRefused) {
  dialer_options.greeting_timeout_ms = answerer_options.greeting_timeout_ms = 20;
  const TestPort paused;
  EXPECT_EQ(fail_to_dial(paused.address()).cause, Cause::unreachable);
  EXPECT_EQ(fail_to_dial("no port").cause, Cause::unreachable);
  EXPECT_EQ(TestSocket::connect(answerer->port()).receive(), "");
}

TEST_F(TcpLinks, ANodeThatDoesNotAcceptYetIsAlive) {
  open();
  EXPECT_EQ(fail_to_dial(on_loopback(dialer->port())).cause, Cause::closed_by_peer);
}

TEST_F(TcpLinks, SilentConnectionsDoNotKeepANodeOut) {
  answerer_options.greetings_max = 4;
  open();
  std::vector<TestSocket> silent;
  for (int n = 0; n < 10; ++n) silent.push_back(TestSocket::connect(answerer->port()));
  connect();
  for (int n = 0; n < 7; ++n) EXPECT_EQ(silent[n].receive(), "");
}

TEST_F(TcpLinks, DestructionEndsADialThatHangs) {
  open();
  TestPort paused;
  dialer->dial(paused.address(), dialing);
  const TestSocket server = paused.accept();
  dialer.reset();
  ASSERT_EQ(dialing->ended.size(), 1u);
  EXPECT_EQ(dialing->ended.take().cause, Cause::closed_here);
}

TEST_F(TcpLinks, BadSettingsAreNamed) {
  const TestPort taken;
  dialer_options.port = taken.number();
  EXPECT_THAT(TcpNetwork::open(dialer_options).error(),
              HasSubstr("(cluster_bind): Address already in use"));
  answerer_options.tls.emplace();
  EXPECT_EQ(TcpNetwork::open(answerer_options).error(),
            "cluster_tls requires tls_cert and tls_key");
}

class NodeHandshakes : public ::testing::Test {
 protected:
  Handshake::Setup setup(const std::string& session = "", ProtocolVersions versions = {}) const {
    return {&credentials, Handshake::fresh_nonce(), session, versions};
  }
  static Handshake answerer_with(Handshake::Setup setup) {
    return Handshake::answer(std::move(setup), [](bool) { return true; });
  }
  static void feed(Handshake& to, std::string_view bytes) {
    for (size_t at = 0; at < bytes.size() && to.wanted() > 0; ++at) to.receive(bytes.substr(at, 1));
  }
  /// Returns all that the dialer has sent. `change` may alter its proof on the way.
  static std::string run(Handshake& dialer, Handshake& answerer,
                         const std::function<void(std::string&)>& change = {}) {
    std::string sent;
    for (int round = 0; round < 2; ++round) {
      std::string bytes = dialer.take_output();
      if (round == 1 && change) change(bytes);
      feed(answerer, bytes);
      feed(dialer, answerer.take_output());
      sent += bytes;
    }
    return sent;
  }
  const NodeCredentials credentials{"orders", {"secret"}};
};

TEST_F(NodeHandshakes, ARecordedGreetingIsWorthless) {
  auto dialer = Handshake::dial(setup(), std::nullopt), first = answerer_with(setup()),
       second = answerer_with(setup());
  feed(second, run(dialer, first));
  EXPECT_TRUE(dialer.succeeded() && first.succeeded());
  EXPECT_TRUE(second.failure());
}

TEST_F(NodeHandshakes, AProofCountsOnlyInItsOwnTlsSession) {
  auto dialer = Handshake::dial(setup("one"), std::nullopt), answerer = answerer_with(setup("two"));
  run(dialer, answerer);
  EXPECT_TRUE(dialer.failure() && answerer.failure());
}

TEST_F(NodeHandshakes, AClientsOriginArrivesAndCannotBeAltered) {
  const PassedClient client{-1, ClientPort::https, "2001:db8::7", "192.0.2.1", 50'000, 15'671, "b"};
  auto dialer = Handshake::dial(setup(), client), answerer = answerer_with(setup());
  run(dialer, answerer);
  ASSERT_TRUE(answerer.succeeded());
  const auto fields = [](const PassedClient& c) {
    return std::tie(c.port, c.peer_address, c.local_address, c.peer_port, c.local_port, c.via_node);
  };
  EXPECT_EQ(fields(answerer.client().value()), fields(client));
  dialer = Handshake::dial(setup(), client);
  answerer = answerer_with(setup());
  run(dialer, answerer, [](std::string& proof) { proof[proof.size() - 30] ^= 1; });
  EXPECT_TRUE(answerer.failure());
}

TEST_F(NodeHandshakes, TheRangesOfVersionsMustOverlap) {
  auto dialer = Handshake::dial(setup("", {1, 3}), std::nullopt), answerer = answerer_with(setup());
  run(dialer, answerer);
  EXPECT_TRUE(dialer.succeeded());
  dialer = Handshake::dial(setup("", {2, 3}), std::nullopt);
  answerer = answerer_with(setup());
  run(dialer, answerer);
  EXPECT_THAT(dialer.failure().value().text, HasSubstr("this node speaks version 2 to 3"));
  EXPECT_THAT(answerer.failure().value().text, HasSubstr("the peer speaks version 2 to 3"));
}

}  // namespace
}  // namespace tarry::transport::tests
