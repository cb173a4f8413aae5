// The API, the health checks and the metrics of a cluster's leader and of its other nodes.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <chrono>
#include <csignal>
#include <mutex>

#include "fake_management.h"
#include "monitored_server.h"
#include "support/tls_client.h"
#include "tarrymq/http/standby_server.h"
#include "tarrymq/io/networks.h"
#include "tarrymq/runtime/cluster_control.h"
#include "test_client.h"

namespace tarry::http_test {
namespace {

using ::testing::ElementsAre;
using ::testing::HasSubstr;
using ::testing::Not;
using ::testing::StartsWith;

constexpr std::string_view kRightBearer = "Authorization: Bearer the secret\r\n";
constexpr std::string_view kWrongBearer = "Authorization: Bearer a guess\r\n";

/// The node "b" leads the nodes "a", "b" and "c", which are all in sync.
class FakeCluster final : public ClusterControl {
 public:
  FakeCluster() {
    status_.cluster = "shop";
    status_.node = status_.leader = "b";
    status_.role = NodeRole::leader;
    status_.epoch = 7;
    status_.min_in_sync = 2;
    status_.confirming = status_.coordinator_reachable = true;
    status_.lease_age_ms = 1'500;
    for (const std::string name : {"a", "b", "c"}) {
      ClusterMember& member = status_.members.emplace_back();
      member.name = name;
      member.role = name == "b" ? NodeRole::leader : NodeRole::follower;
      member.running = member.in_sync = true;
      member.connected = name != "b";
    }
  }
  void change(const std::function<void(ClusterStatus&)>& how) {
    const std::lock_guard lock(mutex_);
    how(status_);
  }
  void lose(size_t index) {
    change([index](ClusterStatus& status) {
      ClusterMember& member = status.members[index];
      member.running = member.in_sync = member.connected = false;
    });
  }
  void lose_leader() {
    change([](ClusterStatus& status) {
      status.role = NodeRole::waiting;
      status.leader.clear();
      status.confirming = false;
      status.waiting_for = "waiting for node c";
    });
  }
  void refuse(Refusal::Kind kind) {
    const std::lock_guard lock(mutex_);
    refusal_ = Refusal{kind, "no, because"};
  }
  std::vector<std::string> commands() const {
    const std::lock_guard lock(mutex_);
    return commands_;
  }

  ClusterStatus status() const override {
    const std::lock_guard lock(mutex_);
    return status_;
  }
  bool is_secret(std::string_view text) const override { return text == "the secret"; }
  void hand_over(std::string node, Done done) override { run("hand over " + node, done); }
  void forget(std::string node, Done done) override { run("forget " + node, done); }
  void finish_upgrade(Done done) override { run("finish upgrade", done); }
  void recover(bool accept_loss, Done done) override {
    run(accept_loss ? "recover" : "plan recovery", done);
  }

 private:
  void run(const std::string& command, const Done& done) {
    const std::lock_guard lock(mutex_);
    commands_.push_back(command);
    if (refusal_) return done(*refusal_);
    done("did " + command);
  }

  mutable std::mutex mutex_;
  ClusterStatus status_;
  std::optional<Refusal> refusal_;
  std::vector<std::string> commands_;
};

/// Accepts clients, as a node does that passes them on.
class PassingPort {
 public:
  PassingPort() : socket_(::socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0)) {
    sockaddr_in address{};
    address.sin_family = AF_INET;
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    socklen_t size = sizeof address;
    auto* plain = reinterpret_cast<sockaddr*>(&address);
    EXPECT_TRUE(::bind(socket_, plain, size) == 0 && ::listen(socket_, 8) == 0 &&
                ::getsockname(socket_, plain, &size) == 0);
    port_ = ntohs(address.sin_port);
  }
  ~PassingPort() { ::close(socket_); }
  PassingPort(const PassingPort&) = delete;
  PassingPort& operator=(const PassingPort&) = delete;

  uint16_t port() const { return port_; }
  PassedClient accept(ClientPort kind, std::string via_node = "",
                      std::string peer = "192.0.2.1") const {
    PassedClient client;
    client.socket = ::accept4(socket_, nullptr, nullptr, SOCK_NONBLOCK | SOCK_CLOEXEC);
    client.port = kind;
    client.peer_address = std::move(peer);
    client.via_node = std::move(via_node);
    return client;
  }

