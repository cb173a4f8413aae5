#include "tarrymq/settings/cluster_settings.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <unistd.h>

#include <filesystem>
#include <fstream>

#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

using ::testing::ElementsAre;
using ::testing::HasSubstr;
using ::testing::Not;
using ::testing::StartsWith;

class ClusterSettingsTest : public ::testing::Test {
 public:
  ~ClusterSettingsTest() override { std::filesystem::remove_all(folder); }

 protected:
  using Values = std::vector<std::pair<std::string, std::string>>;

  ClusterSettingsTest() {
    std::string pattern = std::filesystem::temp_directory_path() / "tarrymq-secret-XXXXXX";
    folder = ::mkdtemp(pattern.data());
    file("secret", "0123456789abcdef\n");
  }

  std::string file(const std::string& name, const std::string& bytes) const {
    std::ofstream(folder + "/" + name, std::ios::binary) << bytes;
    return folder + "/" + name;
  }
  /// Applies `values` over the fewest settings that make a cluster.
  Result<ClusterSettings, SettingError> read(Values values) const {
    const SettingLayer layers[] = {{"base",
                                    {{"etcd_endpoints", "http://127.0.0.1:2379"},
                                     {"cluster_secret_file", folder + "/secret"}}},
                                   {"test", std::move(values)}};
    const auto settings = resolve_settings(layers);
    if (!settings) return settings.error();
    return read_cluster_settings(*settings);
  }
  ClusterSettings good(Values values) const {
    const auto settings = read(std::move(values));
    EXPECT_TRUE(settings.has_value()) << settings.error().line;
    return settings ? *settings : ClusterSettings{};
  }
  std::string error(Values values) const {
    const auto settings = read(std::move(values));
    return settings ? "no error" : settings.error().line;
  }

  std::string folder;
};

TEST_F(ClusterSettingsTest, TheDefaultsFollowBindAndTheHostName) {
  char host[256] = {};
  ASSERT_EQ(::gethostname(host, sizeof host - 1), 0);
  const ClusterSettings local = good({});
  EXPECT_EQ(local.node, host);
  EXPECT_EQ(local.bind_addresses.front(), "127.0.0.1");
  EXPECT_EQ(local.bind_port, 25672);
  EXPECT_EQ(local.advertise, "127.0.0.1:25672");
  EXPECT_EQ(good({{"bind", "0.0.0.0"}}).advertise, std::string(host) + ":25672");
  EXPECT_EQ(good({{"cluster_bind", "[::]:7"}}).advertise, std::string(host) + ":7");
  EXPECT_EQ(good({{"bind", "fd00::1"}}).advertise, "[fd00::1]:25672");
}

TEST_F(ClusterSettingsTest, AnAddressMayLeaveOutItsHostOrItsPort) {
  for (const auto& [given, meant] : Values{{"10.0.0.1:7", "10.0.0.1:7"},
                                           {" 10.0.0.1 ", "10.0.0.1:25672"},
                                           {":7", "127.0.0.1:7"},
                                           {"7", "127.0.0.1:7"},
                                           {"[::1]:7", "[::1]:7"},
                                           {"[::1]", "[::1]:25672"},
                                           {"::1", "[::1]:25672"}}) {
    EXPECT_EQ(good({{"cluster_bind", given}}).advertise, meant);
  }
  EXPECT_EQ(good({{"cluster_bind", ":7"}, {"cluster_advertise", "mq-a"}}).advertise, "mq-a:7");
  const ClusterSettings named = good({{"cluster_bind", "localhost:7"}});
  EXPECT_EQ(named.bind_addresses.front(), "127.0.0.1");
  EXPECT_EQ(named.advertise, "localhost:7");
}

TEST_F(ClusterSettingsTest, OfSeveralAddressesTheFirstThatOthersCanReachIsAdvertised) {
  const ClusterSettings several = good({{"cluster_bind", "127.0.0.1, [fd00::1]:7, 10.0.0.1"}});
  EXPECT_THAT(several.bind_addresses, testing::ElementsAre("127.0.0.1", "fd00::1", "10.0.0.1"));
  EXPECT_EQ(several.advertise, "[fd00::1]:7");
  EXPECT_EQ(good({{"bind", "localhost,10.0.0.1"}}).advertise, "10.0.0.1:25672");
  EXPECT_THAT(error({{"cluster_bind", "a:1,b:2"}}), HasSubstr("must have the same port"));
}

