#include <fcntl.h>
#include <sys/prctl.h>
#include <sys/wait.h>

#include <fstream>
#include <sstream>

#include "tarrymq/cluster/etcd.h"
#include "unit/cluster/transport_support.h"

namespace tarry::transport::tests {
namespace {

using FailureKind = Coordinator::Failure::Kind;

/// Reads a request, or an answer that has a length.
std::string receive_http(TestSocket& socket) {
  std::string head;
  for (std::string byte; !head.ends_with("\r\n\r\n") && !(byte = socket.receive(1)).empty();)
    head += byte;
  const size_t length = head.find("Content-Length: ");
  return length == std::string::npos ? head
                                     : head + socket.receive(std::stoul(head.substr(length + 16)));
}

/// One member of etcd, with a plain and a TLS port. Its files go with the certificate's folder.
class EtcdProcess {
 public:
  /// With `asks_clients`, the TLS port takes only clients that show etcd's own certificate.
  explicit EtcdProcess(bool asks_clients = false)
      : clients_ca_(asks_clients ? files.settings.cert : "") {
    start();
  }
  ~EtcdProcess() { kill(); }

  void start() {
    const std::string peer_url = "http://" + peer_.address();
    const std::string urls = "http://" + plain.address() + ",https://" + tls.address();
    const std::vector<std::string> arguments{"etcd",
                                             "--data-dir=" + files.folder + "/data",
                                             "--listen-client-urls=" + urls,
                                             "--advertise-client-urls=" + urls,
                                             "--listen-peer-urls=" + peer_url,
                                             "--initial-advertise-peer-urls=" + peer_url,
                                             "--initial-cluster=default=" + peer_url,
                                             "--cert-file=" + files.settings.cert,
                                             "--key-file=" + files.settings.key,
                                             "--trusted-ca-file=" + clients_ca_,
                                             "--heartbeat-interval=20",
                                             "--election-timeout=100",
                                             "--bcrypt-cost=4"};
    std::vector<char*> argv;
    for (const std::string& argument : arguments)
      argv.push_back(const_cast<char*>(argument.c_str()));
    argv.push_back(nullptr);
    const std::string log = files.folder + "/log";
    const Descriptor output(::open(log.c_str(), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600));
    pid_ = ::fork();
    if (pid_ == 0) {
      ::prctl(PR_SET_PDEATHSIG, SIGKILL);
      ::dup2(output.get(), STDERR_FILENO);
      ::execvp(argv[0], argv.data());
      ::_exit(127);
    }
    if (comes_true(
            [&] { return post("/v3/maintenance/status", "{}").starts_with("HTTP/1.1 200"); }))
      return;
    kill();
    std::string said;
    std::getline(std::ifstream(log), said, '\0');
    throw std::runtime_error("etcd did not start; tools/setup installs it. " + said);
  }
  void kill() {
    if (pid_ <= 0) return;
    ::kill(pid_, SIGKILL);
    ::waitpid(std::exchange(pid_, 0), nullptr, 0);
  }
  std::string post(const std::string& path, const std::string& body) {
    TestSocket socket = TestSocket::connect(plain.number());
    if (socket.fd() < 0) return {};
    socket.send("POST " + path + " HTTP/1.1\r\nHost: etcd\r\nContent-Length: " +
                std::to_string(body.size()) + "\r\n\r\n" + body);
    return receive_http(socket);
  }
  void administer(const std::string& path, const std::string& body) {
    ASSERT_THAT(post(path, body), HasSubstr("200 OK"));
  }

  NodeCertificate files;
  ReservedPort plain, tls;

 private:
  const std::string clients_ca_;
  ReservedPort peer_;
  pid_t pid_ = 0;
};

class EtcdClient : public ::testing::Test {
 protected:
  template <class T>
  using Answer = Result<T, Coordinator::Failure>;

