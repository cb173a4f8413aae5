#include "cluster/etcd/etcd_request.h"

namespace tarry::transport {
namespace {

constexpr int64_t kEtcdIdleMs = 30'000;

}  // namespace

EtcdRequest::EtcdRequest(EtcdMembers& members, size_t member, const EtcdQuestion& question,
                         Done done)
    : members_(members),
      member_(member),
      question_(question),
      done_(std::move(done)),
      alarm_(members.loop()) {
  begin();
}

void EtcdRequest::begin() {
  if (auto error = members_.foreign(member_); error && !question_.repeatable)
    return alarm_.set(0, [this, error] { finish(*error); });
  EtcdLogin& login = members_.login(member_);
  if (!members_.options().access.user.empty() && !login.token()) {
    login_ = login.await([this](const std::optional<EtcdError>& error) {
      login_.reset();
      error ? finish(*error) : begin();
    });
    return;
  }
  token_ = login.token().value_or("");
  // A transaction that is written to a dead connection has an unknown outcome, whereas one that
  // cannot connect goes to the next member. So it only takes a connection that has just answered.
  send(members_.take_idle(member_,
                          question_.repeatable ? kEtcdIdleMs : EtcdMembers::kJustAnsweredMs));
}

void EtcdRequest::send(std::unique_ptr<HttpClient> idle) {
  reused_ = idle != nullptr;
  connection_ = reused_ ? std::move(idle) : members_.new_connection(member_);
  asking_ = true;
  auto post = etcd_post(question_.path, token_, question_.body);
  post.done = [this](auto answer) { on_answer(std::move(answer)); };
  post.on_line = question_.on_line;
  connection_->post(std::move(post));
}

void EtcdRequest::on_answer(Result<HttpClient::Answer, std::string> answer) {
  if (!answer && reused_ && (question_.repeatable || !may_have_arrived())) return send(nullptr);
  auto result = etcd_result_of(std::move(answer));
  if (result) members_.note_answer(member_, *result);
  const bool needs_login = !result && result.error().needs_login();
  asking_ = result || !(needs_login || result.error().needs_other_member());
  if (!needs_login) {
    const bool answered = result || result.error().code != EtcdError::Code::no_answer;
    const auto foreign = members_.foreign(member_);
    return foreign && answered ? finish(*foreign) : finish(std::move(result));
  }
  if (members_.options().access.user.empty()) {
    return finish(EtcdError{EtcdError::Code::unauthenticated,
                            "etcd requires a login; set etcd_user and etcd_password_file"});
  }
  forget_token();
  if (std::exchange(rejected_once_, true)) return finish(std::move(result));
  members_.keep(member_, std::move(connection_));
  begin();
}

void EtcdRequest::finish(Result<std::string, EtcdError> result) {
  if (result) members_.keep(member_, std::move(connection_));
  std::exchange(done_, nullptr)(std::move(result));
}

}  // namespace tarry::transport