TEST_F(ClusterSettingsTest, AClusterPortThatOtherMachinesCannotReachGetsAWarning) {
  const auto warning = [this](const std::string& bind, const std::string& advertise) {
    const uint64_t before = last_log_line();
    good({{"etcd_endpoints", "10.0.0.2"}, {"bind", bind}, {"cluster_advertise", advertise}});
    const auto lines = recent_log_lines(before, 1, "warning");
    return lines.empty() ? "" : lines.front().text;
  };
  EXPECT_THAT(warning("127.0.0.1", ""), HasSubstr("advertises 127.0.0.1:25672, which"));
  EXPECT_THAT(warning("127.0.0.1", "10.0.0.1"), HasSubstr("listens on 127.0.0.1, which"));
  EXPECT_EQ(warning("0.0.0.0", "10.0.0.1"), "");
}

TEST_F(ClusterSettingsTest, ABadAddressIsRefusedByName) {
  for (const std::string name : {"cluster_bind", "cluster_advertise"}) {
    for (const std::string bad :
         {"a:", "a:0", "a:65536", "a:x", "a b:1", "tcp://a:1", "a:1:2", "[a:1", "[]:1", ":"}) {
      EXPECT_THAT(error({{name, bad}}),
                  StartsWith("bad setting " + name + " = \"" + bad + "\": must be HOST:PORT"));
    }
  }
  EXPECT_THAT(error({{"cluster_advertise", "0.0.0.0:1"}}), HasSubstr("the other nodes can reach"));
  EXPECT_THAT(error({{"cluster_bind", ":15672"}}), HasSubstr("must differ from http_port"));
  EXPECT_THAT(error({{"amqp_port", "25672"}}), HasSubstr("must differ from amqp_port"));
}

TEST_F(ClusterSettingsTest, TheUrlsOfEtcdAreCompleted) {
  EXPECT_THAT(good({{"etcd_endpoints", "a:1, HTTPS://b/,,http://[::1]:3,\r\n"}}).etcd_endpoints,
              ElementsAre("http://a:1", "https://b:2379", "http://[::1]:3"));
  EXPECT_THAT(good({{"etcd_endpoints", "a"}, {"etcd_ca_file", "ca.pem"}}).etcd_endpoints,
              ElementsAre("https://a:2379"));
  for (const std::string bad : {",", " ", "ftp://a", "http://", "http://a/v3", "a b", "2379"}) {
    EXPECT_THAT(error({{"etcd_endpoints", bad}}), HasSubstr("expected a comma-separated list"))
        << bad;
  }
  const std::string with_login = error({{"etcd_endpoints", "http://root:hunter2@a:1"}});
  EXPECT_THAT(with_login, HasSubstr("etcd_password_file"));
  EXPECT_THAT(with_login, Not(HasSubstr("hunter2")));
}

TEST_F(ClusterSettingsTest, EndpointsAreReadAsPeopleWriteThem) {
  EXPECT_THAT(good({{"etcd_endpoints", " a, HTTPS:// b:1/ ,,10.0.0.1:2,\ta:2379"}}).etcd_endpoints,
              ElementsAre("http://a:2379", "https://b:1", "http://10.0.0.1:2"));
  EXPECT_THAT(good({{"etcd_endpoints", "::1,[::2],fd00::1:2,http://[::3]:4"}}).etcd_endpoints,
              ElementsAre("http://[::1]:2379", "http://[::2]:2379", "http://[fd00::1:2]:2379",
                          "http://[::3]:4"));
  for (const char* bad : {"a:", "a:0", "a:65536", "a:1x", "[::1", "a;b", "http:a:1", "a?b", ":1"})
    EXPECT_THAT(error({{"etcd_endpoints", bad}}), HasSubstr("such as http://10.0.0.1:2379")) << bad;
}