  EtcdClient() {
    std::signal(SIGPIPE, SIG_IGN);  // as the daemon does
    options.cluster_name = "orders";
    options.patience_ms = 2 * kEventDeadlineMs;
  }
  void open(const std::string& endpoints) {
    const std::string usual = options.access.ca_file.empty() ? "http://" : "https://";
    options.endpoints.clear();
    std::istringstream list(endpoints);
    for (std::string url; std::getline(list, url, ',');)
      options.endpoints.push_back(url.starts_with("http") ? url : usual + url);
    etcd = value_of(open_etcd(options));
  }
  Answer<Coordinator::Snapshot> read() {
    etcd->read(snapshots.sink());
    return snapshots.take();
  }
  Answer<Coordinator::Outcome> transact(Coordinator::Transaction transaction) {
    etcd->transact(std::move(transaction), outcomes.sink());
    return outcomes.take();
  }
  Answer<Coordinator::Outcome> put(const std::string& key, int64_t lease = 0) {
    return transact({{}, {{key, "x", lease}}, {}});
  }
  Answer<Coordinator::Lease> renew(int64_t lease) {
    etcd->renew(lease, leases.sink());
    return leases.take();
  }
  template <class T>
  static T must(Answer<T> answer) {
    if (!answer) throw std::runtime_error(answer.error().text);
    return std::move(*answer);
  }
  template <class T>
  static void expect_failure(const Answer<T>& answer, FailureKind kind, const std::string& words) {
    ASSERT_FALSE(answer) << words;
    EXPECT_EQ(answer.error().kind, kind) << answer.error().text;
    EXPECT_THAT(answer.error().text, HasSubstr(words));
  }
  static void respond(TestSocket& socket, int status, const std::string& body) {
    socket.send("HTTP/1.1 " + std::to_string(status) +
                " X\r\nContent-Length: " + std::to_string(body.size()) + "\r\n\r\n" + body);
  }
  /// Plays a member that answers one request on a new connection.
  static TestSocket serve(TestPort& port, int status, const std::string& body) {
    TestSocket socket = port.accept();
    receive_http(socket);
    respond(socket, status, body);
    return socket;
  }

  static std::string no_keys_of(int etcd_id) {
    return R"({"header":{"revision":"7","cluster_id":")" + std::to_string(etcd_id) + R"("}})";
  }

