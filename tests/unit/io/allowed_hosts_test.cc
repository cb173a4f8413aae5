#include "tarrymq/io/allowed_hosts.h"

#include <gtest/gtest.h>

namespace tarry {
namespace {

bool refuses_as_etcd(const AllowedHosts& hosts, const std::string& name, const HostPort& address) {
  return hosts.refusal(name, resolve(address, true)->front(), true).find("etcd") !=
         std::string::npos;
}

TEST(AllowedHosts, ThePortsOfEtcdAreClosedOnEveryHostOfACluster) {
  AllowedHosts hosts = *AllowedHosts::parse("*,0.0.0.0/0");
  EXPECT_FALSE(refuses_as_etcd(hosts, "a", {"10.0.0.1", 2379}));
  hosts.keep_from_etcd({"http://etcd1:4001"},
                       [] { return std::vector<std::string>{"http://[fd00::2]:7001/"}; });
  for (const int port : {2379, 2380, 4001, 7001}) {
    EXPECT_TRUE(refuses_as_etcd(hosts, "a", {"10.0.0.9", static_cast<uint16_t>(port)}));
    EXPECT_TRUE(refuses_as_etcd(hosts, "a", {"fd00::9", static_cast<uint16_t>(port)}));
  }
  EXPECT_FALSE(refuses_as_etcd(hosts, "etcd1", {"10.0.0.1", 8080}));
}

TEST(AllowedHosts, AnEtcdOnAPortOfTheWebClosesOnlyItsOwnHosts) {
  AllowedHosts hosts;
  hosts.keep_from_etcd({"https://10.0.0.1:443"},
                       [] { return std::vector<std::string>{"https://etcd2"}; });
  EXPECT_TRUE(refuses_as_etcd(hosts, "alias", {"::ffff:10.0.0.1", 443}));
  EXPECT_TRUE(refuses_as_etcd(hosts, "ETCD2.", {"10.0.0.2", 443}));
  EXPECT_FALSE(refuses_as_etcd(hosts, "shop", {"10.0.0.3", 443}));
}

}  // namespace
}  // namespace tarry