 private:
  const int socket_;
  uint16_t port_ = 0;
};

template <class T>
T value_or_throw(Result<T, std::string> result) {
  if (!result) throw std::runtime_error(result.error());
  return std::move(*result);
}

class ClusterHttp : public ::testing::Test {
 protected:
  ClusterHttp() {
    std::signal(SIGPIPE, SIG_IGN);  // as the daemon does
    broker.overview_info.node = broker.overview_info.cluster_name = "tarrymq@localhost";
    broker.overview_info.listeners.push_back({"amqp", {"127.0.0.1"}, 5672});
    settings.port = settings.tls_port = 0;
    settings.cluster = watching.cluster = &cluster;
    settings.login_failure_delay_ms = 0;
  }
  ManagementServer& leader() {
    if (!leader_) leader_ = std::make_unique<MonitoredServer>(settings, broker, watching);
    return *leader_->server;
  }
  StandbyServer& standby() {
    if (!standby_) standby_ = value_or_throw(StandbyServer::start(settings, 0));
    return *standby_;
  }
  Reply call(std::string_view method, std::string_view path, std::string_view body = "",
             std::string_view credentials = TestClient::kGuest, std::string_view more = "") {
    return TestClient(leader().port()).call(method, path, body, credentials, more);
  }
  nlohmann::json get(std::string_view path) { return call("GET", path).json(); }
  template <class Server>
  std::unique_ptr<TestClient> passed_to(Server& server, const std::string& via_node = "",
                                        const std::string& peer = "192.0.2.1") {
    auto client = std::make_unique<TestClient>(passing.port());
    server.adopt(passing.accept(ClientPort::http, via_node, peer));
    return client;
  }
  int check(const std::string& name, const std::string& via_node = "") {
    return passed_to(leader(), via_node)->call("GET", "/api/health/checks/" + name).status;
  }

