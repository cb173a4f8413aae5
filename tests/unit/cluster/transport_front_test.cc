#include "tarrymq/cluster/client_front.h"
#include "unit/cluster/transport_support.h"

namespace tarry::transport::tests {
namespace {

class Front : public ::testing::Test {
 protected:
  Front() {
    options.node = "b";
    options.addresses = {"127.0.0.1"};
    options.ports = {{ClientPort::amqp, 0}, {ClientPort::amqps, 0}, {ClientPort::http, 0}};
    options.hold_ms = options.handshake_timeout_ms = 2 * kEventDeadlineMs;
    options.on_overdue_http = overdue.sink();
  }
  void open() {
    leader = value_of(TcpNetwork::open(network_options));
    follower = value_of(TcpNetwork::open(network_options));
    if (!options.credentials) options.credentials = follower->credentials();
    front = value_of(ClientFront::open(options));
  }
  void open_with_leader() {
    open();
    leader->take_clients(passed.sink());
    front->set_leader("localhost:" + std::to_string(leader->port()));
  }
  TestSocket connect(ClientPort port = ClientPort::amqp) {
    return TestSocket::connect(front->port(port));
  }

  Inbox<PassedClient> passed, overdue;
  TcpNetworkOptions network_options = test_network_options();
  ClientFrontOptions options;
  std::unique_ptr<TcpNetwork> leader, follower;
  std::unique_ptr<ClientFront> front;
};

/// The parameter turns cluster_tls on.
class PassedClients : public Front, public ::testing::WithParamInterface<bool> {
 protected:
  void SetUp() override {
    if (GetParam()) network_options.tls = files.emplace().settings;
    open_with_leader();
  }
  std::optional<NodeCertificate> files;
};
INSTANTIATE_TEST_SUITE_P(PlainAndTls, PassedClients, ::testing::Bool());

TEST_P(PassedClients, TheLeaderGetsTheAddressesAndEachDirectionEndsOnItsOwn) {
  TestSocket client = connect(ClientPort::amqps);
  client.send("question");
  client.end_writing();
  const PassedClient got = passed.take();
  TestSocket server(got.socket);
  EXPECT_EQ(got.port, ClientPort::amqps);
  EXPECT_EQ((HostPort{got.peer_address, got.peer_port}), local_end(client.fd()));
  EXPECT_EQ((HostPort{got.local_address, got.local_port}), remote_end(client.fd()));
  EXPECT_EQ(got.via_node, "b");
  EXPECT_EQ(server.receive(), "question");
  server.send("answer");
  server.close();
  EXPECT_EQ(client.receive(), "answer");
}

TEST_P(PassedClients, ASideThatDoesNotReadStopsTheOtherAndLosesNothing) {
  const std::string bytes = varied_bytes(size_t{64} << 20);
  TestSocket client = connect(), server(passed.take().socket);
  const size_t up = client.send(bytes, 100), down = server.send(bytes, 100);
  EXPECT_LT(std::max(up, down), bytes.size());
  EXPECT_TRUE(server.receive(up) == std::string_view(bytes).substr(0, up));
  server.close();
  EXPECT_TRUE(client.receive() == std::string_view(bytes).substr(0, down));
}

TEST_P(PassedClients, ACrowdGetsThroughUnmixed) {
  std::map<uint16_t, TestSocket> clients;
  for (int n = 0; n < 100; ++n) {
    TestSocket client = connect();
    const uint16_t port = local_end(client.fd()).port;
    client.send(std::to_string(port));
    client.end_writing();
    clients.emplace(port, std::move(client));
  }
  for (size_t n = 0; n < clients.size(); ++n) {
    const PassedClient got = passed.take();
    EXPECT_EQ(TestSocket(got.socket).receive(), std::to_string(got.peer_port));
  }
}

TEST_P(PassedClients, AClientThatResetsEndsItsConnectionToTheLeader) {
  TestSocket client = connect(), server(passed.take().socket);
  server.send("unread, so that the close resets");
  ASSERT_TRUE(becomes_ready(client.fd(), POLLIN));
  client.close();
  EXPECT_EQ(server.receive(), "");
}

TEST_P(PassedClients, AServerCannotGoOnSendingToAClientThatIsGone) {
  const std::string bytes = varied_bytes(size_t{64} << 20);
  TestSocket client = connect(), server(passed.take().socket);
  reset_on_close(client.fd());
  client.close();
  EXPECT_LT(server.send(bytes, 100), bytes.size());
}

TEST_F(Front, AChangeOfLeaderClosesPassedClientsAndHoldsNewOnes) {
  open_with_leader();
  TestSocket old_client = connect(), old_server(passed.take().socket);
  front->set_leader("localhost:" + std::to_string(leader->port()));
  old_server.send("same leader");
  EXPECT_EQ(old_client.receive(11), "same leader");
  front->set_leader(std::nullopt);
  EXPECT_EQ(old_client.receive(), "");
  EXPECT_EQ(old_server.receive(), "");
  TestSocket client = connect();
  client.send("held");
  Inbox<PassedClient>& at_new_leader = overdue;
  follower->take_clients(at_new_leader.sink());
  front->set_leader(on_loopback(follower->port()));
  EXPECT_EQ(TestSocket(at_new_leader.take().socket).receive(4), "held");
  EXPECT_EQ(passed.size(), 0u);
}

TEST_F(Front, AClientOutlastsALeaderThatHangsUpRefusesAndDoesNotServeYet) {
  open();
  TestSocket client = connect();
  client.send("held");
  TestPort hanging_up;
  front->set_leader(hanging_up.address());
  for (int n = 0; n < 3; ++n) hanging_up.accept();
  const ReservedPort late;
  front->set_leader(late.address());
  EXPECT_FALSE(becomes_ready(client.fd(), POLLIN, 60));
  network_options.port = HostPort::parse(late.address())->port;
  leader = value_of(TcpNetwork::open(network_options));
  EXPECT_FALSE(becomes_ready(client.fd(), POLLIN, 60));
  leader->take_clients(passed.sink());
  EXPECT_EQ(TestSocket(passed.take().socket).receive(4), "held");
}

TEST_F(Front, OverdueAmqpIsClosedAndOverdueHttpGoesToTheCallback) {
  options.hold_ms = 50;
  open();
  const int64_t began_ms = monotonic_ms();
  EXPECT_EQ(connect().receive(), "");
  EXPECT_GE(monotonic_ms() - began_ms, options.hold_ms - 1);
  TestSocket client = connect(ClientPort::http);
  client.send("GET");
  const PassedClient got = overdue.take();
  EXPECT_EQ(got.via_node, "");
  EXPECT_EQ(TestSocket(got.socket).receive(3), "GET");
}

TEST_F(Front, ANodeWithoutTheSecretCannotPassClientsOn) {
  TcpNetworkOptions stranger = network_options;
  stranger.secrets = {"another"};
  options.credentials = value_of(TcpNetwork::open(stranger))->credentials();
  options.hold_ms = 200;
  open_with_leader();
  EXPECT_EQ(connect().receive(), "");
  EXPECT_EQ(passed.size(), 0u);
}

TEST_F(Front, OnlyATrustedLoadBalancerIsBelieved) {
  const std::string header = "PROXY TCP4 192.0.2.7 198.51.100.1 5000 5672\r\n";
  options.amqp_proxy_sources = "127.0.0.0/8";
  options.http_proxy_sources = "192.0.2.0/24";
  open_with_leader();
  TestSocket trusted = connect();
  trusted.send(header + "AMQP");
  PassedClient got = passed.take();
  EXPECT_EQ((HostPort{got.peer_address, got.peer_port}.text()), "192.0.2.7:5000");
  EXPECT_EQ((HostPort{got.local_address, got.local_port}.text()), "198.51.100.1:5672");
  EXPECT_EQ(TestSocket(got.socket).receive(4), "AMQP");

  TestSocket untrusted = connect(ClientPort::http);
  untrusted.send(header);
  got = passed.take();
  EXPECT_EQ(got.peer_address, "127.0.0.1");
  EXPECT_EQ(TestSocket(got.socket).receive(header.size()), header);

  TestSocket without_header = connect();
  without_header.send("AMQP0091");
  EXPECT_EQ(without_header.receive(), "");
  EXPECT_EQ(passed.size(), 0u);
}

TEST_F(Front, ALoadBalancerHasToSendItsHeaderInTime) {
  options.amqp_proxy_sources = "127.0.0.1";
  options.handshake_timeout_ms = 20;
  open_with_leader();
  EXPECT_EQ(connect().receive(), "");
}

TEST_F(Front, APromotedNodeGetsItsPortsAndTheHeldClients) {
  options.http_proxy_sources = "127.0.0.1";
  open();
  TestSocket client = connect(), balancer = connect(ClientPort::http);
  client.send("held");
  balancer.send("PROXY TCP4 192.0.2.7 ");
  front->stop_listening();
  EXPECT_TRUE(open_port({"127.0.0.1"}, front->port(ClientPort::amqp), ""));
  front->release_clients(passed.sink());
  ASSERT_EQ(passed.size(), 1u);
  EXPECT_EQ(TestSocket(passed.take().socket).receive(4), "held");
  balancer.send("198.51.100.1 5000 80\r\nGET");
  const PassedClient late = passed.take();
  EXPECT_EQ(late.peer_address, "192.0.2.7");
  EXPECT_EQ(TestSocket(late.socket).receive(3), "GET");
}

TEST_F(Front, ConnectionsBeyondTheLimitAreClosedUntilOneEnds) {
  options.amqp_connections_max = 1;
  open_with_leader();
  TestSocket first = connect(), server(passed.take().socket);
  EXPECT_EQ(connect().receive(), "");
  const TestSocket http = connect(ClientPort::http), http_server(passed.take().socket);
  first.close();
  EXPECT_EQ(server.receive(), "");
  server.close();
  EXPECT_TRUE(comes_true([&] {
    connect();
    return passed.size() > 0;
  }));
  const TestSocket second_server(passed.take().socket);
}

TEST_F(Front, ClientsBeyondTheLeadersTunnelsWait) {
  const NodeCertificate files;
  network_options.tls = files.settings;
  network_options.tunnels_max = 1;
  open_with_leader();
  TestSocket first = connect(), server(passed.take().socket), second = connect();
  second.send("second");
  EXPECT_FALSE(becomes_ready(second.fd(), POLLIN, 60));
  EXPECT_EQ(passed.size(), 0u);
  first.close();
  server.close();
  EXPECT_EQ(TestSocket(passed.take().socket).receive(6), "second");
}

TEST_F(Front, APortInUseIsNamed) {
  const TestPort taken;
  options.ports[ClientPort::https] = taken.number();
  EXPECT_EQ(ClientFront::open(options).error(),
            "cannot listen on " + taken.address() + " (https_port): Address already in use");
}

}  // namespace
}  // namespace tarry::transport::tests
