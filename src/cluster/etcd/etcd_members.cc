#include "cluster/etcd/etcd_members.h"

#include <algorithm>

namespace tarry::transport {

EtcdMembers::EtcdMembers(EventLoop& loop, EtcdOptions options,
                         const std::vector<EtcdEndpoint>& endpoints)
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
  const EtcdEndpoint& endpoint = members_[member].endpoint;
  // The time allows for one lost SYN, which TCP repeats after a second.
  return std::make_unique<HttpClient>(loop_,
                                      DialTarget{endpoint.where, endpoint.https ? tls_ : nullptr,
                                                 options_.patience_ms * 3 / 2, kAdvice});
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
