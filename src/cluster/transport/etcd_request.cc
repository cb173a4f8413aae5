#include "cluster/transport/etcd_request.h"

#include "cluster/transport/texts.h"

namespace tarry::transport {
namespace {

constexpr int64_t kEtcdIdleMs = 30'000;
// A transaction that is written to a dead connection has an unknown outcome, whereas one that
// cannot connect goes to the next member. So it only takes a connection that has just answered.
constexpr int64_t kEtcdIdleBeforeTransactionMs = 250;

Result<std::string, EtcdError> etcd_result_of(Result<EtcdConnection::Answer, std::string> answer) {
  if (!answer) return EtcdError{EtcdError::Code::no_answer, answer.error()};
  if (auto error = etcd_error_in(answer->body)) return std::move(*error);
  if (answer->status == 200) return std::move(answer->body);
  const std::string first_line = answer->body.substr(0, answer->body.find_first_of("\r\n"));
  return EtcdError{EtcdError::Code::no_answer,
                   "HTTP status " + std::to_string(answer->status) + " (" + printable(first_line) +
                       "); the URL must be a client URL of etcd 3.4 or later"};
}

}  // namespace

EtcdRequest::EtcdRequest(EtcdMembers& members, size_t member, const EtcdQuestion& question,
                         Done done)
    : members_(members),
      member_(member),
      question_(question),
      done_(std::move(done)),
      connection_(members.take_idle(
          member, question.repeatable ? kEtcdIdleMs : kEtcdIdleBeforeTransactionMs)),
      reused_(connection_ != nullptr) {
  send();
}

void EtcdRequest::send() {
  if (!connection_ || !connection_->is_reusable()) {
    connection_ = members_.new_connection(member_);
    reused_ = false;
  }
  const EtcdOptions& options = members_.options();
  const std::optional<std::string>& token = members_.token(member_);
  asking_ = options.user.empty() || token.has_value();
  EtcdConnection::Post post;
  post.done = [this](auto answer) { on_answer(std::move(answer)); };
  post.path = asking_ ? question_.path : "/v3/auth/authenticate";
  post.body = asking_ ? question_.body : etcd_login_request(options.user, options.password);
  post.token = token.value_or("");
  if (asking_) post.on_line = question_.on_line;
  connection_->post(std::move(post));
}

void EtcdRequest::on_answer(Result<EtcdConnection::Answer, std::string> answer) {
  if (!answer && reused_ && (question_.repeatable || !may_have_arrived())) return send();
  auto result = etcd_result_of(std::move(answer));
  if (!asking_) return on_login(std::move(result));
  if (result || !result.error().needs_login()) return finish(std::move(result));
  asking_ = false;
  if (members_.options().user.empty()) {
    return finish(EtcdError{EtcdError::Code::unauthenticated,
                            "etcd requires a login; set etcd_user and etcd_password_file"});
  }
  members_.token(member_).reset();
  if (std::exchange(rejected_once_, true)) return finish(std::move(result));
  send();
}

void EtcdRequest::on_login(Result<std::string, EtcdError> answer) {
  if (!answer && !answer.error().says("authentication is not enabled")) {
    EtcdError error = answer.error();
    if (error.says("authentication failed")) error.text += "; check etcd_user and its password";
    return finish(std::move(error));
  }
  const auto token = answer ? etcd_token_in(*answer) : std::string();
  if (!token)
    return finish(EtcdError{EtcdError::Code::no_answer, "the answer to a login has no token"});
  members_.token(member_) = token;
  send();
}

void EtcdRequest::finish(Result<std::string, EtcdError> result) {
  if (result) members_.keep(member_, std::move(connection_));
  std::exchange(done_, nullptr)(std::move(result));
}

}  // namespace tarry::transport
