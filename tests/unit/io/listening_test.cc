#include "tarrymq/io/listening.h"

#include <gtest/gtest.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/socket.h>

namespace tarry {
namespace {

using Hosts = std::vector<std::string>;

class Listening : public testing::Test {
  void SetUp() override {
    if (!open_port({"::1"}, 0, "")) GTEST_SKIP() << "this machine has no IPv6 loopback";
  }
};

TEST_F(Listening, HostsBecomeAddressesThatDoNotOverlap) {
  for (const auto& [hosts, addresses] : std::vector<std::pair<Hosts, Hosts>>{
           {{"localhost"}, {"127.0.0.1", "::1"}},
           {{"127.0.0.1"}, {"127.0.0.1"}},
           {{"0.0.0.0"}, {"0.0.0.0"}},
           {{"::"}, {"0.0.0.0", "::"}},
           {{"::", "127.0.0.1"}, {"::", "127.0.0.1"}},
           {{"localhost", "0.0.0.0"}, {"0.0.0.0", "::1"}},
           {{"0::1", "localhost", "::ffff:127.0.0.1"}, {"::1", "127.0.0.1"}}}) {
    EXPECT_EQ(*addresses_to_listen_on(hosts), addresses);
  }
}

TEST_F(Listening, PortZeroIsOnePortOnAllAddresses) {
  const auto port = open_port({"127.0.0.1", "::1"}, 0, "a_port");
  ASSERT_TRUE(port);
  EXPECT_EQ(open_port({"127.0.0.2", "::1"}, port->number, "b_port").error(),
            "cannot listen on [::1]:" + std::to_string(port->number) +
                " (b_port): Address already in use");
}

TEST(OpenPort, TwoSegmentsOnLoopbackFitASmallReceiveWindow) {
  const auto port = open_port({"127.0.0.1"}, 0, "a_port");
  ASSERT_TRUE(port);
  const Descriptor client(::socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0));
  const sockaddr_in address{AF_INET, htons(port->number), {htonl(INADDR_LOOPBACK)}, {}};
  ASSERT_EQ(::connect(client.get(), reinterpret_cast<const sockaddr*>(&address), sizeof address),
            0);
  pollfd listener{port->sockets.front().get(), POLLIN, 0};
  ASSERT_EQ(::poll(&listener, 1, 10'000), 1);
  const Descriptor accepted(::accept4(listener.fd, nullptr, nullptr, SOCK_CLOEXEC));
  for (const int end : {client.get(), accepted.get()}) {
    int segment = 0;
    socklen_t size = sizeof segment;
    ASSERT_EQ(::getsockopt(end, IPPROTO_TCP, TCP_MAXSEG, &segment, &size), 0);
    EXPECT_LE(2 * segment, 64'000);
  }
}

}  // namespace
}  // namespace tarry
