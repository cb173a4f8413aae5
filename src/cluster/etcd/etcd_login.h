#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "cluster/etcd/etcd_json.h"
#include "tarrymq/io/http_client.h"

namespace tarry::transport {

class EtcdMembers;

/// Gets and keeps the token for one member of etcd. A login costs etcd a password hash, which it
/// finishes even if the caller has hung up. So all requests share one login, and it goes on when
/// they give up. It belongs to the loop of its members.
class EtcdLogin {
 public:
  /// Gets nothing if there is a token now.
  using Done = std::function<void(const std::optional<EtcdError>&)>;
  /// The callback runs only while its owner keeps this.
  using Wait = std::shared_ptr<Done>;

  EtcdLogin(EtcdMembers& members, size_t member);

  /// It is empty until a login has succeeded, and "" if etcd has no authentication.
  const std::optional<std::string>& token() const { return token_; }
  /// Drops a token that etcd has rejected, unless a newer one has replaced it.
  void forget(const std::string& rejected);
  /// Drops a token that got no answer, unless it is new. etcd judges a token only after it has
  /// applied as many changes as when it made the token, which an etcd that has lost data never
  /// does.
  void doubt(const std::string& unanswered);
  /// Makes the next request log in, even if the last login was refused.
  void start_over();
  /// Begins a login unless one is under way. `done` never runs before this returns.
  [[nodiscard]] Wait await(Done done);

 private:
  void send(std::unique_ptr<HttpClient> idle);
  void on_answer(Result<std::string, EtcdError> answer);
  void finish(const std::optional<EtcdError>& error);

  EtcdMembers& members_;
  const size_t member_;
  std::optional<std::string> token_;
  int64_t token_ms_ = 0;  // when it arrived
  std::vector<std::weak_ptr<Done>> waiting_;
  bool under_way_ = false;
  std::unique_ptr<HttpClient> connection_;
  LoopTimer alarm_;
  EtcdError refusal_;
  int64_t refused_until_ms_ = 0;  // Until then, `refusal_` answers in etcd's place.
};

}  // namespace tarry::transport