  FakeManagement broker;
  FakeCluster cluster;
  HttpSettings settings;
  monitor::MonitorSettings watching;
  monitor::Monitor of_metrics{broker};
  PassingPort passing;
  Networks proxies;
  std::unique_ptr<TlsContext> tls;
  std::unique_ptr<MonitoredServer> leader_;
  std::unique_ptr<StandbyServer> standby_;
};

TEST_F(ClusterHttp, TheStatusHasTheMembersUnderTheirOwnNames) {
  cluster.change([](ClusterStatus& status) { status.members[2].lag_bytes = 42; });
  const auto status = get("/api/cluster");
  EXPECT_EQ(status["clustered"], true);
  EXPECT_EQ(status["cluster"], "shop");
  EXPECT_EQ(status["leader"], "b");
  EXPECT_EQ(status["role"], "leader");
  EXPECT_EQ(status["epoch"], 7);
  EXPECT_EQ(status["lease_age_ms"], 1500);
  ASSERT_EQ(status["members"].size(), 3u);
  EXPECT_EQ(status["members"][2]["name"], "c");
  EXPECT_EQ(status["members"][2]["role"], "follower");
  EXPECT_EQ(status["members"][2]["lag_bytes"], 42);
}

TEST_F(ClusterHttp, ADegradedClusterNeedsAttention) {
  watching.incident_quiet_ms = 0;  // A node then gets no time to come back.
  const auto items = [&](std::string_view user) {
    return call("GET", "/api/attention", "", user).json()["items"];
  };
  EXPECT_EQ(items(TestClient::kGuest).size(), 0u);
  cluster.lose(2);
  cluster.change([](ClusterStatus& status) { status.members[0].in_sync = false; });
  const auto seen = items(TestClient::kWatcher);
  ASSERT_EQ(seen.size(), 2u);
  EXPECT_EQ(
      seen[0]["text"],
      "Node c is down. Start it, or if it is gone for good, run: tarrymqctl cluster forget c");
  EXPECT_EQ(seen[0]["level"], "action");
  EXPECT_EQ(seen[1]["text"], "Node a is catching up.");
  EXPECT_EQ(seen[1]["level"], "notice");
  EXPECT_EQ(items(TestClient::kTenant).size(), 0u);
  cluster.change([](ClusterStatus& status) { status.confirming = false; });
  EXPECT_EQ(items(TestClient::kTenant).at(0)["text"],
            "The cluster cannot confirm messages, so publishers wait.");
}

TEST_F(ClusterHttp, AFollowerGetsAMinuteToComeBack) {
  constexpr uint64_t kNowMs = 1'700'000'000'000;
  broker.overview_info.now_ms = kNowMs;
  cluster.lose(2);
  const auto level_after = [&](uint64_t ms) {
    cluster.change([ms](ClusterStatus& status) {
      status.time_ms = kNowMs;
      status.members[2].stalled_ms = ms;
    });
    return get("/api/attention")["items"].at(0)["level"];
  };
  EXPECT_EQ(level_after(0), "notice");
  EXPECT_EQ(level_after(59'000), "notice");
  EXPECT_EQ(level_after(60'000), "action");
}

TEST_F(ClusterHttp, AStalledFollowerWrongClocksAndAForgottenUpgradeNeedActionOnlyBeyondALimit) {
  watching.incident_quiet_ms = 0;
  const auto seen_after = [&](const std::function<void(ClusterStatus&)>& change) {
    cluster.change([&](ClusterStatus& status) {
      status = FakeCluster().status();
      change(status);
    });
    std::string lines;
    const auto items = get("/api/attention")["items"];
    for (const auto& item : items)
      lines += item["level"].get<std::string>() + ": " + item["text"].get<std::string>();
    return lines;
  };
  const auto stalled = [&](uint64_t ms) {
    return seen_after([ms](ClusterStatus& status) {
      status.members[0].in_sync = false;
      status.members[0].stalled_ms = ms;
    });
  };
  EXPECT_EQ(stalled(59'000), "notice: Node a is catching up.");
  EXPECT_THAT(stalled(60'000), StartsWith("action: Node a is out of sync and does not catch up"));

  const auto clocks = [&](int64_t ms) {
    return seen_after([ms](ClusterStatus& status) {
      status.members[0].clock_ahead_ms = ms;
      status.members[2].clock_ahead_ms = -ms;
    });
  };
  EXPECT_EQ(clocks(4999), "");
  EXPECT_THAT(clocks(59'998), StartsWith("action: The clocks disagree. Compared with the leader b, "
                                         "a is 1m ahead, and c is 1m behind."));

  const auto upgraded = [&](uint64_t hours) {
    return seen_after([hours](ClusterStatus& status) { status.upgradable_ms = hours * 3'600'000; });
  };
  EXPECT_THAT(upgraded(23), StartsWith("notice: All nodes are upgraded"));
  EXPECT_THAT(upgraded(24), StartsWith("action: All nodes are upgraded"));
  EXPECT_THAT(upgraded(24), HasSubstr("tarrymqctl cluster finish-upgrade"));
}

TEST_F(ClusterHttp, CommandsReachTheCluster) {
  EXPECT_EQ(call("POST", "/api/cluster/hand-over").json()["message"], "did hand over ");
  EXPECT_EQ(call("POST", "/api/cluster/hand-over", R"({"node": "tarrymq@a"})").status, 200);
  EXPECT_EQ(call("DELETE", "/api/cluster/nodes/c").status, 200);
  EXPECT_EQ(call("POST", "/api/cluster/finish-upgrade").status, 200);
  EXPECT_EQ(call("POST", "/api/cluster/recover", "{}").status, 200);
  EXPECT_EQ(call("POST", "/api/cluster/recover", R"({"accept_loss": true})").status, 200);
  EXPECT_EQ(call("POST", "/api/cluster/hand-over", R"({"node": 1})").status, 400);
  EXPECT_EQ(call("POST", "/api/cluster/recover", R"({"accept_loss": "no"})").status, 400);
  EXPECT_EQ(call("POST", "/api/cluster/finish-upgrade", "[").status, 400);
  EXPECT_EQ(call("POST", "/api/cluster/hand-over", "", TestClient::kWatcher).status, 403);
  EXPECT_THAT(cluster.commands(), ElementsAre("hand over ", "hand over a", "forget c",
                                              "finish upgrade", "plan recovery", "recover"));
}

TEST_F(ClusterHttp, ARefusalKeepsItsKindAndItsText) {
  using Kind = ClusterControl::Refusal::Kind;
  for (const auto& [kind, status] :
       {std::pair{Kind::not_found, 404}, {Kind::conflict, 409}, {Kind::unavailable, 503}}) {
    cluster.refuse(kind);
    const Reply reply = call("DELETE", "/api/cluster/nodes/x");
    EXPECT_EQ(reply.status, status);
    EXPECT_EQ(reply.json()["reason"], "no, because");
  }
}

TEST_F(ClusterHttp, ASingleNodeSaysThatItIsOne) {
  settings.cluster = nullptr;
  EXPECT_EQ(get("/api/cluster")["clustered"], false);
  const Reply refused = call("POST", "/api/cluster/hand-over");
  EXPECT_EQ(refused.status, 409);
  EXPECT_THAT(refused.body, HasSubstr("single node"));
  EXPECT_EQ(call("GET", "/api/cluster", "", "", kRightBearer).status, 401);
  EXPECT_THAT(call("GET", "/metrics").body, Not(HasSubstr("tarrymq_cluster_")));
  EXPECT_EQ(get("/api/nodes")[0]["name"], "tarrymq@localhost");
}

TEST_F(ClusterHttp, TheSecretOpensOnlyTheRoutesOfTheCluster) {
  EXPECT_EQ(call("GET", "/api/cluster", "", "", kRightBearer).status, 200);
  EXPECT_EQ(call("POST", "/api/cluster/hand-over", "", "", kRightBearer).status, 200);
  EXPECT_EQ(call("POST", "/api/cluster/hand-over", "", "", kWrongBearer).status, 401);
  for (const char* path : {"/api/cluster-name", "/api/users", "/api/queues"})
    EXPECT_EQ(call("GET", path, "", "", kRightBearer).status, 401) << path;
  EXPECT_EQ(cluster.commands().size(), 1u);
}

TEST_F(ClusterHttp, WrongSecretsAreDelayedAndLimitedForEachAddress) {
  settings.login_failure_delay_ms = 30;
  settings.login_failures_per_minute = 1;
  const auto status = [&](auto& server, const char* peer, std::string_view bearer) {
    return passed_to(server, "", peer)->call("GET", "/api/cluster", "", "", bearer).status;
  };
  const auto try_on = [&](auto& server) {
    const auto began = std::chrono::steady_clock::now();
    EXPECT_EQ(status(server, "192.0.2.1", kWrongBearer), 401);
    EXPECT_GE(std::chrono::steady_clock::now() - began, std::chrono::milliseconds(30));
    EXPECT_EQ(status(server, "192.0.2.1", kRightBearer), 401);
    EXPECT_EQ(status(server, "192.0.2.2", kRightBearer), 200);
  };
  try_on(leader());
  try_on(standby());
}

TEST_F(ClusterHttp, APassedClientSendsNoSecondProxyHeader) {
  proxies = *Networks::parse("192.0.2.0/24");
  settings.proxy_sources = &proxies;
  EXPECT_EQ(passed_to(leader())->call("GET", "/api/whoami").status, 200);
}

TEST_F(ClusterHttp, AClientThatCannotBeServedIsClosed) {
  TestClient wants_tls(passing.port());
  leader().adopt(passing.accept(ClientPort::https));
  EXPECT_TRUE(wants_tls.closed_by_peer());
  leader().stop();
  EXPECT_TRUE(passed_to(leader())->closed_by_peer());
}

TEST_F(ClusterHttp, NodesListsTheLeaderFirstAndNoMeasurementsOfFollowers) {
  cluster.lose(2);
  const auto nodes = get("/api/nodes");
  ASSERT_EQ(nodes.size(), 3u);
  EXPECT_EQ(nodes[0]["name"], "tarrymq@b");
  EXPECT_TRUE(nodes[0].contains("mem_used"));
  EXPECT_EQ(nodes[1]["name"], "tarrymq@a");
  EXPECT_EQ(nodes[1]["running"], true);
  EXPECT_EQ(nodes[1]["type"], "disc");
  EXPECT_EQ(nodes[1]["partitions"], nlohmann::json::array());
  EXPECT_FALSE(nodes[1].contains("mem_used") || nodes[1].contains("disk_free"));
  EXPECT_EQ(nodes[2]["running"], false);
  for (const char* name : {"tarrymq@a", "rabbit@a", "a"})
    EXPECT_EQ(get(std::string("/api/nodes/") + name), nodes[1]) << name;
  EXPECT_EQ(get("/api/nodes/rabbit@b")["name"], "tarrymq@b");
  EXPECT_EQ(call("GET", "/api/nodes/rabbit@x").status, 404);
  EXPECT_EQ(call("GET", "/api/nodes/tarrymq@a/memory").status, 200);
  EXPECT_EQ(get("/api/auth/attempts/tarrymq@a"), nlohmann::json::array());
}

TEST_F(ClusterHttp, OtherRoutesUseTheSameNames) {
  QueueInfo& queue = broker.queue_list.emplace_back();
  queue.vhost = "/";
  queue.name = "q";
  queue.type = QueueType::quorum;
  cluster.lose(2);
  const auto overview = get("/api/overview");
  EXPECT_EQ(overview["node"], "tarrymq@b");
  EXPECT_EQ(overview["listeners"][0]["node"], "tarrymq@b");
  EXPECT_EQ(overview["cluster_name"], "shop");
  EXPECT_EQ(get("/api/cluster-name")["name"], "shop");
  const auto shown = get("/api/queues/%2F/q");
  EXPECT_EQ(shown["leader"], "tarrymq@b");
  EXPECT_THAT(shown["members"], ElementsAre("tarrymq@a", "tarrymq@b", "tarrymq@c"));
  EXPECT_THAT(shown["online"], ElementsAre("tarrymq@a", "tarrymq@b"));
  EXPECT_EQ(get("/api/vhosts/%2F")["cluster_state"]["tarrymq@c"], "nodedown");
}

TEST_F(ClusterHttp, ANodeIsCriticalIfTooFewStayInSyncWithoutIt) {
  for (const char* via : {"", "a", "c"}) EXPECT_EQ(check("node-is-quorum-critical", via), 200);
  EXPECT_EQ(check("reached-target-cluster-size"), 200);
  cluster.lose(2);
  EXPECT_EQ(check("reached-target-cluster-size"), 503);
  EXPECT_EQ(check("node-is-quorum-critical"), 503);
  EXPECT_EQ(check("node-is-quorum-critical", "a"), 503);
  EXPECT_EQ(check("node-is-quorum-critical", "c"), 200);
  EXPECT_EQ(check("node-is-quorum-critical?node=tarrymq@c", "a"), 200);
  EXPECT_EQ(check("node-is-quorum-critical?node=x"), 404);
  EXPECT_EQ(check("node-is-mirror-sync-critical"), 200);
  // The last follower stays in the set when it fails, but it cannot take over.
  cluster.change([](ClusterStatus& status) { status.members[0].connected = false; });
  EXPECT_EQ(check("node-is-mirror-sync-critical"), 503);
}

TEST_F(ClusterHttp, EveryNodeInSyncIsCriticalWhileEtcdIsAwayOrHasLostTheState) {
  cluster.change([](ClusterStatus& status) { status.coordinator_reachable = false; });
  EXPECT_EQ(check("node-is-quorum-critical", "a"), 503);
  cluster.change([](ClusterStatus& status) {
    status.coordinator_reachable = true;
    status.waiting_for = "etcd has lost the state";
  });
  EXPECT_EQ(check("node-is-quorum-critical", "a"), 503);
  EXPECT_EQ(check("ready-to-serve-clients", "a"), 200);
  EXPECT_THAT(call("GET", "/metrics").body, HasSubstr("\ntarrymq_cluster_waiting 1\n"));
}

TEST_F(ClusterHttp, EvenANodeOutOfSyncIsCriticalWhileEtcdCannotSpareAMember) {
  cluster.change([](ClusterStatus& status) { status.etcd.problem = "A member is down."; });
  EXPECT_EQ(check("node-is-quorum-critical", "a"), 200);
  cluster.change([](ClusterStatus& status) { status.etcd.critical = true; });
  EXPECT_EQ(check("node-is-quorum-critical", "a"), 503);
  cluster.lose(2);
  EXPECT_EQ(check("node-is-quorum-critical", "c"), 503);
  EXPECT_EQ(check("ready-to-serve-clients", "a"), 200);
}

TEST_F(ClusterHttp, LocalAlarmsAreThoseOfTheNodeThatTheClientChose) {
  broker.overview_info.memory_alarm = true;
  cluster.change([](ClusterStatus& status) { status.members[2].trouble = "its disk is full"; });
  EXPECT_EQ(check("local-alarms"), 503);
  EXPECT_EQ(check("local-alarms", "a"), 200);
  EXPECT_EQ(check("alarms", "a"), 503);
  EXPECT_THAT(call("GET", "/api/health/checks/local-alarms?node=c").body,
              HasSubstr("its disk is full"));
}

TEST_F(ClusterHttp, ANodeThatIsDownFailsItsOwnChecks) {
  cluster.lose(2);
  EXPECT_EQ(check("local-alarms?node=c"), 503);
  EXPECT_EQ(check("local-alarms", "c"), 200);
  const std::string old_check = "/api/healthchecks/node/tarrymq@";
  EXPECT_EQ(get(old_check + "c")["reason"], "node c is not running");
  EXPECT_EQ(call("GET", old_check + "x").status, 404);
  broker.overview_info.memory_alarm = true;
  EXPECT_EQ(call("GET", old_check + "a").status, 200);
  EXPECT_EQ(call("GET", old_check + "b").status, 503);
}

TEST_F(ClusterHttp, TheChecksOfServiceFailWhileNothingCanBeConfirmed) {
  const auto paths = {"/api/health/checks/is-in-service",
                      "/api/health/checks/ready-to-serve-clients", "/api/healthchecks/node",
                      "/api/aliveness-test/%2F"};
  for (const char* path : paths) EXPECT_EQ(call("GET", path).status, 200) << path;
  cluster.change([](ClusterStatus& status) {
    status.confirming = false;
    status.waiting_for = "waiting for node a";
  });
  for (const char* path : paths) {
    const Reply reply = call("GET", path);
    EXPECT_EQ(reply.status, 503) << path;
    EXPECT_EQ(reply.json()["reason"], "waiting for node a") << path;
  }
}

TEST_F(ClusterHttp, TheLeadersMetricsHaveTheLagOfConnectedFollowers) {
  cluster.lose(2);
  cluster.change([](ClusterStatus& status) {
    status.members[0].lag_bytes = 4096;
    status.members[0].lag_ms = 250;
    status.members[0].clock_ahead_ms = -6500;
    status.members[1].trouble = "its disk does not answer";
    status.members[2].stalled_ms = 61'000;
    status.upgradable_ms = 9000;
  });
  const auto open = ManagementServer::start_metrics(settings, of_metrics);
  ASSERT_TRUE(open.has_value());
  for (const std::string& text :
       {call("GET", "/metrics").body, call("GET", "/metrics/per-object").body,
        TestClient((*open)->port()).call("GET", "/metrics", "", "").body}) {
    for (const std::string sample :
         {"role{role=\"leader\"} 1", "role{role=\"follower\"} 0", "epoch 7", "members 3",
          "in_sync_nodes 2", "min_in_sync_nodes 2", "confirming 1", "leader_changes_total 0",
          "etcd_reachable 1", "lease_age_seconds 1.5", "follower_lag_bytes{node=\"a\"} 4096",
          "follower_lag_seconds{node=\"a\"} 0.25", "follower_in_sync{node=\"c\"} 0",
          "follower_clock_ahead_seconds{node=\"a\"} -6.5", "node_trouble{node=\"b\"} 1",
          "follower_stalled_seconds{node=\"c\"} 61", "upgradable_seconds 9"}) {
      EXPECT_NE(text.find("\ntarrymq_cluster_" + sample + "\n"), std::string::npos) << sample;
    }
    EXPECT_EQ(text.find("lag_bytes{node=\"c\"}"), std::string::npos);
  }
}

TEST_F(ClusterHttp, AStandbySaysWhatItWaitsForAndCloses) {
  cluster.lose_leader();
  for (const char* path : {"/", "/api/cluster", "/metrics", "/api/health/checks/is-in-service"}) {
    const auto client = passed_to(standby());
    Reply reply = client->call("GET", path);
    EXPECT_EQ(reply.status, 503) << path;
    EXPECT_EQ(reply.json()["reason"], "waiting for node c") << path;
    EXPECT_EQ(reply.headers["connection"], "close") << path;
  }
  EXPECT_EQ(passed_to(standby())->call("POST", "/api/cluster/recover", "{}").status, 503);
  EXPECT_TRUE(cluster.commands().empty());
}

TEST_F(ClusterHttp, AStandbyKnowsThePathPrefix) {
  settings.path_prefix = "/mq";
  cluster.lose_leader();
  for (const char* path : {"/mq/api/cluster", "/api/cluster"})
    EXPECT_EQ(passed_to(standby())->call("GET", path, "", "", kRightBearer).status, 200) << path;
  EXPECT_EQ(passed_to(standby())->call("GET", "/mq/api/health/checks/is-in-service").status, 503);
}

TEST_F(ClusterHttp, AStandbyTakesCommandsWithTheSecret) {
  cluster.lose_leader();
  const auto with_secret = [&](const char* method, const char* path, const char* body = "") {
    return passed_to(standby())->call(method, path, body, "", kRightBearer);
  };
  EXPECT_EQ(with_secret("GET", "/api/cluster").json()["role"], "waiting");
  EXPECT_EQ(with_secret("POST", "/api/cluster/recover", R"({"accept_loss": true})").status, 200);
  EXPECT_EQ(with_secret("DELETE", "/api/cluster/nodes/c").status, 200);
  EXPECT_EQ(with_secret("GET", "/api/cluster/recover").status, 405);
  EXPECT_EQ(with_secret("GET", "/metrics").status, 200);
  EXPECT_EQ(with_secret("GET", "/api/queues").status, 503);
  EXPECT_THAT(cluster.commands(), ElementsAre("recover", "forget c"));
}

TEST_F(ClusterHttp, AStandbysMetricsPortHasNothingElseAndIsFreedAtTheEnd) {
  cluster.lose_leader();
  const uint16_t port = standby().metrics_port();
  TestClient scraper(port);
  const std::string text = scraper.call("GET", "/metrics", "", "").body;
  EXPECT_THAT(text, HasSubstr("\ntarrymq_cluster_role{role=\"waiting\"} 1\n"));
  EXPECT_THAT(text, Not(HasSubstr("follower_lag")));
  EXPECT_EQ(scraper.call("GET", "/metrics/detailed", "", "").status, 200);
  EXPECT_EQ(scraper.call("GET", "/api/cluster", "", "", kRightBearer).status, 404);
  EXPECT_FALSE(StandbyServer::start(settings, port).has_value());
  standby_.reset();
  EXPECT_TRUE(scraper.closed_by_peer());
  settings.port = port;
  EXPECT_TRUE(ManagementServer::start_metrics(settings, of_metrics).has_value());
}

TEST_F(ClusterHttp, BothServersShakeHandsWithAClientOfTheTlsPort) {
  const tarry::testing::CertificateFiles files;
  tls = value_or_throw(TlsContext::open(files.settings, false));
  settings.tls = tls.get();
  const std::unique_ptr<SSL_CTX, decltype(&SSL_CTX_free)> context(SSL_CTX_new(TLS_client_method()),
                                                                  SSL_CTX_free);
  const auto try_on = [&](auto& server) {
    tarry::testing::TlsClient client(context.get(), passing.port());
    server.adopt(passing.accept(ClientPort::https));
    ASSERT_TRUE(client.shake_hands());
    client.send("GET /api/cluster HTTP/1.1\r\nHost: a\r\n" + std::string(kRightBearer) + "\r\n");
    EXPECT_THAT(client.receive_until("\r\n"), StartsWith("HTTP/1.1 200"));
  };
  try_on(leader());
  try_on(standby());
}

}  // namespace
}  // namespace tarry::http_test
