#include "cluster/etcd/etcd_members.h"

#include <algorithm>

namespace tarry::transport {
namespace {

constexpr int64_t kEtcdLoginTimeoutMs = 30'000;
/// The time between two logins that will probably not help.
constexpr int64_t kLoginPausePatiences = 5;

}  // namespace

EtcdLogin::EtcdLogin(EtcdMembers& members, size_t member)
    : members_(members), member_(member), alarm_(members.loop()) {}

void EtcdLogin::forget(const std::string& rejected) {
  if (token_ == rejected) token_.reset();
}

void EtcdLogin::doubt(const std::string& unanswered) {
  const int64_t pause_ms = kLoginPausePatiences * members_.options().patience_ms;
  if (!unanswered.empty() && monotonic_ms() - token_ms_ >= pause_ms) forget(unanswered);
}

void EtcdLogin::start_over() {
  token_.reset();
  refused_until_ms_ = 0;
}

EtcdLogin::Wait EtcdLogin::await(Done done) {
  Wait wait = std::make_shared<Done>(std::move(done));
  std::erase_if(waiting_, [](const auto& other) { return other.expired(); });
  waiting_.push_back(wait);
  if (std::exchange(under_way_, true)) return wait;
  if (monotonic_ms() < refused_until_ms_) {
    alarm_.set(0, [this] { finish(refusal_); });
    return wait;
  }
  const int64_t timeout_ms = std::max(kEtcdLoginTimeoutMs, members_.options().patience_ms);
  alarm_.set(timeout_ms, [this, timeout_ms] {
    finish(EtcdError{EtcdError::Code::no_answer,
                     "no answer to the login within " + std::to_string(timeout_ms) + " ms"});
  });
  send(members_.take_idle(member_, EtcdMembers::kJustAnsweredMs));
  return wait;
}

void EtcdLogin::send(std::unique_ptr<HttpClient> idle) {
  const bool reused = idle != nullptr;
  connection_ = reused ? std::move(idle) : members_.new_connection(member_);
  const EtcdAccess& access = members_.options().access;
  auto post =
      etcd_post("/v3/auth/authenticate", "", etcd_login_request(access.user, access.password));
  post.done = [this, reused](Result<HttpClient::Answer, std::string> answer) {
    if (!answer && reused) return send(nullptr);  // The server may have just closed it.
    on_answer(etcd_result_of(std::move(answer)));
  };
  connection_->post(std::move(post));
}

void EtcdLogin::on_answer(Result<std::string, EtcdError> answer) {
  if (!answer && !answer.error().says("authentication is not enabled")) {
    if (!answer.error().says("authentication failed")) return finish(answer.error());
    refusal_ = answer.error();
    refusal_.text += "; check etcd_user and its password";
    refused_until_ms_ = monotonic_ms() + kLoginPausePatiences * members_.options().patience_ms;
    return finish(refusal_);
  }
  token_ = answer ? etcd_token_in(*answer) : std::string();
  if (!token_)
    return finish(EtcdError{EtcdError::Code::no_answer, "the answer to a login has no token"});
  token_ms_ = monotonic_ms();
  members_.keep(member_, std::move(connection_));
  finish(std::nullopt);
}

void EtcdLogin::finish(const std::optional<EtcdError>& error) {
  alarm_.cancel();
  connection_.reset();
  under_way_ = false;
  for (const auto& weak : std::exchange(waiting_, {})) {
    if (const Wait wait = weak.lock()) (*wait)(error);
  }
}

EtcdMembers::EtcdMembers(EventLoop& loop, EtcdOptions options, const std::vector<Uri>& endpoints)
    : loop_(loop), options_(std::move(options)), members_(endpoints.size()) {
  for (size_t i = 0; i < endpoints.size(); ++i) {
    members_[i].endpoint = endpoints[i];
    members_[i].login = std::make_unique<EtcdLogin>(*this, i);
  }
}

void EtcdMembers::set_access(const EtcdAccess& access, TlsContext::Made tls) {
  options_.access = access;
  tls_ = std::move(tls);
  for (Member& member : members_) {
    member.idle.clear();
    member.login->start_over();
  }
}

void EtcdMembers::note_answer(size_t member, std::string_view answer) {
  constexpr int64_t kSilentEtcdPatiences = 10;
  const std::string id = etcd_cluster_id_in(answer);
  if (id.empty()) return;
  Member& sender = members_[member];
  sender.cluster_id = id;
  const auto urls = static_cast<size_t>(std::ranges::count(members_, id, &Member::cluster_id));
  const bool silent = monotonic_ms() - heard_ms_ > kSilentEtcdPatiences * options_.patience_ms;
  if (cluster_id_.empty() || 2 * urls > count() || (sender.was_ours && silent)) cluster_id_ = id;
  if (id != cluster_id_) return;
  sender.was_ours = true;
  heard_ms_ = monotonic_ms();
}

std::optional<EtcdError> EtcdMembers::foreign(size_t member) const {
  const std::string& id = members_[member].cluster_id;
  if (id.empty() || id == cluster_id_) return std::nullopt;
  return EtcdError{EtcdError::Code::no_answer, "it belongs to another etcd, with the cluster id " +
                                                   id + " instead of " + cluster_id_ +
                                                   "; check etcd_endpoints"};
}

void EtcdMembers::suspect(size_t member) {
  members_[member].idle.clear();  // They may all be half-open.
  if (preferred_ == member) preferred_ = (member + 1) % count();
  if (on_suspicion_) on_suspicion_(member);
}

std::unique_ptr<HttpClient> EtcdMembers::new_connection(size_t member) {
  constexpr DialTarget::Advice kAdvice{
      "; write http://", "; if etcd does not use TLS, write http://",
      "; if etcd uses TLS, write https://", "; check etcd_ca_file and etcd's certificate",
      "; if etcd requires a client certificate, check etcd_cert_file"};
  const Uri& endpoint = members_[member].endpoint;
  // The time allows for one lost SYN, which TCP repeats after a second.
  return std::make_unique<HttpClient>(
      loop_, DialTarget{endpoint.where, endpoint.tls ? tls_ : nullptr, options_.patience_ms * 3 / 2,
                        kAdvice});
}

std::unique_ptr<HttpClient> EtcdMembers::take_idle(size_t member, int64_t idle_ms_max) {
  std::vector<Idle>& idle = members_[member].idle;
  while (!idle.empty() && monotonic_ms() - idle.back().since_ms < idle_ms_max) {
    auto connection = std::move(idle.back().connection);
    idle.pop_back();
    if (connection->is_reusable()) return connection;
  }
  return nullptr;
}

void EtcdMembers::keep(size_t member, std::unique_ptr<HttpClient> connection) {
  constexpr size_t kIdleConnectionsMax = 3;
  if (!connection->is_reusable()) return;
  std::vector<Idle>& idle = members_[member].idle;
  if (idle.size() == kIdleConnectionsMax) idle.erase(idle.begin());
  idle.push_back({std::move(connection), monotonic_ms()});
}

}  // namespace tarry::transport
