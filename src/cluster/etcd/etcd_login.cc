#include "cluster/etcd/etcd_login.h"

#include <algorithm>

#include "cluster/etcd/etcd_members.h"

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

}  // namespace tarry::transport
