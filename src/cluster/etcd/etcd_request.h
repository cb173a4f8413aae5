#pragma once

#include <functional>
#include <memory>
#include <string>

#include "cluster/etcd/etcd_json.h"
#include "cluster/etcd/etcd_members.h"

namespace tarry::transport {

struct EtcdQuestion {
  std::string path, body;
  /// False for a transaction, which must not reach etcd twice.
  bool repeatable = true;
  /// It is set for a stream, as in HttpClient::Post.
  std::function<bool(std::string_view)> on_line;
};

/// Asks one member of etcd, after waiting for a login there if necessary. Its owner limits the
/// time.
class EtcdRequest {
 public:
  using Done = std::function<void(Result<std::string, EtcdError>)>;
  /// `members` and `question` must outlive it.
  EtcdRequest(EtcdMembers& members, size_t member, const EtcdQuestion& question, Done done);

  /// Reports whether etcd may have got the question and not rejected it.
  bool may_have_arrived() const {
    return asking_ && (!connection_ || connection_->may_have_sent());
  }
  bool waits_for_login() const { return login_ != nullptr; }
  /// Makes the next request log in again, if the token that this one has sent is still in use.
  void forget_token() { members_.login(member_).forget(token_); }
  /// The owner calls this when it gives up for lack of an answer.
  void note_silence() {
    if (may_have_arrived()) members_.login(member_).doubt(token_);
  }

 private:
  void begin();
  /// Makes a new connection if `idle` is null.
  void send(std::unique_ptr<HttpClient> idle);
  void on_answer(Result<HttpClient::Answer, std::string> answer);
  void finish(Result<std::string, EtcdError> result);

  EtcdMembers& members_;
  const size_t member_;
  const EtcdQuestion& question_;
  Done done_;
  EtcdLogin::Wait login_;
  LoopTimer alarm_;
  std::string token_;
  std::unique_ptr<HttpClient> connection_;
  bool reused_ = false;  // The connection has been idle, so the server may have just closed it.
  bool asking_ = false;  // It has been given to the connection, and was not rejected.
  bool rejected_once_ = false;
};

}  // namespace tarry::transport
