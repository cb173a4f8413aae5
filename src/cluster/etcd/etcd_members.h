#pragma once

#include <functional>
#include <memory>
#include <vector>

#include "cluster/etcd/etcd_login.h"
#include "tarrymq/cluster/etcd.h"
#include "tarrymq/io/http_client.h"

namespace tarry::transport {

struct EtcdEndpoint {
  bool https = false;
  HostPort where;

  std::string url() const { return (https ? "https://" : "http://") + where.text(); }
};

/// What the requests to etcd share: which member to ask first, idle connections, logins, and which
/// etcd is meant if the URLs name several. It belongs to its loop.
class EtcdMembers {
 public:
  /// A connection that has answered this recently is hardly dead.
  static constexpr int64_t kJustAnsweredMs = 250;

  EtcdMembers(EventLoop& loop, EtcdOptions options, const std::vector<EtcdEndpoint>& endpoints);

  /// Applies to the requests that begin from now on.
  void set_access(const EtcdAccess& access, TlsContext::Made tls);

  EventLoop& loop() { return loop_; }
  const EtcdOptions& options() const { return options_; }
  size_t count() const { return members_.size(); }
  std::string url(size_t member) const { return members_[member].endpoint.url(); }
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
    EtcdEndpoint endpoint;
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
