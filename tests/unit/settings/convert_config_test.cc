#include <gtest/gtest.h>

#include "settings/foreign_file.h"
#include "tarrymq/settings/foreign_config.h"
#include "tarrymq/settings/settings.h"

namespace tarry {
namespace {

/// Returns the converted settings, and then the keys of the remarks after a bar.
std::string converted(std::string_view text) {
  const auto result = convert_config(text);
  if (!result) return result.error().line;
  const auto layer = read_settings_toml(result->toml, "converted");
  if (!layer) return layer.error().line;
  std::string out;
  for (const auto& [name, value] : layer->values) out += name + "=" + value + " ";
  out += "|";
  for (const std::string& remark : result->remarks) out += " " + remark.substr(0, remark.find(':'));
  return out;
}

TEST(ConvertConfig, RabbitmqListensEverywhereUnlessAnAddressIsGiven) {
  EXPECT_EQ(converted(""), "bind=:: |");
  EXPECT_EQ(converted("listeners.tcp.default = 5673"), "amqp_port=5673 bind=:: |");
  EXPECT_EQ(converted("listeners.tcp.1 = :::5672\nmanagement.tcp.ip=::"),
            "amqp_port=5672 bind=:: |");
  EXPECT_EQ(converted("listeners.tcp.1 = 127.0.0.1:1\nlisteners.tcp.2 = ::1:1"),
            "amqp_port=1 bind=127.0.0.1,::1 |");
  EXPECT_EQ(converted("listeners.tcp.a = 1\nlisteners.tcp.b = 2\nlisteners.tcp.c = x"),
            "amqp_port=1 bind=:: | listeners.tcp.b listeners.tcp.c");
}

TEST(ConvertConfig, TheDefaultsOfQueuesAndThePathPrefixHaveEquals) {
  EXPECT_EQ(converted("consumer_timeout = 31622400000\ndefault_queue_type = rabbit_quorum_queue\n"
                      "management.path_prefix = /mq\n"
                      "quorum_queue.property_equivalence.relaxed_checks_on_redeclaration = true"),
            "bind=:: consumer_timeout_ms=31622400000 default_queue_type=quorum "
            "http_path_prefix=/mq relaxed_quorum_redeclaration=true |");
  EXPECT_EQ(converted("consumer_timeout = undefined\ndefault_queue_type = rabbit_queue"),
            "bind=:: | default_queue_type consumer_timeout");
}

// These are the values that RabbitMQ 4.3.6's parser gives.
TEST(ConvertConfig, OnlySingleQuotesEncloseAValue) {
  for (const auto& [given, value] : {std::pair{"'x#y' # c", "x#y"},
                                     {"' x '", " x "},
                                     {"'x", "'x"},
                                     {"x'y#z'", "x'y"},
                                     {"\"x y\"", "\"x y\""},
                                     {"\"x#y\"", "\"x"},
                                     {"a\\#b", "a\\"},
                                     {"'''it's'''", "it's"},
                                     {"'''\r\n x#\n'''", " x#"}}) {
    EXPECT_EQ(converted(std::string("default_vhost = ") + given + "\nheartbeat = 5"),
              std::string("bind=:: default_vhost=") + value + " heartbeat_s=5 |");
  }
  EXPECT_EQ(converted("a = 'x\nheartbeat = 5'\ndefault_user = 'it\\'s'\nb = 1"),
            "bind=:: | a b line 3");
}

const std::string kProvider =
    "auth_oauth2.issuer = https://p\nauth_oauth2.resource_server_id = mq\n";

TEST(ConvertConfig, TokensWorkOnlyIfTheirBackendGaveTheRights) {
  EXPECT_EQ(converted(kProvider + "auth_backends.1 = internal"), "bind=:: | auth_oauth2");
  EXPECT_EQ(converted(kProvider + "auth_backends.1.authn = oauth2\nauth_backends.1.authz = http"),
            "bind=:: | auth_backends.1.authn auth_oauth2");
  EXPECT_EQ(converted("[oauth]\nissuer = https://p\naudience = mq"), "bind=127.0.0.1 | oauth");
  EXPECT_EQ(converted(kProvider + "auth_backends.1 = ldap\nauth_backends.2 = oauth2\n"
                                  "auth_oauth2.scope_prefix = ''\nauth_oauth2.verify_aud = $(X)"),
            "auth_backends=oauth bind=:: oauth_issuer=https://p oauth_resource_server_id=mq "
            "oauth_scope_prefix= | auth_backends.1 auth_oauth2 auth_oauth2");
}

TEST(ConvertConfig, ARestrictionThatIsLostKeepsTokensOffAndGuestLocal) {
  for (const char* line :
       {"scope_prefix = $(X)", "resource_server_id =", "algorithms.1 = HS256",
        "jwks_url = http://p", "https.cacertfile = $(X)", "signing_keys.k = /a,b",
        "issuer = https://p?a", "issuer = https://a:b@p", "issuer = p"}) {
    const std::string result = converted(
        kProvider + "loopback_users = none\nauth_backends.1 = oauth2\nauth_oauth2." + line);
    EXPECT_TRUE(result.ends_with(" auth_oauth2.issuer auth_backends")) << result;
    for (const char* name : {"oauth_issuer=", "auth_backends=", "loopback_only="})
      EXPECT_EQ(result.find(name), result.npos) << result;
  }
  EXPECT_EQ(converted("[main]\nauth_backends = local,oauth\n[oauth]\nissuer = https://p"),
            "bind=127.0.0.1 oauth_algorithms=RS256 | oauth.issuer");
}

TEST(ConvertConfig, OnlyTheDefaultProviderIsConverted) {
  EXPECT_EQ(converted(kProvider + "auth_backends.1 = oauth2\nauth_backends.2 = internal\n"
                                  "auth_oauth2.default_oauth_provider = a\n"
                                  "auth_oauth2.oauth_providers.a.issuer = https://a\n"
                                  "auth_oauth2.oauth_providers.a.jwks_uri = https://a/k?x=1\n"
                                  "auth_oauth2.oauth_providers.a.https.cacertfile = /ca\n"
                                  "auth_oauth2.oauth_providers.b.issuer = https://b"),
            "bind=:: oauth_ca=/ca oauth_issuer=https://a oauth_jwks_uri=https://a/k?x=1 "
            "oauth_resource_server_id=mq | auth_oauth2 auth_oauth2 "
            "auth_oauth2.oauth_providers.b.issuer");
}

TEST(ConvertConfig, NoListenerBecomesMoreOpenThanItWas) {
  EXPECT_EQ(converted("listeners.tcp.1 = 5672\nmanagement.tcp.ip = 10.0.0.5"),
            "amqp_port=5672 bind=10.0.0.5 | listeners.tcp.1");
  EXPECT_EQ(converted("listeners.tcp.1 = 10.0.0.5:1\nmanagement.tcp.ip = 127.0.0.1"),
            "amqp_port=1 bind=127.0.0.1 | listeners.tcp.1");
  EXPECT_EQ(converted("listeners.tcp.1 = 127.0.0.1:1\rlisteners.ssl.1 = 10.0.0.5:2"),
            "amqp_port=1 bind=127.0.0.1 | listeners.ssl.1 listeners.ssl.1");
  EXPECT_EQ(converted("listeners.tcp.1 = $(IP):1"), "bind=127.0.0.1 | listeners.tcp.1");
  EXPECT_EQ(converted("management.tcp.ip = $(IP)"),
            "bind=127.0.0.1 | listeners.tcp management.tcp.ip");
  EXPECT_EQ(converted("[amqp]\nbind = 0.0.0.0"), "bind=127.0.0.1 | amqp.bind");
}

TEST(ConvertConfig, MetricsStayAsClosedAsTheyWere) {
  const std::string port = "prometheus.tcp.port = 9\n";
  EXPECT_EQ(converted(port + "prometheus.tcp.ip = 0.0.0.0"), "bind=:: metrics_port=9 |");
  EXPECT_EQ(converted(port + "prometheus.tcp.ip = 127.0.0.1"), "bind=:: | prometheus.tcp.port");
  EXPECT_EQ(converted(port + "prometheus.authentication.enabled = true"),
            "bind=:: | prometheus.tcp.port prometheus.authentication.enabled");
}

TEST(ConvertConfig, OnlyTheUsersThatRabbitmqRestrictsStayLocal) {
  EXPECT_EQ(converted("loopback_users.guest = false"),
            "bind=:: default_user_loopback_only=false | loopback_users");
  EXPECT_EQ(converted("loopback_users = none\ndefault_pass = p"),
            "bind=:: default_password=p default_user_loopback_only=false |");
  EXPECT_EQ(converted("loopback_users.ops = true"), "bind=:: loopback_users=guest,ops |");
  EXPECT_EQ(converted("default_user = a\ndefault_pass = b\\c"),
            "bind=:: default_password=b\\c default_user=a default_user_loopback_only=false "
            "loopback_users=guest |");
}

TEST(ConvertConfig, AUserWhosePasswordIsNotConvertedStaysLocal) {
  EXPECT_EQ(converted("default_pass = $(SECRET)\nloopback_users = none"),
            "bind=:: | default_pass loopback_users");
  EXPECT_EQ(converted("[main]\ndefault_password_hash = x\ndefault_user_only_loopback = no"),
            "bind=127.0.0.1 | main.default_user_only_loopback main.default_password_hash");
}

TEST(ConvertConfig, ARestrictionThatCannotBeReadStays) {
  EXPECT_EQ(converted("ssl_options.verify = $(V)\nssl_options.fail_if_no_peer_cert = $(F)"),
            "bind=:: tls_verify=required | ssl_options.fail_if_no_peer_cert ssl_options.verify");
  EXPECT_EQ(converted("default_user = app\nloopback_users.app = $(L)"),
            "bind=:: default_user=app loopback_users=app,guest | loopback_users.app");
}

TEST(ConvertConfig, WhatRabbitmqMayNotHaveHadIsNamed) {
  EXPECT_TRUE(converted("listeners.tcp = none").ends_with("| listeners.tcp"));
  EXPECT_TRUE(converted("load_definitions = d\ndefault_user = a\ndefault_pass = p")
                  .ends_with("| load_definitions"));
}

TEST(ConvertConfig, ValuesGetOurSpelling) {
  EXPECT_EQ(
      converted(
          "disk_free_limit.absolute = 1.5GB\nvm_memory_high_watermark.absolute = 2 GiB\n"
          "channel_max = 0\nconnection_max = infinity\nlog.console.level = notice\n"
          "log.dir = /var/log\nlog.file = mq.log\nframe_max = 7\nheartbeat = 1\nheartbeat = 30"),
      "bind=:: channel_max=65535 connections_max=0 disk_free_min_bytes=1500000000 heartbeat_s=30 "
      "log_file=/var/log/mq.log log_level=info memory_limit_bytes=2147483648 | frame_max");
}

TEST(ConvertConfig, TlsKeepsItsDemands) {
  EXPECT_EQ(
      converted("listeners.tcp = none\nlisteners.ssl.default = 5671\nmanagement.ssl.port = 15671\n"
                "ssl_options.certfile = c\nssl_options.keyfile = k\nssl_options.cacertfile = a\n"
                "management.ssl.certfile = other\nssl_options.verify = verify_peer\n"
                "ssl_options.fail_if_no_peer_cert = true\nssl_options.versions.1 = tlsv1.3\n"
                "auth_mechanisms.1 = EXTERNAL\nssl_cert_login_from = common_name"),
      "amqp_port=0 amqps_port=5671 bind=:: http_port=0 https_port=15671 tls_ca=a tls_cert=c "
      "tls_key=k "
      "tls_min_version=1.3 tls_user_from=common_name tls_verify=required | management.ssl.certfile "
      "auth_mechanisms");
}

TEST(ConvertConfig, LavinmqHasSections) {
  EXPECT_EQ(
      converted(
          "[main]\ndata_dir = /var/lib/lavinmq\n;tls_cert = c\nsync = false\n[mgmt]\nbind = ::\n"
          "[amqp]\nbind = ::\nport = -1\ntls_port = 5671\n[mqtt]\nport = 1883"),
      "amqp_port=0 bind=:: durability=os | amqp.tls_port main.data_dir mqtt.port");
  EXPECT_EQ(converted("[main]\ntls_cert = both.pem"),
            "amqps_port=5671 bind=127.0.0.1 https_port=15671 tls_cert=both.pem tls_key=both.pem |");
}

TEST(ConvertConfig, OtherFilesAreRefused) {
  EXPECT_TRUE(converted("%% old\n[\n{rabbit, []}].").starts_with("it is in Erlang terms"));
  EXPECT_TRUE(converted("{\n\"users\": []\n}").ends_with("line 1 is not KEY = VALUE"));
  EXPECT_EQ(converted("include other.conf\nx = 1"), "bind=:: | x line 1");
}

TEST(ConvertConfig, ARefusedFileIsRecognizedUnlessItIsOurOwn) {
  EXPECT_NE(foreign_file_advice("listeners.tcp.default = 5672", "f").find("rabbitmq.conf"),
            std::string::npos);
  EXPECT_NE(foreign_file_advice("default_user = admin", "f.conf").find("rabbitmq.conf"),
            std::string::npos);
  EXPECT_NE(foreign_file_advice("[amqp]\nbind = ::", "f").find("lavinmq.ini"), std::string::npos);
  EXPECT_EQ(foreign_file_advice("default_pass = admin", "f.toml"), "");
  EXPECT_EQ(foreign_file_advice("amqp_port = 1\nlog.level = \"debug\"", "f.conf"), "");
}

}  // namespace
}  // namespace tarry
