#include "tarrymq/io/listening.h"

#include <gtest/gtest.h>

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

}  // namespace
}  // namespace tarry