TEST_F(ClusterSettingsTest, NamesAreFitForKeysAndPaths) {
  EXPECT_EQ(good({{"cluster_node", "mq-1.example_org"}}).node, "mq-1.example_org");
  for (const std::string name : {"cluster_name", "cluster_node"}) {
    for (const std::string& bad :
         std::vector<std::string>{"a/b", "rabbit@a", "..", "-a", "a b", std::string(129, 'a')}) {
      EXPECT_THAT(error({{name, bad}}), StartsWith("bad setting " + name)) << bad;
    }
  }
}

TEST_F(ClusterSettingsTest, IncompleteSettingsNameWhatIsMissing) {
  EXPECT_EQ(error({{"etcd_endpoints", ""}, {"cluster_node", "a"}}),
            "bad setting etcd_endpoints = \"\": a cluster needs the URLs of etcd; to run a single "
            "node, remove these settings: cluster_secret_file, cluster_node");
  EXPECT_THAT(error({{"cluster_secret_file", ""}}), StartsWith("bad setting cluster_secret_file"));
  EXPECT_THAT(error({{"etcd_user", "u"}}), StartsWith("bad setting etcd_password_file"));
  EXPECT_THAT(error({{"etcd_password_file", "p"}}), StartsWith("bad setting etcd_user"));
  EXPECT_THAT(error({{"etcd_ca_file", "ca.pem"}}), HasSubstr("begins with https://"));
  EXPECT_THAT(error({{"etcd_cert_file", "c"}}), HasSubstr("begins with https://"));
  EXPECT_THAT(error({{"etcd_endpoints", "a"}, {"etcd_cert_file", "c"}}),
              StartsWith("bad setting etcd_key_file"));
  EXPECT_THAT(error({{"cluster_tls", "true"}, {"tls_cert", "c"}}),
              StartsWith("bad setting tls_key"));
  EXPECT_EQ(error({{"cluster_tls", "true"}, {"tls_cert", "c"}, {"tls_key", "k"}}), "no error");
}

TEST_F(ClusterSettingsTest, ASecretIsTheSameHoweverItWasSaved) {
  using namespace std::string_literals;
  for (const std::string& saved :
       {"a b"s, "a b\n"s, "\n  a b\t\r\n\r\n"s, "\xef\xbb\xbf"s + "a b\r\n",
        "\xff\xfe"s + "a\0 \0b\0\r\0\n\0"s, "\xfe\xff\0a\0 \0b"s}) {
    const std::string path = file("saved", saved);
    const ClusterSettings settings =
        good({{"cluster_secret_file", path}, {"etcd_user", "u"}, {"etcd_password_file", path}});
    EXPECT_EQ(settings.secrets.cluster, std::vector<std::string>{"a b"});
    EXPECT_EQ(settings.secrets.etcd_password, "a b");
  }
}

TEST_F(ClusterSettingsTest, OnlyTheClustersSecretMayHaveASecondLine) {
  const std::string path = file("two", "old \r\n\r\n new");
  EXPECT_THAT(good({{"cluster_secret_file", path}}).secrets.cluster,
              ::testing::ElementsAre("old", "new"));
  EXPECT_THAT(error({{"etcd_user", "u"}, {"etcd_password_file", path}}),
              HasSubstr("a single line of text"));
}

TEST_F(ClusterSettingsTest, AFileWithoutASecretIsRefusedWithTheCause) {
  for (const auto& [path, cause] : Values{{folder + "/absent", "No such file or directory"},
                                          {folder, "Is a directory"},
                                          {file("empty", ""), "the file is empty"},
                                          {file("blank", "\xef\xbb\xbf \r\n"), "the file is empty"},
                                          {file("lines", "a\nb\nc\n"), "a single line of text"},
                                          {file("comment", "# secret\nb\n"), "no comment"},
                                          {file("binary", "a\x80\x81"), "a single line of text"},
                                          {"/dev/zero", "larger than 4096 bytes"}}) {
    const std::string line = error({{"cluster_secret_file", path}});
    EXPECT_THAT(line, StartsWith("bad setting cluster_secret_file = \"" + path + "\": "));
    EXPECT_THAT(line, HasSubstr(cause));
  }
}

}  // namespace
}  // namespace tarry
