#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "cluster/etcd/etcd_json.h"
#include "tarrymq/cluster/etcd.h"
#include "tarrymq/io/http_client.h"
#include "tarrymq/io/uri.h"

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

/// What the requests to etcd share: which member to ask first, idle connections, logins, and which
/// etcd is meant if the URLs name several. It belongs to its loop.
class EtcdMembers {
 public:
  /// A connection that has answered this recently is hardly dead.
  static constexpr int64_t kJustAnsweredMs = 250;

  EtcdMembers(EventLoop& loop, EtcdOptions options, const std::vector<Uri>& endpoints);

  /// Applies to the requests that begin from now on.
  void set_access(const EtcdAccess& access, TlsContext::Made tls);

  EventLoop& loop() { return loop_; }
  const EtcdOptions& options() const { return options_; }
  size_t count() const { return members_.size(); }
  std::string url(size_t member) const {
    const Uri& endpoint = members_[member].endpoint;
    return (endpoint.tls ? "https://" : "http://") + endpoint.where.text();
  }
  size_t preferred() const { return preferred_; }
  void prefer(size_t member) { preferred_ = member; }

  /// Notes that a member has failed or is slow. New requests then begin with the next one.
  void suspect(size_t member);
  void on_suspicion(std::function<void(size_t)> told) { on_suspicion_ = std::move(told); }

  /// Notes which etcd a member's answer comes from. The first answer decides which one is meant.
  /// Another takes its place if most URLs lead to that one, or if the first has fallen silent and
  /// one of its URLs now leads to the other.
  void note_answer(size_t member, std::string_view answer);
  /// Returns an error if the member's last answer came from another etcd than the one that is
  /// meant.
  std::optional<EtcdError> foreign(size_t member) const;

  std::unique_ptr<HttpClient> new_connection(size_t member);
  /// Returns null if no connection has answered within the last `idle_ms_max`.
  std::unique_ptr<HttpClient> take_idle(size_t member, int64_t idle_ms_max);
  void keep(size_t member, std::unique_ptr<HttpClient> connection);

  EtcdLogin& login(size_t member) { return *members_[member].login; }

 private:
  struct Idle {
    std::unique_ptr<HttpClient> connection;
    int64_t since_ms = 0;
  };
  struct Member {
    Uri endpoint;
    std::unique_ptr<EtcdLogin> login;
    std::vector<Idle> idle;  // the oldest first
    std::string cluster_id;  // in its last answer
    bool was_ours = false;
  };

  EventLoop& loop_;
  EtcdOptions options_;
  TlsContext::Made tls_;
  std::vector<Member> members_;
  size_t preferred_ = 0;
  std::string cluster_id_;  // of the etcd that is meant
  int64_t heard_ms_ = 0;    // when that etcd last answered
  std::function<void(size_t)> on_suspicion_;
};

}  // namespace tarry::transport