  const std::string no_keys = R"({"header":{"revision":"7"}})";
  const std::string timed_out = R"({"error":"etcdserver: request timed out","code":14})";
  EtcdOptions options;
  Inbox<Answer<Coordinator::Snapshot>> snapshots;
  Inbox<Answer<Coordinator::Outcome>> outcomes;
  Inbox<Answer<Coordinator::Lease>> leases;
  Inbox<Answer<void>> revocations;
  Inbox<bool> changes;
  std::unique_ptr<Etcd> etcd;
};

TEST_F(EtcdClient, TransactionsAndLeasesWorkOnARealEtcd) {
  EtcdProcess server;
  const ReservedPort down;
  options.cluster_name = "orders2";
  open(server.plain.address());
  must(put("of a neighbour"));
  options.cluster_name = "orders";
  open(down.address() + ",http://" + server.plain.address() + "/");
  const std::string value = varied_bytes(100'001);
  const auto first =
      must(transact({{{"state", 0}}, {{"state", value, 0}, {"nodes/a", "", 0}}, {}}));
  EXPECT_TRUE(first.succeeded);
  ASSERT_EQ(first.after.entries.size(), 2u);
  EXPECT_TRUE(first.after.entries.at("state").value == value);
  EXPECT_EQ(first.after.entries.at("state").revision, first.after.revision);
  const auto lost = must(transact({{{"state", 0}}, {{"state", "other", 0}}, {}}));
  EXPECT_FALSE(lost.succeeded);
  EXPECT_TRUE(lost.after.entries.at("state").value == value);

  etcd->grant(600, leases.sink());
  const auto lease = must(leases.take());
  const auto second = must(transact(
      {{{"state", first.after.revision}}, {{"leader", "ab", lease.id}}, {"state", "nodes/a"}}));
  ASSERT_EQ(second.after.entries.size(), 1u);
  EXPECT_EQ(must(read()).entries.at("leader").lease, lease.id);
  EXPECT_EQ(must(renew(lease.id)).seconds, 600);
  for (int n = 0; n < 2; ++n) {
    etcd->revoke(lease.id, revocations.sink());
    EXPECT_TRUE(revocations.take());
  }
  expect_failure(renew(lease.id), FailureKind::lease_gone, "expired");
  expect_failure(put("leader", lease.id), FailureKind::lease_gone, "lease not found");
  EXPECT_TRUE(must(read()).entries.empty());
}

TEST_F(EtcdClient, TheWatchSurvivesACompactionAndARestart) {
  EtcdProcess server;
  open(server.plain.address());
  etcd->watch([this] { changes.put(true); });
  changes.take();
  const int64_t revision = must(put("a")).after.revision;
  changes.take();
  server.administer("/v3/kv/compaction", R"({"revision":)" + std::to_string(revision) + "}");
  server.kill();
  expect_failure(read(), FailureKind::unknown, "http://" + server.plain.address());
  server.start();
  changes.take();
  must(put("b"));
  changes.take();
}

TEST_F(EtcdClient, TlsAndLoginsWorkOnARealEtcd) {
  EtcdProcess server;
  const std::string by_name = "localhost:" + std::to_string(server.tls.number());
  open("https://" + by_name);
  expect_failure(read(), FailureKind::unknown, "certificate verify failed");
  open(by_name);
  expect_failure(read(), FailureKind::unknown, "https://");
  open("https://" + server.plain.address());
  expect_failure(read(), FailureKind::unknown, "write http://");
  options.access.ca_file = server.files.settings.cert;
  open(server.tls.address());
  expect_failure(read(), FailureKind::unknown, "mismatch");

  options.access.user = "tarry";
  options.access.password = "pass \"word\"";
  open(by_name);
  must(put("before authentication is on"));
  server.administer("/v3/auth/user/add", R"({"name":"root","password":"root"})");
  server.administer("/v3/auth/user/grant", R"({"user":"root","role":"root"})");
  server.administer("/v3/auth/user/add", R"({"name":"tarry","password":"pass \"word\""})");
  server.administer("/v3/auth/role/add", R"({"name":"r"})");
  // The range is /tarrymq/orders/ to /tarrymq/orders0.
  server.administer(
      "/v3/auth/role/grant",
      R"({"name":"r","perm":{"permType":"READWRITE","key":"L3RhcnJ5bXEvb3JkZXJzLw==","range_end":"L3RhcnJ5bXEvb3JkZXJzMA=="}})");
  server.administer("/v3/auth/user/grant", R"({"user":"tarry","role":"r"})");
  server.administer("/v3/auth/enable", "{}");
  etcd->watch([this] { changes.put(true); });
  changes.take();
  EXPECT_EQ(must(put("after")).after.entries.size(), 2u);
  changes.take();

  options.cluster_name = "forbidden";
  open(by_name);
  expect_failure(put("a"), FailureKind::refused, "permission denied");
  options.access.password = "wrong";
  open(by_name);
  expect_failure(put("a"), FailureKind::refused, "check etcd_user");
  options.access.user = "";
  open(by_name);
  expect_failure(read(), FailureKind::refused, "set etcd_user");
}

TEST_F(EtcdClient, AClientCertificateIsShownAndCanBeReplaced) {
  EtcdProcess server(true);
  const NodeCertificate stranger;
  EtcdAccess& access = options.access;
  access.ca_file = server.files.settings.cert;
  open("localhost:" + std::to_string(server.tls.number()));
  expect_failure(read(), FailureKind::unknown, "etcd_cert_file");
  access.cert_file = server.files.settings.cert;
  access.key_file = server.files.settings.key;
  ASSERT_TRUE(etcd->reload(access));
  must(put("a"));
  access.cert_file = stranger.settings.cert;
  EXPECT_THAT(etcd->reload(access).error(), HasSubstr("etcd_key_file"));
  must(read());
  access.key_file = stranger.settings.key;
  ASSERT_TRUE(etcd->reload(access));
  expect_failure(read(), FailureKind::unknown, "etcd_cert_file");
}

TEST_F(EtcdClient, TheGatewaysOwnRefusalsNameTheirCure) {
  TestPort member;
  for (const auto& [body, cure] : {std::pair{"404 page not found\n", "enable-grpc-gateway: true"},
                                   {"CommonName of client sending a request", "no common name"}}) {
    open(member.address());
    etcd->read(snapshots.sink());
    serve(member, 404, body);
    expect_failure(snapshots.take(), FailureKind::unknown, cure);
  }
}

TEST_F(EtcdClient, ALearnerPassesEvenATransactionOnToTheNextMember) {
  TestPort learner, voter;
  open(learner.address() + "," + voter.address());
  etcd->transact({}, outcomes.sink());
  serve(learner, 400, R"({"message":"etcdserver: rpc not supported for learner","code":9})");
  serve(voter, 200,
        R"({"header":{"revision":"7"},"succeeded":true,"responses":[{"response_range":{}}]})");
  EXPECT_TRUE(must(outcomes.take()).succeeded);
}

TEST_F(EtcdClient, AnotherEtcdCountsOnlyWhenMostUrlsLeadToIt) {
  TestPort first, second;
  open(first.address() + "," + second.address());
  etcd->read(snapshots.sink());
  serve(first, 200, no_keys_of(10));
  must(snapshots.take());
  etcd->read(snapshots.sink());
  serve(first, 503, timed_out);
  serve(second, 200, no_keys_of(11));
  expect_failure(snapshots.take(), FailureKind::unknown, "the cluster id b instead of a");
  etcd->transact({}, outcomes.sink());
  serve(first, 400, R"({"message":"etcdserver: not capable","code":9})");
  expect_failure(outcomes.take(), FailureKind::unknown, "another etcd");
  EXPECT_FALSE(second.has_caller());
  etcd->read(snapshots.sink());
  serve(first, 200, no_keys_of(11));
  must(snapshots.take());
}

TEST_F(EtcdClient, AnExpiredTokenIsRenewed) {
  TestPort member;
  options.access.user = "tarry";
  open(member.address());
  etcd->transact({}, outcomes.sink());
  TestSocket socket = serve(member, 200, R"({"token":"first"})");
  EXPECT_THAT(receive_http(socket), HasSubstr("Authorization: first\r\n"));
  respond(socket, 401, R"({"message":"etcdserver: invalid auth token","code":16})");
  EXPECT_THAT(receive_http(socket), HasSubstr("/v3/auth/authenticate"));
  respond(socket, 200, R"({"token":"second"})");
  EXPECT_THAT(receive_http(socket), HasSubstr("Authorization: second\r\n"));
  respond(socket, 200,
          R"({"header":{"revision":"7"},"succeeded":true,"responses":[{"response_range":{}}]})");
  EXPECT_TRUE(must(outcomes.take()).succeeded);
}

TEST_F(EtcdClient, ASlowLoginOutlastsItsRequestsAndIsNotRepeated) {
  TestPort member;
  options.access.user = "tarry";
  options.patience_ms = 20;
  open(member.address());
  etcd->watch([] {});
  expect_failure(read(), FailureKind::unknown, "no answer to the login");
  expect_failure(put("a"), FailureKind::unknown, "no answer to the login");
  TestSocket login = member.accept();
  EXPECT_THAT(receive_http(login), HasSubstr("/v3/auth/authenticate"));
  EXPECT_FALSE(member.has_caller());
  respond(login, 200, R"({"token":"late"})");
  std::string next = receive_http(login);
  while (next.empty()) {  // The watch gives up after 40 ms, and tries again.
    TestSocket socket = member.accept();
    next = receive_http(socket);
  }
  EXPECT_THAT(next, HasSubstr("Authorization: late\r\n"));
}

TEST_F(EtcdClient, RequestsWhoseTokenHasExpiredShareOneLogin) {
  const std::string expired = R"({"message":"etcdserver: invalid auth token","code":16})";
  TestPort member;
  options.access.user = "tarry";
  open(member.address());
  for (int n = 0; n < 2; ++n) etcd->read(snapshots.sink());
  TestSocket first = serve(member, 200, R"({"token":"old"})"), second = member.accept();
  EXPECT_THAT(receive_http(first), HasSubstr("Authorization: old\r\n"));
  EXPECT_THAT(receive_http(second), HasSubstr("Authorization: old\r\n"));
  respond(first, 401, expired);
  EXPECT_THAT(receive_http(first), HasSubstr("/v3/auth/authenticate"));
  respond(first, 200, R"({"token":"new"})");
  EXPECT_THAT(receive_http(first), HasSubstr("Authorization: new\r\n"));
  respond(second, 401, expired);
  EXPECT_THAT(receive_http(second), HasSubstr("Authorization: new\r\n"));
}

TEST_F(EtcdClient, AWrongPasswordIsNotTriedForEachRequest) {
  TestPort member;
  options.access.user = "tarry";
  open(member.address());
  etcd->read(snapshots.sink());
  serve(member, 400, R"({"message":"etcdserver: authentication failed","code":3})");
  expect_failure(snapshots.take(), FailureKind::refused, "check etcd_user");
  expect_failure(put("a"), FailureKind::refused, "check etcd_user");
  EXPECT_FALSE(member.has_caller());
}

TEST_F(EtcdClient, AReadMovesOnAfterCode14AndStaysThere) {
  TestPort first, second;
  open(first.address() + "," + second.address());
  etcd->read(snapshots.sink());
  serve(first, 503, timed_out);
  TestSocket kept = serve(second, 200, no_keys);
  EXPECT_EQ(must(snapshots.take()).revision, 7);
  // The kept connection dies with the next request, which is then repeated on a new one.
  etcd->read(snapshots.sink());
  receive_http(kept);
  kept.close();
  serve(second, 200, no_keys);
  must(snapshots.take());
  EXPECT_FALSE(first.has_caller());
}

TEST_F(EtcdClient, ATransactionThatMayHaveArrivedIsNeverRepeated) {
  const std::string full = R"({"message":"etcdserver: mvcc: database space exceeded","code":8})";
  for (const auto& [status, body] :
       {std::pair{503, timed_out}, {429, full}, {200, no_keys}, {502, "Bad Gateway"}, {0, ""}}) {
    TestPort first, second;
    open(first.address() + "," + second.address());
    etcd->transact({}, outcomes.sink());
    TestSocket socket = first.accept();
    receive_http(socket);
    status == 0 ? socket.close() : respond(socket, status, body);
    expect_failure(outcomes.take(), FailureKind::unknown, first.address());
    EXPECT_FALSE(first.has_caller() || second.has_caller());
  }
}

TEST_F(EtcdClient, ATransactionReachesOnlyOneOfTheMembersThatHang) {
  TestPort first, second;
  options.patience_ms = 50;
  open(first.address() + "," + second.address());
  expect_failure(put("a"), FailureKind::unknown, "");
  size_t requests = 0;
  for (TestPort* member : {&first, &second}) {
    while (member->has_caller()) requests += !member->accept().receive().empty();
  }
  EXPECT_LE(requests, 1u);
}

TEST_F(EtcdClient, ASlowMemberMayStillAnswerAfterTheNextWasAsked) {
  TestPort slow, next;
  options.patience_ms = 3'000;
  open(slow.address() + "," + next.address());
  etcd->renew(5, leases.sink());
  const TestSocket unanswered = next.accept();
  serve(slow, 200, R"({"result":{"header":{},"ID":"5","TTL":"9"}})");
  EXPECT_EQ(must(leases.take()).seconds, 9);
  etcd->read(snapshots.sink());
  serve(next, 200, no_keys);
  must(snapshots.take());
}

TEST_F(EtcdClient, ADeadMemberDoesNotHideTheEndOfEtcdsElection) {
  TestPort electing, dead;
  options.patience_ms = 2'000;
  open(electing.address() + "," + dead.address());
  etcd->read(snapshots.sink());
  serve(electing, 503, R"({"message":"etcdserver: no leader","code":14})");
  serve(electing, 200, no_keys);
  must(snapshots.take());
}

TEST_F(EtcdClient, OnlyEtcdsOwnAnswerEndsALease) {
  TestPort member;
  for (const char* body : {"{}", "<html>", R"({"result":7})",
                           R"({"error":{"grpc_code":14,"message":"etcdserver: no leader"}})"}) {
    open(member.address());
    etcd->renew(5, leases.sink());
    serve(member, 200, body);
    expect_failure(leases.take(), FailureKind::unknown, member.address());
  }
}

TEST_F(EtcdClient, ASilentWatchIsReplaced) {
  TestPort member;
  options.patience_ms = 20;
  open(member.address());
  etcd->watch([this] { changes.put(true); });
  std::vector<TestSocket> half_open;
  while (changes.size() < 2) {
    half_open.push_back(member.accept());
    half_open.back().send(
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: "
        "chunked\r\n\r\n1c\r\n{\"result\":{\"created\":true}}\n\r\n");
    ASSERT_LT(half_open.size(), 100u);
  }
}

TEST_F(EtcdClient, ABadUrlOrAMissingFileIsNamed) {
  options.endpoints = {"grpc://a"};
  EXPECT_THAT(open_etcd(options).error(), HasSubstr("etcd_endpoints"));
  options.endpoints = {"https://a:2379"};
  options.access.ca_file = "/nonexistent/ca.pem";
  EXPECT_THAT(open_etcd(options).error(), HasSubstr("etcd_ca_file"));
}

}  // namespace
}  // namespace tarry::transport::tests
